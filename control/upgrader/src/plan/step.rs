//! One machine's next step.
//!
//! ```text
//! Pending → Prepared → Downloading → Downloaded
//! Downloaded → Checking (⇄ HandingOver) → Installing → Settling → Installed or Done
//! Prepared or Installed → Checking (⇄ HandingOver) → Cordoning → Draining → Rebooting → Settling → Done
//! ```

use fairlead_api::upgrade::{MachineStep, Upgrade, UpgradeMachine, UpgradePhase, drain};
use fairlead_objects::Object;
use fairlead_upgrade::{Report, State, Step, Version, relay::Reply};

use crate::{
    facts::{Facts, Member},
    findings, pods, work,
};

/// For a machine's first reply, and for a cordon.
const REPLY_SECONDS: i32 = 60;
const DOWNLOAD_SECONDS: i32 = 1800;
const DRAIN_SECONDS: i32 = 900;
const REBOOT_SECONDS: i32 = 900;
const SETTLE_SECONDS: i32 = 10;
/// For installing the new packages, and the former ones again.
const PACKAGES_SECONDS: i32 = 600;

pub(super) enum Next {
    Enter(MachineStep),
    Wait(String, Limit),
    /// The Upgrade fails.
    Stop(MachineStep, String),
}

pub(super) struct Limit {
    pub(super) seconds: i32,
    /// The field of `spec.limits` that it follows from.
    pub(super) field: Option<&'static str>,
}

pub(super) fn next(upgrade: &Upgrade, machine: &UpgradeMachine, facts: &Facts) -> Next {
    let turn = Turn {
        upgrade,
        machine,
        facts,
    };
    match turn.next() {
        Ok(step) => Next::Enter(step),
        Err(Halt::Wait(why)) => Next::Wait(why, turn.limit()),
        Err(Halt::Stop(step, why)) => Next::Stop(step, why),
    }
}

struct Turn<'a> {
    upgrade: &'a Upgrade,
    machine: &'a UpgradeMachine,
    facts: &'a Facts,
}

enum Halt {
    Wait(String),
    Stop(MachineStep, String),
}

fn wait_if(why: Option<String>) -> Result<(), Halt> {
    why.map_or(Ok(()), |why| Err(Halt::Wait(why)))
}

fn wait<T>(why: &str) -> Result<T, Halt> {
    Err(Halt::Wait(why.to_owned()))
}

fn fail<T>(why: &str) -> Result<T, Halt> {
    Err(Halt::Stop(MachineStep::Failed, why.to_owned()))
}

fn check_runner(reply: &Reply) -> Result<(), Halt> {
    if reply.facts.has_runner {
        return Ok(());
    }
    fail(
        "nothing on it would obey an order. Install the package fairlead there, and run \
         `systemctl enable --now fairlead-upgrade.path`. Or leave the machine out",
    )
}

fn is_obeying(reply: &Reply) -> bool {
    (reply.report.as_ref()).is_some_and(|it| it.state == State::Running)
}

