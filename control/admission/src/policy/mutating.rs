//! Runs one MutatingAdmissionPolicy.

use std::borrow::Cow;

use fairlead_api::{
    metadata,
    policy::{Expression, PatchType},
    status::Status,
};
use fairlead_cel::{Budget, Session};
use fairlead_registry::step_aside;
use serde_json::Value;

use super::{
    configuration::{Binding, Policy},
    invocation::{Invocation, evaluate},
    refusal,
};
use crate::{attributes::Attributes, reinvocation::Reinvocation};

pub(super) async fn run(
    policy: &Policy,
    bindings: &[&Binding],
    attributes: &Attributes<'_>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
) -> Result<(), Status> {
    let failed = |binding: Option<&Binding>, why: String| match policy.fails_closed() {
        true => Err(denial(attributes, policy, binding, &why)),
        false => Ok(()),
    };
    let mut invocation = match Invocation::prepare(policy, attributes, object).await {
        Ok(Some(invocation)) => invocation,
        Ok(None) => return Ok(()),
        Err(why) => return failed(None, why),
    };
    for binding in bindings {
        let parameters = match invocation.parameters(policy, binding).await {
            Ok(parameters) => parameters,
            Err(why) => failed(Some(binding), why).map(|()| Vec::new())?,
        };
        for params in &parameters {
            let id = format!(
                "policy/{}/{}/{}",
                policy.name,
                binding.name,
                metadata::name(params)
            );
            if !reinvocation.is_due(&id) {
                continue;
            }
            match policy.conditions.hold(&invocation.variables(params)) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(why) => {
                    failed(Some(binding), why)?;
                    continue;
                }
            }
            let before = invocation.object.clone();
            for mutation in &policy.expressions.mutations {
                match step_aside(|| mutate(policy, mutation, attributes, &invocation, params)) {
                    Ok(mutated) => invocation.object = Cow::Owned(mutated),
                    Err(why) => failed(Some(binding), why)?,
                }
            }
            reinvocation.record(&id, policy.reinvocation_policy, invocation.object != before);
        }
    }
    if let Cow::Owned(mutated) = invocation.object {
        *object = attributes
            .convert(mutated, invocation.matched, attributes.subject.resource)
            .await?;
    }
    Ok(())
}

/// The object after one mutation. Each has a session of its own, so that variables see the earlier mutations.
fn mutate(
    policy: &Policy,
    (patch_type, expression): &(PatchType, Expression),
    attributes: &Attributes<'_>,
    invocation: &Invocation<'_>,
    params: &Value,
) -> Result<Value, String> {
    let variables = invocation.variables(params);
    let session = &mut Session::new(&variables, policy.expressions.definitions());
    let patch = evaluate(session, expression, &mut Budget::for_request())?;
    let patched = patch_type.apply(invocation.matched, &invocation.object, patch)?;
    attributes
        .normalize(invocation.matched, patched)
        .map_err(|status| status.message)
}

fn denial(
    attributes: &Attributes<'_>,
    policy: &Policy,
    binding: Option<&Binding>,
    why: &str,
) -> Status {
    let message = match binding {
        Some(binding) => format!(
            "policy '{}' with binding '{}' denied request: {why}",
            policy.name, binding.name
        ),
        None => format!("policy {:?} denied request: {why}", policy.name),
    };
    Status {
        reason: "Invalid",
        message: message.clone(),
        ..refusal(attributes, &message)
    }
}
