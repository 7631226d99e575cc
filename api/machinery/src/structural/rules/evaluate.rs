//! Holds an object to the rules of its schema.

use std::ops::ControlFlow::{self, Break, Continue};

use fairlead_cel::{Budget, EvalError, Type, Variables, message_line};
use serde_json::Value;

use super::{Rule, Rules, field_path};
use crate::status::FieldError;
use crate::structural::{Kind, Path, Structural, validate::ERRORS_MAX};

/// Errors that break what the rules' types and estimates assume.
const BLOCKING: [&str; 5] = [
    "FieldValueNotSupported",
    "FieldValueRequired",
    "FieldValueTooLong",
    "FieldValueTooMany",
    "FieldValueTypeInvalid",
];

/// One value, and what is known of its past.
#[derive(Clone, Copy)]
struct Visit<'a> {
    schema: &'a Structural,
    path: &'a Path<'a>,
    new: &'a Value,
    old: Option<&'a Value>,
    /// Whether this value, or one that contains it, is as it was stored.
    is_unchanged: bool,
}

/// One pass over an object. It breaks off when a cost limit is reached.
struct Walk {
    budget: Budget,
    /// Whether only transition rules apply to unchanged values.
    ratchets: bool,
    errors: Vec<FieldError>,
}

impl Rules {
    /// Checks a whole object. `found` are the errors of its other checks. On update, an unchanged value meets only
    /// the rules that use `oldSelf`.
    pub fn validate(
        &self,
        schema: &Structural,
        new: &Value,
        old: Option<&Value>,
        found: &[FieldError],
    ) -> Vec<FieldError> {
        if !self.is_empty() && found.iter().any(|error| BLOCKING.contains(&error.reason)) {
            let why = "some validation rules were not checked because the object was invalid; correct the \
                       existing errors to complete validation";
            return vec![FieldError::invalid("<nil>", Value::Null, why)];
        }
        self.run(schema, &Path::Root(""), new, old, true)
    }

    /// A default must be valid both as a new value and as one that stays.
    pub(super) fn check_default(
        &self,
        schema: &Structural,
        default: &Value,
        path: &Path<'_>,
    ) -> Vec<FieldError> {
        let errors = self.run(schema, path, default, Some(default), false);
        match errors.is_empty() {
            true => self.run(schema, path, default, None, false),
            false => errors,
        }
    }

    fn run(
        &self,
        schema: &Structural,
        path: &Path<'_>,
        new: &Value,
        old: Option<&Value>,
        ratchets: bool,
    ) -> Vec<FieldError> {
        let mut walk = Walk {
            budget: Budget::for_request(),
            ratchets,
            errors: Vec::new(),
        };
        let visit = Visit {
            schema,
            path,
            new,
            old,
            is_unchanged: false,
        };
        // A walk that breaks off has said why in its errors.
        let _ = walk.node(self, visit);
        walk.errors
    }
}

impl Walk {
    fn node(&mut self, rules: &Rules, mut visit: Visit<'_>) -> ControlFlow<()> {
        if visit.new.is_null() || rules.is_empty() {
            return Continue(());
        }
        visit.old = visit.old.filter(|old| !old.is_null());
        visit.is_unchanged = visit.is_unchanged || (self.ratchets && visit.old == Some(visit.new));
        if let Some(typed) = &rules.typed {
            for rule in &rules.own {
                self.rule(rule, &typed.ty, visit)?;
            }
        }
        let Visit {
            schema,
            path,
            old,
            is_unchanged,
            ..
        } = visit;
        let members = schema.members().zip(rules.members.as_deref());
        match (visit.new, members) {
            (Value::Array(items), Some((schema, rules))) => {
                let earlier = visit.schema.earlier_items(items, old);
                for (index, (new, old)) in items.iter().zip(earlier).enumerate() {
                    let path = &Path::Index(path, index);
                    self.node(
                        rules,
                        Visit {
                            schema,
                            path,
                            new,
                            old,
                            is_unchanged,
                        },
                    )?;
                }
            }
            (Value::Object(entries), _) => {
                for (name, new) in entries {
                    let (schema, rules, path) = match (rules.properties.get(name), members) {
                        (Some(rules), _) => {
                            (&schema.properties[name], rules, Path::Field(path, name))
                        }
                        (None, Some((schema, rules))) => (schema, rules, Path::Key(path, name)),
                        (None, None) => continue,
                    };
                    let (path, old) = (&path, old.and_then(|old| old.get(name)));
                    self.node(
                        rules,
                        Visit {
                            schema,
                            path,
                            new,
                            old,
                            is_unchanged,
                        },
                    )?;
                }
            }
            _ => {}
        }
        Continue(())
    }

