//! The node service of a CSI driver. The paths are kubelet's, because drivers rely on them.

mod messages;
mod registry;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_api::{error_chain, storage};
use http::uri::PathAndQuery;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use self::messages::{
    CapacityRange, Choice, Empty, Expand, MountVolume, Publish, Stage, Undo, VolumeCapability,
};
pub(super) use self::registry::Drivers;
use super::Record;
use super::resolve::{CsiVolume, Texts, Wanted};

/// How long a driver may take for a volume, as with kubelet.
const CALL_MAX: Duration = Duration::from_secs(120);
const STATE_DIR: &str = "plugins/kubernetes.io/csi";

/// Values of `NodeServiceCapability.RPC.Type`.
const STAGE_UNSTAGE_VOLUME: i32 = 1;
const EXPAND_VOLUME: i32 = 3;
const SINGLE_NODE_MULTI_WRITER: i32 = 5;
const VOLUME_MOUNT_GROUP: i32 = 6;

/// What a CSI driver says about this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriverInfo {
    /// The driver's name.
    pub name: String,
    /// Its name for the node.
    pub node_id: String,
    /// How many of its volumes the node can have; 0 for any number.
    pub volumes_max: i64,
    /// The labels that say which volumes the node can reach.
    pub topology: BTreeMap<String, String>,
}

/// A registered driver.
#[derive(Clone)]
pub(super) struct Driver {
    info: DriverInfo,
    socket: PathBuf,
    capabilities: Vec<i32>,
}

/// Where a driver mounts a volume once for all pods.
pub(super) fn staging(root: &Path, driver: &str, handle: &str) -> PathBuf {
    root.join(STATE_DIR)
        .join(driver)
        .join(storage::digest(handle))
        .join("globalmount")
}

/// Where a driver puts a volume for one pod.
pub(super) fn target(root: &Path, record: &Record) -> PathBuf {
    let Record { pod, volume, .. } = record;
    if record.is_block {
        root.join(format!("{STATE_DIR}/volumeDevices/publish/{pod}_{volume}"))
    } else {
        root.join(format!(
            "pods/{pod}/volumes/kubernetes.io~csi/{volume}/mount"
        ))
    }
}

impl Driver {
    /// Whether it applies a pod's `fsGroup` itself.
    pub(super) fn sets_group(&self) -> bool {
        self.capabilities.contains(&VOLUME_MOUNT_GROUP)
    }

    /// Stages a volume if the driver does that, and publishes it. Both calls are idempotent.
    pub(super) async fn publish(
        &self,
        root: &Path,
        wanted: &Wanted,
        volume: &CsiVolume,
        target: &Path,
    ) -> Result<(), String> {
        let staging = self.staging(root, volume);
        for dir in staging.as_deref().into_iter().chain(target.parent()) {
            // A dead mount of an earlier attempt is the driver's to repair.
            if let Err(error) = fs::create_dir_all(dir)
                && error.kind() != std::io::ErrorKind::AlreadyExists
            {
                return Err(format!("cannot make {}: {error}", dir.display()));
            }
        }
        if let Some(staging) = &staging {
            let request = Stage {
                volume_id: volume.handle.clone(),
                publish_context: volume.attachment.clone(),
                staging_target_path: text(staging),
                volume_capability: Some(self.capability(wanted, volume)),
                secrets: volume.stage_secrets.clone(),
                volume_context: volume.attributes.clone(),
            };
            self.ask("/csi.v1.Node/NodeStageVolume", request).await?;
        }
        let request = Publish {
            volume_id: volume.handle.clone(),
            publish_context: volume.attachment.clone(),
            staging_target_path: staging.as_deref().map(text).unwrap_or_default(),
            target_path: text(target),
            volume_capability: Some(self.capability(wanted, volume)),
            readonly: wanted.read_only,
            secrets: volume.publish_secrets.clone(),
            volume_context: volume
                .attributes
                .clone()
                .into_iter()
                .chain(volume.pod_info.clone())
                .collect(),
        };
        self.ask("/csi.v1.Node/NodePublishVolume", request).await
    }

