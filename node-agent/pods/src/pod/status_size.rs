//! Bounds a pod's status. The control plane refuses one of more than 512 KiB.

use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};

use crate::report::shorten;

/// For the present states of all containers, and again for their last states. Kubelet allows 12 KiB.
const MESSAGES_BYTES_MAX: usize = 32 << 10;
/// Other writers' conditions need some space too.
const JSON_BYTES_MAX: usize = 500 << 10;

/// Cuts each container's messages to its share. If that is not enough, leaves out what repeats the spec.
/// Returns whether the status may be sent.
pub(crate) fn fit(status: &mut PodStatus) -> bool {
    let share_bytes = MESSAGES_BYTES_MAX / containers(status).count().max(1);
    for container in containers(status) {
        for state in container.state.iter_mut().chain(&mut container.last_state) {
            let of_wait = state.waiting.as_mut().and_then(|it| it.message.as_mut());
            let of_exit = state.terminated.as_mut().and_then(|it| it.message.as_mut());
            for message in of_wait.into_iter().chain(of_exit) {
                shorten(message, share_bytes);
            }
        }
    }
    if fits(status) {
        return true;
    }
    for container in containers(status) {
        (container.user, container.volume_mounts) = (None, None);
    }
    fits(status)
}

fn fits(status: &PodStatus) -> bool {
    serde_json::to_vec(status).is_ok_and(|json| json.len() <= JSON_BYTES_MAX)
}

fn containers(status: &mut PodStatus) -> impl Iterator<Item = &mut ContainerStatus> {
    let lists = [
        &mut status.init_container_statuses,
        &mut status.container_statuses,
        &mut status.ephemeral_container_statuses,
    ];
    lists.into_iter().flatten().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_of_many_containers_fits_into_a_report() {
        // Containers, the bytes of a mount's path and of the image's name, and what is left of the message and the mount.
        for (count, path_bytes, image_bytes, expected) in [
            (8, 1, 1, Some((4096, true))),
            (128, 1, 1, Some((256, true))),
            (2, 600_000, 1, Some((4096, false))),
            (2, 1, 600_000, None),
        ] {
            let state = json!({"terminated": {"exitCode": 1, "message": "\u{1}".repeat(4096)}});
            let one = json!({
                "name": "a", "image": "i".repeat(image_bytes), "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": state, "volumeMounts": [{"name": "v", "mountPath": "p".repeat(path_bytes)}],
            });
            let one: ContainerStatus = serde_json::from_value(one).unwrap();
            let mut status = PodStatus {
                container_statuses: Some(vec![one; count]),
                ..PodStatus::default()
            };
            let is_sent = fit(&mut status);
            let first = status.container_statuses.unwrap().remove(0);
            let exit = first.last_state.unwrap().terminated.unwrap();
            let left = (exit.message.unwrap().len(), first.volume_mounts.is_some());
            assert_eq!(is_sent.then_some(left), expected, "{count}");
        }
    }
}