    fn rule(&mut self, rule: &Rule, ty: &Type, visit: Visit<'_>) -> ControlFlow<()> {
        let has_old = visit.old.is_some() || rule.written["optionalOldSelf"] == true;
        let applies = if rule.is_transition() {
            has_old
        } else {
            !visit.is_unchanged
        };
        if !applies {
            return Continue(());
        }
        let program = match &rule.program {
            Ok(program) => program,
            Err(why) => return self.failure(visit, &format!("rule compile error: {why}")),
        };
        let mut variables = Variables::new().bind_as("self", visit.new, ty);
        if has_old {
            variables =
                variables.bind_as("oldSelf", visit.old.unwrap_or(&Value::Null), &rule.old_type);
        }
        let error = match program.evaluate(&variables, &mut self.budget) {
            Ok(Value::Bool(true)) => return Continue(()),
            Ok(_) => return self.violation(rule, &variables, visit),
            Err(error) => error,
        };
        let name = rule.name();
        let why = match error {
            EvalError::Failed(_) => format!("{error} evaluating rule: {name}"),
            EvalError::NoSuchOverload => format!(
                "'{error}': call arguments did not match a supported operator, function or macro signature \
                 for rule: {name}"
            ),
            EvalError::CostLimit => format!(
                "'{error}': no further validation rules will be run due to call cost exceeds limit for \
                 rule: {name}"
            ),
            EvalError::BudgetSpent => error.to_string(),
        };
        self.failure(visit, &why)?;
        if error.is_fatal() {
            Break(())
        } else {
            Continue(())
        }
    }

    /// Reports a rule that is false.
    fn violation(
        &mut self,
        rule: &Rule,
        variables: &Variables<'_>,
        visit: Visit<'_>,
    ) -> ControlFlow<()> {
        let program = rule
            .message
            .as_ref()
            .and_then(|compiled| compiled.as_ref().ok());
        let computed = match program.map(|program| program.evaluate(variables, &mut self.budget)) {
            Some(Err(error)) if error.is_fatal() => {
                let source = rule.text("messageExpression");
                let why = match error {
                    EvalError::CostLimit => format!(
                        "no further validation rules will be run due to call cost exceeds limit for \
                         messageExpression: {source:?}"
                    ),
                    _ => "messageExpression evaluation failed due to running out of cost budget, no further \
                          validation rules will be run"
                        .to_owned(),
                };
                self.failure(visit, &why)?;
                return Break(());
            }
            outcome => outcome.and_then(Result::ok),
        };
        let why = match (
            computed.as_ref().and_then(message_line),
            rule.text("message"),
        ) {
            (Some(computed), _) => computed.to_owned(),
            (None, "") => format!("failed rule: {}", rule.name()),
            (None, message) => message.trim().to_owned(),
        };
        let field =
            field_path::resolve(visit.schema, visit.path.to_string(), rule.text("fieldPath"));
        let field = field.unwrap_or_else(|| visit.path.to_string());
        let is_shown = !visit.new.is_object() && !visit.new.is_array();
        let bare = |reason, message: String| FieldError {
            reason,
            field: field.clone(),
            message,
        };
        self.report(match (rule.text("reason"), is_shown) {
            ("FieldValueForbidden", _) => FieldError::forbidden(field, &why),
            ("FieldValueRequired", _) => FieldError::required(field, &why),
            ("FieldValueDuplicate", true) => FieldError::duplicate(field, visit.new.clone()),
            ("FieldValueDuplicate", false) => {
                bare("FieldValueDuplicate", "Duplicate value".to_owned())
            }
            (_, true) => FieldError::invalid(field, visit.new.clone(), &why),
            (_, false) => bare("FieldValueInvalid", format!("Invalid value: {why}")),
        })
    }

    /// Reports a rule that has no result.
    fn failure(&mut self, visit: Visit<'_>, why: &str) -> ControlFlow<()> {
        let kind = visit.schema.kind.map_or("", Kind::name);
        self.report(FieldError::invalid(visit.path.to_string(), kind, why))
    }

    fn report(&mut self, mut error: FieldError) -> ControlFlow<()> {
        if error.field.is_empty() {
            error.field = "<nil>".to_owned();
        }
        self.errors.push(error);
        if self.errors.len() < ERRORS_MAX {
            Continue(())
        } else {
            Break(())
        }
    }
}

impl Rule {
    /// What errors call it.
    fn name(&self) -> &str {
        match self.text("message") {
            "" => self.text("rule").trim(),
            message => message.trim(),
        }
    }
}