impl Turn<'_> {
    fn next(&self) -> Result<MachineStep, Halt> {
        use MachineStep::*;
        let (spec, facts) = (&self.upgrade.spec, self.facts);
        let is_held = work::hold(spec, facts.now).is_some();
        match self.machine.step {
            // The turn may be what has killed it, so the next machine must not follow unasked.
            Installing | Rebooting | Settling if facts.has_left(self.machine) => fail(
                "it has left the cluster during its turn. If you meant that, start a new Upgrade",
            ),
            _ if facts.has_left(self.machine) => Ok(Done),
            Pending => self.prepare(),
            Downloading => self.await_report(Step::Download).map(|()| Downloaded),
            Checking | HandingOver | Cordoning | Draining if is_held => Ok(self.rest()),
            Checking | Cordoning | Draining if self.is_rebooting() && self.has_rebooted() => {
                Ok(Settling)
            }
            Checking => self.check(),
            HandingOver if facts.leads(self.machine) => {
                wait(facts.refusal.as_deref().unwrap_or("it still leads"))
            }
            HandingOver => Ok(Checking),
            Installing => self.install(),
            Cordoning if self.is_schedulable() => wait("its node still takes pods"),
            Cordoning => Ok(Draining),
            Draining => self.drain(),
            Rebooting => self.reboot(),
            Settling => self.settle(),
            step @ (Prepared | Downloaded | Installed | Done | WentBack | Failed) => Ok(step),
        }
    }

    fn limit(&self) -> Limit {
        use MachineStep::*;
        let (spec, limits) = (&self.upgrade.spec, &self.upgrade.spec.limits);
        let of = |given: Option<i32>, default, field| (given.unwrap_or(default), Some(field));
        let healthy = work::healthy_seconds(spec);
        let (seconds, field) = match self.machine.step {
            Downloading => of(limits.download_seconds, DOWNLOAD_SECONDS, "downloadSeconds"),
            Checking | HandingOver => (work::wait_seconds(spec), Some("waitSeconds")),
            Installing => (2 * healthy + PACKAGES_SECONDS, Some("healthySeconds")),
            Draining => of(limits.drain_seconds, DRAIN_SECONDS, "drainSeconds"),
            Rebooting => of(limits.reboot_seconds, REBOOT_SECONDS, "rebootSeconds"),
            Settling => (self.settle_seconds() + healthy, None),
            Pending | Cordoning => (REPLY_SECONDS, None),
            Prepared | Downloaded | Installed | Done | WentBack | Failed => (i32::MAX, None),
        };
        Limit { seconds, field }
    }

    fn prepare(&self) -> Result<MachineStep, Halt> {
        let Some(reply) = self.facts.replies.get(&self.machine.name) else {
            return wait("it does not answer. Start it, or leave it out");
        };
        if self.upgrade.spec.version.is_empty() && !self.machine.reboots {
            return Ok(MachineStep::Done);
        }
        check_runner(reply)?;
        if self.machine.reboots && self.machine.boot_id.is_empty() {
            return fail("it cannot read its boot id, so no reboot could be confirmed");
        }
        if is_obeying(self.reply()?) {
            return wait("it still obeys an earlier order");
        }
        Ok(MachineStep::Prepared)
    }

    fn check(&self) -> Result<MachineStep, Halt> {
        self.await_safety()?;
        wait_if(findings::objection(&self.facts.findings))?;
        wait_if(self.facts.refusal.clone())?;
        let is_drained = self.machine.is_node && self.facts.objects.nodes.count() > 1;
        Ok(
            if self.facts.leads(self.machine) && self.facts.members.len() > 1 {
                MachineStep::HandingOver
            } else if !self.is_rebooting() {
                MachineStep::Installing
            } else if is_drained {
                MachineStep::Cordoning
            } else {
                MachineStep::Rebooting
            },
        )
    }

    /// Waits until the cluster can do without this machine. An earlier machine may have failed since its turn.
    fn await_safety(&self) -> Result<(), Halt> {
        let (machine, facts) = (self.machine, self.facts);
        if !machine.member.is_empty() {
            let complaint = facts.members.iter().find_map(Member::complaint);
            wait_if(complaint.map(|it| format!("the quorum needs every member, and {it}")))?;
        }
        // A cancelled Upgrade or a person may have begun there. That member is healthy until its programs restart.
        let busy = facts.unchosen.iter().find(|(_, reply)| is_obeying(reply));
        wait_if(busy.map(|(name, _)| format!("the member {name} still obeys an earlier order")))?;
        let chosen = self.upgrade.status.machines.iter();
        let mut chosen = chosen.filter(|it| !facts.has_left(it));
        wait_if(chosen.find_map(|it| facts.trouble(it)))?;
        if machine.is_node {
            let mut volumes = facts.objects.pool_volumes.iter();
            wait_if(volumes.find_map(|it| drain::unhealthy_copies(it, &machine.name)))?;
        }
        check_runner(self.reply()?)
    }

    fn install(&self) -> Result<MachineStep, Halt> {
        if !self.facts.replies.contains_key(&self.machine.name) {
            return wait("it does not answer. Its log is `journalctl --unit fairlead-upgrade`");
        }
        self.await_report(Step::Install)?;
        wait_if(self.facts.trouble(self.machine))?;
        let new = self.upgrade.spec.version.parse::<Version>().ok();
        let versions = self.facts.versions(self.machine);
        match versions.into_iter().find(|version| *version != new) {
            Some(Some(old)) => wait(&format!("one of its programs still runs {old}")),
            Some(None) => wait("one of its programs does not say its version"),
            None => Ok(MachineStep::Settling),
        }
    }

    /// The findings and the user's checks are not looked at again, because the drain itself may break them.
    fn drain(&self) -> Result<MachineStep, Halt> {
        wait_if(self.facts.refusal.clone())?;
        let pods = pods::of_drain(&self.facts.objects, &self.upgrade.spec, self.machine);
        let leaving = pods.iter().find(|(_, leaves)| *leaves);
        wait_if(leaving.map(|(pod, _)| format!("{} is still there", pod.object_name())))?;
        let staying = Vec::from_iter(pods.into_iter().map(|(pod, _)| pod));
        wait_if(pods::exceeded_budget(&self.facts.objects, &staying))?;
        self.await_safety()?;
        Ok(MachineStep::Rebooting)
    }

    fn reboot(&self) -> Result<MachineStep, Halt> {
        if !self.has_rebooted() {
            self.await_report(Step::Reboot)?;
            return wait("its boot id has not changed");
        }
        wait_if(self.facts.trouble(self.machine))?;
        Ok(MachineStep::Settling)
    }

    fn settle(&self) -> Result<MachineStep, Halt> {
        wait_if(self.facts.trouble(self.machine))?;
        let since = self.machine.since.as_ref().map_or(0, |it| it.0.as_second());
        if self.facts.now.as_second() - since < self.settle_seconds().into() {
            return wait("it is back, and runs for a while");
        }
        Ok(match self.machine.reboots && !self.is_rebooting() {
            true => MachineStep::Installed,
            false => MachineStep::Done,
        })
    }

    fn await_report(&self, step: Step) -> Result<(), Halt> {
        let id = work::order_id(self.upgrade, step);
        let report = self.reply()?.report.as_ref().filter(|it| it.id == id);
        let Some(Report { state, message, .. }) = report else {
            return wait("its runner, fairlead-upgrade.service, has not taken the order");
        };
        match state {
            State::Running => wait(message),
            State::Done => Ok(()),
            State::WentBack => {
                let why = format!("it went back to its former release: {message}");
                Err(Halt::Stop(MachineStep::WentBack, why))
            }
            State::Failed => fail(message),
        }
    }

    fn reply(&self) -> Result<&Reply, Halt> {
        match self.facts.replies.get(&self.machine.name) {
            Some(reply) if reply.error.is_empty() => Ok(reply),
            Some(reply) => wait(&reply.error),
            None => wait("it does not answer"),
        }
    }

    /// The step at which it waits for its turn.
    fn rest(&self) -> MachineStep {
        match (self.is_rebooting(), self.upgrade.spec.version.is_empty()) {
            (false, _) => MachineStep::Downloaded,
            (true, false) => MachineStep::Installed,
            (true, true) => MachineStep::Prepared,
        }
    }

    fn is_rebooting(&self) -> bool {
        self.upgrade.status.phase == UpgradePhase::Rebooting
    }

    fn has_rebooted(&self) -> bool {
        let reply = self.facts.replies.get(&self.machine.name);
        reply.is_some_and(|it| !["", &self.machine.boot_id].contains(&it.facts.boot_id.as_str()))
    }

    fn is_schedulable(&self) -> bool {
        let node = self.facts.node(&self.machine.name);
        node.and_then(|node| node.spec.as_ref()?.unschedulable) != Some(true)
    }

    fn settle_seconds(&self) -> i32 {
        self.upgrade.spec.settle_seconds.unwrap_or(SETTLE_SECONDS)
    }
}
