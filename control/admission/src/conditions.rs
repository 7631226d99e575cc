//! `matchConditions`: CEL expressions that narrow the requests of a webhook or a policy.

use fairlead_cel::{Budget, Declarations, Program, Variables};
use fairlead_registry::step_aside_if;
use serde::Deserialize;
use serde_json::Value;

use crate::attributes::Attributes;

/// What an error of a webhook or a policy means for the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum FailurePolicy {
    /// The request is refused.
    #[default]
    Fail,
    /// The request goes on.
    Ignore,
}

/// A compiled list of `matchConditions`.
#[derive(Default)]
pub(crate) struct Conditions(Vec<(String, Result<Program, String>)>);

impl Conditions {
    /// Compiles the list for these variables. An expression that does not compile fails when it is evaluated.
    pub(crate) fn compile(list: &Value, declarations: &Declarations) -> Self {
        let compile = |condition: &Value| {
            let source = condition["expression"].as_str().unwrap_or_default();
            let program = Program::compile_with(source, declarations)
                .map_err(|error| format!("compilation error: {error}"));
            (source.to_owned(), program)
        };
        Self(list.as_array().into_iter().flatten().map(compile).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions hold. One that is false decides, even if others fail.
    pub(crate) fn hold(&self, variables: &Variables<'_>) -> Result<bool, String> {
        step_aside_if(!self.is_empty(), || self.evaluate(variables))
    }

    fn evaluate(&self, variables: &Variables<'_>) -> Result<bool, String> {
        let mut budget = Budget::for_match_conditions();
        let mut errors = Vec::new();
        for (source, program) in &self.0 {
            let failed = |why: String| format!("expression '{source}' resulted in error: {why}");
            let outcome = program.as_ref().map_err(String::clone).and_then(|program| {
                let outcome = program.evaluate(variables, &mut budget);
                outcome.map_err(|error| failed(error.to_string()))
            });
            match outcome {
                Ok(Value::Bool(true)) => {}
                Ok(Value::Bool(false)) => return Ok(false),
                Ok(_) => errors.push(failed("must evaluate to bool".to_owned())),
                Err(error) => errors.push(error),
            }
        }
        match errors.as_slice() {
            [] => Ok(true),
            [one] => Err(one.clone()),
            several => Err(format!("[{}]", several.join(", "))),
        }
    }
}

/// Binds the variables that every expression has. `request` is [`Attributes::admission_request`].
pub(crate) fn variables<'a>(
    attributes: &'a Attributes<'_>,
    request: &'a Value,
    object: &'a Value,
    old: &'a Value,
) -> Variables<'a> {
    Variables::new()
        .bind("object", object)
        .bind("oldObject", old)
        .bind("request", request)
        .authorizer(attributes)
}
