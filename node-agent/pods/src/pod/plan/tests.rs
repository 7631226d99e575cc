//! Tables of pods and what the plan says of them.

mod changes;
mod hooks;
mod rules;

use std::collections::BTreeMap;

use fairlead_shim::protocol::ContainerRecord;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::super::{ProbeFailure, ProbeKind, ProbeResult, Sizes, Wait, WaitReason};
use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + second).unwrap()
}

/// A pod, what is known of its containers, and the present time.
struct Case {
    pod: Pod,
    now: i64,
    terminating: bool,
    alive: bool,
    containers: Vec<ContainerState>,
    waits: BTreeMap<String, Wait>,
    removed: bool,
    stopping: BTreeMap<String, i64>,
    superseded: BTreeMap<String, u32>,
    post_starts: BTreeMap<String, PostStart>,
    probe_results: BTreeMap<String, ProbeResult>,
    sizes: Sizes,
}

fn case(spec: serde_json::Value) -> Case {
    Case {
        pod: serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).unwrap(),
        now: 0,
        terminating: false,
        alive: true,
        containers: Vec::new(),
        waits: BTreeMap::new(),
        removed: false,
        stopping: BTreeMap::new(),
        superseded: BTreeMap::new(),
        post_starts: BTreeMap::new(),
        probe_results: BTreeMap::new(),
        sizes: Sizes::default(),
    }
}

impl Case {
    fn now(mut self, now: i64) -> Self {
        self.now = now;
        self
    }

    fn terminating(mut self) -> Self {
        self.terminating = true;
        self
    }

    fn without_sandbox(mut self) -> Self {
        self.alive = false;
        self
    }

    fn run(mut self, name: &str, attempt: u32, backoff_s: u32, phase: Phase) -> Self {
        let record = ContainerRecord {
            id: format!("{name}-{attempt}"),
            name: name.to_owned(),
            attempt,
            backoff_s,
            image: String::new(),
            image_id: String::new(),
            layers: Vec::new(),
            writable_dir: "/w".into(),
            log_path: "/l".into(),
            termination_message: "/t".into(),
            stop_signal: 15,
            stdin: false,
            stdin_once: false,
            tty: false,
            created_at: at(0),
            ..ContainerRecord::default()
        };
        self.containers.push(ContainerState { record, phase });
        self
    }

    fn running(self, name: &str) -> Self {
        self.run(
            name,
            0,
            0,
            Phase::Running {
                pid: 1,
                started_at: at(0),
            },
        )
    }

    fn exited(self, name: &str, attempt: u32, backoff_s: u32, code: i32, finished: i64) -> Self {
        let exit = Exit {
            started_at: Some(at(finished - 1)),
            finished_at: at(finished),
            code,
            signal: None,
            oom_killed: false,
            message: None,
            reason: None,
        };
        self.run(name, attempt, backoff_s, Phase::Exited(exit))
    }

    fn probe_result(mut self, id: &str, probe_result: ProbeResult) -> Self {
        self.probe_results.insert(id.to_owned(), probe_result);
        self
    }

    fn stopping(mut self, id: &str, grace_s: i64) -> Self {
        self.stopping.insert(id.to_owned(), grace_s);
        self
    }

    fn plan(&self) -> Plan {
        plan(&self.view())
    }

    fn view(&self) -> View<'_> {
        View {
            pod: &self.pod,
            now: at(self.now),
            start_time: at(0),
            terminating: self.terminating,
            removed: self.removed,
            alive: self.alive,
            sandbox_retry_at: None,
            containers: &self.containers,
            waits: &self.waits,
            stopping: &self.stopping,
            superseded: &self.superseded,
            post_starts: &self.post_starts,
            probe_results: &self.probe_results,
            evicted: None,
            sizes: &self.sizes,
        }
    }

    #[track_caller]
    fn expect(self, actions: &[Action]) {
        assert_eq!(self.plan().actions, actions);
    }
}

fn start(name: &str, attempt: u32, backoff_s: u32) -> Action {
    Action::Start {
        name: name.to_owned(),
        attempt,
        backoff_s,
    }
}

fn stop(name: &str, grace_s: i64, reason: StopReason) -> Action {
    stop_after(name, grace_s, reason, &[])
}

fn stop_after(name: &str, grace_s: i64, reason: StopReason, after: &[&str]) -> Action {
    Action::Stop(Stop {
        name: name.to_owned(),
        id: format!("{name}-0"),
        grace_s,
        reason,
        after: after.iter().map(|name| format!("{name}-0")).collect(),
    })
}

fn one(policy: &str) -> serde_json::Value {
    json!({"restartPolicy": policy, "containers": [{"name": "a"}]})
}

fn with_init() -> serde_json::Value {
    json!({
        "initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}],
        "containers": [{"name": "a"}, {"name": "b"}],
    })
}

#[test]
fn new_pod_gets_a_sandbox_before_anything_else() {
    case(one("Always"))
        .without_sandbox()
        .expect(&[Action::RunSandbox]);
}

