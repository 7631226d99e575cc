//! A model of a cluster obeys the work of each stored status. Nothing but that status passes from round to round.

use std::{collections::BTreeMap, sync::Arc};

use control_fixtures::{now, patched, pod};
use fairlead_objects::{Cache, Object, ObjectName};
use fairlead_upgrade::{Report, State, Step, relay::Reply};
use fairlead_views::doctor::Finding;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use super::*;
use crate::{cordon, facts::Member, work::Task};

const ROUND: SignedDuration = SignedDuration::from_secs(10);
const UPGRADE: &str = "download a, download b, download c, download n1, download n2, backup, \
                       install b, install c, hand over, install a, install n1, install n2";

/// The members are `a`, `b` and `c`. The nodes are `c`, `n1` and `n2`.
#[derive(Clone)]
struct World {
    upgrade: Upgrade,
    facts: Facts,
    machines: BTreeMap<String, Reply>,
    /// The deed after which its machine reports this state, or is silent.
    fault: Option<(&'static str, Option<State>)>,
    /// The task that is refused.
    refused: &'static str,
    deeds: Vec<String>,
}

fn node(name: &str, version: &str) -> Node {
    let status = json!({
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": format!("v1.37.0+fairlead-{version}")},
    });
    let metadata = json!({"name": name, "labels": {"name": name}});
    patched(json!({"metadata": metadata, "status": status}), &[])
}

impl World {
    fn new(spec: Value) -> Self {
        Self::of(spec, &["a", "b", "c"], &["c", "n1", "n2"])
    }

    fn of(spec: Value, members: &[&str], nodes: &[&str]) -> Self {
        let member = |name: &&str| Member {
            name: (*name).to_owned(),
            is_leader: *name == "a",
            version: "0.3.0".parse().ok(),
            ..Member::default()
        };
        let mut reply = Reply::default();
        (reply.facts.has_runner, reply.facts.boot_id) = (true, "first".to_owned());
        let names = members.iter().chain(nodes).map(|name| (*name).to_owned());
        let metadata = json!({"name": "u", "uid": "u", "generation": 1});
        Self {
            upgrade: patched(json!({"metadata": metadata, "spec": spec}), &[]),
            facts: Facts {
                now: now(),
                leading_since: now(),
                objects: Cache::with(nodes.iter().map(|it| node(it, "0.3.0")), [pod("web", &[])]),
                members: members.iter().map(member).collect(),
                connected: nodes.iter().map(|name| (*name).to_owned()).collect(),
                ..Facts::default()
            },
            machines: names.map(|name| (name, reply.clone())).collect(),
            fault: None,
            refused: "",
            deeds: Vec::new(),
        }
    }

    fn set_pods(&mut self, pods: impl IntoIterator<Item = Pod>) {
        let nodes = self.facts.objects.nodes.iter().map(|it| (**it).clone());
        self.facts.objects = Cache::with(Vec::from_iter(nodes), pods);
    }

    fn change_node(&mut self, name: &str, change: impl FnOnce(&mut Node)) {
        if let Some(mut node) = self.facts.node(name).cloned() {
            change(&mut node);
            (self.facts.objects.nodes).set(node.object_name(), Some(Arc::new(node)));
        }
    }

    fn machine(&mut self, name: &str) -> &mut Reply {
        self.machines.get_mut(name).unwrap()
    }

