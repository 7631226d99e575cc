//! The changes that a CDI file makes to a container's OCI spec.

use std::fs;
use std::num::NonZero;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use fairlead_shim::IDS;
use fairlead_shim::hooks::{self, Moment};
use fairlead_shim::protocol::ContainerUser;
use serde::Deserialize;
use serde_json::{Value, json};

/// The options of a bind mount that the shim honours, or that are its defaults.
const BIND_OPTIONS: [&str; 15] = [
    "bind",
    "rbind",
    "ro",
    "rro",
    "rw",
    "nosuid",
    "nodev",
    "noexec",
    "nosymfollow",
    "suid",
    "dev",
    "exec",
    "private",
    "rprivate",
    "rslave",
];

/// The remedy for a file that names what the node lacks, as after an upgrade of the driver.
const STALE_ADVICE: &str = "install the driver, or generate that CDI file again";

/// A file's or a device's `containerEdits`.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<DeviceNode>,
    pub(super) mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    pub(super) additional_gids: Vec<u32>,
    /// Valid in a file, but no container gets it.
    pub(super) intel_rdt: Option<Value>,
    /// The same.
    pub(super) net_devices: Vec<Value>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct DeviceNode {
    path: PathBuf,
    pub(super) host_path: Option<PathBuf>,
    r#type: String,
    major: u32,
    minor: u32,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Mount {
    host_path: String,
    container_path: PathBuf,
    options: Vec<String>,
    pub(super) r#type: String,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Hook {
    #[serde(rename = "hookName")]
    moment: Moment,
    path: PathBuf,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<String>,
    timeout: Option<NonZero<u32>>,
}

impl Edits {
    pub(super) fn check(&self) -> Result<(), String> {
        let of_hooks = self.hooks.iter().flat_map(|hook| &hook.env);
        let mut variables = self.env.iter().chain(of_hooks);
        if let Some(one) = variables.find(|one| one.find('=').is_none_or(|at| at == 0)) {
            return Err(format!("env: {one:?} is not NAME=VALUE"));
        }
        for node in &self.device_nodes {
            let is_access = |letter: char| "rwm".contains(letter);
            let why = if node.path.file_name().is_none() {
                "the path names no file"
            } else if !["", "b", "c", "u", "p"].contains(&node.r#type.as_str()) {
                "the type must be b, c, u or p"
            } else if node.permissions != "none" && !node.permissions.chars().all(is_access) {
                "the permissions must be none, or letters of rwm"
            } else {
                continue;
            };
            return Err(format!("deviceNodes: {:?}: {why}", node.path));
        }
        let is_incomplete =
            |it: &Mount| it.host_path.is_empty() || it.container_path.as_os_str().is_empty();
        if self.mounts.iter().any(is_incomplete) {
            return Err("mounts: each needs a hostPath and a containerPath".to_owned());
        }
        match self.hooks.iter().find(|hook| !hook.path.is_absolute()) {
            Some(hook) => Err(format!("hooks: the path {:?} is not absolute", hook.path)),
            None => Ok(()),
        }
    }

    /// Whether the node has each device, mount source and program that these edits name.
    pub(super) fn has_its_files(&self) -> bool {
        let mut devices = self.device_nodes.iter().map(DeviceNode::source);
        devices.all(Path::exists) && self.check_sources().is_ok()
    }

    /// Checks that the node has the mount sources and the programs that a container needs for its start.
    pub(super) fn check_sources(&self) -> Result<(), String> {
        let binds = self.mounts.iter().filter(|it| it.is_bind());
        let hooks = self.hooks.iter();
        let hooks =
            hooks.filter(|it| ![Moment::StartContainer, Moment::Poststop].contains(&it.moment));
        let missing = binds
            .map(|it| Path::new(&it.host_path))
            .chain(hooks.map(|it| it.path.as_path()))
            .find(|path| !path.exists());
        missing.map_or(Ok(()), |path| {
            Err(format!(
                "the node has no {}: {STALE_ADVICE}",
                path.display()
            ))
        })
    }

    /// A variable, a node or a mount replaces the spec's own. `first_id` is the node's id for root in the pod's user namespace.
    pub(super) fn apply(
        &self,
        spec: &mut Value,
        user: &mut ContainerUser,
        first_id: Option<u32>,
    ) -> Result<(), String> {
        if self.intel_rdt.is_some() || !self.net_devices.is_empty() {
            return Err("intelRdt and netDevices of a CDI device need a runtime of the CRI: choose one by a RuntimeClass".into());
        }
        let on_node = |id: u32| match first_id {
            Some(_) if id >= IDS => Err(format!(
                "the id {id} of a CDI device is not in the pod's user namespace"
            )),
            _ => Ok(first_id.unwrap_or(0) + id),
        };
        for variable in &self.env {
            let name = variable.split_inclusive('=').next().unwrap_or_default();
            let variables = list(&mut spec["process"]["env"]);
            variables.retain(|one| !one.as_str().is_some_and(|one| one.starts_with(name)));
            variables.push(variable.as_str().into());
        }
        for node in &self.device_nodes {
            let (uid, gid) = (node.uid.unwrap_or(user.uid), node.gid.unwrap_or(user.gid));
            node.add(&mut spec["linux"], (on_node(uid)?, on_node(gid)?))?;
        }
        for mount in &self.mounts {
            mount.add(list(&mut spec["mounts"]), first_id.is_some())?;
        }
        for hook in &self.hooks {
            let entry = hooks::Hook {
                path: hook.path.clone(),
                args: hook.args.clone(),
                env: hook.env.clone(),
                timeout: hook.timeout,
            };
            list(&mut spec["hooks"][hook.moment.name()]).push(json!(entry));
        }
        for &gid in &self.additional_gids {
            if gid != 0 && !user.additional_gids.contains(&gid) {
                list(&mut spec["process"]["user"]["additionalGids"]).push(on_node(gid)?.into());
                user.additional_gids.push(gid);
            }
        }
        Ok(())
    }
}

impl DeviceNode {
    fn source(&self) -> &Path {
        self.host_path.as_ref().unwrap_or(&self.path)
    }

    fn add(&self, linux: &mut Value, (uid, gid): (u32, u32)) -> Result<(), String> {
        let source = self.source();
        let found = fs::metadata(source).ok();
        let found = found.and_then(|found| Some((kind_of(&found)?, found)));
        let own_kind = if self.r#type == "u" {
            "c"
        } else {
            &self.r#type
        };
        let is_complete = own_kind == "p" || (!own_kind.is_empty() && self.major != 0);
        let (kind, major, minor) = match &found {
            _ if is_complete => (own_kind, self.major, self.minor),
            None => {
                return Err(format!(
                    "the node has no device {}: {STALE_ADVICE}",
                    source.display()
                ));
            }
            Some((kind, _)) if !own_kind.is_empty() && own_kind != *kind => {
                return Err(format!(
                    "{} has the type {kind}, but its CDI file says {own_kind}",
                    source.display()
                ));
            }
            Some((kind, _)) if self.major != 0 => (*kind, self.major, self.minor),
            Some((kind, found)) => (*kind, libc::major(found.rdev()), libc::minor(found.rdev())),
        };
        let mode = self.file_mode.or(found.map(|(_, found)| found.mode()));
        let nodes = list(&mut linux["devices"]);
        nodes.retain(|node| node["path"].as_str().map(Path::new) != Some(self.path.as_path()));
        nodes.push(json!({
            "path": self.path, "type": kind, "major": major, "minor": minor,
            "fileMode": mode.unwrap_or(0o666) & 0o777, "uid": uid, "gid": gid,
        }));
        if kind != "p" && self.permissions != "none" {
            let access = if self.permissions.is_empty() {
                "rwm"
            } else {
                &self.permissions
            };
            let rules = list(&mut linux["resources"]["devices"]);
            // A privileged container has a single rule, which allows everything.
            if !rules.first().is_some_and(|rule| rule["allow"] == true) {
                rules.push(json!({"allow": true, "access": access, "type": kind, "major": major, "minor": minor}));
            }
        }
        Ok(())
    }
}

