//! Inflicts faults, ends them, and waits until the cluster has recovered.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use nix::sys::signal::Signal::{SIGKILL, SIGSTOP, SIGTERM};
use serde_json::json;
use testbed::ProcessId;

use crate::api::{Api, deadline};
use crate::members::Members;
use crate::plan::{Fault, Kind, Round};
use crate::wire::Request;
use crate::workload::{Saved, Workload};

/// The nemesis' own ConfigMaps. They are not in the history.
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Matches the connections on which a member receives the others' requests.
const REQUESTS: &str = "tcp dport 6445";

/// Writes of 1 MB that fill the log twice: the leader keeps 64 MiB before its last snapshot.
const BACKLOG_WRITES: usize = 140;

/// The faults outlast the start of their round's last reads by this time.
const LAST_READS: Duration = Duration::from_millis(50);

pub(crate) struct Nemesis {
    pub(crate) members: Members,
    api: Api,
    leader: usize,
    /// Members that were replaced while they ran. They must end by themselves.
    replaced: Vec<ProcessId>,
    full_disk: Option<usize>,
    /// From each lone kill of a leader to the next acknowledged write.
    pub(crate) failovers: Vec<Duration>,
    /// Each fault, with the history's time and the logs' time.
    pub(crate) journal: Vec<String>,
}

impl Nemesis {
    pub(crate) fn new(members: Members, api: Api) -> Result<Self> {
        for name in ["probe", "backlog"] {
            api.create(MAPS, json!({"metadata": {"name": name}}))?;
        }
        let mut nemesis = Self {
            members,
            api,
            leader: 0,
            replaced: Vec::new(),
            full_disk: None,
            failovers: Vec::new(),
            journal: Vec::new(),
        };
        nemesis.recover()?;
        Ok(nemesis)
    }

    pub(crate) fn play(&mut self, round: &Round, workload: &mut Workload) -> Result<()> {
        for fault in round {
            self.members.check_running_except(self.full_disk)?;
            let (order, leader) = (fault.order(self.leader), self.leader);
            let numbers = Vec::from_iter(order.iter().map(|member| member + 1));
            let (victims, led) = (fault.victims, leader + 1);
            let text = format!("{fault}: order {numbers:?}, minority {victims}, leader {led}");
            self.note(workload, &text);
            self.inflict(fault, &order, workload)
                .with_context(|| fault.to_string())?;
            let struck = Instant::now();
            if round.len() == 1 && order[0] == leader && fault.outlasts_election() {
                self.api.insist(order[fault.victims], &probe(), 200)?;
                match fault.kind {
                    Kind::Kill => self.failovers.push(struck.elapsed()),
                    // Only a write that the clients know of makes the old leader's responses stale.
                    _ => workload.wait_for_writes(1)?,
                }
            }
            // This waits for nothing: the time is part of the fault.
            thread::sleep(fault.lasts.saturating_sub(struck.elapsed()));
        }
        workload.read_everywhere();
        thread::sleep(LAST_READS);
        self.note(workload, "heal");
        self.recover()
    }

    fn note(&mut self, workload: &Workload, text: &str) {
        let seconds = crate::history::seconds(workload.now_us());
        let now = jiff::Timestamp::now();
        self.journal
            .push(format!("{seconds:.4} s, {now:.3}: {text}"));
    }

    fn inflict(&mut self, fault: &Fault, order: &[usize], workload: &Workload) -> Result<()> {
        let members = &mut self.members;
        let (minority, majority) = order.split_at(fault.victims);
        let (victim, others) = (order[0], &order[1..]);
        match fault.kind {
            Kind::Kill => minority.iter().try_for_each(|m| members.end(*m, SIGKILL)),
            Kind::KillAll => self.kill_all(),
            Kind::Pause => {
                let mut running = minority.iter().filter_map(|m| members.process(*m));
                running.try_for_each(|process| process.signal(SIGSTOP))
            }
            Kind::Split => self.cut(minority, majority),
            Kind::Deaf => members.drop_packets(victim, others, REQUESTS),
            Kind::Mute => {
                (others.iter()).try_for_each(|at| members.drop_packets(*at, &[victim], REQUESTS))
            }
            Kind::Partial => self.cut(&[victim], &others[1..]),
            Kind::Lossy => members.drop_packets(victim, others, "numgen random mod 100 < 30"),
            Kind::Stop => members.end(victim, SIGTERM),
            Kind::HandOver => members.command(victim, &["member", "hand-over"]).map(drop),
            Kind::FullDisk => {
                self.full_disk = Some(victim);
                members.fill_disk(victim)?;
                self.wait_for_end(victim, "its disk failed")?;
                self.members.start(victim)
            }
            Kind::Wipe => {
                members.end(victim, SIGKILL)?;
                fs::remove_dir_all(members.data(victim).join("store"))?;
                // It must refuse to run, and disturb nobody.
                members.start(victim)?;
                self.wait_for_end(victim, "cannot use its data")?;
                self.members.join(victim, others[0], &[])
            }
            Kind::Replace => {
                self.replaced.extend(members.step_aside(victim));
                members.join(victim, others[0], &["--replace", &members.name(victim)])
            }
            Kind::Remove => {
                members.command(others[0], &["member", "remove", &members.name(victim)])?;
                self.wait_for_end(victim, "no member any more")?;
                self.members.join(victim, others[0], &[])
            }
            Kind::Restore => {
                let (file, saved) = self.back_up(victim, workload)?;
                // The restore discards the writes of this time.
                thread::sleep(fault.lasts);
                self.restore(&file, &saved, others[0], workload)?;
                let mut rest = order.iter().filter(|member| **member != others[0]);
                rest.try_for_each(|member| self.members.join(*member, others[0], &[]))
            }
            Kind::Backlog => {
                self.cut(&[victim], others)?;
                let fill = |bytes: usize, number: usize| {
                    let data = json!({"data": {"a": "x".repeat(bytes), "b": number.to_string()}});
                    let patch = Request::new(Method::PATCH, format!("{MAPS}/backlog"), data);
                    self.api.insist(others[0], &patch, 200).map(drop)
                };
                (0..BACKLOG_WRITES).try_for_each(|number| fill(1_000_000, number))?;
                fill(0, 0)
            }
            Kind::Upgrade => {
                // As the manual says: the leader comes last.
                let outdated = members.outdated().into_iter();
                let member = outdated.min_by_key(|member| *member == self.leader);
                let member = member.context("all members are upgraded")?;
                members.end(member, SIGTERM)?;
                members.upgrade(member)?;
                members.start(member)
            }
        }
    }

