//! The measurements, in their order.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench_api::{Call, Connection, Control, Login};
use bench_cluster::cluster::{self, SLICES, Size, revision, until};
use bench_cluster::node::Handle;
use futures::FutureExt;
use http_body_util::BodyExt;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{interval, sleep, timeout};

use crate::leader::Leader;

/// One period of the nodes' Leases.
const REST: Duration = Duration::from_secs(10);
const CHANGES_MAX: u32 = 1_000;
const CHANGE_PERIOD: Duration = Duration::from_millis(20);
/// A new leader has moved all VIPs that it is going to by then.
const AFTERMATH: Duration = Duration::from_secs(12);

/// A phase's time and CPU time.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cost {
    pub(crate) time_s: f64,
    pub(crate) leader_cpu_s: f64,
    /// The CPU time of the simulated nodes and the API's clients.
    pub(crate) own_cpu_s: f64,
}

impl Cost {
    /// `leader` tells its CPU time so far.
    pub(crate) async fn of<T>(
        leader: impl Fn() -> Result<Duration>,
        phase: impl Future<Output = Result<T>>,
    ) -> Result<(Self, T)> {
        let own = || bench_api::cpu_time(std::process::id());
        let before = (Instant::now(), leader()?, own()?);
        let result = phase.await?;
        let cost = Self {
            time_s: before.0.elapsed().as_secs_f64(),
            leader_cpu_s: (leader()? - before.1).as_secs_f64(),
            own_cpu_s: (own()? - before.2).as_secs_f64(),
        };
        Ok((cost, result))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Churn {
    pub(crate) cost: Cost,
    pub(crate) p50_ms: u64,
    pub(crate) p99_ms: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Failover {
    /// Until the last node has its session with the new leader.
    pub(crate) sessions_ms: u64,
    /// Until the last has acknowledged that leader's first state.
    pub(crate) current_ms: u64,
    pub(crate) snapshots: usize,
    pub(crate) vips: usize,
    pub(crate) vips_moved: usize,
}

/// Waits for the effects of the filling to pass. It overloads a small machine, so any member may lead now.
pub(crate) async fn settle(control: &Control, nodes: &[Handle]) -> Result<Leader> {
    eprintln!("measure: at rest");
    let leader = || Leader::of(control, nodes);
    until("all nodes have one leader", || leader().is_some()).await?;
    // Marks of silence take this long to go.
    sleep(REST).await;
    let leader = leader().context("the leader has changed at rest")?;
    if leader.member != 0 {
        eprintln!("note: the leader has changed during the filling");
    }
    Ok(leader)
}

/// A time in which nothing changes.
pub(crate) async fn rest(leader: &Leader) -> Result<Cost> {
    let (cost, ()) = Cost::of(|| leader.cpu_time(), sleep(REST).map(Ok)).await?;
    Ok(cost)
}

/// Each change is a node's report that a pod is not ready any more. No two concern the same Service.
pub(crate) async fn churn(
    control: &Control,
    leader: &Leader,
    nodes: &[Handle],
    size: Size,
) -> Result<Churn> {
    let changes = CHANGES_MAX.min(size.services());
    eprintln!("measure: {changes} changes");
    let mut api = Connection::open(&control.login_at(leader.member)).await?;
    let now = revision(&api.json(Call::get(format!("{SLICES}&limit=1"))).await?);
    let slices = tokio::spawn(changed_slices(api, now, changes));
    let began = Instant::now();
    let reporting = async {
        let (mut turn, mut reported) = (interval(CHANGE_PERIOD), Vec::new());
        for service in 0..changes {
            turn.tick().await;
            let (pod, node) = cluster::pod(service, 0, size.nodes);
            reported.push((cluster::service_name(service), Instant::now()));
            nodes[node as usize].fail(pod)?;
        }
        anyhow::Ok(reported)
    };
    let (cost, reported) = Cost::of(|| leader.cpu_time(), reporting).await?;
    let slices = timeout(REST * 6, slices)
        .await
        .context("not all slices have changed")???;
    let last = |generation: u64| {
        nodes.iter().try_fold(began, |last, node| {
            Some(last.max(node.reached(generation)?))
        })
    };
    let newest = slices.values().copied().max().unwrap_or(0);
    until("all nodes have all changes", || last(newest).is_some()).await?;
    let delays = reported
        .iter()
        .map(|(service, at)| Some(last(*slices.get(service)?)? - *at));
    let mut delays: Vec<Duration> = delays
        .collect::<Option<_>>()
        .context("another Service has changed")?;
    delays.sort();
    let percentile = |percent: usize| milliseconds(delays[delays.len() * percent / 100]);
    Ok(Churn {
        cost,
        p50_ms: percentile(50),
        p99_ms: percentile(99),
    })
}

/// The revision of each Service's first change after `since`, which is the generation that must reach the nodes.
async fn changed_slices(
    mut api: Connection,
    since: u64,
    count: u32,
) -> Result<HashMap<String, u64>> {
    let mut events = api
        .begin(Call::get(format!(
            "{SLICES}&watch=true&resourceVersion={since}"
        )))
        .await?;
    let (mut revisions, mut text) = (HashMap::new(), Vec::new());
    while revisions.len() < count as usize {
        let frame = events.frame().await.context("the watch has ended")??;
        text.extend(frame.data_ref().into_iter().flatten());
        while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(text.drain(..=end).as_slice())?;
            if let Some(service) =
                event["object"]["metadata"]["labels"]["kubernetes.io/service-name"].as_str()
            {
                revisions
                    .entry(service.to_owned())
                    .or_insert(revision(&event["object"]));
            }
        }
    }
    Ok(revisions)
}

pub(crate) async fn failover(
    control: &Control,
    leader: &Leader,
    nodes: &[Handle],
) -> Result<Failover> {
    eprintln!("measure: the leader's death");
    let before = holders(&control.login).await?;
    let snapshots = || {
        nodes
            .iter()
            .map(|node| node.record().snapshots)
            .sum::<usize>()
    };
    let (snapshots_before, died) = (snapshots(), Instant::now());
    control.kill(leader.member)?;
    sleep(AFTERMATH).await;
    let confirmed = |node: &Handle| {
        let record = node.record();
        let (began, _) = *record.sessions.last().filter(|(began, _)| *began > died)?;
        Some((
            began,
            record
                .acknowledgements
                .iter()
                .find(|(_, at)| *at >= began)?
                .1,
        ))
    };
    until("all nodes are back", || {
        nodes.iter().all(|node| confirmed(node).is_some())
    })
    .await?;
    let times = nodes.iter().filter_map(confirmed);
    let (session, current) = times.fold((died, died), |last, one| {
        (last.0.max(one.0), last.1.max(one.1))
    });
    let after = holders(&control.login_at((leader.member + 1) % 3)).await?;
    Ok(Failover {
        sessions_ms: milliseconds(session - died),
        current_ms: milliseconds(current - died),
        snapshots: snapshots() - snapshots_before,
        vips: before.len(),
        vips_moved: before
            .iter()
            .filter(|(vip, holder)| after.get(*vip) != Some(holder))
            .count(),
    })
}

/// The holder of each VIP's Lease, and since when.
async fn holders(login: &Login) -> Result<BTreeMap<String, String>> {
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let leases = Connection::open(login).await?.json(Call::get(path)).await?;
    let holders = leases["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|lease| {
            let (name, spec) = (
                lease["metadata"]["name"].as_str()?.strip_prefix("vip-")?,
                &lease["spec"],
            );
            Some((
                name.to_owned(),
                format!("{} {}", spec["holderIdentity"], spec["acquireTime"]),
            ))
        });
    Ok(holders.collect())
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
