//! Uplinks without a carrier, and VIPs that no node can announce.

use fairlead_api::{
    announcement::{CONDITION, uplinks_of},
    doctor::Check,
};
use k8s_openapi::api::core::v1::{Node, Service};

use crate::{
    facts::Facts,
    symptom::{Symptom, subject_of},
};

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let objects = &facts.objects;
    found.extend(objects.nodes.iter().filter_map(|it| without_carrier(it)));
    found.extend(objects.services.iter().filter_map(|it| unannounced(it)));
}

fn without_carrier(node: &Node) -> Option<Symptom> {
    let uplinks = uplinks_of(node)?.into_iter();
    let names = Vec::from_iter(uplinks.filter(|it| !it.carrier).map(|it| it.name));
    if names.is_empty() {
        return None;
    }
    let message = format!("It has no carrier on {}.", names.join(", "));
    let remedy = "Check the cable and the switch's port, or remove the interface from the agent's `uplinks`.";
    let subject = subject_of(node);
    Some(Symptom::new(Check::CarrierLost, subject, &message, remedy))
}

fn unannounced(service: &Service) -> Option<Symptom> {
    let mut conditions = service.status.as_ref()?.conditions.iter().flatten();
    let problem = conditions.find(|one| one.type_ == CONDITION && one.status == "False")?;
    let message = format!(
        "Clients cannot reach it without a route, such as one of BGP, because {}.",
        problem.message
    );
    let remedy = "Remove that cause. A Node's annotation `net.fairlead.io/uplinks` lists its carriers and subnets.";
    let symptom = Symptom::new(Check::VipUnannounced, subject_of(service), &message, remedy);
    let began = problem.last_transition_time.0;
    Some(symptom.critical_if(true).began(Some(began)))
}
