//! A control plane of three members agrees, and survives the loss of any one.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    Holding, Scenario, Step, check_clients_own_address, check_responses, hello_vip, leader,
};
use jiff::Timestamp;
use nix::sys::signal::Signal;
use testbed::cluster::{Cluster, Host, KUBECTL, Spec, address};
use testbed::{Deadline, Progress};

#[test]
#[ignore = "cargo xtask test --long failover"]
fn three_members_agree_and_survive_the_loss_of_any_one() {
    let spec = Spec::named("three").controls(3).nodes(3);
    Scenario::new(spec, STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed("what_one_member_accepted_every_member_serves", replicates),
    Step::needed(
        "with_any_member_killed_the_others_accept_and_keep_every_write",
        any_member_killed,
    ),
    Step::new(
        "change_of_leader_is_in_time_moves_no_vip_and_marks_no_node",
        leader_changes,
    )
    .long(),
    Step::new(
        "bad_links_and_stalls_of_single_members_cause_no_election",
        needless_elections,
    )
    .long(),
    Step::new(
        "leader_that_dies_after_a_healed_partition_is_replaced_in_time",
        leader_dies_after_partition,
    )
    .long(),
    Step::new(
        "vip_is_taken_over_in_time_when_its_holder_dies_together_with_any_member",
        holder_dies_with_a_member,
    )
    .long(),
    Step::new(
        "pods_and_traffic_outlive_a_control_plane_that_is_gone_and_comes_back",
        whole_control_plane_killed,
    )
    .long(),
];

fn replicates(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    for writer in &members {
        let name = format!("from-{writer}");
        cluster.kubectl_of(KUBECTL, *writer)?.ok(&format!(
            "create configmap {name} --from-literal=by={writer}"
        ))?;
        for reader in &members {
            // A read that needs no waiting: every member answers with what the leader committed.
            let by = cluster
                .kubectl_of(KUBECTL, *reader)?
                .ok(&format!("get configmap {name} -o jsonpath={{.data.by}}"))
                .with_context(|| format!("written by {writer}, read from {reader}"))?;
            ensure!(by == writer.to_string(), "{reader} serves {by:?}");
        }
    }
    cluster.apply_hello(&Progress::start())?;
    Ok(())
}

/// Each member in turn, so that the leader is among them whichever it is.
fn any_member_killed(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    let vip = hello_vip(cluster)?;
    for victim in &members {
        cluster.kill(*victim)?;
        let killed = Instant::now();
        for survivor in members.iter().filter(|member| *member != victim) {
            let kubectl = cluster.kubectl_of(KUBECTL, *survivor)?;
            let name = format!("without-{victim}-by-{survivor}");
            let create = format!("create configmap {name} --request-timeout=5s");
            cluster.wait_for(
                Deadline::seconds(30),
                &format!("{create} at {survivor}"),
                || {
                    let outcome = kubectl.run(&create)?;
                    // A response may have been lost with the member that gave it.
                    let there = outcome.success || outcome.stderr.contains("already exists");
                    ensure!(there, "{}", outcome.stderr);
                    Ok(Some(()))
                },
            )?;
        }
        println!(
            "{victim} killed: writes go on after {:.1} s",
            killed.elapsed().as_secs_f32()
        );
        let report = cluster.traffic(Host::Client, &format!("{vip}:80 --requests 100"))?;
        check_responses(&report, 100, 3)?;
        cluster.restart(*victim)?;
        let kubectl = cluster.kubectl_of(KUBECTL, *victim)?;
        for survivor in members.iter().filter(|member| *member != victim) {
            let name = format!("without-{victim}-by-{survivor}");
            cluster.wait_for(
                Deadline::seconds(30),
                &format!("{name} at {victim}"),
                || {
                    kubectl
                        .ok(&format!("get configmap {name} --request-timeout=5s"))
                        .map(Some)
                },
            )?;
        }
    }
    Ok(())
}

/// The longest time without an accepted write after a leader's process ends, as docs/reference/cluster/control-plane-members.md promises.
const FAILOVER_MAX: Duration = Duration::from_secs(1);
/// The same after its machine falls silent.
const SILENT_FAILOVER_MAX: Duration = Duration::from_millis(1_300);
/// By then, a new leader has judged the nodes. A node's mark of silence stays for longer.
const JUDGED: Duration = Duration::from_secs(4);

/// Each way for a leader to go. Only the long suite runs it, because a node is rightly silent if it gets no CPU.
fn leader_changes(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    let (vip, switch) = (hello_vip(cluster)?, cluster.netns(Host::Switch)?);
    for signal in &[Some(Signal::SIGKILL), Some(Signal::SIGTERM), None] {
        let victim = cluster.wait_for(Deadline::seconds(30), "a leader", || {
            leader(cluster, &members).map(Some)
        })?;
        let survivor = members.iter().copied().find(|member| *member != victim);
        let survivor = survivor.context("there are three")?;
        let kubectl = cluster.kubectl_of(KUBECTL, survivor)?;
        let state = |cluster: &Cluster| {
            let nodes = "get nodes -o jsonpath={.items[*].metadata.annotations}{.items[*].spec.taints}\
                         {.items[*].status.conditions[*].lastTransitionTime}";
            let holder = Holding::of(cluster, survivor, &vip)?;
            anyhow::Ok(format!("{holder:?} {}", kubectl.ok(nodes)?))
        };
        let before = state(cluster)?;
        let process = cluster.process(victim).context("the leader runs")?;
        let limit = match signal {
            Some(signal) => process.signal(*signal).map(|()| FAILOVER_MAX)?,
            None => switch
                .ip(&format!("link set {victim} down"))
                .map(|_| SILENT_FAILOVER_MAX)?,
        };
        let struck = Instant::now();
        let written = kubectl.ok(&format!(
            "annotate configmap from-{victim} after={signal:?} --overwrite"
        ));
        let failover = struck.elapsed();
        let after = Deadline::seconds(30).wait_for("the nodes' judgement", || {
            (struck.elapsed() > JUDGED)
                .then(|| state(cluster))
                .transpose()
        });
        switch.ip(&format!("link set {victim} up"))?;
        cluster.kill(victim)?;
        cluster.restart(victim)?;
        written?;
        println!("{signal:?} for {victim}: writes go on after {failover:.1?}");
        ensure!(failover < limit, "{signal:?}: it took {failover:?}");
        let after = after?;
        ensure!(after == before, "{signal:?}: {before}\nbecame {after}");
        let kubectl = cluster.kubectl_of(KUBECTL, victim)?;
        cluster.wait_for(Deadline::seconds(30), "the member's return", || {
            kubectl.ok("get --raw /readyz").map(Some)
        })?;
    }
    Ok(())
}

/// Longer than a follower's longest wait for a leader.
const FOLLOWER_AWAY: Duration = Duration::from_millis(2_500);
/// Longer than the wait for a leader whose machine is silent, and shorter than that for a busy one.
const LEADER_STALL: Duration = Duration::from_millis(1_100);

/// Only the long suite runs it, because a leader is rightly replaced if it gets no CPU for long.
fn needless_elections(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    // Waits until all members serve.
    let terms = || {
        let term = |member: &Host| {
            let kubectl = cluster.kubectl_of(KUBECTL, *member)?;
            kubectl.ok("get namespace default --request-timeout=10s")?;
            let metrics = kubectl.ok("get --raw /metrics")?;
            let mut lines = metrics.lines();
            let term = lines.find(|line| line.starts_with("fairlead_store_term "));
            term.map(str::to_owned).context("the metrics have no term")
        };
        members.iter().map(term).collect::<Result<Vec<_>>>()
    };
    let (before, leader) = (terms()?, leader(cluster, &members)?);
    let check = |fault: String| {
        let after = terms()?;
        ensure!(after == before, "{fault}: {before:?} became {after:?}");
        Ok(())
    };
    // These sleeps wait for nothing: the time is the fault.
    let stall = |member: Host, time: Duration| {
        let process = cluster.process(member).context("the member runs")?;
        process.signal(Signal::SIGSTOP)?;
        std::thread::sleep(time);
        process.signal(Signal::SIGCONT)?;
        check(format!("{member} stalled"))
    };
    // The first follower's wrong verdict must not count for the second's.
    for follower in members.iter().copied().filter(|member| *member != leader) {
        lose_packets(cluster, follower, leader)?;
        std::thread::sleep(FOLLOWER_AWAY);
        cluster.exec(follower, "nft", &["delete table ip partition"])?;
        check(format!("{follower} did not hear {leader}"))?;
        stall(follower, FOLLOWER_AWAY)?;
    }
    stall(leader, LEADER_STALL)
}

/// How long a member is cut off. TCP retransmits after 12.6 s, and again after 25.4 s.
const PARTITION: Duration = Duration::from_secs(14);
/// The most warnings that a member may log while another is cut off.
const WARNINGS_MAX: usize = 10;

/// Connections that the partition cut must not stall the election after it.
fn leader_dies_after_partition(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    let cut_off = leader(cluster, &members)?;
    let others: Vec<_> = members.iter().copied().filter(|m| *m != cut_off).collect();
    let logged = |cluster: &Cluster, member| std::fs::read_to_string(cluster.layout().log(member));
    let before = logged(cluster, others[0])?.len();
    for other in &others {
        lose_packets(cluster, cut_off, *other)?;
        lose_packets(cluster, *other, cut_off)?;
    }
    let begun = Instant::now();
    // The others pass these on to the leader that they cannot reach any more.
    std::thread::scope(|scope| {
        for other in &others {
            let kubectl = cluster.kubectl_of(KUBECTL, *other)?;
            let write = format!("create configmap cut-off-by-{other} --request-timeout=4s");
            scope.spawn(move || kubectl.run(&write));
        }
        anyhow::Ok(())
    })?;
    let outcome = cluster.wait_for(Deadline::seconds(60), "the partition to last", || {
        let is_led = leader(cluster, &others).is_ok();
        Ok((is_led && begun.elapsed() > PARTITION).then_some(()))
    });
    for member in &members {
        cluster.exec(*member, "nft", &["delete table ip partition"])?;
    }
    outcome?;
    let log = logged(cluster, others[0])?.split_off(before);
    let warnings: Vec<_> = log.lines().filter(|line| line.contains(" WARN ")).collect();
    let written = "create configmap after-partition --request-timeout=5s";
    cluster.kubectl_of(KUBECTL, others[0])?.ok(written)?;
    let kubectl = cluster.kubectl_of(KUBECTL, cut_off)?;
    cluster.wait_for(Deadline::seconds(30), "the partition's end", || {
        Ok(kubectl
            .ok("get configmap after-partition --request-timeout=2s")
            .ok())
    })?;
    let victim = leader(cluster, &members)?;
    let survivor = members.iter().copied().find(|member| *member != victim);
    let kubectl = cluster.kubectl_of(KUBECTL, survivor.context("there are three")?)?;
    cluster.kill(victim)?;
    let died = Instant::now();
    let outcome = cluster.wait_for(Deadline::seconds(30), "a write after the leader's death", || {
        Ok(kubectl.ok("annotate configmap after-partition by=survivor --overwrite --request-timeout=10s").ok())
    });
    let failover = died.elapsed();
    cluster.restart(victim)?;
    outcome?;
    println!(
        "{victim} died after a partition: writes go on after {:.1} s",
        failover.as_secs_f32()
    );
    ensure!(failover < FAILOVER_MAX, "it took {failover:?}");
    ensure!(
        warnings.len() <= WARNINGS_MAX,
        "{} warnings while {cut_off} was cut off, the last: {:#?}",
        warnings.len(),
        &warnings[warnings.len().saturating_sub(3)..]
    );
    Ok(())
}

/// Drops the packets of `from` when they arrive at `host`, so the sender gets no error.
fn lose_packets(cluster: &Cluster, host: Host, from: Host) -> Result<()> {
    let from = address(from).context("a member has an address")?;
    let rules = format!(
        "add table ip partition; \
         add chain ip partition arriving {{ type filter hook input priority 0; }}; \
         add rule ip partition arriving ip saddr {from} drop"
    );
    cluster.exec(host, "nft", &[&rules]).map(drop)
}

/// Each member in turn, so that the leader is among them whichever it is.
fn holder_dies_with_a_member(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    let vip = hello_vip(cluster)?;
    let switch = cluster.netns(Host::Switch)?;
    for (victim, survivor) in members.iter().zip(members.iter().cycle().skip(1)) {
        let holder = Holding::of(cluster, *survivor, &vip)?;
        let dying = [victim.to_string(), holder.node.clone()];
        for host in &dying {
            switch.ip(&format!("link set {host} down"))?;
        }
        let died = Timestamp::now();
        let outcome = holder
            .check_taken_over(cluster, *survivor, &vip, died)
            .with_context(|| format!("{} died", dying.join(" and ")));
        for host in &dying {
            switch.ip(&format!("link set {host} up"))?;
        }
        outcome?;
        let kubectl = cluster.kubectl_of(KUBECTL, *victim)?;
        cluster.wait_for(Deadline::seconds(60), "all nodes to be heard of", || {
            let get = "get nodes --request-timeout=2s -o jsonpath={.items[*].metadata.annotations}";
            let nodes = kubectl.ok(get).ok();
            Ok(nodes.filter(|nodes| !nodes.contains("silent-since")))
        })?;
    }
    cluster.wait_for_nodes(&Progress::quiet())
}

fn whole_control_plane_killed(cluster: &mut Cluster) -> Result<()> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    // Nodes were cut off in the step before. Without a control plane, their pods would not return to the maps.
    let published = cluster.wait_published("hello", "hello", &Progress::quiet())?;
    let vip = published.vip;
    for member in &members {
        cluster.kill(*member)?;
    }
    let report = cluster.traffic(Host::Client, &format!("{vip}:80 --requests 500"))?;
    check_responses(&report, 500, 3)?;
    check_clients_own_address(&report)?;
    for member in &members {
        cluster.restart(*member)?;
    }
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(60), "what was written before", || {
        kubectl
            .ok("get configmap from-control-1 --request-timeout=5s")
            .map(Some)
    })?;
    cluster.wait_for_nodes(&Progress::quiet())?;
    kubectl.ok("scale deployment/hello -n hello --replicas 4")?;
    let published = cluster.wait_published("hello", "hello", &Progress::start())?;
    ensure!(published.pods == 4, "{} pods", published.pods);
    Ok(())
}
