//! One CDI file: its form, and the checks of the specification's own library.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use super::edits::Edits;

/// The specification's releases, the oldest first.
const VERSIONS: [&str; 10] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0",
];

/// The devices of one kind.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct File {
    cdi_version: String,
    /// `VENDOR/CLASS`.
    pub(super) kind: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    pub(super) devices: Vec<Device>,
    /// For a container with any of the devices.
    #[serde(default)]
    pub(super) container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Device {
    pub(super) name: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    pub(super) container_edits: Edits,
}

impl File {
    /// Reads JSON or YAML, whatever the file's name says.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let file: Self = match serde_json::from_str::<Value>(text) {
            Ok(mut json) => {
                drop_nulls(&mut json);
                serde_json::from_value(json).map_err(|error| error.to_string())?
            }
            Err(_) => {
                // `fileMode: 0666` is octal to Go.
                let options =
                    serde_saphyr::options! { legacy_octal_numbers: true, with_snippet: false };
                serde_saphyr::from_str_with_options(text, options)
                    .map_err(|error| error.to_string())?
            }
        };
        file.check_version()?;
        file.check()?;
        Ok(file)
    }

    fn edits(&self) -> impl Iterator<Item = &Edits> {
        let of_devices = self.devices.iter().map(|device| &device.container_edits);
        of_devices.chain([&self.container_edits])
    }

    fn check_version(&self) -> Result<(), String> {
        let own = &self.cdi_version;
        let rank = |version: &str| VERSIONS.iter().position(|known| *known == version);
        let own_rank = rank(own.strip_prefix('v').unwrap_or(own))
            .ok_or_else(|| format!("cdiVersion: {own:?} is unknown; the newest is 1.1.0"))?;
        let any_device = |test: fn(&Device) -> bool| self.devices.iter().any(test);
        let any_edits = |test: fn(&Edits) -> bool| self.edits().any(test);
        let class = self.kind.split_once('/').unwrap_or_default().1;
        let is_annotated =
            !self.annotations.is_empty() || any_device(|it| !it.annotations.is_empty());
        let is_numbered = any_device(|it| it.name.starts_with(|c: char| c.is_ascii_digit()));
        let has_host_path =
            any_edits(|it| it.device_nodes.iter().any(|node| node.host_path.is_some()));
        let has_type = any_edits(|it| it.mounts.iter().any(|mount| !mount.r#type.is_empty()));
        let features = [
            (
                "1.1.0",
                "netDevices",
                any_edits(|it| !it.net_devices.is_empty()),
            ),
            ("0.7.0", "intelRdt", any_edits(|it| it.intel_rdt.is_some())),
            (
                "0.7.0",
                "additionalGids",
                any_edits(|it| !it.additional_gids.is_empty()),
            ),
            ("0.6.0", "annotations", is_annotated),
            ("0.6.0", "a dot in the kind's class", class.contains('.')),
            ("0.5.0", "a name that begins with a digit", is_numbered),
            ("0.5.0", "a device node's hostPath", has_host_path),
            ("0.4.0", "a mount's type", has_type),
            ("0.3.0", "every file", true),
        ];
        let mut used = features.into_iter().filter(|(_, _, is_used)| *is_used);
        match used.find(|(since, ..)| rank(since) > Some(own_rank)) {
            Some((since, what, _)) => Err(format!("cdiVersion: {what} needs {since} or later")),
            None => Ok(()),
        }
    }

    fn check(&self) -> Result<(), String> {
        let is_part = |part: &str| {
            part.starts_with(|c: char| c.is_ascii_alphabetic()) && is_name(part, "_-.")
        };
        let parts = self.kind.split_once('/');
        if !parts.is_some_and(|(vendor, class)| is_part(vendor) && is_part(class)) {
            return Err(format!("kind: {:?} is not like vendor.com/gpu", self.kind));
        }
        if self.devices.is_empty() {
            return Err("devices: the list is empty".to_owned());
        }
        let mut seen = BTreeSet::new();
        for device in &self.devices {
            let why = if !is_name(&device.name, "_-.:") {
                "is no valid name"
            } else if !seen.insert(&device.name) {
                "is listed twice"
            } else if device.container_edits == Edits::default() {
                "has no containerEdits"
            } else {
                continue;
            };
            return Err(format!("devices: {:?} {why}", device.name));
        }
        self.edits().try_for_each(Edits::check)
    }
}

/// Letters and digits, with `inner` characters between them.
fn is_name(text: &str, inner: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || inner.contains(c))
}

