use control_fixtures::{ago, names, now, terminating, workload};
use fairlead_objects::annotation;
use serde_json::{Value, json};

use super::*;

const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";

fn check(spec: Value, status: Value, pods: &[Pod]) -> Plan {
    check_after(&mut Streak::default(), spec, status, pods)
}

fn check_after(streak: &mut Streak, spec: Value, status: Value, pods: &[Pod]) -> Plan {
    let defaults = json!({"spec": {"parallelism": 2, "completions": 3, "backoffLimit": 6}, "status": {"startTime": ago(300)}});
    let job: Job = workload(&[defaults, json!({"spec": spec, "status": status})]);
    plan(&job, &Vec::from_iter(pods), streak, now())
}

/// A pod that has not been counted.
fn pod(name: &str, patches: &[Value]) -> Pod {
    let mut pod = control_fixtures::pod(name, patches);
    pod.metadata.finalizers = Some(vec!["batch.kubernetes.io/job-tracking".to_owned()]);
    pod
}

fn exited(code: i32, seconds_ago: i64) -> Value {
    json!({"status": {
        "phase": if code == 0 { "Succeeded" } else { "Failed" },
        "conditions": [],
        "containerStatuses": [{"name": "c", "state": {"terminated": {"exitCode": code, "finishedAt": ago(seconds_ago)}}}],
    }})
}

fn at(index: i32, failures: i32) -> Value {
    json!({"metadata": {"annotations": {INDEX: index.to_string(), FAILURES: failures.to_string()}}})
}

fn indexed(mut spec: Value) -> Value {
    spec["completionMode"] = "Indexed".into();
    spec
}

fn status(plan: &Plan) -> Value {
    json!(plan.status)
}

/// `type:reason` of the conditions that hold.
fn conditions(plan: &Plan) -> Vec<String> {
    let all = plan
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    let holding = all.filter(|condition| condition.status == "True");
    holding
        .map(|condition| {
            format!(
                "{}:{}",
                condition.type_,
                condition.reason.as_deref().unwrap()
            )
        })
        .collect()
}

fn created_indexes(plan: &Plan) -> Vec<&str> {
    plan.create
        .iter()
        .map(|pod| annotation(pod, INDEX).unwrap())
        .collect()
}

#[test]
fn pods_follow_parallelism_and_the_work_left() {
    let (running, leaving) = (pod("a", &[]), pod("b", &[terminating()]));
    let forced = pod(
        "b",
        &[
            terminating(),
            json!({"metadata": {"deletionTimestamp": ago(30), "deletionGracePeriodSeconds": 0}}),
        ],
    );
    for (what, spec, old, pods, expected) in [
        ("at first", json!({}), json!({}), vec![], (2, 0)),
        (
            "one completion left",
            json!({}),
            json!({"succeeded": 2}),
            vec![],
            (1, 0),
        ),
        (
            "less parallelism",
            json!({"parallelism": 0}),
            json!({}),
            vec![running.clone()],
            (0, 1),
        ),
        (
            "suspended",
            json!({"suspend": true}),
            json!({}),
            vec![running.clone()],
            (0, 1),
        ),
        (
            "queue is empty",
            json!({"completions": null}),
            json!({"succeeded": 1}),
            vec![running],
            (0, 0),
        ),
        (
            "replaced at once",
            json!({}),
            json!({}),
            vec![leaving.clone()],
            (2, 0),
        ),
        (
            "replaced later",
            json!({"podReplacementPolicy": "Failed"}),
            json!({}),
            vec![leaving],
            (1, 0),
        ),
        (
            "node is done with it",
            json!({"podReplacementPolicy": "Failed"}),
            json!({}),
            vec![forced],
            (2, 0),
        ),
        (
            "another controller's",
            json!({"managedBy": "example.com/x"}),
            json!({}),
            vec![],
            (0, 0),
        ),
    ] {
        let plan = check(spec, old, &pods);
        assert_eq!((plan.create.len(), plan.delete.len()), expected, "{what}");
        assert!(plan.create.iter().all(pods::is_tracked), "{what}");
    }
}

