//! An Upgrade's next status. This file has its phases, and `step.rs` those of one machine.

mod choice;
mod step;
#[cfg(test)]
mod tests;

use fairlead_api::{
    conditions,
    upgrade::{ALWAYS, IF_REQUIRED, MachineStep, Upgrade, UpgradePhase, UpgradeStatus},
};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use self::step::Next;
use crate::{facts::Facts, findings, pods, work};

/// A new leader has yet to hear from the machines, and its predecessor may have been away for long.
const GRACE: SignedDuration = SignedDuration::from_mins(1);
/// For all machines together, because the status must fit into one object.
const DOWN_PODS_MAX: usize = 2000;
/// A machine writes parts of its message.
const MESSAGE_BYTES_MAX: usize = 1200;
/// For each machine while all of them download.
const SHARED_MESSAGE_BYTES_MAX: usize = 120;
const LEFT: &str = "skipped, because it has left the cluster";

/// The status that follows the stored one. `facts` must come from the [work](crate::work) for that stored status.
pub(crate) fn advance(upgrade: &Upgrade, facts: &Facts) -> UpgradeStatus {
    if upgrade.status.phase.is_final() {
        return upgrade.status.clone();
    }
    let mut plan = Plan {
        upgrade,
        facts,
        status: upgrade.status.clone(),
    };
    plan.status.observed_generation = upgrade.metadata.generation.unwrap_or_default();
    plan.status.message = plan.run().unwrap_or_else(|why| {
        plan.status.phase = UpgradePhase::Failed;
        why
    });
    plan.conclude()
}

struct Plan<'a> {
    upgrade: &'a Upgrade,
    facts: &'a Facts,
    status: UpgradeStatus,
}

/// The status' message. An error stops the Upgrade.
type Outcome = Result<String, String>;