    pub(crate) fn kill_all(&mut self) -> Result<()> {
        // No member may outlive another by long enough to notice.
        for process in self.members.all().filter_map(|m| self.members.process(m)) {
            process.signal(SIGKILL)?;
        }
        (self.members.all()).try_for_each(|member| self.members.end(member, SIGKILL))
    }

    fn cut(&mut self, these: &[usize], those: &[usize]) -> Result<()> {
        for (receivers, senders) in [(these, those), (those, these)] {
            for at in receivers {
                self.members.drop_packets(*at, senders, "")?;
            }
        }
        Ok(())
    }

    /// Waits until a member has ended by itself, and checks that it has given this reason.
    fn wait_for_end(&mut self, member: usize, reason: &str) -> Result<()> {
        let process = self.members.process(member).context("it is not running")?;
        let ended = process.wait_for_end(deadline());
        let name = self.members.name(member);
        ended.with_context(|| format!("{name} goes on"))?;
        let log = fs::read_to_string(self.members.log(member))?;
        let (_, last) = log.rsplit_once("\nError: ").unwrap_or_default();
        ensure!(last.contains(reason), "{name} has ended with {last:?}");
        self.members.end(member, SIGKILL)
    }

    pub(crate) fn back_up(&self, member: usize, workload: &Workload) -> Result<(String, Saved)> {
        let began_us = workload.now_us();
        let file = (self.members.cluster.layout().folder()).join(format!("{began_us}.backup"));
        let file = file.display().to_string();
        self.members.command(member, &["backup", "create", &file])?;
        let ended_us = workload.now_us();
        let summary = self.members.control(member, &["backup", "verify", &file])?;
        let revision = (summary.lines()).find_map(|line| line.strip_prefix("revision:"));
        let saved = Saved {
            began_us,
            ended_us,
            member,
            revision: revision.context("no revision")?.trim().parse()?,
        };
        Ok((file, saved))
    }

    /// Kills all members, and makes `member` the only one.
    pub(crate) fn restore(
        &mut self,
        file: &str,
        saved: &Saved,
        member: usize,
        workload: &Workload,
    ) -> Result<()> {
        self.kill_all()?;
        // No request may span two epochs.
        let pause = workload.pause();
        self.members.install(member, &["backup", "restore", file])?;
        self.members.start(member)?;
        workload.restored(saved, member, pause)
    }

    /// Ends all faults. Returns when all members vote, and each has taken a write.
    pub(crate) fn recover(&mut self) -> Result<()> {
        self.members.fix_network()?;
        if let Some(member) = self.full_disk.take() {
            self.members.end(member, SIGKILL)?;
            self.members.free_disk(member)?;
        }
        self.members.start_all()?;
        let mut waiting = Vec::from_iter(self.members.all());
        self.leader = deadline().wait_for("the cluster's recovery", || {
            if let Err(ended) = self.members.check_running_except(None) {
                return Ok(Some(Err(ended)));
            }
            while let Some(member) = waiting.last() {
                let name = self.members.name(*member);
                self.api.ok(*member, probe()).context(name)?;
                waiting.pop();
            }
            let is_left = self.replaced.iter().any(ProcessId::is_running);
            ensure!(!is_left, "a replaced member goes on");
            self.healthy_leader().map(|leader| Some(Ok(leader)))
        })??;
        (self.replaced.drain(..)).try_for_each(|process| process.wait_for_end(deadline()))
    }

    /// Fails unless exactly our members vote, and all are ready.
    fn healthy_leader(&self) -> Result<usize> {
        let list = self.api.ok(0, Request::get("/fairlead/v1/members"))?;
        let rows = list["members"].as_array().context("no members")?;
        ensure!(rows.len() == self.members.all().len(), "{list}");
        let mut leader = None;
        for member in self.members.all() {
            let endpoint = format!("https://{}:6445", self.members.address(member));
            let row = rows.iter().find(|row| row["endpoint"] == *endpoint);
            let row = row.filter(|row| row["state"] == "ready" && row["role"] != "learner");
            if row.with_context(|| list.to_string())?["role"] == "leader" {
                leader = Some(member);
            }
        }
        leader.with_context(|| list.to_string())
    }
}

/// A write that changes something each time.
fn probe() -> Request {
    let data = json!({"data": {"a": rand::random::<u64>().to_string()}});
    Request::new(Method::PATCH, format!("{MAPS}/probe"), data)
}
