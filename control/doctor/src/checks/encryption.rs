//! Nodes that cannot encrypt, and phases of encryption that do not end.

use fairlead_api::encryption::UNAVAILABLE;
use fairlead_views::doctor::Check;
use jiff::SignedDuration;

use super::nodes::conditions;
use crate::{
    facts::Facts,
    symptom::{Symptom, describe, subject_of},
};

/// A phase may wait this long for an agent that restarts.
const PHASE_MAX: SignedDuration = SignedDuration::from_mins(2);

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    for node in facts.objects.nodes.iter() {
        let Some(fault) =
            conditions(node).find(|it| it.type_ == UNAVAILABLE && it.status == "True")
        else {
            continue;
        };
        let why = fault.message.as_deref().unwrap_or("no reason");
        let message = format!("It cannot encrypt, because {why}.");
        let remedy = "Mend that, or turn `spec.encryption` of the VPC `default` off.";
        let symptom = Symptom::new(
            Check::EncryptionFailing,
            subject_of(&**node),
            &message,
            remedy,
        );
        found.push(symptom.began(fault.last_transition_time.as_ref().map(|time| time.0)));
    }
    for vpc in facts.objects.vpcs.iter() {
        let status = vpc.status.encryption.iter();
        for status in status.filter(|status| !status.message.is_empty()) {
            let since = status.since.as_ref().map(|time| time.0);
            if since.is_some_and(|since| facts.now.duration_since(since) < PHASE_MAX) {
                continue;
            }
            let subject = subject_of(&**vpc);
            let message = format!(
                "Encryption stays in the phase {:?}, {}.",
                status.phase, status.message
            );
            let remedy = format!(
                "Mend or delete that node. {} shows the progress.",
                describe(&subject)
            );
            found.push(
                Symptom::new(Check::EncryptionFailing, subject, &message, &remedy).began(since),
            );
        }
    }
}
