//! Where kubelet mounts a persistent or CSI volume in a pod's directory. Backup tools and drivers rely on that.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::PersistentVolume;

/// The names of a volume's directory.
#[derive(Clone, Debug)]
pub(super) struct Location {
    /// The name of kubelet's volume plugin, without `kubernetes.io/`.
    plugin: &'static str,
    name: String,
}

impl Location {
    pub(super) const CSI: &str = "csi";
    pub(super) const NFS: &str = "nfs";

    /// The location of a volume that a pod's spec describes by itself.
    pub(super) fn inline(plugin: &'static str, volume: &str) -> Self {
        let name = volume.to_owned();
        Self { plugin, name }
    }

    /// The location of a claim's volume. The cluster's own classes count as CSI drivers, as their objects say.
    pub(super) fn of(volume: &PersistentVolume) -> Self {
        let plugin = match &volume.spec {
            Some(spec) if spec.csi.is_some() => Self::CSI,
            Some(spec) if spec.nfs.is_some() => Self::NFS,
            Some(spec) if spec.iscsi.is_some() => "iscsi",
            Some(spec) if spec.host_path.is_some() => "host-path",
            _ => "local-volume",
        };
        let name = volume.metadata.name.clone().unwrap_or_default();
        Self { plugin, name }
    }

    /// The mount point for the pod's `volume`. Another of its volumes may have `taken` the usual one, because a pod can
    /// name a claim twice.
    pub(super) fn mount_point(&self, pod_dir: &Path, volume: &str, taken: &[&Path]) -> PathBuf {
        let named = |name: &str| {
            let dir = crate::plugin_path(pod_dir, self.plugin, name);
            if self.plugin == Self::CSI {
                dir.join("mount")
            } else {
                dir
            }
        };
        let usual = named(&self.name);
        if taken.contains(&usual.as_path()) {
            named(&format!("_{volume}"))
        } else {
            usual
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claim_is_mounted_under_its_volumes_name() {
        let pod_dir = Path::new("/p");
        for (source, first, second) in [
            ("csi", "csi/pv/mount", "csi/_again/mount"),
            ("nfs", "nfs/pv", "nfs/_again"),
            ("iscsi", "iscsi/pv", "iscsi/_again"),
            ("hostPath", "host-path/pv", "host-path/_again"),
            ("local", "local-volume/pv", "local-volume/_again"),
        ] {
            let volume = json!({"metadata": {"name": "pv"}, "spec": {source: {}}});
            let location = Location::of(&serde_json::from_value(volume).unwrap());
            let [first, second] =
                [first, second].map(|end| PathBuf::from(format!("/p/volumes/kubernetes.io~{end}")));
            assert_eq!(location.mount_point(pod_dir, "data", &[]), first);
            assert_eq!(
                location.mount_point(pod_dir, "again", &[first.as_path()]),
                second
            );
        }
    }
}
