//! The runs that only the API still knows, because the node has rebooted.

use fairlead_shim::protocol::{ContainerRecord, ContainerState, CriNames, Exit, Phase};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::latest;

/// The exit code of a container that ended with its machine, as containerd reports it.
const LOST_CODE: i32 = 255;

/// The last run of each container in the pod's status, unless `known` has it or a later one. With these, restart
/// policies and restart counts hold across a reboot.
pub(crate) fn restore(pod: &Pod, known: &[ContainerState], now: Timestamp) -> Vec<ContainerState> {
    let statuses = pod.status.iter().flat_map(|status| {
        let lists = [&status.init_container_statuses, &status.container_statuses];
        lists.into_iter().flatten().flatten()
    });
    let is_lost = |run: &ContainerState| {
        latest(known, &run.record.name)
            .is_none_or(|known| known.record.attempt < run.record.attempt)
    };
    statuses
        .filter_map(|status| run(status, now))
        .filter(is_lost)
        .collect()
}

fn run(status: &ContainerStatus, now: Timestamp) -> Option<ContainerState> {
    let (url, state) = (status.container_id.clone()?, status.state.as_ref()?);
    let running = state.running.as_ref();
    let before = status
        .last_state
        .as_ref()
        .and_then(|last| last.terminated.as_ref());
    let ended = state
        .terminated
        .as_ref()
        .or(before.filter(|_| running.is_none()));
    let started_at = match ended {
        Some(ended) => ended.started_at.as_ref(),
        None => running.and_then(|running| running.started_at.as_ref()),
    };
    let exit = Exit {
        started_at: started_at.map(|time| time.0),
        finished_at: ended
            .and_then(|it| it.finished_at.as_ref())
            .map_or(now, |time| time.0),
        code: ended.map_or(LOST_CODE, |it| it.exit_code),
        signal: None,
        oom_killed: false,
        message: ended.and_then(|it| it.message.clone()),
        reason: ended.map_or(Some("Unknown".to_owned()), |it| it.reason.clone()),
    };
    let record = ContainerRecord {
        id: url.clone(),
        name: status.name.clone(),
        attempt: status.restart_count.try_into().ok()?,
        image: status.image.clone(),
        image_id: status.image_id.clone(),
        created_at: exit.started_at.unwrap_or(now),
        cri_names: Some(CriNames {
            url,
            group: String::new(),
        }),
        is_of_earlier_sandbox: true,
        ..ContainerRecord::default()
    };
    Some(ContainerState {
        record,
        phase: Phase::Exited(exit),
    })
}
