//! From a volume in a pod's spec to what must be mounted. No I/O.

use std::path::PathBuf;

use fairlead_api::storage::{self, copies::Assignment, local, pool};
use fairlead_podspec::Objects;
use k8s_openapi::api::core::v1::{
    CSIVolumeSource, HostPathVolumeSource, NFSVolumeSource, PersistentVolume, Pod, SecretReference,
    Volume,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;

use super::StringMap;
use super::iscsi::Disk;
use super::location::Location;
use super::ownership::Group;
use super::pool::check_mount;
use super::record::Backing;

/// A volume that is ready to be mounted.
pub(super) struct ResolvedVolume {
    pub(super) source: Source,
    pub(super) location: Location,
    pub(super) is_block: bool,
    pub(super) read_only: bool,
    /// Whether only one pod may use it.
    pub(super) is_exclusive: bool,
    pub(super) options: Vec<String>,
    /// The group that the agent gives its files to.
    pub(super) group: Option<Group>,
}

pub(super) enum Source {
    Image {
        handle: String,
        grow_to_bytes: Option<i64>,
    },
    Pool {
        name: String,
        /// Empty until [`volume`] has found it.
        assignment: Box<Assignment>,
    },
    Path {
        path: PathBuf,
        host: Option<HostPathVolumeSource>,
        filesystem: Option<String>,
    },
    /// `SERVER:PATH`.
    Nfs(String),
    Iscsi(Disk),
    Csi(CsiVolume),
}

/// What a driver is told about a volume.
#[derive(Default)]
pub(super) struct CsiVolume {
    pub(super) driver: String,
    pub(super) handle: String,
    pub(super) is_inline: bool,
    /// The first access mode.
    pub(super) mode: String,
    pub(super) filesystem: String,
    /// The pod's `fsGroup`, for drivers that apply it themselves.
    pub(super) group_id: Option<u32>,
    pub(super) attributes: StringMap,
    pub(super) pod_info: StringMap,
    pub(super) attachment: StringMap,
    pub(super) stage_secrets: StringMap,
    pub(super) publish_secrets: StringMap,
}

impl Source {
    pub(super) fn backing(&self) -> Backing {
        match self {
            Self::Image { handle, .. } => Backing::Image(handle.clone()),
            Self::Pool { name, .. } => Backing::Pool(name.clone()),
            Self::Path { path, .. } => Backing::Path(path.clone()),
            Self::Nfs(export) => Backing::Nfs(export.clone()),
            Self::Iscsi(disk) => Backing::Iscsi {
                target: disk.target.clone(),
                lun: disk.lun,
            },
            Self::Csi(volume) => Backing::Csi {
                driver: volume.driver.clone(),
                handle: volume.handle.clone(),
                is_inline: volume.is_inline,
            },
        }
    }
}

/// Whether a volume is mounted here, and not made in the pod's own directory.
pub fn is_managed(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.ephemeral.is_some()
        || volume.csi.is_some()
        || volume.nfs.is_some()
}

/// # Errors
/// What the volume waits for, or what is wrong with it.
pub(super) fn volume(
    pod: &Pod,
    own: &Volume,
    objects: &Objects,
    node: &str,
) -> Result<ResolvedVolume, String> {
    if let Some(source) = &own.csi {
        return inline(pod, &own.name, source, objects);
    }
    if let Some(source) = &own.nfs {
        return Ok(ResolvedVolume {
            source: Source::Nfs(export(source)),
            location: Location::inline(Location::NFS, &own.name),
            is_block: false,
            read_only: source.read_only == Some(true),
            is_exclusive: false,
            options: Vec::new(),
            group: None,
        });
    }
    let known = &objects.storage;
    let name = storage::claim_name(pod, own).unwrap_or_default();
    let claim = known.claim(pod.metadata.namespace.as_deref().unwrap_or_default(), &name);
    let claim = claim.ok_or_else(|| format!("persistentvolumeclaim {name:?} not found"))?;
    storage::check_owner(pod, own, claim)?;
    let volume = storage::volume_name(claim).and_then(|name| known.volumes.get(name));
    let volume =
        volume.filter(|volume| storage::are_bound(claim, volume) && !local::is_pending(volume));
    let volume = volume.ok_or_else(|| format!("persistentvolumeclaim {name:?} is not bound"))?;
    let is_here = known
        .nodes
        .get(node)
        .is_some_and(|node| storage::reaches(volume, node));
    let is_file = local::source(volume).is_some() && pool::handle(volume).is_none();
    if !is_here || (is_file && local::node(volume) != Some(node)) {
        return Err("the node does not match the volume's node affinity".to_owned());
    }
    let mut wanted = persistent(volume, fs_group(pod))?;
    check_usage(pod, &own.name, wanted.is_block)?;
    wanted.read_only |= own
        .persistent_volume_claim
        .as_ref()
        .is_some_and(|source| source.read_only == Some(true));
    if let Source::Pool { name, assignment } = &mut wanted.source {
        let found = known.assignments.get(name.as_str()).ok_or_else(|| {
            format!("the node has no copy of PoolVolume {name}: see `netctl volume copies`")
        })?;
        check_mount(&found.volume, node, wanted.is_block)?;
        **assignment = found.clone();
    }
    let target = volume.spec.as_ref().and_then(|spec| spec.iscsi.as_ref());
    if let (Some(source), Source::Iscsi(disk)) = (target, &mut wanted.source) {
        disk.secrets = secrets(objects, source.secret_ref.as_ref())?;
    }
    if let (Some(source), Source::Csi(csi)) = (storage::csi(volume), &mut wanted.source) {
        let driver = known.drivers.get(&source.driver);
        complete(
            csi,
            pod,
            driver.map(|driver| &driver.spec),
            &mut wanted.group,
        )?;
        csi.stage_secrets = secrets(objects, source.node_stage_secret_ref.as_ref())?;
        csi.publish_secrets = secrets(objects, source.node_publish_secret_ref.as_ref())?;
        if storage::needs_attachment(driver) {
            let attachment = known
                .attachments
                .get(&storage::attachment_name(source, node));
            let attachment = attachment.filter(|one| one.metadata.deletion_timestamp.is_none());
            let status = attachment
                .and_then(|one| one.status.clone())
                .unwrap_or_default();
            if !status.attached {
                let why = status.attach_error.and_then(|error| error.message);
                return Err(format!(
                    "the volume is not attached: {}",
                    why.as_deref()
                        .unwrap_or("waiting for the driver's attacher")
                ));
            }
            csi.attachment = status.attachment_metadata.unwrap_or_default();
        }
    }
    Ok(wanted)
}

/// What a PersistentVolume says by itself.
pub(super) fn persistent(
    volume: &PersistentVolume,
    group: Option<Group>,
) -> Result<ResolvedVolume, String> {
    let spec = volume.spec.clone().unwrap_or_default();
    let group = group.filter(|_| spec.host_path.is_none() && spec.nfs.is_none());
    let read_only = [
        spec.csi.as_ref().and_then(|source| source.read_only),
        spec.nfs.as_ref().and_then(|source| source.read_only),
        spec.iscsi.as_ref().and_then(|source| source.read_only),
    ];
    let read_only = read_only.contains(&Some(true));
    let mut options = spec.mount_options.unwrap_or_default();
    let source = if let Some(name) = pool::handle(volume) {
        // Another node may have written the superblock, which can tell the kernel to panic at an error.
        options.insert(0, "errors=remount-ro".to_owned());
        Source::Pool {
            name: name.to_owned(),
            assignment: Box::default(),
        }
    } else if let Some(source) = local::source(volume) {
        let bytes = storage::capacity_bytes(volume);
        let is_behind = local::confirmed_bytes(volume).is_some_and(|confirmed| confirmed < bytes);
        Source::Image {
            handle: source.volume_handle.clone(),
            grow_to_bytes: is_behind.then_some(bytes),
        }
    } else if let Some(source) = spec.csi {
        Source::Csi(CsiVolume {
            driver: source.driver,
            handle: source.volume_handle,
            mode: spec
                .access_modes
                .into_iter()
                .flatten()
                .next()
                .unwrap_or_default(),
            filesystem: source.fs_type.unwrap_or_default(),
            attributes: source.volume_attributes.unwrap_or_default(),
            ..CsiVolume::default()
        })
    } else if let Some(source) = spec.local {
        Source::Path {
            path: source.path.into(),
            host: None,
            filesystem: source.fs_type.filter(|name| !name.is_empty()),
        }
    } else if let Some(source) = spec.host_path {
        Source::Path {
            path: source.path.clone().into(),
            host: Some(source),
            filesystem: None,
        }
    } else if let Some(source) = &spec.nfs {
        Source::Nfs(export(source))
    } else if let Some(source) = spec.iscsi {
        Source::Iscsi(Disk::of(source)?)
    } else {
        return Err("nodes do not mount this kind of volume: use its CSI driver".to_owned());
    };
    Ok(ResolvedVolume {
        source,
        location: Location::of(volume),
        is_block: storage::is_block(volume),
        read_only,
        is_exclusive: storage::has_mode(volume, "ReadWriteOncePod"),
        options,
        group,
    })
}

fn export(NFSVolumeSource { server, path, .. }: &NFSVolumeSource) -> String {
    if server.contains(':') && !server.starts_with('[') {
        format!("[{server}]:{path}")
    } else {
        format!("{server}:{path}")
    }
}

fn inline(
    pod: &Pod,
    name: &str,
    source: &CSIVolumeSource,
    objects: &Objects,
) -> Result<ResolvedVolume, String> {
    let driver = objects
        .storage
        .drivers
        .get(&source.driver)
        .map(|driver| &driver.spec);
    let secret = source
        .node_publish_secret_ref
        .as_ref()
        .map(|secret| SecretReference {
            namespace: pod.metadata.namespace.clone(),
            name: Some(secret.name.clone()),
        });
    let mut csi = CsiVolume {
        driver: source.driver.clone(),
        handle: format!(
            "csi-{}",
            storage::digest(&format!(
                "{}{name}",
                pod.metadata.uid.as_deref().unwrap_or_default()
            ))
        ),
        is_inline: true,
        mode: "ReadWriteOnce".to_owned(),
        filesystem: source.fs_type.clone().unwrap_or_default(),
        attributes: source.volume_attributes.clone().unwrap_or_default(),
        publish_secrets: secrets(objects, secret.as_ref())?,
        ..CsiVolume::default()
    };
    let mut group = fs_group(pod);
    complete(&mut csi, pod, driver, &mut group)?;
    Ok(ResolvedVolume {
        source: Source::Csi(csi),
        location: Location::inline(Location::CSI, name),
        is_block: false,
        read_only: source.read_only == Some(true),
        is_exclusive: false,
        options: Vec::new(),
        group,
    })
}

/// Applies what a driver's CSIDriver object asks for.
fn complete(
    csi: &mut CsiVolume,
    pod: &Pod,
    driver: Option<&CSIDriverSpec>,
    group: &mut Option<Group>,
) -> Result<(), String> {
    let driver = driver.cloned().unwrap_or_default();
    let modes = driver
        .volume_lifecycle_modes
        .unwrap_or_else(|| vec!["Persistent".to_owned()]);
    let mode = if csi.is_inline {
        "Ephemeral"
    } else {
        "Persistent"
    };
    if !modes.iter().any(|own| own == mode) {
        return Err(format!(
            "volume mode {mode:?} not supported by driver {} (only supports {modes:?})",
            csi.driver
        ));
    }
    if driver
        .token_requests
        .is_some_and(|requests| !requests.is_empty())
    {
        return Err(format!(
            "driver {} has spec.tokenRequests, and nodes pass no tokens to drivers",
            csi.driver
        ));
    }
    if driver.pod_info_on_mount == Some(true) {
        let info = [
            ("pod.name", pod.metadata.name.clone()),
            ("pod.namespace", pod.metadata.namespace.clone()),
            ("pod.uid", pod.metadata.uid.clone()),
            (
                "serviceAccount.name",
                pod.spec
                    .as_ref()
                    .and_then(|spec| spec.service_account_name.clone()),
            ),
            ("ephemeral", Some(csi.is_inline.to_string())),
        ];
        csi.pod_info = info
            .map(|(key, value)| {
                (
                    format!("csi.storage.k8s.io/{key}"),
                    value.unwrap_or_default(),
                )
            })
            .into();
    }
    csi.group_id = group.map(|group| group.id);
    let is_applied = match driver.fs_group_policy.as_deref() {
        Some("None") => false,
        Some("File") => true,
        _ => !csi.filesystem.is_empty() && csi.mode.starts_with("ReadWriteOnce"),
    };
    *group = group.filter(|_| is_applied);
    Ok(())
}

pub(super) fn secrets(
    objects: &Objects,
    secret: Option<&SecretReference>,
) -> Result<StringMap, String> {
    let Some(SecretReference {
        namespace: Some(namespace),
        name: Some(name),
    }) = secret
    else {
        return Ok(StringMap::new());
    };
    let entries = objects
        .entries(fairlead_podspec::Source::Secret, namespace, name)
        .map_err(|error| error.to_string())?;
    let texts = entries
        .into_iter()
        .map(|(key, value)| match str::from_utf8(value) {
            Ok(text) => Ok((key.to_owned(), text.to_owned())),
            Err(_) => Err(format!("key {key} of secret {name:?} is not UTF-8 text")),
        });
    texts.collect()
}

fn fs_group(pod: &Pod) -> Option<Group> {
    let security = pod.spec.as_ref()?.security_context.as_ref()?;
    Some(Group {
        id: security.fs_group?.try_into().ok()?,
        trusts_root: security.fs_group_change_policy.as_deref() == Some("OnRootMismatch"),
    })
}

fn check_usage(pod: &Pod, name: &str, is_block: bool) -> Result<(), String> {
    for (_, container) in fairlead_podspec::roles(pod) {
        if is_block
            && container
                .volume_mounts
                .iter()
                .flatten()
                .any(|mount| mount.name == name)
        {
            return Err(format!(
                "volume {name} has volumeMode Block, but is specified in volumeMounts"
            ));
        }
        if !is_block
            && container
                .volume_devices
                .iter()
                .flatten()
                .any(|device| device.name == name)
        {
            return Err(format!(
                "volume {name} has volumeMode Filesystem, but is specified in volumeDevices"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn superblock_in_a_pool_does_not_choose_what_an_error_does() {
        for (driver, expected) in [
            (pool::DRIVER, "errors=remount-ro,noatime"),
            ("csi.example.com", "noatime"),
        ] {
            let csi = json!({"driver": driver, "volumeHandle": "v"});
            let volume = json!({"spec": {"csi": csi, "mountOptions": ["noatime"]}});
            let volume: PersistentVolume = serde_json::from_value(volume).unwrap();
            let options = persistent(&volume, None).unwrap().options;
            assert_eq!(options.join(","), expected, "{driver}");
        }
    }
}
