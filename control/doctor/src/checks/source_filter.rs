//! A network that filters source addresses. Every node reports it, so the finding is about the cluster.

use fairlead_api::{
    doctor::Check,
    source_filter::{FILTERED, REPLIES_LOST},
};
use fairlead_views::doctor::Subject;

use super::nodes::conditions;
use crate::{
    facts::Facts,
    symptom::{Symptom, subject_of},
};

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let reports = facts.objects.nodes.iter().filter_map(|node| {
        let condition = conditions(node).find(|it| it.type_ == FILTERED && it.status == "True")?;
        let is_harmless = condition.reason.as_deref() != Some(REPLIES_LOST);
        let message = condition.message.as_deref().unwrap_or("no reason");
        Some((is_harmless, subject_of(&**node).name, message))
    });
    let Some((is_harmless, name, message)) = reports.min() else {
        return;
    };
    let message = format!("Node {name} reports that {message}.");
    let remedy = "Set `externalTrafficPolicy: Local` on these Services, or let the nodes send from any address: \
                  turn off the source check or the port security of their interfaces.";
    let symptom = Symptom::new(Check::SourcesFiltered, Subject::cluster(), &message, remedy);
    found.push(symptom.info_if(is_harmless));
}
