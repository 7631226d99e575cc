//! Ephemeral containers. They run once, and count for neither the pod's phase nor its readiness.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, EphemeralContainer, Pod};

/// The pod's ephemeral containers.
pub fn all(pod: &Pod) -> impl Iterator<Item = &EphemeralContainer> {
    let spec = pod.spec.iter();
    spec.flat_map(|spec| spec.ephemeral_containers.iter().flatten())
}

/// The name of the container whose processes the container `name` is to see.
pub fn target<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let own = all(pod).find(|one| one.name == name)?;
    let target = own.target_container_name.as_deref();
    target.filter(|target| !target.is_empty())
}

/// The same as an ordinary container. The API server refuses the fields that are left out.
pub fn as_container(one: &EphemeralContainer) -> Container {
    let one = one.clone();
    Container {
        name: one.name,
        image: one.image,
        image_pull_policy: one.image_pull_policy,
        command: one.command,
        args: one.args,
        working_dir: one.working_dir,
        env: one.env,
        env_from: one.env_from,
        volume_mounts: one.volume_mounts,
        termination_message_path: one.termination_message_path,
        termination_message_policy: one.termination_message_policy,
        security_context: one.security_context,
        stdin: one.stdin,
        stdin_once: one.stdin_once,
        tty: one.tty,
        ..Container::default()
    }
}

/// The API's status of a container that has been started. After a reboot, nothing else tells of that run.
pub fn recorded_run<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let statuses = pod.status.as_ref()?.ephemeral_container_statuses.as_ref()?;
    let mut started = statuses.iter().filter(|one| one.container_id.is_some());
    started.find(|one| one.name == name)
}