#[test]
fn ended_pod_is_counted_once_in_three_steps() {
    let tracked = [pod("a", &[exited(0, 50)]), pod("b", &[exited(1, 50)])];
    let listed = json!({"uncountedTerminatedPods": {"failed": ["b"], "succeeded": ["a"]}});
    for old in [json!({}), listed.clone()] {
        let plan = check(json!({}), old, &tracked);
        assert_eq!(
            status(&plan)["uncountedTerminatedPods"],
            listed["uncountedTerminatedPods"]
        );
        assert_eq!(
            (names(&plan.untrack), &status(&plan)["succeeded"]),
            (vec!["a", "b"], &Value::Null)
        );
    }
    let counted = status(&check(
        json!({}),
        listed,
        &[control_fixtures::pod("a", &[exited(0, 50)])],
    ));
    assert_eq!(
        [
            &counted["succeeded"],
            &counted["failed"],
            &counted["uncountedTerminatedPods"]
        ],
        [&json!(1), &json!(1), &json!({})]
    );
}

#[test]
fn verdict_names_its_reason() {
    let fail_on_42 = json!({"podFailurePolicy": {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]}});
    let ignore_evictions = json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
    ]}});
    let evicted =
        json!({"status": {"conditions": [{"type": "DisruptionTarget", "status": "True"}]}});
    let restarting =
        json!({"backoffLimit": 2, "template": {"spec": {"restartPolicy": "OnFailure"}}});
    let restarted = json!({"status": {"containerStatuses": [{"name": "c", "restartCount": 2}]}});
    let needs = |rule: Value| indexed(json!({"successPolicy": {"rules": [rule]}}));
    for (spec, old, patches, expected) in [
        (
            json!({}),
            json!({"succeeded": 2}),
            vec![exited(0, 1)],
            "SuccessCriteriaMet:CompletionsReached",
        ),
        (json!({}), json!({"failed": 5}), vec![exited(1, 1)], ""),
        (
            json!({}),
            json!({"failed": 6}),
            vec![exited(1, 1)],
            "FailureTarget:BackoffLimitExceeded",
        ),
        (
            restarting,
            json!({}),
            vec![restarted],
            "FailureTarget:BackoffLimitExceeded",
        ),
        (
            json!({"activeDeadlineSeconds": 300}),
            json!({}),
            vec![],
            "FailureTarget:DeadlineExceeded",
        ),
        (
            json!({"activeDeadlineSeconds": i64::MAX}),
            json!({}),
            vec![],
            "",
        ),
        (
            fail_on_42.clone(),
            json!({}),
            vec![exited(42, 1)],
            "FailureTarget:PodFailurePolicy",
        ),
        (fail_on_42, json!({}), vec![exited(1, 1)], ""),
        (
            ignore_evictions,
            json!({}),
            vec![exited(137, 1), evicted],
            "",
        ),
        (
            indexed(json!({"backoffLimitPerIndex": 0, "maxFailedIndexes": 0})),
            json!({}),
            vec![exited(1, 1), at(0, 0)],
            "FailureTarget:MaxFailedIndexesExceeded",
        ),
        (
            indexed(json!({"backoffLimitPerIndex": 1})),
            json!({"completedIndexes": "0,2"}),
            vec![exited(1, 1), at(1, 1)],
            "FailureTarget:FailedIndexes",
        ),
        (
            needs(json!({"succeededIndexes": "1"})),
            json!({}),
            vec![exited(0, 1), at(1, 0)],
            "SuccessCriteriaMet:SuccessPolicy",
        ),
        (
            needs(json!({"succeededIndexes": "0,1"})),
            json!({}),
            vec![exited(0, 1), at(1, 0)],
            "",
        ),
        (
            needs(json!({"succeededCount": 1})),
            json!({}),
            vec![exited(0, 1), at(2, 0)],
            "SuccessCriteriaMet:SuccessPolicy",
        ),
    ] {
        assert_eq!(
            conditions(&check(spec.clone(), old, &[pod("a", &patches)])).concat(),
            expected,
            "{spec}"
        );
    }
}

