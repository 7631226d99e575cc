//! Admission policies: CEL expressions that validate or mutate requests, inside the API server.
//!
//! A policy runs once for each of its bindings that matches the request, and for each parameter of that binding.
//!
//! Source of the messages: `k8s.io/apiserver/pkg/admission/plugin/policy`.

mod access;
mod configuration;
mod invocation;
mod mutating;
mod parameters;
mod validating;

use fairlead_api::{
    kinds::{
        MUTATING_ADMISSION_POLICY, MUTATING_ADMISSION_POLICY_BINDING, VALIDATING_ADMISSION_POLICY,
        VALIDATING_ADMISSION_POLICY_BINDING,
    },
    resource::Kind,
    status::Status,
};
use serde_json::{Value, json};

pub use self::access::check_parameter_access;
use self::configuration::{Binding, Policy};
use crate::{attributes::Attributes, cache::Cache, reinvocation::Reinvocation};

/// The policies of a cluster.
pub(crate) struct Policies {
    mutating: Configured,
    validating: Configured,
}

/// The policies of one kind, and their bindings. An object that cannot be decoded is `None`.
struct Configured {
    policies: Cache<Option<Policy>>,
    bindings: Cache<Option<Binding>>,
}

impl Policies {
    pub(crate) fn new() -> Self {
        Self {
            mutating: Configured::new(
                &MUTATING_ADMISSION_POLICY,
                &MUTATING_ADMISSION_POLICY_BINDING,
            ),
            validating: Configured::new(
                &VALIDATING_ADMISSION_POLICY,
                &VALIDATING_ADMISSION_POLICY_BINDING,
            ),
        }
    }

    /// One round of the mutating policies, in the order of their names and their bindings' names.
    pub(crate) async fn mutate(
        &self,
        attributes: &Attributes<'_>,
        object: &mut Value,
        reinvocation: &mut Reinvocation,
    ) -> Result<(), Status> {
        // A deletion has nothing to mutate.
        if object.is_null() {
            return Ok(());
        }
        let bindings = self.mutating.bindings.at(attributes.snapshot);
        if bindings.is_empty() {
            return Ok(());
        }
        let policies = self.mutating.policies.at(attributes.snapshot);
        for (policy, bindings) in configuration::bound(&policies, &bindings) {
            mutating::run(policy, &bindings, attributes, object, reinvocation).await?;
        }
        Ok(())
    }

    /// Runs all validating policies, so that each can warn and annotate. The first refusal is the response.
    pub(crate) async fn validate(
        &self,
        attributes: &Attributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let bindings = self.validating.bindings.at(attributes.snapshot);
        if bindings.is_empty() {
            return Ok(());
        }
        let policies = self.validating.policies.at(attributes.snapshot);
        let mut outcome = Ok(());
        for (policy, bindings) in configuration::bound(&policies, &bindings) {
            outcome = outcome.and(validating::run(policy, &bindings, attributes, object).await);
        }
        outcome
    }
}

impl Configured {
    fn new(policies: &Kind, bindings: &Kind) -> Self {
        Self {
            policies: Cache::new(&policies.plural, Policy::compile),
            bindings: Cache::new(&bindings.plural, Binding::compile),
        }
    }
}

/// The request's 403, with the policy's message as its cause.
fn refusal(attributes: &Attributes<'_>, message: &str) -> Status {
    let mut status = attributes.forbidden(message);
    if let Some(details) = &mut status.details {
        details["causes"] = json!([{"message": message}]);
    }
    status
}
