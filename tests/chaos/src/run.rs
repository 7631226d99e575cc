//! One cluster under faults, from its start to the verdict.

mod evidence;
mod summary;

use std::fs;

use anyhow::{Result, bail, ensure};
use cluster_tests::{Running, check_lossless};
use hyper::Method;
use serde_json::json;
use testbed::cluster::{Cluster, Spec, TestCluster};
use testbed::traffic::MixedReport;
use testbed::{Progress, Workspace};
use tokio::runtime::Runtime;

pub(crate) use self::evidence::keep_logs;
pub(crate) use self::summary::Summary;
use crate::api::{Api, deadline};
use crate::check::check;
use crate::history::Outcome;
use crate::members::Members;
use crate::nemesis::Nemesis;
use crate::plan::{Round, plan};
use crate::wire::Request;
use crate::workload::Workload;

/// So many violations are printed. The evidence has all.
const SHOWN: usize = 5;

/// The clients need little of a CPU, and must leave the rest to the cluster.
pub(crate) fn runtime() -> Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    Ok(builder.worker_threads(1).enable_all().build()?)
}

/// A cluster that serves the example at a VIP. It is removed when this value is dropped.
pub(crate) struct Run {
    pub(crate) nemesis: Nemesis,
    pub(crate) api: Api,
    vip: String,
    progress: Progress,
    _runtime: Runtime,
    _hosts: TestCluster,
}

impl Run {
    /// With a `release`, members and agents begin with its programs.
    pub(crate) fn start(members: u8, nodes: u8, release: Option<&str>) -> Result<Self> {
        let (current, progress) = (Workspace::locate()?, Progress::start());
        let first = release.map_or(current.clone(), |r| current.clone().with_release(r));
        let name = format!("chaos-{members}");
        let hosts = TestCluster::up_in(&first, Spec::named(&name).controls(members).nodes(nodes))?;
        let vip = hosts.apply_hello(&progress)?.vip;
        let cluster = Cluster::open(&current, &name)?;
        let members = Members::take_over(cluster, first.binary("fairlead-control")?)?;
        let runtime = runtime()?;
        let api = Api {
            wire: members.wire.clone(),
            runtime: runtime.handle().clone(),
            members: members.all().len(),
        };
        Ok(Self {
            nemesis: Nemesis::new(members, api.clone())?,
            api,
            vip,
            progress,
            _runtime: runtime,
            _hosts: hosts,
        })
    }

    fn cluster(&self) -> &Cluster {
        &self.nemesis.members.cluster
    }

    /// Inflicts at least `faults` faults, and prints the summary.
    ///
    /// # Errors
    /// A client saw a violation, a request to the VIP failed, a program panicked, or the cluster did not recover. The
    /// error names the folder with the evidence.
    pub(crate) fn inflict(&mut self, seed: u64, faults: usize) -> Result<Summary> {
        let members = self.api.members;
        let options = format!("--seed {seed} --members {members} --faults {faults}");
        self.progress.step(format!("chaos faults {options}"));
        let upgrades = !self.nemesis.members.outdated().is_empty();
        let mut workload = Workload::start(&self.api, "chaos", seed)?;
        let load = format!("mixed {}:80 --slower 50", self.vip);
        let traffic = Running::<MixedReport>::start(self.cluster(), &load)?;

        let mut summary = Summary::default();
        let rounds = plan(seed, members, faults, upgrades);
        let played = rounds.iter().try_for_each(|round| {
            summary.faults += round.len();
            self.play(round, summary.faults, &mut workload)
        });
        let played = played.and_then(|()| workload.conclude());
        let played = played.and_then(|()| self.check_nodes_obey());
        let (history, traffic) = (workload.history(), traffic.finish()?);
        drop(workload);

        (summary.vip_requests, summary.vip_failures) = (traffic.requests, traffic.failed());
        summary.failovers = std::mem::take(&mut self.nemesis.failovers);
        for (index, epoch) in history.iter().enumerate() {
            for operation in &epoch.operations {
                summary.acknowledged += usize::from(operation.is_acknowledged_write());
                summary.unknown += usize::from(matches!(operation.answer, Outcome::Unknown(_)));
            }
            summary.events += epoch.watches.iter().map(|w| w.events.len()).sum::<usize>();
            (summary.violations).extend(check(epoch).into_iter().map(|found| (index, found)));
        }
        println!("members={members} {summary}");

        let outcomes = [played, check_lossless(&traffic), self.check_logs()];
        let errors = outcomes.into_iter().filter_map(Result::err);
        let mut problems = Vec::from_iter(errors.map(|error| format!("{error:#}")));
        let shown = summary.violations.iter().take(SHOWN);
        problems.extend(shown.map(|(_, found)| found.to_string()));
        if summary.acknowledged == 0 || summary.events == 0 {
            problems.push("the clients have seen no write".to_owned());
        }
        if problems.is_empty() {
            return Ok(summary);
        }
        let journal = &self.nemesis.journal;
        let folder = evidence::keep(self.cluster(), journal, &history, &summary.violations)?;
        let (problems, folder) = (problems.join("\n"), folder.display());
        bail!("{problems}\nThe run had {options}. Its history and logs are in {folder}")
    }

    fn play(&mut self, round: &Round, count: usize, workload: &mut Workload) -> Result<()> {
        let faults = Vec::from_iter(round.iter().map(ToString::to_string)).join(", ");
        self.progress.state(format!("fault {count}: {faults}"));
        let is_upgraded = |nemesis: &Nemesis| nemesis.members.outdated().is_empty();
        let was_upgraded = is_upgraded(&self.nemesis);
        self.nemesis.play(round, workload)?;
        if is_upgraded(&self.nemesis) && !was_upgraded {
            let cluster = &mut self.nemesis.members.cluster;
            for node in cluster.spec().node_hosts() {
                cluster.kill(node)?;
                cluster.restart(node)?;
            }
        }
        Ok(())
    }

    /// A new pod becomes available only if the controllers, the scheduler and all agents still work.
    fn check_nodes_obey(&self) -> Result<()> {
        let path = "/apis/apps/v1/namespaces/hello/deployments/hello";
        let scale = Request::new(Method::PATCH, path, json!({"spec": {"replicas": 4}}));
        self.api.insist(0, &scale, 200)?;
        deadline().wait_for("a new pod after the faults", || {
            let status = &self.api.ok(0, Request::get(path))?["status"];
            ensure!(status["availableReplicas"] == 4, "{status}");
            Ok(Some(()))
        })
    }

    fn check_logs(&self) -> Result<()> {
        for host in evidence::hosts(self.cluster()) {
            let log = fs::read(self.cluster().layout().log(host))?;
            let log = String::from_utf8_lossy(&log);
            if let Some(line) = log.lines().find(|line| line.contains("panicked")) {
                bail!("{host}: {line}");
            }
        }
        Ok(())
    }
}