#[test]
fn job_finishes_only_when_its_pods_have_stopped() {
    let late = json!({"activeDeadlineSeconds": 1});
    let first = check(late.clone(), json!({}), &[pod("a", &[])]);
    assert_eq!(
        (
            names(&first.delete),
            &status(&first)["uncountedTerminatedPods"]
        ),
        (vec!["a"], &json!({"failed": ["a"]}))
    );
    let second = check(
        late.clone(),
        status(&first),
        &[control_fixtures::pod("a", &[terminating()])],
    );
    assert_eq!(conditions(&second), ["FailureTarget:DeadlineExceeded"]);
    let third = check(late, status(&second), &[]);
    assert_eq!(
        conditions(&third),
        ["FailureTarget:DeadlineExceeded", "Failed:DeadlineExceeded"]
    );
    assert_eq!(
        (&status(&third)["failed"], third.events.len()),
        (&json!(1), 1)
    );
}

#[test]
fn delay_doubles_with_each_failure_since_a_success() {
    let failed = [pod("a", &[exited(1, 90)]), pod("b", &[exited(1, 15)])];
    let waiting = check(json!({}), json!({}), &failed);
    assert_eq!(
        (waiting.create.len(), waiting.alarm),
        (0, Alarm(Some(ago(-5))))
    );
    let with_success = [&failed[..], &[pod("c", &[exited(0, 50)])]].concat();
    assert_eq!(check(json!({}), json!({}), &with_success).create.len(), 2);
}

#[test]
fn deleted_pods_delay_the_next_even_when_they_are_gone() {
    let deleted = |seconds_ago: i64| {
        let initialised =
            json!({"name": "i", "state": {"terminated": {"exitCode": 0, "finishedAt": ago(150)}}});
        json!({
            "metadata": {"deletionTimestamp": ago(seconds_ago - 30), "deletionGracePeriodSeconds": 30},
            "status": {"initContainerStatuses": [initialised]},
        })
    };
    let mut streak = Streak::default();
    for (pods, expected) in [
        (
            vec![control_fixtures::pod("surplus", &[deleted(1)])],
            (2, None),
        ),
        (vec![pod("a", &[deleted(4)])], (0, Some(ago(-6)))),
        (vec![], (0, Some(ago(-6)))),
        (vec![pod("b", &[deleted(2)])], (0, Some(ago(-18)))),
        (vec![pod("c", &[exited(0, 1)])], (2, None)),
    ] {
        let plan = check_after(&mut streak, json!({}), json!({}), &pods);
        assert_eq!((plan.create.len(), plan.alarm.0), expected);
    }
}

#[test]
fn surplus_pod_that_is_needed_again_is_tracked_again() {
    let survivor = [control_fixtures::pod("a", &[])];
    assert_eq!(names(&check(json!({}), json!({}), &survivor).track), ["a"]);
    for spec in [
        json!({"suspend": true}),
        json!({"activeDeadlineSeconds": 1}),
    ] {
        assert_eq!(check(spec, json!({}), &survivor).track, []);
    }
}

#[test]
fn lowest_open_indexes_start_and_duplicates_go() {
    let spec = indexed(json!({"completions": 1_000_000_000, "parallelism": 3}));
    let plan = check(
        spec.clone(),
        json!({"completedIndexes": "1-999999990"}),
        &[pod("a", &[at(999_999_991, 0)])],
    );
    assert_eq!(created_indexes(&plan), ["0", "999999992"]);
    let first = json!(plan.create[0]);
    assert_eq!(
        (
            &first["metadata"]["generateName"],
            &first["spec"]["hostname"]
        ),
        (&json!("web-0-"), &json!("web-0"))
    );
    assert_eq!(
        first["spec"]["containers"][0]["env"][0]["name"],
        "JOB_COMPLETION_INDEX"
    );
    let twins = [
        pod("a", &[at(0, 0)]),
        pod("b", &[at(0, 0), control_fixtures::in_phase("Pending")]),
    ];
    assert_eq!(names(&check(spec, json!({}), &twins).delete), ["b"]);
}

