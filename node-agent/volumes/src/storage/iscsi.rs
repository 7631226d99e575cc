//! iSCSI disks, through the node's open-iscsi.

mod chap;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::ISCSIPersistentVolumeSource;
use serde::{Deserialize, Serialize};

use super::{StringMap, blocking, tool};

const PROGRAM: &str = "iscsiadm";
const PORT: u16 = 3260;
const SESSIONS: &str = "/sys/class/iscsi_session";
/// Exit codes of iscsiadm(8).
const SESSION_EXISTS: i32 = 15;
const NOTHING_FOUND: i32 = 21;
/// How long the kernel may take to show a disk after the login.
const DISK_WAIT: Duration = Duration::from_secs(10);
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// What a session connects to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(super) name: String,
    /// `HOST:PORT`. The first one that answers is used.
    portals: Vec<String>,
    interface: String,
}

/// One disk of a target.
pub(super) struct Disk {
    pub(super) target: Target,
    pub(super) lun: i32,
    pub(super) filesystem: Option<String>,
    uses_chap: bool,
    /// Settings of open-iscsi, such as `node.session.auth.password`.
    pub(super) secrets: StringMap,
}

impl Disk {
    pub(super) fn of(source: ISCSIPersistentVolumeSource) -> Result<Self, String> {
        if source.initiator_name.is_some() {
            return Err(
                "spec.iscsi.initiatorName: set it in the node's /etc/iscsi/initiatorname.iscsi"
                    .to_owned(),
            );
        }
        if source.chap_auth_discovery == Some(true) {
            return Err(
                "spec.iscsi.chapAuthDiscovery: nodes log in without discovery; remove the field"
                    .to_owned(),
            );
        }
        let portals = [source.target_portal]
            .into_iter()
            .chain(source.portals.into_iter().flatten());
        let with_port = |portal: String| match portal.rsplit_once(':') {
            Some((_, port)) if !port.ends_with(']') => portal,
            Some(_) | None => format!("{portal}:{PORT}"),
        };
        Ok(Self {
            target: Target {
                name: source.iqn,
                portals: portals.map(with_port).collect(),
                interface: source
                    .iscsi_interface
                    .unwrap_or_else(|| "default".to_owned()),
            },
            lun: source.lun,
            filesystem: source.fs_type.filter(|name| !name.is_empty()),
            uses_chap: source.chap_auth_session == Some(true),
            secrets: StringMap::new(),
        })
    }

    /// Logs in if need be, and returns the device.
    pub(super) async fn attach(&self) -> Result<PathBuf, String> {
        tool::require(PROGRAM, "open-iscsi")?;
        if let Some(device) = self.device() {
            return Ok(device);
        }
        let mut outcome = Ok(());
        for portal in &self.target.portals {
            outcome = self.log_in(portal).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome?;
        let shown = async {
            loop {
                match self.device() {
                    Some(device) => return device,
                    None => tokio::time::sleep(LOOK_PERIOD).await,
                }
            }
        };
        let shown = tokio::time::timeout(DISK_WAIT, shown).await;
        shown.map_err(|_| {
            format!(
                "target {} has no disk with the lun {}",
                self.target.name, self.lun
            )
        })
    }

    async fn log_in(&self, portal: &str) -> Result<(), String> {
        let target = &self.target;
        // The record of a running session cannot be replaced. Its new disks appear after a rescan.
        if target.run(portal, &["--rescan"], None).await.is_ok() {
            return Ok(());
        }
        target.run(portal, &["--op", "new"], None).await?;
        let secrets = self
            .secrets
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let secrets = secrets.filter(|(name, _)| name.starts_with("node.session.auth."));
        let chap = secrets
            .chain([("node.session.auth.authmethod", "CHAP")])
            .filter(|_| self.uses_chap);
        // After a reboot, the volume may belong to another node.
        let settings: Vec<_> = chap.chain([("node.startup", "manual")]).collect();
        let mut hidden = StringMap::new();
        for (name, mut value) in settings {
            if chap::is_secret(name) && !value.is_empty() {
                hidden.insert(name.to_owned(), value.to_owned());
                value = chap::PLACEHOLDER;
            }
            target
                .run(
                    portal,
                    &["--op", "update", "--name", name, "--value", value],
                    None,
                )
                .await?;
        }
        if !hidden.is_empty() {
            let name = target.name.clone();
            blocking(move || chap::write(&name, &hidden)).await?;
        }
        target.run(portal, &["--login"], Some(SESSION_EXISTS)).await
    }

    /// Looks in sysfs, where a disk is `sessionN/device/targetH:B:T/H:B:T:LUN/block/NAME`.
    fn device(&self) -> Option<PathBuf> {
        let below = |dir: PathBuf| {
            fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        let is_ours = |session: &PathBuf| {
            fs::read_to_string(session.join("targetname"))
                .is_ok_and(|name| name.trim() == self.target.name)
        };
        let sessions = below(SESSIONS.into()).filter(is_ours);
        let units = sessions
            .flat_map(|session| below(session.join("device")))
            .flat_map(below);
        let units =
            units.filter(|unit| unit.to_string_lossy().ends_with(&format!(":{}", self.lun)));
        let names = units.flat_map(|unit| below(unit.join("block")));
        let mut devices = names.filter_map(|name| Some(Path::new("/dev").join(name.file_name()?)));
        devices.find(|device| device.exists())
    }
}

impl Target {
    /// The same for all volumes that share its session.
    pub(super) fn by_name(self) -> Self {
        Self {
            name: self.name,
            portals: Vec::new(),
            interface: String::new(),
        }
    }

    /// Ends the session, and removes its record with the secrets.
    pub(super) async fn log_out(&self) -> Result<(), String> {
        if tool::require(PROGRAM, "open-iscsi").is_err() {
            // Then nothing has logged in.
            return Ok(());
        }
        for portal in &self.portals {
            self.run(portal, &["--logout"], Some(NOTHING_FOUND)).await?;
            self.run(portal, &["--op", "delete"], Some(NOTHING_FOUND))
                .await?;
        }
        Ok(())
    }

    /// `harmless` is an exit code that counts as success.
    async fn run(
        &self,
        portal: &str,
        action: &[&str],
        harmless: Option<i32>,
    ) -> Result<(), String> {
        let node = [
            "--mode",
            "node",
            "--targetname",
            &self.name,
            "--portal",
            portal,
            "--interface",
            &self.interface,
        ];
        let output = tool::output(PROGRAM, &[&node, action].concat(), &[]).await?;
        if output.status.success() || (harmless.is_some() && output.status.code() == harmless) {
            return Ok(());
        }
        Err(tool::failure(PROGRAM, &output))
    }
}
