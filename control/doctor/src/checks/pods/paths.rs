//! The paths that a container's settings name, and the volumes that are not mounted there.

use k8s_openapi::api::core::v1::{Container, VolumeMount};
use serde_json::json;

use super::{Suspect, variables::READ_MAX};
use crate::checks::{
    cause::{Cause, Odds},
    workload::containers,
};

/// Of containers, mounts, volumes and paths, each of which is compared with the others.
const COMPARED_MAX: usize = 16;

impl Suspect<'_> {
    /// A file or a folder that a volume has, but not where the container looks.
    pub(super) fn misplaced(&self, container: &Container) -> Option<Cause> {
        self.file_elsewhere(container)
            .or_else(|| self.folder_of_another(container))
    }

    /// A ConfigMap or a Secret that reaches no container.
    pub(super) fn unmounted(&self, container: &Container) -> Option<Cause> {
        let mut volumes = self.spec().volumes.iter().flatten().take(COMPARED_MAX);
        let volume = volumes.find(|volume| {
            let mut all = containers(self.spec()).flat_map(|it| it.volume_mounts.iter().flatten());
            (volume.config_map.is_some() || volume.secret.is_some())
                && !all.any(|it| it.name == volume.name)
        })?;
        let text = format!("no container mounts its volume {}", volume.name);
        let mount = json!([{"name": volume.name, "mountPath": "FOLDER"}]);
        let remedy = self.fix_mounts("If the program needs its files, mount it", container, mount);
        Some(Cause::new(Odds::Likely, text, remedy).vague())
    }

    fn file_elsewhere(&self, container: &Container) -> Option<Cause> {
        let variables = self.variables(container);
        let named = paths(command(container).chain(variables.iter().map(|(_, value)| value)));
        let mut volumes = self.spec().volumes.iter().flatten().take(COMPARED_MAX);
        volumes.find_map(|volume| {
            let (name, keys) = (&volume.name, self.config_keys(volume));
            let (path, key) = named.iter().find_map(|path| {
                let key = keys.iter().find(|key| key.contains('.') && path.rsplit('/').next() == Some(key.as_str()))?;
                (!mounts(container).any(|it| holds(it, path))).then_some((path, key))
            })?;
            let location = match mounts(container).find(|it| it.name == *name) {
                // It copies the file.
                Some(own) if named.iter().any(|path| holds(own, path)) => return None,
                Some(own) => format!("is mounted at {}", own.mount_path),
                None => "is not mounted in that container".to_owned(),
            };
            let text = format!("it looks for {key} in a folder of its image, but the volume {name} with that file {location}");
            let mount = json!([{"name": name, "mountPath": path, "subPath": key}]);
            Some(Cause::new(Odds::Likely, text, self.fix_mounts("Mount the file there", container, mount)))
        })
    }

    /// Containers share only what both mount.
    fn folder_of_another(&self, container: &Container) -> Option<Cause> {
        let named = paths(command(container));
        let is_used = |mount: &VolumeMount| named.iter().any(|path| holds(mount, path));
        let others = containers(self.spec()).take(COMPARED_MAX);
        let mut others = others.filter(|it| it.name != container.name);
        others.find_map(|other| {
            let mount = mounts(other).find(|theirs| {
                let is_shareable = self
                    .mount(other, &theirs.mount_path)
                    .is_some_and(|(_, it)| {
                        it.empty_dir.is_some() || it.persistent_volume_claim.is_some()
                    });
                is_shareable
                    && theirs.mount_path != "/tmp"
                    && is_used(theirs)
                    && !mounts(container).any(|own| own.name == theirs.name && is_used(own))
            })?;
            let (name, path) = (&mount.name, &mount.mount_path);
            let text = format!(
                "it uses {path}, but only {} mounts the volume {name} there",
                self.its(&other.name)
            );
            let same = json!([{"name": name, "mountPath": path, "subPath": mount.sub_path}]);
            let remedy = self.fix_mounts(
                "If they should share the files, mount it in both",
                container,
                same,
            );
            Some(Cause::new(Odds::Likely, text, remedy))
        })
    }
}

fn command(container: &Container) -> impl Iterator<Item = &String> {
    container.command.iter().chain(&container.args).flatten()
}

fn mounts(container: &Container) -> impl Iterator<Item = &VolumeMount> {
    container.volume_mounts.iter().flatten().take(COMPARED_MAX)
}

fn holds(mount: &VolumeMount, path: &str) -> bool {
    let rest = path.strip_prefix(mount.mount_path.trim_end_matches('/'));
    rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// The absolute paths in these texts. A URL has none.
fn paths<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    let is_border = |it: char| it.is_whitespace() || "\"'`,;=()<>|".contains(it);
    let words = texts.flat_map(|it| it.split(is_border)).take(8 * READ_MAX);
    words
        .filter(|it| it.starts_with('/'))
        .take(READ_MAX)
        .collect()
}