#[test]
fn failed_pod_of_an_index_is_held_until_replaced() {
    let spec = indexed(json!({"backoffLimitPerIndex": 2}));
    let failed = |seconds_ago| pod("a", &[exited(1, seconds_ago), at(0, 1)]);
    let early = check(spec.clone(), json!({}), &[failed(15)]);
    assert_eq!(
        (created_indexes(&early), early.untrack.len()),
        (vec!["1"], 0)
    );
    let due = check(spec.clone(), json!({}), &[failed(20)]);
    assert_eq!(
        (created_indexes(&due), annotation(&due.create[0], FAILURES)),
        (vec!["0", "1"], Some("2"))
    );
    let replaced = check(spec, json!({}), &[failed(20), pod("b", &[at(0, 2)])]);
    assert_eq!(names(&replaced.untrack), ["a"]);
}

#[test]
fn resumption_restarts_the_deadline() {
    let suspended = check(json!({"suspend": true}), json!({}), &[pod("a", &[])]);
    assert_eq!(conditions(&suspended), ["Suspended:JobSuspended"]);
    assert_eq!(
        (
            names(&suspended.untrack),
            &status(&suspended)["uncountedTerminatedPods"]
        ),
        (vec!["a"], &json!({}))
    );
    let mut old = status(&suspended);
    old["startTime"] = Value::Null;
    let resumed = check(json!({"activeDeadlineSeconds": 60}), old, &[]);
    assert_eq!(
        (conditions(&resumed).len(), resumed.alarm),
        (0, Alarm(Some(ago(-60))))
    );
}

#[test]
fn finished_job_expires_after_its_ttl() {
    let complete = json!({"conditions": [{"type": "Complete", "status": "True", "lastTransitionTime": ago(10)}]});
    for (ttl, expected) in [
        (None, (false, None)),
        (Some(10), (true, None)),
        (Some(15), (false, Some(ago(-5)))),
    ] {
        let plan = check(
            json!({"ttlSecondsAfterFinished": ttl}),
            complete.clone(),
            &[],
        );
        assert_eq!((plan.has_expired, plan.alarm.0), expected);
    }
}

#[test]
fn extreme_values_keep_a_pass_within_its_bounds() {
    let spec = json!({"parallelism": 3, "completions": 9, "activeDeadlineSeconds": 900, "ttlSecondsAfterFinished": 9});
    let status = json!({"startTime": ago(300), "succeeded": 1, "failed": 1});
    let plain = json!({"spec": spec, "status": status});
    let pods = [
        pod("failed", &[at(0, 1), exited(1, 100)]),
        pod("done", &[at(1, 0), exited(0, 200)]),
        pod("going", &[at(2, i32::MAX), terminating()]),
    ];
    let check = |job: &Job, pods: &[&Pod]| {
        let plan = plan(job, pods, &mut Streak::default(), now());
        assert!(plan.create.len() <= BURST);
    };
    let changed_pods = [&pods[0], &pods[2]]
        .map(control_fixtures::extremes)
        .concat();
    for patch in [
        json!({}),
        json!({"spec": indexed(json!({"backoffLimitPerIndex": 2})), "status": {"failedIndexes": "5"}}),
        json!({"status": {"conditions": [{"type": "Complete", "status": "True", "lastTransitionTime": ago(1)}]}}),
    ] {
        let job: Job = workload(&[plain.clone(), patch]);
        for job in control_fixtures::extremes(&job) {
            check(&job, &Vec::from_iter(&pods));
        }
        for pod in &changed_pods {
            check(&job, &[pod]);
        }
    }
}

#[test]
fn large_template_is_copied_only_a_few_times_in_a_pass() {
    let template =
        json!({"spec": {"containers": [{"name": "c", "env": vec![json!({"name": "A"}); 2000]}]}});
    for mode in ["NonIndexed", "Indexed"] {
        let spec = json!({"parallelism": 1000, "completions": 1000, "completionMode": mode, "template": template});
        let created = check(spec, json!({}), &[]).create.len();
        assert!((1..10).contains(&created), "{mode}: {created}");
    }
}
