//! `postStart` hooks, and the order in which sidecars stop.

use super::*;

/// The container `proxy` has a hook, and stands between two without one.
fn meshed() -> Case {
    let proxy = json!({"name": "proxy", "lifecycle": {"postStart": {"sleep": {"seconds": 1}}}});
    case(json!({"containers": [{"name": "a"}, proxy, {"name": "b"}]}))
}

fn in_hook(state: PostStart) -> Case {
    let mut case = meshed().running("a").running("proxy");
    case.post_starts.insert("proxy-0".to_owned(), state);
    case
}

#[test]
fn hook_delays_the_containers_that_follow() {
    meshed().expect(&[start("a", 0, 0), start("proxy", 0, 0)]);
    meshed()
        .running("a")
        .run("proxy", 0, 0, Phase::Creating)
        .expect(&[]);
    in_hook(PostStart::Running).expect(&[]);
    meshed()
        .running("a")
        .running("proxy")
        .expect(&[start("b", 0, 0)]);
}

#[test]
fn pull_delays_the_following_containers_until_it_fails() {
    for (reason, expected) in [
        (WaitReason::Pulling, vec![]),
        (WaitReason::PullFailed, vec![start("b", 0, 0)]),
    ] {
        let mut case = meshed().running("a");
        let wait = Wait {
            reason,
            message: String::new(),
            failed_at: at(0),
            retry_at: at(10),
            delay_s: 10,
        };
        case.waits.insert("proxy".to_owned(), wait);
        case.expect(&expected);
    }
}

#[test]
fn failed_hook_stops_its_container_and_a_crash_loop_delays_nobody() {
    in_hook(PostStart::Failed).expect(&[stop("proxy", 30, StopReason::PostStart)]);
    meshed()
        .running("a")
        .exited("proxy", 1, 0, 137, 0)
        .expect(&[start("b", 0, 0)]);
}

#[test]
fn sidecars_share_the_grace_period_and_end_in_reverse_order() {
    let sidecar = |name| json!({"name": name, "restartPolicy": "Always"});
    let spec =
        json!({"initContainers": [sidecar("s"), sidecar("t")], "containers": [{"name": "a"}]});
    case(spec)
        .terminating()
        .running("t")
        .running("s")
        .running("a")
        .expect(&[
            stop("a", 30, StopReason::Terminating),
            stop_after("t", 30, StopReason::Terminating, &["a"]),
            stop_after("s", 30, StopReason::Terminating, &["a", "t"]),
        ]);
}
