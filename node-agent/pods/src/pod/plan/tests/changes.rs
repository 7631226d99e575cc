//! Changes to a running pod: ephemeral containers and resizes.

use fairlead_runtime::Limits;
use serde_json::Value;

use super::*;
use crate::pod::Adjustment;

fn debugged(mut spec: Value) -> Case {
    spec["ephemeralContainers"] = json!([{"name": "e"}]);
    case(spec)
}

#[test]
fn ephemeral_container_runs_once_and_ends_with_the_pod() {
    let serving = || debugged(one("Always")).running("a");
    serving().expect(&[start("e", 0, 0)]);
    debugged(with_init())
        .running("i")
        .expect(&[start("e", 0, 0)]);
    serving().exited("e", 0, 0, 1, 0).expect(&[]);
    let both = ["a", "e"].map(|name| stop(name, 30, StopReason::Terminating));
    serving().running("e").terminating().expect(&both);
    let done = debugged(one("Never")).exited("a", 0, 0, 0, 0).running("e");
    done.expect(&[stop("e", 30, StopReason::Done)]);

    let mut rebooted = serving();
    let status = json!({"ephemeralContainerStatuses": [{"name": "e", "containerID": "x"}]});
    rebooted.pod.status = serde_json::from_value(status).unwrap();
    rebooted.expect(&[]);
}

/// Containers `a` and `b` with these limits. `a` must restart for a change of its memory.
fn sized(limits: [Value; 2]) -> Value {
    let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    json!({"restartPolicy": "OnFailure", "containers": [
        {"name": "a", "resources": {"limits": limits[0]}, "resizePolicy": policy},
        {"name": "b", "resources": {"limits": limits[1]}},
    ]})
}

/// Returns the running pod after its resize was allocated, and the limits that its cgroup had.
fn resized(from: [Value; 2], to: [Value; 2]) -> (Case, Limits) {
    let old = case(sized(from)).pod;
    let mut new = case(sized(to)).running("a").running("b");
    new.sizes = Sizes::of(&old);
    let written = Limits::of_pod(&old);
    new.sizes.allocate(&new.pod, &new.containers);
    (new, written)
}

#[test]
fn pod_grows_first_and_shrinks_last() {
    let cpu = |limits: [&str; 2]| limits.map(|limit| json!({"cpu": limit}));
    for (from, to, expected) in [
        (["1", "1"], ["2", "1"], &["pod 3", "a 2"][..]),
        (["2", "1"], ["1", "1"], &["a 1", "pod 2"]),
        (["1", "3"], ["2", "1"], &["pod 5", "b 1", "a 2", "pod 3"]),
        (["0", "1"], ["2", "1"], &["a 2", "pod 3"]),
        (["1", "1"], ["1000m", "1"], &[]),
    ] {
        let (case, written) = resized(cpu(from), cpu(to));
        let steps = case
            .sizes
            .adjustments(&case.pod, &case.containers, Some(written));
        let steps = steps.iter().map(|step| match step {
            Adjustment::Pod(limits) => format!("pod {}", limits.quota_us.unwrap() / 100_000),
            Adjustment::Container { name, limit, .. } => {
                format!("{name} {}", limit.ceiling() / 100_000)
            }
        });
        assert_eq!(Vec::from_iter(steps), expected, "{from:?} to {to:?}");
        case.expect(&[]);
    }
}

#[test]
fn resize_policy_restarts_at_once_whatever_the_exit_code() {
    let memory = |limit| [json!({"memory": limit}), json!({"memory": "1Mi"})];
    let (mut case, written) = resized(memory("2Mi"), memory("1Mi"));
    assert_eq!(case.plan().actions, [stop("a", 30, StopReason::Resize)]);
    let due = |case: &Case| {
        case.sizes
            .adjustments(&case.pod, &case.containers, Some(written))
    };
    assert_eq!(due(&case), [], "the old run still needs the pod's memory");

    case.containers.clear();
    case = case.exited("a", 0, 0, 0, 0).exited("b", 0, 0, 0, 0);
    case.sizes.forget_ended(&case.containers);
    assert_eq!(case.plan().actions, [start("a", 1, 0)]);

    case = case.run("a", 1, 0, Phase::Creating);
    case.sizes.forget_ended(&case.containers);
    assert!(matches!(due(&case)[..], [Adjustment::Pod(pod)] if pod.memory_bytes == Some(2 << 20)));
}
