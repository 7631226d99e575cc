//! Compiles stored policies and bindings.

use fairlead_api::{
    metadata,
    policy::{self, Expressions},
};
use fairlead_cel::Patterns;
use fairlead_store::Entry;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::parameters::Reference;
use crate::{
    cache::Compiled,
    conditions::{Conditions, FailurePolicy},
    matching::Matcher,
    reinvocation::ReinvocationPolicy,
};

/// A validating or a mutating policy.
pub(super) struct Policy {
    pub(super) name: String,
    pub(super) matcher: Matcher,
    pub(super) conditions: Conditions,
    pub(super) expressions: Expressions,
    pub(super) param_kind: Option<Value>,
    pub(super) failure_policy: FailurePolicy,
    pub(super) reinvocation_policy: ReinvocationPolicy,
}

/// The `spec` and the name of a binding of either kind.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Binding {
    #[serde(skip)]
    pub(super) name: String,
    policy_name: String,
    pub(super) match_resources: Matcher,
    pub(super) param_ref: Option<Reference>,
    pub(super) validation_actions: Vec<Action>,
}

/// What a failed validation leads to.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) enum Action {
    Deny,
    Warn,
    Audit,
}

impl Policy {
    pub(super) fn compile(entry: &Entry) -> Option<Self> {
        decode(entry, |name, spec| {
            let reinvocation_policy = Option::deserialize(&spec["reinvocationPolicy"])?;
            let declarations = policy::declarations(spec).patterns(&Patterns::of_stored());
            Ok(Self {
                name,
                matcher: Matcher::deserialize(&spec["matchConstraints"])?,
                conditions: Conditions::compile(&spec["matchConditions"], &declarations),
                expressions: Expressions::compile(spec, declarations),
                param_kind: spec.get("paramKind").cloned(),
                failure_policy: FailurePolicy::deserialize(&spec["failurePolicy"])?,
                reinvocation_policy: reinvocation_policy.unwrap_or_default(),
            })
        })
    }

    /// Whether an error of this policy counts against the request.
    pub(super) fn fails_closed(&self) -> bool {
        self.failure_policy == FailurePolicy::Fail
    }
}

impl Binding {
    pub(super) fn compile(entry: &Entry) -> Option<Self> {
        decode(entry, |name, spec| {
            Ok(Self {
                name,
                ..Self::deserialize(spec)?
            })
        })
    }
}

/// The policies that have bindings, each with those. A binding without a policy does nothing.
pub(super) fn bound<'a>(
    policies: &'a Compiled<Option<Policy>>,
    bindings: &'a Compiled<Option<Binding>>,
) -> Vec<(&'a Policy, Vec<&'a Binding>)> {
    let mut bound: Vec<_> = decoded(policies)
        .map(|policy| (policy, Vec::new()))
        .collect();
    for binding in decoded(bindings) {
        let found = bound.binary_search_by(|(policy, _)| policy.name.cmp(&binding.policy_name));
        if let Ok(index) = found {
            bound[index].1.push(binding);
        }
    }
    bound.retain(|(_, bindings)| !bindings.is_empty());
    bound
}

fn decoded<T>(compiled: &Compiled<Option<T>>) -> impl Iterator<Item = &T> {
    compiled.iter().filter_map(|(_, one)| (**one).as_ref())
}

fn decode<T>(entry: &Entry, read: fn(String, &Value) -> serde_json::Result<T>) -> Option<T> {
    serde_json::from_slice(&entry.value)
        .and_then(|object: Value| read(metadata::name(&object).to_owned(), &object["spec"]))
        .inspect_err(|error| tracing::error!(key = %entry.key, %error, "an undecodable policy or binding is ignored"))
        .ok()
}
