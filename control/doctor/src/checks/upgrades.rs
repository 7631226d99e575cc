//! An Upgrade that has stopped, and that no later one has replaced.

use fairlead_api::{doctor::Check, upgrade::UpgradePhase};

use crate::{
    facts::Facts,
    symptom::{Symptom, subject_of},
};

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let real = facts.objects.upgrades.iter().filter(|it| !it.spec.dry_run);
    let latest = real.max_by_key(|it| it.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let Some(upgrade) = latest.filter(|it| it.status.phase == UpgradePhase::Failed) else {
        return;
    };
    let message = format!("It has stopped: {}", upgrade.status.message);
    let remedy = "`netctl upgrade` shows each machine. Repair the cause and start a new Upgrade, or delete this one.";
    let symptom = Symptom::new(
        Check::UpgradeStopped,
        subject_of(&**upgrade),
        &message,
        remedy,
    );
    found.push(symptom.began(upgrade.status.completion_time.as_ref().map(|time| time.0)));
}