#[test]
fn all_main_containers_start_at_once() {
    case(json!({"containers": [{"name": "a"}, {"name": "b"}]}))
        .expect(&[start("a", 0, 0), start("b", 0, 0)]);
}

#[test]
fn init_containers_and_sidecars_start_in_order() {
    case(with_init()).expect(&[start("i", 0, 0)]);
    case(with_init()).running("i").expect(&[]);
    case(with_init())
        .exited("i", 0, 0, 0, 0)
        .expect(&[start("s", 0, 0)]);
    case(with_init())
        .exited("i", 0, 0, 0, 0)
        .running("s")
        .expect(&[start("a", 0, 0), start("b", 0, 0)]);
}

#[test]
fn sidecar_gates_on_its_startup_probe() {
    let starting = ProbeResult {
        started: false,
        ready: false,
        failed: None,
    };
    case(with_init())
        .exited("i", 0, 0, 0, 0)
        .running("s")
        .probe_result("s-0", starting)
        .expect(&[]);
}

#[test]
fn init_container_is_not_run_again_once_the_pods_own_have_run() {
    case(with_init())
        .running("s")
        .running("a")
        .running("b")
        .expect(&[]);
}

#[test]
fn failed_init_container_restarts_or_fails_the_pod() {
    case(with_init())
        .exited("i", 0, 0, 1, 0)
        .expect(&[start("i", 1, 0)]);
    let mut never = with_init();
    never["restartPolicy"] = json!("Never");
    let failed = case(never).exited("i", 0, 0, 1, 0);
    assert_eq!(outcome(&failed.view()), Some(Outcome::Failed));
    failed.expect(&[Action::StopSandbox]);
}

#[test]
fn restart_policy_decides_what_runs_again() {
    case(one("Always"))
        .exited("a", 0, 0, 0, 0)
        .expect(&[start("a", 1, 0)]);
    case(one("OnFailure"))
        .exited("a", 0, 0, 1, 0)
        .expect(&[start("a", 1, 0)]);
    case(one("OnFailure"))
        .exited("a", 0, 0, 0, 0)
        .expect(&[Action::StopSandbox]);
    case(one("Never"))
        .exited("a", 0, 0, 1, 0)
        .expect(&[Action::StopSandbox]);
}

#[test]
fn container_may_have_a_restart_policy_of_its_own() {
    let own =
        json!({"restartPolicy": "Always", "containers": [{"name": "a", "restartPolicy": "Never"}]});
    case(own)
        .exited("a", 0, 0, 1, 0)
        .expect(&[Action::StopSandbox]);
    let own = json!({"restartPolicy": "Never", "containers": [{"name": "a", "restartPolicy": "OnFailure"}]});
    case(own)
        .exited("a", 0, 0, 1, 0)
        .expect(&[start("a", 1, 0)]);
}

#[test]
fn crash_loop_backs_off_from_ten_seconds_to_five_minutes() {
    // (attempt that exited, its back-off, delay before the next)
    let steps = [
        (0, 0, 0),
        (1, 0, 10),
        (2, 10, 20),
        (3, 20, 40),
        (6, 160, 300),
        (7, 300, 300),
    ];
    for (attempt, backoff_s, delay) in steps {
        let exited = || case(one("Always")).exited("a", attempt, backoff_s, 1, 100);
        if delay > 0 {
            let early = exited().now(100 + delay - 1).plan();
            assert_eq!(early.actions, [], "attempt {attempt}");
            assert_eq!(early.wake_at, Some(at(100 + delay)));
            assert_eq!(early.backing_off.len(), 1);
        }
        let expected = start("a", attempt + 1, delay as u32);
        exited().now(100 + delay).expect(&[expected]);
    }
}

#[test]
fn healthy_run_resets_the_crash_loop() {
    let mut long = case(one("Always")).exited("a", 7, 300, 1, 700);
    if let Phase::Exited(exit) = &mut long.containers[0].phase {
        exit.started_at = Some(at(0));
    }
    long.now(700).expect(&[start("a", 8, 0)]);
}

#[test]
fn container_that_could_not_start_waits() {
    let mut waiting = case(one("Always"));
    let wait = Wait {
        reason: WaitReason::PullFailed,
        message: String::new(),
        failed_at: at(0),
        retry_at: at(10),
        delay_s: 10,
    };
    waiting.waits.insert("a".to_owned(), wait);
    let plan = waiting.plan();
    assert_eq!((plan.actions, plan.wake_at), (vec![], Some(at(10))));
    waiting.now(10).expect(&[start("a", 0, 0)]);
}

#[test]
fn failed_liveness_probe_stops_the_container_once() {
    let failed = ProbeResult {
        started: true,
        ready: true,
        failed: Some(ProbeFailure {
            kind: ProbeKind::Liveness,
            grace_s: Some(5),
        }),
    };
    let case = || {
        case(one("Always"))
            .running("a")
            .probe_result("a-0", failed.clone())
    };
    case().expect(&[stop("a", 5, StopReason::Probe(ProbeKind::Liveness))]);
    case().stopping("a-0", 5).expect(&[]);
}

