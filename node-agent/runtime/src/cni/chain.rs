//! Calls the plugins that follow ours in the node's list, for a pod of the embedded runtime.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use fairlead_files::{Survives, is_mount_point, remove_file_if_any, write_atomically};
use fairlead_shim::protocol::Sandbox;
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::{INTERFACE, VERSIONS, capabilities, find_list, result};
use crate::Config;

/// In a pod's run directory: its [`Chain`]. A DEL needs the list as it was at the ADD.
const CHAIN_FILE: &str = "cni.json";
const CALL_MAX: Duration = Duration::from_secs(60);

/// A list of plugins, and what they are told about one interface of a pod.
#[derive(Serialize, Deserialize)]
pub(super) struct Chain {
    pub(super) list: Value,
    pub(super) uid: String,
    pub(super) netns: PathBuf,
    /// `None` for the pod's own. The list then begins with our plugin, which is not called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) interface: Option<String>,
    pub(super) arguments: String,
    /// The pod's values, by capability.
    #[serde(default)]
    pub(super) capabilities: Map<String, Value>,
    /// The result of the last plugin that has succeeded.
    pub(super) previous: Value,
}

/// The pod's names, as `CNI_ARGS`.
pub(super) fn arguments(sandbox: &Sandbox) -> String {
    let Sandbox {
        uid,
        namespace,
        name,
        ..
    } = sandbox;
    format!("IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_UID={uid}")
}

/// Runs ADD for each plugin. What an earlier attempt has added is deleted first.
pub(crate) async fn add(
    config: &Config,
    sandbox: &Sandbox,
    pod: &Pod,
    addresses: &[IpAddr],
) -> Result<(), String> {
    let Sandbox {
        uid,
        netns: Some(netns),
        ..
    } = sandbox
    else {
        return Ok(());
    };
    delete(config, uid).await;
    let Some(list) = find_list(&config.settings.cni_conf_dir)? else {
        return Ok(());
    };
    let cgroup = sandbox.cgroups.oci_path("");
    let mut chain = Chain {
        capabilities: capabilities::values(pod, cgroup.to_string_lossy().trim_end_matches('/')),
        previous: result(
            list["cniVersion"].as_str().unwrap_or(VERSIONS[3]),
            netns,
            addresses,
        ),
        interface: None,
        arguments: arguments(sandbox),
        uid: uid.clone(),
        netns: netns.clone(),
        list,
    };
    for plugin in chain.plugins() {
        let bytes = serde_json::to_vec(&chain).expect("a chain is plain data");
        write_atomically(
            &config.pod_run_dir(uid).join(CHAIN_FILE),
            &bytes,
            Survives::ProcessCrash,
        )
        .map_err(|error| error.to_string())?;
        chain.previous = chain.call(config, "ADD", plugin).await?;
    }
    Ok(())
}

/// Runs DEL for what [`add`] has added.
pub(super) async fn delete(config: &Config, uid: &str) {
    let path = config.pod_run_dir(uid).join(CHAIN_FILE);
    let Some(chain) = fs::read(&path)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<Chain>(&bytes).ok())
    else {
        return;
    };
    chain.delete(config).await;
    if let Err(error) = remove_file_if_any(&path) {
        tracing::warn!(uid, %error, "cannot forget the pod's CNI plugins");
    }
}

impl Chain {
    /// Runs DEL in reverse order. A plugin that fails must not keep the pod for ever, so the others run too. Returns
    /// the first failure.
    pub(super) async fn delete(&self, config: &Config) -> Option<String> {
        let mut failure = None;
        for plugin in self.plugins().into_iter().rev() {
            if let Err(why) = self.call(config, "DEL", plugin).await {
                tracing::warn!(
                    uid = self.uid,
                    why,
                    "a CNI plugin may have left something behind"
                );
                failure.get_or_insert(why);
            }
        }
        failure
    }

    pub(super) fn plugins(&self) -> Vec<Value> {
        let all = self.list["plugins"].as_array().into_iter().flatten();
        all.skip(usize::from(self.interface.is_none()))
            .cloned()
            .collect()
    }

    pub(super) async fn call(
        &self,
        config: &Config,
        command: &str,
        mut plugin: Value,
    ) -> Result<Value, String> {
        let name = plugin["type"].as_str().filter(|name| !name.contains('/'));
        let name = name
            .ok_or("a plugin in the CNI's list has no valid type")?
            .to_owned();
        for key in ["cniVersion", "name"] {
            plugin[key] = self.list[key].clone();
        }
        capabilities::grant(&mut plugin, &self.capabilities);
        if !self.previous.is_null() {
            plugin["prevResult"] = self.previous.clone();
        }
        let interface = self.interface.as_deref().unwrap_or(INTERFACE);
        // After a reboot. Without a namespace, a plugin still frees what it holds on the node.
        let is_gone = command == "DEL" && !is_mount_point(&self.netns);
        let netns = if is_gone { Path::new("") } else { &self.netns };
        let programs = &config.settings.cni_bin_dir;
        let ran = async {
            let mut child = Command::new(programs.join(&name))
                .envs([
                    ("CNI_COMMAND", command),
                    ("CNI_CONTAINERID", &self.uid),
                    ("CNI_IFNAME", interface),
                    ("CNI_ARGS", &self.arguments),
                ])
                .envs([("CNI_NETNS", netns), ("CNI_PATH", programs.as_path())])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let mut input = child.stdin.take().expect("stdin was asked to be a pipe");
            // A plugin may fail before it reads, and then says why.
            let _unread = input.write_all(plugin.to_string().as_bytes()).await;
            drop(input);
            child.wait_with_output().await
        };
        let failed = |why: &dyn std::fmt::Display| {
            format!("CNI plugin {name} in {}: {why}", programs.display())
        };
        let output = tokio::time::timeout(CALL_MAX, ran).await;
        let output = output
            .map_err(|error| failed(&error))?
            .map_err(|error| failed(&error))?;
        let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match (output.status.success(), response["msg"].as_str()) {
            (true, _) => Ok(response),
            (false, Some(why)) => Err(failed(&why)),
            (false, None) => Err(failed(&output.status)),
        }
    }
}