    /// Does the work of the stored status, and returns the next status.
    fn work(&mut self) -> UpgradeStatus {
        let upgrade = self.upgrade.clone();
        self.facts.now += ROUND;
        let wanted = work::cordoned(&upgrade, self.facts.objects.nodes.count());
        for node in self.facts.objects.nodes.clone().iter() {
            let name = node.object_name().name;
            let is_cordoned = |node: &Node| node.spec.as_ref().and_then(|it| it.unschedulable);
            self.change_node(&name, |it| cordon::set(it, wanted == Some(&name)));
            match (
                is_cordoned(node),
                is_cordoned(self.facts.node(&name).unwrap()),
            ) {
                (None, Some(_)) => self.deeds.push(format!("cordon {name}")),
                (Some(_), None) => self.deeds.push(format!("uncordon {name}")),
                _ => {}
            }
        }
        (self.facts.refusal, self.facts.backup) = (None, None);
        match work::task(&upgrade, self.facts.now) {
            Some(task)
                if !self.refused.is_empty() && format!("{task:?}").starts_with(self.refused) =>
            {
                self.facts.refusal = Some("no".to_owned());
                self.facts.backup = Some(Err("no".to_owned()));
            }
            Some(Task::BackUp) => {
                self.deeds.push("backup".to_owned());
                self.facts.backup = Some(Ok("file".to_owned()));
            }
            Some(Task::HandOver(machine)) if self.facts.leads(machine) => {
                self.deeds.push("hand over".to_owned());
                self.elect(if machine.name == "b" { "a" } else { "b" });
            }
            Some(Task::Drain(machine)) => {
                let pods = pods::of_drain(&self.facts.objects, &upgrade.spec, machine);
                if pods.iter().any(|(_, leaves)| *leaves) {
                    self.deeds.push(format!("drain {}", machine.name));
                    self.set_pods([]);
                }
            }
            Some(Task::Check(_) | Task::HandOver(_)) | None => {}
        }
        self.facts.replies.clear();
        for machine in &upgrade.status.machines {
            let (name, request) = (&machine.name, work::request(&upgrade, machine));
            if let Some(request) = request.filter(|_| self.machines.contains_key(name)) {
                // The reply precedes the deed, as a runner's does.
                (self.facts.replies).insert(name.clone(), self.machines[name].clone());
                if let Some(order) = request.order {
                    self.obey(name, order.id, order.step);
                }
            }
        }
        advance(&upgrade, &self.facts)
    }

    fn obey(&mut self, name: &str, id: String, step: Step) {
        if (self.machine(name).report.as_ref()).is_some_and(|it| it.id == id) {
            return;
        }
        let deed = format!("{step:?} {name}").to_lowercase();
        let fault = self.fault.filter(|(at, _)| *at == deed);
        self.deeds.push(deed);
        let Some(state) = fault.map_or(Some(State::Done), |(_, state)| state) else {
            self.machines.remove(name);
            return;
        };
        let message = "why".to_owned();
        self.machine(name).report = Some(Report { id, state, message });
        match step {
            Step::Install if state == State::Done => {
                let new = self.upgrade.spec.version.clone();
                self.change_node(name, |it| it.status = node(name, &new).status);
                if let Some(member) = self.facts.members.iter_mut().find(|it| it.name == name) {
                    member.version = new.parse().ok();
                }
            }
            Step::Reboot if state == State::Done => self.machine(name).facts.boot_id += "+",
            Step::Download | Step::Install | Step::Reboot => {}
        }
    }

    fn elect(&mut self, name: &str) {
        self.facts.leading_since = self.facts.now;
        for member in &mut self.facts.members {
            member.is_leader = member.name == name;
        }
    }

    fn round(&mut self) {
        self.upgrade.status = serde_json::from_value(json!(self.work())).unwrap();
    }

    fn run_until(&mut self, is_there: impl Fn(&UpgradeStatus) -> bool) {
        for _ in 0..1000 {
            if is_there(&self.upgrade.status) {
                return;
            }
            self.round();
        }
        panic!("{:#?}", self.upgrade.status);
    }

    /// Returns the deeds, and the last status' phase and message.
    fn run(&mut self) -> (String, String) {
        self.run_until(|status| status.phase.is_final());
        self.round();
        let UpgradeStatus { phase, message, .. } = &self.upgrade.status;
        (self.deeds.join(", "), format!("{phase:?}: {message}"))
    }

