//! Data that ends with its pod, or that a second pod may spoil.

use fairlead_api::{placement, storage};
use fairlead_objects::{Object, ObjectName, pod_state};
use fairlead_views::vitals::suggests_data;
use serde_json::json;

use super::{Suspect, variables::READ_MAX};
use crate::checks::{
    cause::{Cause, Odds},
    workload::{image_name, is_of_chart},
};

const DATABASES: [&str; 6] = [
    "postgres",
    "postgresql",
    "mysql",
    "mariadb",
    "mongo",
    "mongodb",
];

impl Suspect<'_> {
    /// Files that the node has seen beside an empty claim, and whether their location is named like a program's state.
    pub(super) fn beside_claim(&self) -> Option<(Cause, bool)> {
        let reading = self.facts.nodes.readings.get(pod_state::node(self.pod)?)?;
        let mut all = reading.vitals.strains.unsaved.iter();
        let unsaved =
            all.find(|it| it.namespace == self.pod.namespace_name() && it.pod == self.name())?;
        // Helpers may write files of their own.
        let (container, mount) = self.spec().containers.iter().find_map(|container| {
            let mut mounts = container.volume_mounts.iter().flatten().take(READ_MAX);
            let mount = mounts.find(|mount| {
                let found = self.mount(container, &mount.mount_path);
                mount.read_only != Some(true)
                    && found.is_some_and(|(_, it)| it.persistent_volume_claim.is_some())
            })?;
            Some((container, mount))
        })?;
        let (location, folder) = if unsaved.container == container.name {
            (format!("{} of its container", unsaved.folder), "FOLDER")
        } else {
            let mut mounts = container.volume_mounts.iter().flatten();
            let own = mounts.find(|it| it.name == unsaved.volume && is_for_data(&it.mount_path))?;
            (
                format!("the emptyDir {} at {}", own.name, own.mount_path),
                own.mount_path.as_str(),
            )
        };
        let text = format!(
            "its files end with the pod: it writes to {location}, while the claim that it mounts at {} stays empty",
            mount.mount_path
        );
        let moved = json!([{"name": mount.name, "mountPath": folder}, {"mountPath": mount.mount_path, "$patch": "delete"}]);
        let what = "If they should last, save them with kubectl cp, and then mount the claim there";
        let cause = Cause::new(Odds::Likely, text, self.fix_mounts(what, container, moved));
        // A claim for backups is empty until the first one.
        let is_spare = mount.mount_path.contains("backup") || mount.name.contains("backup");
        Some((
            cause,
            !is_spare && (unsaved.is_data() || !unsaved.volume.is_empty()),
        ))
    }

    /// What the spec alone tells of the data of a workload that runs on.
    pub(super) fn passing_data(&self) -> Option<Cause> {
        let (spec, kind) = (self.spec(), self.workload.subject.kind.as_str());
        if !matches!(kind, "Deployment" | "StatefulSet") {
            return None;
        }
        if let Some(name) = storage::claim_names(self.pod).next() {
            let claims = &self.facts.objects.persistent_volume_claims;
            let claim = claims.get(&ObjectName::new(self.pod.namespace_name(), &name))?;
            let modes = claim.spec.as_ref()?.access_modes.as_ref()?;
            let serving = self
                .own_pods()
                .into_iter()
                .filter(|it| pod_state::is_active(it))
                .count();
            return self
                .shared_claim()
                .filter(|_| serving > 1 && *modes == ["ReadWriteOnce"]);
        }
        // A chart knows which of its data can be made anew.
        let container = spec.containers.first().filter(|_| !is_of_chart(self.pod))?;
        let mounts = container.volume_mounts.iter().flatten().take(READ_MAX);
        let mut mounts =
            mounts.filter(|it| is_for_data(&it.mount_path) && it.read_only != Some(true));
        let found = mounts.find_map(|it| {
            let (mount, volume) = self.mount(container, &it.mount_path)?;
            (volume.config_map.is_none() && volume.secret.is_none()).then_some((mount, volume))
        });
        let text = match found {
            Some((mount, volume)) if volume.empty_dir.is_some() => {
                format!(
                    "its data at {} lies in the emptyDir {}, which ends with the pod",
                    mount.mount_path, mount.name
                )
            }
            Some((mount, volume)) => {
                let can_move =
                    !placement::picks_nodes(self.pod) && self.facts.objects.nodes.count() > 1;
                volume.host_path.as_ref().filter(|_| can_move)?;
                format!(
                    "its data at {} lies in a hostPath, which its next pod lacks on another node",
                    mount.mount_path
                )
            }
            None => {
                let image = image_name(container)?;
                let is_server = container.command.is_none() && DATABASES.contains(&image);
                is_server.then(|| {
                    format!("it runs {image} without a claim, so its data ends with the container")
                })?
            }
        };
        let remedy = "If the data should last, save it, and mount a claim at its folder.";
        Some(Cause::new(Odds::Likely, text, remedy))
    }
}

/// Charts mount an emptyDir at folders such as `/var/run/postgresql` and `/opt/redis/etc`.
fn is_for_data(path: &str) -> bool {
    let others = [
        "etc", "conf", "config", "run", "log", "tmp", "temp", "cache",
    ];
    let mut parts = path.split(['/', '-', '.']);
    suggests_data(path) && !parts.any(|it| others.contains(&it.trim_end_matches('s')))
}
