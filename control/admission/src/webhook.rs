//! Admission webhooks: mutating ones are called in turn, validating ones in parallel.

mod configuration;
mod review;

use fairlead_api::{patch::json_patch, resource::Resource, schema, status::Status};
use futures::future::join_all;
use serde_json::{Value, json};

use self::{configuration::Webhook, review::Verdict};
use crate::{
    attributes::Attributes,
    cache::Cache,
    conditions::{self, FailurePolicy},
    reinvocation::Reinvocation,
};

/// The webhooks of a cluster.
pub(crate) struct Webhooks {
    mutating: Cache<Vec<Webhook>>,
    validating: Cache<Vec<Webhook>>,
}

/// A webhook that applies to a request, and the objects in the version that it asks for.
struct Call<'a> {
    webhook: &'a Webhook,
    matched: &'a Resource,
    object: Value,
    old: Value,
}

impl Call<'_> {
    /// One of its objects in Go's form. A webhook's patch may rely on the keys that Go always writes.
    fn as_sent(&self, attributes: &Attributes<'_>, object: &Value) -> Value {
        let is_resource = attributes.body_kind().is_none();
        let kind = self.matched.served_type().filter(|_| is_resource);
        schema::as_served(kind, object.clone())
    }
}

impl Webhooks {
    pub(crate) fn new() -> Self {
        Self {
            mutating: Cache::new("mutatingwebhookconfigurations", configuration::compile),
            validating: Cache::new("validatingwebhookconfigurations", configuration::compile),
        }
    }

    /// One round of the mutating webhooks, in the order of their configurations' names.
    pub(crate) async fn mutate(
        &self,
        attributes: &Attributes<'_>,
        object: &mut Value,
        reinvocation: &mut Reinvocation,
    ) -> Result<(), Status> {
        let configurations = self.mutating.at(attributes.snapshot);
        for (index, webhook) in webhooks(&configurations).into_iter().enumerate() {
            if !reinvocation.is_due(&webhook.id) {
                continue;
            }
            let Some(call) = self.prepare(webhook, attributes, object).await? else {
                continue;
            };
            let key = format!(
                "webhook.admission.k8s.io/round_{}_index_{index}",
                reinvocation.round()
            );
            let patch = self
                .call(&call, attributes, true, &format!("mutation.{key}"))
                .await;
            let annotate = |prefix: &str, mut note: Value| {
                note["configuration"] = webhook.configuration.as_str().into();
                note["webhook"] = webhook.name.as_str().into();
                let notes = attributes.request.notes;
                notes.annotate(format!("{prefix}.{key}"), note.to_string());
            };
            let mut changed = false;
            if let Ok(Some(patch)) = &patch {
                let patched = apply(&call, attributes, patch)?;
                annotate("patch", json!({"patch": patch, "patchType": "JSONPatch"}));
                changed = patched != call.object;
                if changed {
                    let requested = attributes.subject.resource;
                    *object = attributes.convert(patched, call.matched, requested).await?;
                }
            }
            annotate("mutation", json!({"mutated": changed}));
            patch?;
            reinvocation.record(&webhook.id, webhook.reinvocation_policy, changed);
        }
        Ok(())
    }

    /// Calls the validating webhooks. If several refuse, the first in their order gives the response.
    pub(crate) async fn validate(
        &self,
        attributes: &Attributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let configurations = self.validating.at(attributes.snapshot);
        let mut calls = Vec::new();
        for webhook in webhooks(&configurations) {
            if let Some(call) = self.prepare(webhook, attributes, object).await? {
                let key = format!(
                    "validating.webhook.admission.k8s.io/round_0_index_{}",
                    calls.len()
                );
                calls.push((call, key));
            }
        }
        let mut pending = Vec::new();
        for (call, key) in &calls {
            pending.push(self.call(call, attributes, false, key));
        }
        let outcomes = join_all(pending).await;
        outcomes
            .into_iter()
            .try_for_each(|outcome| outcome.map(drop))
    }

