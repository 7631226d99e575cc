//! A pod's containers and their roles.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::ephemeral;

/// When a container runs in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Runs to its end before the next begins.
    Init,
    /// An init container with `restartPolicy: Always`: starts among them and stays.
    Sidecar,
    /// The pod's own work.
    Main,
    /// Added to a running pod for debugging. [`roles`] does not list it.
    Ephemeral,
}

/// A pod's containers with their roles, in the order they start.
pub fn roles(pod: &Pod) -> impl Iterator<Item = (Role, &Container)> {
    let spec = pod.spec.iter();
    let init = spec
        .clone()
        .flat_map(|spec| spec.init_containers.iter().flatten());
    let init = init.map(|container| match container.restart_policy.as_deref() {
        Some("Always") => (Role::Sidecar, container),
        _ => (Role::Init, container),
    });
    let main = spec
        .flat_map(|spec| &spec.containers)
        .map(|container| (Role::Main, container));
    init.chain(main)
}

/// A container of any role, by its name.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, Container>> {
    let lasting = roles(pod).find(|(_, one)| one.name == name);
    lasting.map(|(_, one)| Cow::Borrowed(one)).or_else(|| {
        let one = ephemeral::all(pod).find(|one| one.name == name)?;
        Some(Cow::Owned(ephemeral::as_container(one)))
    })
}