impl Mount {
    fn is_bind(&self) -> bool {
        matches!(self.r#type.as_str(), "" | "none" | "bind")
            || self.options.iter().any(|it| it == "bind" || it == "rbind")
    }

    fn add(&self, mounts: &mut Vec<Value>, has_own_users: bool) -> Result<(), String> {
        let target = Path::new("/").join(&self.container_path);
        let mut options = self.options.iter().map(String::as_str);
        let is_bind = self.is_bind();
        if let Some(option) = options.find(|it| is_bind && !BIND_OPTIONS.contains(it)) {
            return Err(format!(
                "the CDI mount at {} has the option {option:?}: use only {}",
                target.display(),
                BIND_OPTIONS.join(", ")
            ));
        }
        let target_of =
            |mount: &Value| PathBuf::from(mount["destination"].as_str().unwrap_or_default());
        mounts.retain(|mount| target_of(mount) != target);
        // A parent must be mounted before what lies below it.
        let below = mounts
            .iter()
            .position(|mount| target_of(mount).starts_with(&target));
        let kind = if is_bind { "bind" } else { &self.r#type };
        let mut mount = json!({"destination": target, "type": kind, "source": self.host_path, "options": self.options});
        if is_bind && has_own_users {
            // The shim maps the owners of the type `bind`. These files stay the node's, as with runc.
            mount["type"] = "none".into();
            list(&mut mount["options"]).push("rbind".into());
        }
        mounts.insert(below.unwrap_or(mounts.len()), mount);
        Ok(())
    }
}

fn kind_of(found: &fs::Metadata) -> Option<&'static str> {
    let kind = found.file_type();
    let kinds = [
        ("b", kind.is_block_device()),
        ("c", kind.is_char_device()),
        ("p", kind.is_fifo()),
    ];
    kinds
        .into_iter()
        .find_map(|(letter, is_it)| is_it.then_some(letter))
}

/// A list of the spec, which is made if it is absent.
fn list(member: &mut Value) -> &mut Vec<Value> {
    if !member.is_array() {
        *member = json!([]);
    }
    member.as_array_mut().expect("it is a list now")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(edits: Value, first_id: Option<u32>) -> Result<Value, String> {
        let mut spec = json!({
            "process": {"env": ["A=pod", "AB=pod"]},
            "mounts": [{"destination": "/a/b/c"}, {"destination": "/d"}],
        });
        let mut user = ContainerUser {
            uid: 7,
            gid: 8,
            additional_gids: vec![9],
        };
        let edits: Edits = serde_json::from_value(edits).unwrap();
        edits.apply(&mut spec, &mut user, first_id).map(|()| spec)
    }

    #[test]
    fn edits_replace_the_containers_own_and_follow_its_user_namespace() {
        let mount = |target: &str| json!({"hostPath": "/x", "containerPath": target});
        let edits = json!({
            "env": ["A=device"], "additionalGids": [0, 9, 44], "mounts": [mount("/d/"), mount("/a/b")],
            "deviceNodes": [
                {"path": "/dev/a", "hostPath": "/dev/zero", "gid": 44, "permissions": "r"},
                {"path": "/dev/absent", "type": "b", "major": 7, "fileMode": 0o20600, "permissions": "none"},
            ],
        });
        let spec = applied(edits, Some(1000)).unwrap();
        assert_eq!(
            spec["process"],
            json!({"env": ["AB=pod", "A=device"], "user": {"additionalGids": [1044]}})
        );
        let targets = spec["mounts"].as_array().unwrap().iter();
        let targets = Vec::from_iter(targets.map(|it| it["destination"].as_str().unwrap()));
        assert_eq!(targets, ["/a/b", "/a/b/c", "/d/"]);
        let expected = json!({
            "devices": [
                {"path": "/dev/a", "type": "c", "major": 1, "minor": 5, "fileMode": 0o666, "uid": 1007, "gid": 1044},
                {"path": "/dev/absent", "type": "b", "major": 7, "minor": 0, "fileMode": 0o600, "uid": 1007, "gid": 1008},
            ],
            "resources": {"devices": [{"allow": true, "access": "r", "type": "c", "major": 1, "minor": 5}]},
        });
        assert_eq!(spec["linux"], expected);
    }

    #[test]
    fn edit_that_cannot_be_made_is_refused() {
        for (edits, expected) in [
            (
                json!({"deviceNodes": [{"path": "/dev/absent"}]}),
                "has no device /dev/absent",
            ),
            (
                json!({"deviceNodes": [{"path": "/dev/zero", "type": "b"}]}),
                "has the type c",
            ),
            (
                json!({"mounts": [{"hostPath": "/a", "containerPath": "/a", "options": ["rnoexec"]}]}),
                "rnoexec",
            ),
            (json!({"additionalGids": [70000]}), "user namespace"),
            (json!({"intelRdt": {"closID": "a"}}), "intelRdt"),
        ] {
            let why = applied(edits, Some(1000)).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
