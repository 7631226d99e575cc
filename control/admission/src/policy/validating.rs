//! Runs one ValidatingAdmissionPolicy.

use std::collections::BTreeMap;

use fairlead_api::{policy::Validation, status::Status};
use fairlead_cel::{Budget, Session, Variables, message_line};
use fairlead_registry::step_aside;
use serde_json::{Value, json};

use super::{
    configuration::{Action, Binding, Policy},
    invocation::{Invocation, evaluate},
    refusal,
};
use crate::attributes::Attributes;

/// Longer values of audit annotations are cut.
const ANNOTATION_BYTES_MAX: usize = 10 << 10;
const FAILURE_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";

/// The results of a policy's expressions for one request and one parameter. Errors appear only if the policy fails
/// closed.
#[derive(Default)]
struct Findings<'p> {
    failures: Vec<Failure<'p>>,
    annotations: Vec<(&'p str, String)>,
    /// The first error of an annotation. It refuses the request, whatever the binding's actions are.
    annotation_error: Option<String>,
}

/// A validation that is false or has no result.
struct Failure<'p> {
    index: usize,
    reason: &'p str,
    message: String,
}

pub(super) async fn run(
    policy: &Policy,
    bindings: &[&Binding],
    attributes: &Attributes<'_>,
    object: &Value,
) -> Result<(), Status> {
    let invocation = match Invocation::prepare(policy, attributes, object).await {
        Ok(Some(invocation)) => invocation,
        Err(why) if policy.fails_closed() => {
            return Err(denial(attributes, policy, None, "", &why));
        }
        Ok(None) | Err(_) => return Ok(()),
    };
    let mut refused = None;
    let mut annotations: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for binding in bindings {
        let parameters = invocation.parameters(policy, binding).await;
        let mut deny = |reason: &str, why: &str| {
            refused.get_or_insert_with(|| denial(attributes, policy, Some(binding), reason, why));
        };
        if let Some(why) = parameters.as_ref().err().filter(|_| policy.fails_closed()) {
            deny("", why);
        }
        for params in parameters.iter().flatten() {
            let findings = step_aside(|| examine(policy, &invocation.variables(params)));
            for failure in &findings.failures {
                if report(attributes, policy, binding, failure) {
                    deny(failure.reason, &failure.message);
                }
            }
            if let Some(why) = &findings.annotation_error {
                deny("", why);
            }
            for (key, value) in findings.annotations {
                let values = annotations.entry(key).or_default();
                if !values.contains(&value) {
                    values.push(value);
                }
            }
        }
    }
    for (key, values) in annotations {
        (attributes.request.notes).annotate(format!("{}/{key}", policy.name), values.join(", "));
    }
    refused.map_or(Ok(()), Err)
}

fn examine<'p>(policy: &'p Policy, variables: &Variables<'_>) -> Findings<'p> {
    let mut findings = Findings::default();
    let error = |index, message| {
        policy.fails_closed().then_some(Failure {
            index,
            reason: "",
            message,
        })
    };
    match policy.conditions.hold(variables) {
        Ok(true) => {}
        Ok(false) => return findings,
        Err(why) => {
            findings.failures.extend(error(0, why));
            return findings;
        }
    }
    let expressions = &policy.expressions;
    let session = &mut Session::new(variables, expressions.definitions());
    let budget = &mut Budget::for_request();
    for (index, validation) in expressions.validations.iter().enumerate() {
        findings
            .failures
            .extend(match evaluate(session, &validation.condition, budget) {
                Ok(Value::Bool(true)) => None,
                Ok(_) => Some(Failure {
                    index,
                    reason: &validation.reason,
                    message: message(session, validation, budget),
                }),
                Err(why) => error(index, why),
            });
    }
    let budget = &mut Budget::for_request();
    for (key, expression) in &expressions.annotations {
        let why = match evaluate(session, expression, budget) {
            Ok(Value::Null) => continue,
            Ok(Value::String(value)) => {
                let value = value.trim();
                let value = &value[..value.floor_char_boundary(ANNOTATION_BYTES_MAX)];
                findings
                    .annotations
                    .extend((!value.is_empty()).then(|| (key.as_str(), value.to_owned())));
                continue;
            }
            Ok(_) => format!(
                "valueExpression '{}' resulted in unsupported return type. Return type must be either string or null.",
                expression.source
            ),
            Err(why) => why,
        };
        if policy.fails_closed() {
            findings.annotation_error.get_or_insert(why);
        }
    }
    findings
}

/// If a `messageExpression` fails, the fixed message is used.
fn message<'a>(
    session: &mut Session<'a>,
    validation: &'a Validation,
    budget: &mut Budget,
) -> String {
    let expression = validation.message_expression.as_ref();
    let computed = expression.and_then(|expression| evaluate(session, expression, budget).ok());
    computed
        .as_ref()
        .and_then(message_line)
        .unwrap_or(&validation.message)
        .to_owned()
}

/// Warns and annotates as the binding asks. Returns whether it also asks for a refusal.
fn report(
    attributes: &Attributes<'_>,
    policy: &Policy,
    binding: &Binding,
    failure: &Failure<'_>,
) -> bool {
    let (notes, mut denies) = (attributes.request.notes, false);
    for action in &binding.validation_actions {
        match action {
            Action::Deny => denies = true,
            Action::Warn => notes.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                policy.name, binding.name, failure.message
            )),
            Action::Audit => {
                let value = json!([{
                    "message": failure.message,
                    "policy": policy.name,
                    "binding": binding.name,
                    "expressionIndex": failure.index,
                    "validationActions": binding.validation_actions,
                }]);
                notes.annotate(FAILURE_ANNOTATION.to_owned(), value.to_string());
            }
        }
    }
    denies
}

fn denial(
    attributes: &Attributes<'_>,
    policy: &Policy,
    binding: Option<&Binding>,
    reason: &str,
    why: &str,
) -> Status {
    let with = binding.map(|binding| format!(" with binding '{}'", binding.name));
    let message = format!(
        "ValidatingAdmissionPolicy '{}'{} denied request: {why}",
        policy.name,
        with.unwrap_or_default()
    );
    let (code, reason) = match reason {
        "Forbidden" => (403, "Forbidden"),
        "RequestEntityTooLarge" => (413, "RequestEntityTooLarge"),
        _ => (422, "Invalid"),
    };
    Status {
        code,
        reason,
        ..refusal(attributes, &message)
    }
}