/// Go writes an empty list as `null`, and reads that as an absent field.
fn drop_nulls(json: &mut Value) {
    if let Some(members) = json.as_object_mut() {
        members.retain(|_, member| !member.is_null());
        members.values_mut().for_each(drop_nulls);
    } else if let Some(items) = json.as_array_mut() {
        items.iter_mut().for_each(drop_nulls);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_and_json_mean_the_same() {
        let yaml = "---\ncdiVersion: 0.5.0\nkind: a.com/b\ndevices:\n- name: 0\n  containerEdits:\n    env:\n    \
                    deviceNodes:\n    - {path: /dev/a, fileMode: 0640}\ncontainerEdits: {}\n";
        let json = json!({"cdiVersion": "v0.5.0", "kind": "a.com/b", "devices": [
            {"name": "0", "containerEdits": {"env": null, "deviceNodes": [{"path": "/dev/a", "fileMode": 0o640}]}},
        ]});
        let [yaml, json] = [yaml, &json.to_string()].map(|text| File::parse(text).unwrap());
        assert_eq!(yaml.devices[0].name, "0");
        assert_eq!(
            yaml.devices[0].container_edits,
            json.devices[0].container_edits
        );
    }

    #[test]
    fn bad_file_is_refused_with_its_field() {
        let device = |edits: Value| json!([{"name": "a", "containerEdits": edits}]);
        let plain = json!({"name": "a", "containerEdits": {"env": ["A=1"]}});
        let hook = |name: &str, path: &str, timeout: u32| {
            device(json!({"hooks": [{"hookName": name, "path": path, "timeout": timeout}]}))
        };
        let node = |key: &str, value: &str| {
            device(json!({"deviceNodes": [{"path": "/dev/a", key: value}]}))
        };
        for (field, value, expected) in [
            ("extra", json!(1), "unknown field `extra`"),
            ("cdiVersion", json!("1.2.0"), "\"1.2.0\" is unknown"),
            ("cdiVersion", json!("0.2.0"), "needs 0.3.0"),
            ("annotations", json!({"a": "b"}), "annotations needs 0.6.0"),
            ("kind", json!("gpu"), "kind:"),
            ("kind", json!("a.com/0"), "kind:"),
            ("devices", json!([]), "the list is empty"),
            ("devices", json!([plain, plain]), "listed twice"),
            ("devices", device(json!({})), "has no containerEdits"),
            (
                "devices",
                device(json!({"envs": []})),
                "unknown field `envs`",
            ),
            ("devices", device(json!({"env": ["=1"]})), "NAME=VALUE"),
            (
                "devices",
                device(json!({"additionalGids": [5]})),
                "needs 0.7.0",
            ),
            ("devices", node("permissions", "rx"), "permissions"),
            ("devices", node("type", "d"), "type"),
            (
                "devices",
                hook("preStart", "/a", 1),
                "unknown variant `preStart`",
            ),
            ("devices", hook("prestart", "a", 1), "absolute"),
            ("devices", hook("prestart", "/a", 0), "nonzero"),
        ] {
            let mut file = json!({"cdiVersion": "0.5.0", "kind": "a.com/b", "devices": [plain]});
            file[field] = value;
            let why = File::parse(&file.to_string()).unwrap_err();
            assert!(why.contains(expected), "{file}: {why}");
        }
    }
}