#[test]
fn leaving_pod_stops_its_own_containers_then_sidecars_then_all_is_removed() {
    let terminating = || case(with_init()).terminating().exited("i", 0, 0, 0, 0);
    let all = [
        stop("a", 30, StopReason::Terminating),
        stop("b", 30, StopReason::Terminating),
        stop_after("s", 30, StopReason::Terminating, &["a", "b"]),
    ];
    terminating()
        .running("s")
        .running("a")
        .running("b")
        .expect(&all);
    terminating()
        .running("s")
        .running("a")
        .stopping("a-0", 30)
        .stopping("s-0", 30)
        .expect(&[]);
    terminating()
        .running("s")
        .exited("a", 0, 0, 0, 0)
        .expect(&[stop("s", 30, StopReason::Terminating)]);
    let ended = || {
        terminating()
            .exited("s", 0, 0, 0, 0)
            .exited("a", 0, 0, 0, 0)
    };
    ended().expect(&[Action::StopSandbox]);
    ended().without_sandbox().expect(&[Action::TearDown]);
}

#[test]
fn grace_is_the_deletions_then_the_pods_and_never_under_two_seconds() {
    let mut deleted = case(one("Always")).terminating().running("a");
    deleted.pod.metadata.deletion_grace_period_seconds = Some(0);
    deleted.expect(&[stop("a", 2, StopReason::Terminating)]);
    let spec = json!({"terminationGracePeriodSeconds": 7, "containers": [{"name": "a"}]});
    case(spec)
        .terminating()
        .running("a")
        .expect(&[stop("a", 7, StopReason::Terminating)]);
}

#[test]
fn later_deletion_leaves_a_stopping_container_less_time_only() {
    let deleted = |asked| {
        let mut case = case(one("Always"))
            .terminating()
            .running("a")
            .stopping("a-0", 30);
        case.pod.metadata.deletion_grace_period_seconds = Some(asked);
        case
    };
    deleted(60).expect(&[]);
    deleted(30).expect(&[]);
    deleted(5).expect(&[stop("a", 5, StopReason::Terminating)]);
    // By force: what was left of the longer time is for nobody.
    let spec = json!({"terminationGracePeriodSeconds": 7, "containers": [{"name": "a"}]});
    let mut forced = case(spec).terminating().running("a").stopping("a-0", 600);
    forced.pod.metadata.deletion_grace_period_seconds = Some(600);
    forced.removed = true;
    forced.expect(&[stop("a", 7, StopReason::Terminating)]);
}

#[test]
fn pod_that_is_deleted_by_force_has_half_a_minute_at_most() {
    let spec = json!({"terminationGracePeriodSeconds": 9999, "containers": [{"name": "a"}]});
    for asked in [None, Some(9999)] {
        let mut forced = case(spec.clone())
            .terminating()
            .running("a")
            .stopping("a-0", 9999);
        forced.pod.metadata.deletion_grace_period_seconds = asked;
        forced.removed = true;
        forced.expect(&[stop("a", 30, StopReason::Terminating)]);
    }
}

#[test]
fn pod_past_its_deadline_fails_however_its_containers_end() {
    let spec = || {
        let mut spec = one("Never");
        spec["activeDeadlineSeconds"] = json!(60);
        spec
    };
    let early = case(spec()).running("a").now(59).plan();
    assert_eq!((early.actions, early.wake_at), (vec![], Some(at(60))));
    let late = || case(spec()).running("a").now(60);
    late().expect(&[stop("a", 30, StopReason::Done)]);
    assert_eq!(outcome(&late().view()), Some(Outcome::Failed));
    let of = |finished| {
        let case = case(spec()).exited("a", 0, 0, 0, finished).now(100);
        outcome(&case.view())
    };
    assert_eq!(of(61), Some(Outcome::Failed));
    assert_eq!(of(59), Some(Outcome::Succeeded));
}

#[test]
fn finished_pod_stops_its_sidecars_and_its_sandbox() {
    let mut never = with_init();
    never["restartPolicy"] = json!("Never");
    let done = || {
        case(never.clone())
            .exited("a", 0, 0, 0, 0)
            .exited("b", 0, 0, 0, 0)
    };
    done()
        .running("s")
        .expect(&[stop("s", 30, StopReason::Done)]);
    done()
        .exited("s", 0, 0, 0, 0)
        .expect(&[Action::StopSandbox]);
    done().exited("s", 0, 0, 0, 0).without_sandbox().expect(&[]);
}

#[test]
fn runs_before_the_previous_one_are_forgotten() {
    case(one("Always"))
        .exited("a", 0, 0, 1, 0)
        .exited("a", 1, 0, 1, 0)
        .run(
            "a",
            2,
            10,
            Phase::Running {
                pid: 1,
                started_at: at(0),
            },
        )
        .expect(&[Action::Remove {
            id: "a-0".to_owned(),
        }]);
}