    fn holds(&self) -> Vec<&str> {
        let conditions = self.upgrade.status.conditions.iter();
        let held = conditions.filter(|it| it.status == "True");
        held.map(|it| it.type_.as_str()).collect()
    }
}

fn is_at(status: &UpgradeStatus, step: MachineStep) -> bool {
    status.machines.iter().any(|it| it.step == step)
}

#[test]
fn machines_take_their_turns_in_order() {
    let reboots = "reboot b, cordon c, reboot c, uncordon c, hand over, reboot a, \
                   cordon n1, drain n1, reboot n1, uncordon n1, cordon n2, reboot n2, uncordon n2";
    let of_n2 = "cordon n2, reboot n2, uncordon n2";
    #[rustfmt::skip]
    let cases = [
        (json!({"version": "0.4.0"}), UPGRADE),
        (json!({"reboot": "Always"}), reboots),
        (json!({"reboot": "IfRequired"}), of_n2),
        (json!({"version": "0.4.0", "reboot": "IfRequired"}), &format!("{UPGRADE}, {of_n2}")),
        (json!({"reboot": "Always", "nodeSelector": {"name": "n2"}}), of_n2),
        (json!({"version": "0.3.1", "machines": ["n1"], "skipBackup": true}), "download n1, install n1"),
        (json!({"version": "0.4.0", "reboot": "Always", "dryRun": true}), ""),
    ];
    for (spec, expected) in cases {
        let mut world = World::new(spec.clone());
        world.machine("n2").facts.needs_reboot = true;
        let (deeds, end) = world.run();
        let mut deeds = Vec::from_iter(deeds.split(", "));
        let downloads = deeds.partition_point(|it| it.starts_with("download"));
        deeds[..downloads].sort_unstable();
        assert_eq!(deeds.join(", "), expected, "{spec}: {end}");
        assert_eq!(world.holds(), ["Complete"], "{spec}: {end}");
    }
}

#[test]
fn only_machine_is_neither_drained_nor_left_by_its_leader() {
    let spec = json!({"version": "0.4.0", "reboot": "Always"});
    let mut world = World::of(spec, &["n1"], &["n1"]);
    world.elect("n1");
    assert_eq!(world.run().0, "download n1, backup, install n1, reboot n1");
    let down = &world.upgrade.status.machines[0].down_pods;
    assert_eq!(down, &["shop/web: the cluster has no other node"]);
}

/// The leader dies after a round's work, and before it has stored the status. Its successor comes an hour later.
#[test]
fn any_member_continues_from_the_status_of_any_round() {
    let mut world = World::new(json!({"version": "0.4.0", "reboot": "Always"}));
    let of_machines = |world: &World| {
        let mut deeds = world.deeds.clone();
        deeds.retain(|it| !["backup", "hand over"].contains(&it.as_str()));
        deeds.sort();
        deeds
    };
    let mut undisturbed = world.clone();
    undisturbed.run();
    while !world.upgrade.status.phase.is_final() {
        for successor in ["a", "b", "c"] {
            let mut other = world.clone();
            other.work();
            other.facts.now += SignedDuration::from_hours(1);
            other.elect(successor);
            let (_, end) = other.run();
            let stage = &world.upgrade.status.message;
            assert_eq!(other.holds(), ["Complete"], "{stage}: {end}");
            assert_eq!(of_machines(&other), of_machines(&undisturbed), "{stage}");
        }
        world.round();
    }
}

#[test]
fn first_fault_stops_the_plan_and_is_named() {
    use State::{Failed, Running, WentBack};
    #[rustfmt::skip]
    let cases = [
        ("download n2", Some(Failed), "n2: why"),
        ("download n2", Some(Running), "n2: Downloading did not end in 1800 s (spec.limits.downloadSeconds): why"),
        ("install c", Some(WentBack), "c: it went back to its former release: why"),
        ("install c", None, "c: Installing did not end in 1200 s (spec.limits.healthySeconds): it does not answer. Its log is `journalctl --unit fairlead-upgrade`"),
        ("reboot a", Some(Failed), "a: why"),
        ("reboot a", None, "a: Rebooting did not end in 900 s (spec.limits.rebootSeconds): it does not answer"),
    ];
    for (deed, state, expected) in cases {
        let spec = match deed.starts_with("reboot") {
            true => json!({"reboot": "Always"}),
            false => json!({"version": "0.4.0"}),
        };
        let mut world = World::new(spec);
        world.fault = Some((deed, state));
        let (deeds, end) = world.run();
        assert!(deeds.ends_with(deed), "{deeds}");
        assert_eq!(end, format!("Failed: {expected}"));
        assert_eq!(world.holds(), ["Failed"]);
    }
}

#[test]
fn each_obstacle_is_named_before_anything_is_disturbed() {
    type Change = fn(&mut World);
    let degraded: Change = |world| {
        let status = json!({"state": "Degraded", "message": "why"});
        let volume =
            json!({"metadata": {"name": "v"}, "spec": {"nodes": ["n1", "n2"]}, "status": status});
        let volume = Arc::new(patched(volume, &[]));
        (world.facts.objects.pool_volumes).set(ObjectName::cluster("v"), Some(volume));
    };
    let old_node: Change = |world| world.change_node("n2", |it| *it = node("n2", "0.2.0"));
    let reboot = |name: &str| json!({"reboot": "Always", "machines": [name]});
    #[rustfmt::skip]
    let cases: [(Value, Change, &str, &str); 15] = [
        (json!({"version": "0.2.9"}), |_| (), "", "never goes to a lower version"),
        (json!({"version": "0.5.0"}), |_| (), "", "skips no minor release"),
        (json!({"version": "0.4.0", "machines": ["n1"]}), |_| (), "", "Include all members"),
        (json!({"version": "0.4.0", "machines": ["a", "b", "c"]}), old_node, "", "n2 runs 0.2.0"),
        (reboot("x"), |_| (), "", "no member or node is named x"),
        (json!({"reboot": "Always", "nodeSelector": {"a": "b"}}), |_| (), "", "no node has these labels"),
        (json!({"version": "0.4.0"}), |it| it.machine("n2").facts.has_runner = false, "", "n2: nothing on it would obey"),
        (json!({"version": "0.4.0"}), |it| drop(it.machines.remove("n2")), "", "Start it, or leave it out"),
        (json!({"version": "0.3.1", "machines": ["n1"]}), |it| it.refused = "BackUp", "download n1", "the backup has failed: no"),
        (reboot("b"), |it| it.facts.members[2].trouble = Some("is down"), "", "the quorum needs every member, and the member c is down"),
        (json!({"reboot": "Always"}), |it| it.facts.connected.retain(|name| name != "n2"), "", "the node n2 has no session"),
        (reboot("n1"), degraded, "", "(spec.limits.waitSeconds): volume v is Degraded (why)"),
        (reboot("n1"), |it| it.refused = "Check", "", "Checking did not end in 1800 s (spec.limits.waitSeconds): no"),
        (reboot("a"), |it| it.refused = "HandOver", "", "HandingOver did not end"),
        (reboot("n1"), |it| it.refused = "Drain", "cordon n1, uncordon n1", "(spec.limits.drainSeconds): no"),
    ];
    for (spec, change, expected_deeds, expected) in cases {
        let mut world = World::new(spec.clone());
        change(&mut world);
        let (deeds, end) = world.run();
        assert!(
            end.starts_with("Failed") && end.contains(expected),
            "{spec}: {end}"
        );
        assert_eq!(deeds, expected_deeds, "{spec}");
    }
}

#[test]
fn turn_waits_for_an_unchosen_member_that_still_installs() {
    for chosen in ["b", "n1"] {
        let mut world = World::new(json!({"reboot": "Always", "machines": [chosen]}));
        let report = |state| Reply {
            report: Some(Report {
                id: "of a cancelled Upgrade".to_owned(),
                state,
                message: String::new(),
            }),
            ..Reply::default()
        };
        world.facts.unchosen = [("c".to_owned(), report(State::Running))].into();
        (0..20).for_each(|_| world.round());
        let expected = format!("{chosen}: Checking: the member c still obeys an earlier order");
        assert_eq!(world.upgrade.status.message, expected);
        assert!(world.deeds.is_empty(), "{:?}", world.deeds);
        world.facts.unchosen = [("c".to_owned(), report(State::WentBack))].into();
        assert!(world.run().0.contains(&format!("reboot {chosen}")));
    }
}

fn findings(text: &str) -> Arc<Vec<Finding>> {
    let [severity, check, kind, namespace] = Vec::from_iter(text.split('/')).try_into().unwrap();
    let finding = json!({
        "check": check, "severity": severity, "message": "", "remedy": "", "since": "",
        "subject": {"kind": kind, "namespace": namespace, "name": "x"},
    });
    Arc::new(vec![serde_json::from_value(finding).unwrap()])
}

#[test]
fn critical_finding_outside_the_namespaces_holds_a_turn() {
    let held = "Failed: n1: Checking did not end in 1800 s (spec.limits.waitSeconds): \
                the doctor has the critical finding DiskFilling on Node x";
    for (finding, is_held) in [
        ("critical/DiskFilling/Node/", true),
        ("warning/DiskFilling/Node/", false),
        ("critical/VipUnannounced/Service/tenant", false),
        ("critical/VipUnannounced/Others/", false),
        ("critical/MemberDown/Member/", false),
    ] {
        let mut world = World::new(json!({"reboot": "Always", "machines": ["n1"]}));
        world.facts.findings = findings(finding);
        let mut dry = world.clone();
        dry.upgrade.spec.dry_run = true;
        assert_eq!(dry.run().1.contains("would wait"), is_held, "{finding}");
        let (deeds, end) = world.run();
        assert_eq!(end.starts_with(held), is_held, "{finding}: {end}");
        assert_eq!(deeds.is_empty(), is_held, "{finding}: {deeds}");
    }
}

#[test]
fn finding_that_comes_during_a_drain_holds_only_the_next_turn() {
    let mut world = World::new(json!({"reboot": "Always", "machines": ["n1", "n2"]}));
    world.run_until(|status| is_at(status, MachineStep::Draining));
    world.facts.findings = findings("critical/BgpFailing/BGPPeer/");
    world.run_until(|status| status.message.contains("BgpFailing"));
    assert!(world.deeds.join(", ").ends_with("reboot n1, uncordon n1"));
    world.facts.findings = Arc::default();
    assert!(world.run().0.ends_with("reboot n2, uncordon n2"));
}

#[test]
fn pause_or_closed_window_ends_a_drain_and_has_no_limit() {
    let window = json!({"window": {"start": "22:00", "end": "23:00"}});
    for (hold, message) in [
        (json!({"paused": true}), "paused"),
        (window, "waits for the window, 22:00 to 23:00 UTC"),
    ] {
        let spec = json!({"reboot": "Always", "machines": ["n1"]});
        let mut world = World::new(spec.clone());
        world.run_until(|status| is_at(status, MachineStep::Draining));
        let free = std::mem::replace(&mut world.upgrade.spec, patched(spec, &[hold]));
        (0..500).for_each(|_| world.round());
        assert_eq!(world.upgrade.status.message, message);
        assert_eq!(world.deeds, ["cordon n1", "uncordon n1"]);
        world.upgrade.spec = free;
        assert!(world.run().0.ends_with("drain n1, reboot n1, uncordon n1"));
    }
}

#[test]
fn cordon_and_reboot_of_a_person_are_respected() {
    let mut world = World::new(json!({"reboot": "Always", "machines": ["n1", "n2"]}));
    world.change_node("n1", |it| {
        it.spec = patched(json!({"unschedulable": true}), &[])
    });
    world.run_until(|status| is_at(status, MachineStep::Draining));
    world.machine("n2").facts.boot_id = "second".to_owned();
    assert_eq!(world.run().0, "drain n1, reboot n1");
    assert_eq!(world.holds(), ["Complete"]);
}

#[test]
fn later_upgrade_waits_for_the_one_under_way() {
    let mut world = World::new(json!({"version": "0.4.0"}));
    let other = json!({"metadata": {"name": "z"}, "status": {"phase": "Installing"}});
    let other = Arc::new(patched(other, &[]));
    (world.facts.objects.upgrades).set(ObjectName::cluster("z"), Some(other));
    world.round();
    assert_eq!(world.upgrade.status.message, "waits for the Upgrade z");
}

#[test]
fn member_shares_its_machine_with_the_node_at_its_address() {
    let mut world = World::new(json!({"reboot": "Always", "machines": ["b"]}));
    world.facts.members[1].address = "192.0.2.1".parse().ok();
    let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
    world.change_node("n1", |it| {
        it.status.as_mut().unwrap().addresses = patched(addresses, &[]);
    });
    assert_eq!(world.run().0, "cordon n1, drain n1, reboot n1, uncordon n1");
    assert_eq!(world.upgrade.status.machines[0].member, "b");

    let status = world.facts.node("n1").unwrap().status.clone();
    world.change_node("n2", |it| it.status = status);
    world.upgrade.status = UpgradeStatus::default();
    let (_, end) = world.run();
    assert!(end.starts_with("Failed: the nodes n1 and n2 both"), "{end}");
}

#[test]
fn pods_that_stay_count_together_against_their_budget() {
    let stays = [json!({
        "spec": {"volumes": [{"emptyDir": {}}]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })];
    for (allowed, expected) in [(1, "and 2 stay on this node"), (2, "are done")] {
        let mut world = World::new(json!({"reboot": "Always", "machines": ["n1"]}));
        world.set_pods([pod("one", &stays), pod("two", &stays)]);
        let budget = json!({
            "metadata": {"namespace": "shop", "name": "all"},
            "spec": {"selector": {}}, "status": {"disruptionsAllowed": allowed},
        });
        let budgets = &mut world.facts.objects.pod_disruption_budgets;
        budgets.set(
            ObjectName::new("shop", "all"),
            Some(Arc::new(patched(budget, &[]))),
        );
        let (deeds, end) = world.run();
        assert!(end.ends_with(expected), "{end}");
        assert_eq!(deeds.contains("reboot"), allowed == 2);
    }
}

#[test]
fn machine_that_leaves_holds_nobody_up() {
    let leave = |world: &mut World, name: &str| {
        (world.facts.objects.nodes).set(ObjectName::cluster(name), None);
        world.facts.members.retain(|it| it.name != name);
        world.machines.remove(name);
    };
    let spec = json!({"reboot": "Always", "machines": ["c", "n1", "n2"]});
    for (name, step, expected) in [
        ("n1", MachineStep::Checking, "Succeeded"),
        ("n1", MachineStep::Rebooting, "Succeeded"),
        ("c", MachineStep::Draining, "Succeeded"),
        ("c", MachineStep::Rebooting, "Failed: c: it has left"),
    ] {
        let mut world = World::new(spec.clone());
        world.run_until(|status| is_at(status, step));
        leave(&mut world, name);
        let (deeds, end) = world.run();
        assert!(end.starts_with(expected), "{name} {step:?}: {end}");
        let goes_on = expected == "Succeeded";
        assert_eq!(deeds.contains("reboot n2"), goes_on, "{deeds}");
        let mut machines = world.upgrade.status.machines.iter();
        let gone = machines.find(|it| it.name == name).unwrap();
        assert!(gone.message.contains("has left"), "{gone:?}");
    }
}

#[test]
fn change_on_a_machine_before_its_turn_is_noticed() {
    type Change = fn(&mut World);
    let opts_out: Change = |world| world.machine("n2").facts.has_runner = false;
    let returns_unwell: Change = |world| {
        world.machine("n2").facts.boot_id = "second".to_owned();
        world.facts.connected.remove("n2");
    };
    for (change, expected) in [
        (opts_out, "n2: nothing on it would obey"),
        (returns_unwell, "the node n2 has no session"),
    ] {
        let mut world = World::new(json!({"reboot": "Always", "machines": ["n2"]}));
        world.run_until(|status| is_at(status, MachineStep::Checking));
        change(&mut world);
        let (deeds, end) = world.run();
        assert!(end.starts_with("Failed") && end.contains(expected), "{end}");
        assert_eq!(deeds, "");
    }
}

#[test]
fn dry_run_names_the_pods_that_nothing_stands_in_for() {
    let owned_by = |kind: &str, uid: &str| json!({"metadata": {"ownerReferences": [{"kind": kind, "uid": uid, "controller": true}]}});
    let with = |volume: Value| json!({"spec": {"volumes": [volume]}});
    let mut world = World::new(json!({"reboot": "Always", "machines": ["n1"], "dryRun": true}));
    world.set_pods([
        pod("bare", &[json!({"metadata": {"ownerReferences": null}})]),
        pod("cache", &[with(json!({"emptyDir": {}}))]),
        pod("daemon", &[owned_by("DaemonSet", "d")]),
        pod(
            "db",
            &[with(
                json!({"persistentVolumeClaim": {"claimName": "data"}}),
            )],
        ),
        pod("single", &[owned_by("ReplicaSet", "s")]),
        pod("web-1", &[]),
        pod("web-2", &[json!({"spec": {"nodeName": "n2"}})]),
    ]);
    let claim = json!({"namespace": "shop", "name": "data", "uid": "c"});
    let term = json!({"matchExpressions": [{"key": "name", "operator": "In", "values": ["n1"]}]});
    let spec =
        json!({"claimRef": claim, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    let volume = patched(json!({"metadata": {"name": "v"}, "spec": spec}), &[]);
    let claim = patched(json!({"metadata": claim, "spec": {"volumeName": "v"}}), &[]);
    let objects = &mut world.facts.objects;
    (objects.persistent_volumes).set(ObjectName::cluster("v"), Some(Arc::new(volume)));
    (objects.persistent_volume_claims).set(ObjectName::new("shop", "data"), Some(Arc::new(claim)));
    world.run();
    let expected = [
        "shop/bare: it has no controller",
        "shop/cache: it stays for its emptyDir volume",
        "shop/db: its claim data is only on this node",
        "shop/single: it has no replica on another node, and is down while it moves",
    ];
    assert_eq!(world.upgrade.status.machines[0].down_pods, expected);
}
