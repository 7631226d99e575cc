//! A Trigger's condition `Ready`.

use fairlead_api::{conditions, network::READY, trigger::Trigger};
use fairlead_objects::{Object, secret_text};
use fairlead_store::{Key, Snapshot};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::queue::time;

pub(crate) const SUSPENDED: &str = "Suspended";

/// A reason, and its message.
pub(crate) type Fault = (&'static str, String);

/// The first thing that keeps a Trigger from its work, apart from its registry.
pub(crate) fn fault(trigger: &Trigger, snapshot: &Snapshot) -> Option<Fault> {
    if trigger.spec.suspend {
        return Some((SUSPENDED, "spec.suspend is set".to_owned()));
    }
    if let Some(why) = missing_account(trigger, snapshot) {
        return Some(("AccountMissing", why));
    }
    let key = &trigger.spec.webhook.as_ref()?.secret;
    let why = match secret_text(
        snapshot,
        &trigger.object_name().namespace,
        &key.name,
        &key.key,
    ) {
        Ok(secret) if secret.is_empty() => "the secret is empty".to_owned(),
        Ok(_) => return None,
        Err(why) => why,
    };
    Some(("SecretMissing", format!("spec.webhook.secret: {why}")))
}

pub(crate) fn missing_account(trigger: &Trigger, snapshot: &Snapshot) -> Option<String> {
    let (namespace, name) = (
        trigger.metadata.namespace.as_deref(),
        &trigger.spec.service_account_name,
    );
    let is_missing = snapshot
        .get(&Key::object("", "serviceaccounts", namespace, name))
        .is_none();
    is_missing
        .then(|| format!("spec.serviceAccountName: the service account {name} does not exist"))
}

pub(crate) fn condition(trigger: &Trigger, fault: Option<Fault>, now: Timestamp) -> Condition {
    let status = if fault.is_some() { "False" } else { "True" };
    let (reason, message) = fault.unwrap_or(("NoFailure", String::new()));
    let mut ready = Condition {
        type_: READY.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: trigger.metadata.generation,
        last_transition_time: time(now),
    };
    conditions::keep_time(&mut ready, &trigger.status.conditions);
    ready
}