impl Plan<'_> {
    fn run(&mut self) -> Outcome {
        match self.status.phase {
            UpgradePhase::Pending => self.begin(),
            UpgradePhase::Preparing => self.prepare(),
            UpgradePhase::Downloading => self.download(),
            UpgradePhase::BackingUp => self.back_up(),
            UpgradePhase::Installing | UpgradePhase::Rebooting => self.take_turns(),
            UpgradePhase::Succeeded | UpgradePhase::Failed => Ok(self.status.message.clone()),
        }
    }

    fn begin(&mut self) -> Outcome {
        // One that has begun goes first, and then the oldest.
        let rank = |it: &Upgrade| {
            let created = it.metadata.creation_timestamp.as_ref().map(|time| time.0);
            let is_pending = it.status.phase == UpgradePhase::Pending;
            (is_pending, created, it.metadata.name.clone())
        };
        let others = self.facts.objects.upgrades.iter();
        let first = others
            .filter(|it| it.is_under_way())
            .map(|it| rank(it))
            .min();
        let ahead = first.filter(|it| !self.upgrade.spec.dry_run && *it < rank(self.upgrade));
        if let Some((_, _, Some(name))) = ahead {
            return Ok(format!("waits for the Upgrade {name}"));
        }
        self.status.start_time = Some(Time(self.facts.now));
        self.status.machines = choice::machines(&self.upgrade.spec, self.facts)?;
        self.status.phase = UpgradePhase::Preparing;
        Ok("asks the machines".to_owned())
    }

    fn prepare(&mut self) -> Outcome {
        let (spec, facts) = (&self.upgrade.spec, self.facts);
        choice::check_versions(spec, &self.status.machines, facts)?;
        let pods_max = DOWN_PODS_MAX / self.status.machines.len().max(1);
        for machine in &mut self.status.machines {
            let Some(reply) = facts.replies.get(&machine.name) else {
                continue;
            };
            machine.from_version = cut(&reply.version, 32).to_owned();
            machine.reboots =
                spec.reboot == ALWAYS || (spec.reboot == IF_REQUIRED && reply.facts.needs_reboot);
            if machine.reboots {
                machine.boot_id = cut(&reply.facts.boot_id, 64).to_owned();
            }
            if machine.reboots && machine.is_node {
                machine.down_pods = pods::down(&facts.objects, spec, &machine.name);
                let more = machine.down_pods.len().saturating_sub(pods_max);
                machine.down_pods.truncate(pods_max);
                let rest = (more > 0).then(|| format!("{more} more"));
                machine.down_pods.extend(rest);
            }
        }
        if let Some(wait) = self.step_all(MachineStep::Pending)? {
            return Ok(wait);
        }
        if spec.dry_run {
            self.status.phase = UpgradePhase::Succeeded;
            return Ok(match findings::objection(&facts.findings) {
                Some(why) => {
                    format!("the dry run has changed nothing. A turn would wait, because {why}")
                }
                None => "the dry run has found no obstacle, and has changed nothing".to_owned(),
            });
        }
        if spec.version.is_empty() {
            self.status.phase = UpgradePhase::Rebooting;
            return self.take_turns();
        }
        if spec.paused {
            return Ok("paused".to_owned());
        }
        self.status.phase = UpgradePhase::Downloading;
        for index in 0..self.status.machines.len() {
            self.enter(index, MachineStep::Downloading);
        }
        Ok("all machines download".to_owned())
    }

    fn download(&mut self) -> Outcome {
        if let Some(wait) = self.step_all(MachineStep::Downloading)? {
            return Ok(wait);
        }
        self.status.phase = UpgradePhase::BackingUp;
        self.back_up()
    }

    fn back_up(&mut self) -> Outcome {
        match &self.facts.backup {
            Some(Ok(location)) => self.status.backup.clone_from(location),
            Some(Err(why)) => {
                return Err(format!(
                    "the backup has failed: {why}. Repair that, or make a backup yourself and set spec.skipBackup"
                ));
            }
            None if self.upgrade.spec.skip_backup => {}
            None => {
                let hold = work::hold(&self.upgrade.spec, self.facts.now);
                return Ok(hold.unwrap_or_else(|| "the leader writes a backup".to_owned()));
            }
        }
        self.status.phase = UpgradePhase::Installing;
        self.take_turns()
    }

    /// Moves the machine whose turn it is, or begins the next turn.
    fn take_turns(&mut self) -> Outcome {
        use MachineStep::{Checking, Done, Downloaded, Installed, Prepared};
        let is_installing = self.status.phase == UpgradePhase::Installing;
        let is_at_rest = |step| matches!(step, Prepared | Downloaded | Installed | Done);
        if let Some(index) = (self.status.machines.iter()).position(|it| !is_at_rest(it.step)) {
            self.step(index)?;
            if !is_at_rest(self.status.machines[index].step) {
                return Ok(self.describe(index));
            }
        }
        let is_due = |step| step != Done && (step == Downloaded || !is_installing);
        let machines = self.status.machines.iter().enumerate();
        let due = machines.filter(|(_, machine)| is_due(machine.step));
        let next = due.min_by_key(|(_, machine)| choice::rank(machine, self.facts));
        match next.map(|(index, _)| index) {
            Some(index) => Ok(
                work::hold(&self.upgrade.spec, self.facts.now).unwrap_or_else(|| {
                    self.enter(index, Checking);
                    self.describe(index)
                }),
            ),
            None if is_installing => {
                self.status.phase = UpgradePhase::Rebooting;
                self.take_turns()
            }
            None => {
                self.status.phase = UpgradePhase::Succeeded;
                Ok("all machines are done".to_owned())
            }
        }
    }

    /// Moves all machines that are at `step`. Returns the wait of the first one that stays.
    fn step_all(&mut self, step: MachineStep) -> Result<Option<String>, String> {
        let mut wait = None;
        for index in 0..self.status.machines.len() {
            if self.status.machines[index].step == step {
                self.step(index)?;
            }
            if self.status.machines[index].step == step {
                wait.get_or_insert_with(|| self.describe(index));
                let message = &mut self.status.machines[index].message;
                message.truncate(cut(message, SHARED_MESSAGE_BYTES_MAX).len());
            }
        }
        Ok(wait)
    }

    fn step(&mut self, index: usize) -> Result<(), String> {
        let machine = &self.status.machines[index];
        let (failure, message) = match step::next(self.upgrade, machine, self.facts) {
            Next::Enter(step) => {
                let has_left = self.facts.has_left(machine);
                self.enter(index, step);
                if has_left {
                    LEFT.clone_into(&mut self.status.machines[index].message);
                }
                return Ok(());
            }
            Next::Wait(why, limit) if self.is_overdue(machine.since.as_ref(), limit.seconds) => {
                let (step, seconds, field) = (machine.step, limit.seconds, limit.field);
                let field = field.map(|it| format!(" (spec.limits.{it})"));
                let field = field.unwrap_or_default();
                let why = format!("{step:?} did not end in {seconds} s{field}: {why}");
                (Some(MachineStep::Failed), why)
            }
            Next::Wait(why, _) => (None, why),
            Next::Stop(step, why) => (Some(step), why),
        };
        if let Some(step) = failure {
            self.enter(index, step);
        }
        let machine = &mut self.status.machines[index];
        machine.message = cut(&message, MESSAGE_BYTES_MAX).to_owned();
        match failure {
            Some(_) => Err(format!("{}: {}", machine.name, machine.message)),
            None => Ok(()),
        }
    }

    fn is_overdue(&self, since: Option<&Time>, seconds: i32) -> bool {
        let (now, limit) = (self.facts.now, SignedDuration::from_secs(seconds.into()));
        since.is_none_or(|since| now.duration_since(since.0) > limit)
            && now.duration_since(self.facts.leading_since) > limit.min(GRACE)
    }

    fn enter(&mut self, index: usize, step: MachineStep) {
        let machine = &mut self.status.machines[index];
        (machine.step, machine.since) = (step, Some(Time(self.facts.now)));
        machine.message.clear();
    }

    fn describe(&self, index: usize) -> String {
        let machine = &self.status.machines[index];
        let colon = if machine.message.is_empty() { "" } else { ": " };
        let (name, step, message) = (&machine.name, machine.step, &machine.message);
        format!("{name}: {step:?}{colon}{message}")
    }

    fn conclude(mut self) -> UpgradeStatus {
        let (status, now) = (&mut self.status, Time(self.facts.now));
        if status.phase.is_final() {
            status.completion_time = Some(now.clone());
        }
        let ends = [
            ("Complete", UpgradePhase::Succeeded),
            ("Failed", UpgradePhase::Failed),
        ];
        for (name, phase) in ends {
            let holds = status.phase == phase;
            let condition = Condition {
                type_: name.to_owned(),
                status: if holds { "True" } else { "False" }.to_owned(),
                reason: format!("{:?}", status.phase),
                message: if holds { &status.message } else { "" }.to_owned(),
                observed_generation: Some(status.observed_generation),
                last_transition_time: now.clone(),
            };
            conditions::set(&mut status.conditions, condition);
        }
        self.status
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