    /// `None` if the webhook's rules, selectors or conditions exclude the request.
    async fn prepare<'a>(
        &self,
        webhook: &'a Webhook,
        attributes: &Attributes<'a>,
        object: &Value,
    ) -> Result<Option<Call<'a>>, Status> {
        let Some(matched) = webhook.matcher.matches(attributes, object)? else {
            return Ok(None);
        };
        let requested = attributes.subject.resource;
        let object = attributes
            .convert(object.clone(), requested, matched)
            .await?;
        let old = attributes
            .convert(attributes.old.clone(), requested, matched)
            .await?;
        if !webhook.conditions.is_empty() {
            let request = attributes.admission_request(matched);
            let variables = conditions::variables(attributes, &request, &object, &old);
            match (webhook.conditions.hold(&variables), webhook.failure_policy) {
                (Ok(true), _) => {}
                (Ok(false), _) | (Err(_), FailurePolicy::Ignore) => return Ok(None),
                (Err(why), FailurePolicy::Fail) => return Err(attributes.forbidden(&why)),
            }
        }
        Ok(Some(Call {
            webhook,
            matched,
            object,
            old,
        }))
    }

    /// Returns the patch of a webhook that allows the request. `key` names the call in the audit log.
    async fn call(
        &self,
        call: &Call<'_>,
        attributes: &Attributes<'_>,
        is_mutating: bool,
        key: &str,
    ) -> Result<Option<Value>, Status> {
        let (name, notes) = (&call.webhook.name, attributes.request.notes);
        let verdict = match self.exchange(call, attributes, is_mutating).await {
            Ok(verdict) => verdict,
            Err(why) if call.webhook.failure_policy == FailurePolicy::Ignore => {
                tracing::warn!(webhook = name, why, "a webhook failed; the request goes on");
                notes.annotate(format!("failed-open.{key}"), name.clone());
                return Ok(None);
            }
            Err(why) => {
                return Err(Status::internal(format!(
                    "failed calling webhook {name:?}: {why}"
                )));
            }
        };
        for (key, value) in verdict.audit_annotations {
            notes.annotate(format!("{name}/{key}"), value);
        }
        for warning in verdict.warnings {
            notes.warn(warning);
        }
        match verdict.denial {
            Some(status) => Err(review::denial(name, &status)),
            None => Ok(verdict.patch),
        }
    }

    async fn exchange(
        &self,
        call: &Call<'_>,
        attributes: &Attributes<'_>,
        is_mutating: bool,
    ) -> Result<Verdict, String> {
        let webhook = call.webhook;
        let target = webhook.target.as_ref().map_err(String::clone)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let request = attributes.admission_request(call.matched);
        let [object, old] = [&call.object, &call.old].map(|it| call.as_sent(attributes, it));
        let body = review::request(webhook.version, &uid, request, &object, &old);
        let response = attributes
            .outbound
            .post_json(target, body.into(), webhook.timeout)
            .await;
        let response = response.map_err(|error| error.to_string())?;
        review::verdict(webhook.version, &uid, is_mutating, &response)
    }
}

fn webhooks(configurations: &crate::cache::Compiled<Vec<Webhook>>) -> Vec<&Webhook> {
    let lists = configurations.iter().map(|(_, webhooks)| &**webhooks);
    lists.flatten().collect()
}

/// A patch that does not apply is an error under either failure policy.
fn apply(call: &Call<'_>, attributes: &Attributes<'_>, patch: &Value) -> Result<Value, Status> {
    let name = &call.webhook.name;
    if call.object.is_null() {
        return Err(Status::internal(format!(
            "admission webhook {name:?} attempted to modify the object, which is not supported for this operation"
        )));
    }
    let sent = call.as_sent(attributes, &call.object);
    let patched = json_patch(&sent, patch).map_err(|status| {
        Status::internal(format!(
            "the patch of admission webhook {name:?} does not apply: {}",
            status.message
        ))
    })?;
    let mut patched = attributes.normalize(call.matched, patched)?;
    // What the patch has not touched must not look changed.
    if sent != call.object {
        let unpatched = attributes.normalize(call.matched, sent)?;
        schema::keep_spelling(&call.object, &unpatched, &mut patched);
    }
    Ok(patched)
}