    /// `staging` is given for the volume's last pod.
    pub(super) async fn unpublish(
        &self,
        handle: &str,
        target: &Path,
        staging: Option<&Path>,
    ) -> Result<(), String> {
        let request = |path: &Path| Undo {
            volume_id: handle.to_owned(),
            path: text(path),
        };
        self.ask("/csi.v1.Node/NodeUnpublishVolume", request(target))
            .await?;
        match staging.filter(|_| self.capabilities.contains(&STAGE_UNSTAGE_VOLUME)) {
            Some(staging) => {
                self.ask("/csi.v1.Node/NodeUnstageVolume", request(staging))
                    .await
            }
            None => Ok(()),
        }
    }

    pub(super) async fn expand(
        &self,
        root: &Path,
        (wanted, volume): (&Wanted, &CsiVolume),
        target: &Path,
        required_bytes: i64,
        secrets: Texts,
    ) -> Result<(), String> {
        if !self.capabilities.contains(&EXPAND_VOLUME) {
            return Err(format!(
                "driver {} does not expand volumes on nodes",
                self.info.name
            ));
        }
        let request = Expand {
            volume_id: volume.handle.clone(),
            volume_path: text(target),
            capacity_range: Some(CapacityRange { required_bytes }),
            staging_target_path: self
                .staging(root, volume)
                .as_deref()
                .map(text)
                .unwrap_or_default(),
            volume_capability: Some(self.capability(wanted, volume)),
            secrets,
        };
        self.ask("/csi.v1.Node/NodeExpandVolume", request).await
    }

    fn staging(&self, root: &Path, volume: &CsiVolume) -> Option<PathBuf> {
        let is_staged = self.capabilities.contains(&STAGE_UNSTAGE_VOLUME) && !volume.is_inline;
        is_staged.then(|| staging(root, &volume.driver, &volume.handle))
    }

    fn capability(&self, wanted: &Wanted, volume: &CsiVolume) -> VolumeCapability {
        // Values of `VolumeCapability.AccessMode.Mode`.
        let value = match (
            volume.mode.as_str(),
            self.capabilities.contains(&SINGLE_NODE_MULTI_WRITER),
        ) {
            ("ReadOnlyMany", _) => 3,
            ("ReadWriteMany", _) => 5,
            ("ReadWriteOncePod", true) => 6,
            (_, true) => 7,
            (_, false) => 1,
        };
        let group = volume.group_id.filter(|_| self.sets_group());
        VolumeCapability {
            block: wanted.is_block.then_some(Empty {}),
            mount: (!wanted.is_block).then(|| MountVolume {
                fs_type: volume.filesystem.clone(),
                mount_flags: wanted.options.clone(),
                volume_mount_group: group.map(|id| id.to_string()).unwrap_or_default(),
            }),
            access_mode: Some(Choice { value }),
        }
    }

    async fn ask(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> Result<(), String> {
        call::<_, Empty>(&self.socket, method, request, CALL_MAX)
            .await
            .map(drop)
    }
}

/// One call on a connection of its own: a driver may have been restarted since the last one.
async fn call<Q: Message + 'static, A: Message + Default + 'static>(
    socket: &Path,
    method: &'static str,
    request: Q,
    wait_max: Duration,
) -> Result<A, String> {
    let asked = async {
        let unreachable = |error: tonic::transport::Error| {
            format!("cannot reach {}: {}", socket.display(), error_chain(&error))
        };
        let endpoint =
            Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(unreachable)?;
        let mut client = Grpc::new(endpoint.connect().await.map_err(unreachable)?);
        client.ready().await.map_err(unreachable)?;
        let mut request = tonic::Request::new(request);
        request.set_timeout(wait_max);
        let answer = client
            .unary(
                request,
                PathAndQuery::from_static(method),
                ProstCodec::<Q, A>::default(),
            )
            .await;
        answer.map(tonic::Response::into_inner).map_err(|status| {
            format!(
                "rpc error: code = {:?} desc = {}",
                status.code(),
                status.message()
            )
        })
    };
    let answer = tokio::time::timeout(wait_max, asked).await;
    let answer =
        answer.unwrap_or_else(|_| Err(format!("no answer within {} s", wait_max.as_secs())));
    answer.map_err(|why| format!("{}: {why}", method.rsplit('/').next().unwrap_or(method)))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
