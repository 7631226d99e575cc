//! Asks a runtime how it is set up.

use std::fs;

use fairlead_files::remove_file_if_any;
use fairlead_shim::protocol::Sandbox;
use k8s_cri::v1 as cri;
use serde_json::Value;

use super::{CriRuntime, on_disk};
use crate::RuntimeError;

impl CriRuntime {
    /// Decides whether a pod's next sandbox gets a slice, and records that for [`crate::Config::groups_of`].
    pub(super) async fn choose_groups(&self, sandbox: &Sandbox) -> Result<(), RuntimeError> {
        let mark = self.config.pod_slice_mark(&sandbox.uid);
        if !self.uses_systemd().await? {
            return remove_file_if_any(&mark).map_err(on_disk);
        }
        fs::write(mark, "").map_err(on_disk)?;
        let groups = self.config.groups_of(&sandbox.uid).map_err(on_disk)?;
        if groups.is_below(&self.config.cgroup_v2) {
            return Ok(());
        }
        let why = format!(
            "{} uses the systemd cgroup driver, so its pods would lie outside {}: set `cgroup` in agent.toml to the root cgroup",
            self.name,
            self.config.cgroup_v2.display()
        );
        Err(RuntimeError::new("cannot make the pod's cgroup", why))
    }

    /// Whether the runtime honours `supplementalGroupsPolicy`. An older one would ignore it.
    pub(super) async fn has_groups_policy(&self) -> Result<bool, RuntimeError> {
        let features = self.status(false).await?.features;
        Ok(features.is_some_and(|features| features.supplemental_groups_policy))
    }

    async fn uses_systemd(&self) -> Result<bool, RuntimeError> {
        let status = self.status(true).await?;
        let handler = &self.config.runtimes[&self.name].handler;
        let config = status.info.get("config");
        if let Some(response) = config.and_then(|json| containerd_uses_systemd(json, handler)) {
            return Ok(response);
        }
        let mut client = self.client();
        let asked = async {
            match client.runtime_config(cri::RuntimeConfigRequest {}).await {
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(tonic::Response::new(cri::RuntimeConfigResponse::default()))
                }
                response => response,
            }
        };
        let linux = self.call("tell its cgroup driver", asked).await?.linux;
        Ok(linux.is_some_and(|linux| linux.cgroup_driver() == cri::CgroupDriver::Systemd))
    }

    async fn status(&self, verbose: bool) -> Result<cri::StatusResponse, RuntimeError> {
        let request = cri::StatusRequest { verbose };
        self.call("tell its status", self.client().status(request))
            .await
    }
}

/// containerd has a driver for each handler, and version 1 tells it only in its configuration. `None` if `config` is
/// another runtime's.
fn containerd_uses_systemd(config: &str, handler: &str) -> Option<bool> {
    let config: Value = serde_json::from_str(config).ok()?;
    let own = config.get("containerd")?;
    let handler = match handler {
        "" => own["defaultRuntimeName"].as_str()?,
        named => named,
    };
    Some(own["runtimes"].get(handler)?["options"]["SystemdCgroup"] == true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_handler_of_containerd_has_its_driver() {
        let config = r#"{"containerd": {"defaultRuntimeName": "runc", "runtimes": {
            "runc": {"options": {"SystemdCgroup": true}}, "runsc": {"options": null}}}}"#;
        let drivers = ["", "runsc", "other"].map(|one| containerd_uses_systemd(config, one));
        assert_eq!(drivers, [Some(true), Some(false), None]);
        assert_eq!(containerd_uses_systemd(r#"{"crio": {}}"#, ""), None);
    }
}
