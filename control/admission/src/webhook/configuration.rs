//! Compiles a stored webhook configuration.

use std::time::Duration;

use fairlead_api::{metadata, policy::match_declarations};
use fairlead_cel::{Declarations, Patterns};
use fairlead_outbound::Target;
use fairlead_store::Entry;
use serde::Deserialize;
use serde_json::Value;

use super::review::Version;
use crate::{
    conditions::{Conditions, FailurePolicy},
    matching::Matcher,
    reinvocation::ReinvocationPolicy,
};

/// One entry of `webhooks`. Validation allows only webhooks without side effects in a dry run, so `sideEffects`
/// needs no field.
pub(super) struct Webhook {
    pub(super) name: String,
    pub(super) configuration: String,
    /// Unique among all mutators.
    pub(super) id: String,
    pub(super) matcher: Matcher,
    pub(super) conditions: Conditions,
    /// An unusable `clientConfig` makes each call fail, under the failure policy.
    pub(super) target: Result<Target, String>,
    pub(super) version: Version,
    pub(super) timeout: Duration,
    pub(super) failure_policy: FailurePolicy,
    pub(super) reinvocation_policy: ReinvocationPolicy,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Settings {
    name: String,
    admission_review_versions: Vec<String>,
    timeout_seconds: u64,
    failure_policy: FailurePolicy,
    #[serde(default)]
    reinvocation_policy: ReinvocationPolicy,
}

pub(super) fn compile(entry: &Entry) -> Vec<Webhook> {
    let compiled = serde_json::from_slice(&entry.value).and_then(|configuration: Value| {
        let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
        let name = metadata::name(&configuration);
        let declarations = match_declarations().patterns(&Patterns::of_stored());
        webhooks
            .map(|webhook| compile_one(name, webhook, &declarations))
            .collect()
    });
    compiled.unwrap_or_else(|error| {
        tracing::error!(key = %entry.key, %error, "an undecodable webhook configuration is ignored");
        Vec::new()
    })
}

fn compile_one(
    configuration: &str,
    webhook: &Value,
    declarations: &Declarations,
) -> Result<Webhook, serde_json::Error> {
    let settings = Settings::deserialize(webhook)?;
    let target = Target::from_client_config(&webhook["clientConfig"]);
    Ok(Webhook {
        id: format!("webhook/{configuration}/{}", settings.name),
        name: settings.name,
        configuration: configuration.to_owned(),
        matcher: Matcher::deserialize(webhook)?,
        conditions: Conditions::compile(&webhook["matchConditions"], declarations),
        target: target.map_err(|error| format!("could not get REST client: {error}")),
        version: Version::preferred(&settings.admission_review_versions),
        timeout: Duration::from_secs(settings.timeout_seconds),
        failure_policy: settings.failure_policy,
        reinvocation_policy: settings.reinvocation_policy,
    })
}
