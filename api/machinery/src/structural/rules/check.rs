//! Checks the rules when their definition is written.

use std::cmp::Reverse;

use fairlead_cel::Patterns;

use super::{Rule, Rules, field_path, typing::REQUEST_BYTES};
use crate::status::FieldError;
use crate::structural::{ListType, Path, Structural};

/// The estimated cost of one rule on all values that it applies to.
const RULE_COST_MAX: u64 = 10_000_000;
/// The sum of the estimates of one schema.
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// How many of the dearest rules the error for a whole schema names.
const NAMED_MAX: usize = 4;
const REASONS: &[&str] = &[
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueInvalid",
    "FieldValueRequired",
];

/// What the lists and maps above a node mean for it.
#[derive(Clone, Copy)]
struct Ancestry<'a> {
    /// How many values the node has in one object; `None` if nothing limits that.
    count_max: Option<u64>,
    /// The outermost list whose items have no earlier form.
    unkeyed_list: Option<&'a Path<'a>>,
}

#[derive(Default)]
struct Checker {
    errors: Vec<FieldError>,
    /// Each expression's estimate and field.
    costs: Vec<(u64, String)>,
}

/// Checks the rules of a valid schema at `path`.
pub(in crate::structural) fn check(
    schema: &Structural,
    path: &Path<'_>,
    patterns: &Patterns,
) -> Vec<FieldError> {
    let root = Ancestry {
        count_max: Some(1),
        unkeyed_list: None,
    };
    let mut checker = Checker::default();
    checker.node(schema, &Rules::compile(schema, patterns), root, path);
    let Checker {
        mut errors,
        mut costs,
    } = checker;
    let total = costs
        .iter()
        .fold(0, |sum: u64, (cost, _)| sum.saturating_add(*cost));
    if total > SCHEMA_COST_MAX {
        costs.retain(|(cost, _)| *cost >= SCHEMA_COST_MAX / 100);
        costs.sort_by_key(|(cost, _)| Reverse(*cost));
        let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        let dearest = costs.into_iter().take(NAMED_MAX);
        errors.extend(dearest.map(|(_, field)| FieldError::forbidden(field, why)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(too_dear(path.to_string(), what, total, SCHEMA_COST_MAX));
    }
    errors
}

impl Checker {
    fn node(
        &mut self,
        schema: &Structural,
        rules: &Rules,
        ancestry: Ancestry<'_>,
        path: &Path<'_>,
    ) {
        let errors_before = self.errors.len();
        let bytes_min = rules.typed.as_ref().map_or(0, |typed| typed.bytes_min);
        let ancestry_here = Ancestry {
            count_max: ancestry.count_max.or(Some(REQUEST_BYTES / (bytes_min + 1))),
            ..ancestry
        };
        let list = Path::Field(path, "x-kubernetes-validations");
        for (index, rule) in rules.own.iter().enumerate() {
            let at = Path::Index(&list, index);
            let errors = wording(schema, rule, &at);
            if errors.is_empty() {
                self.expressions(rule, ancestry_here, &at);
            }
            self.errors.extend(errors);
        }

        let properties = Path::Field(path, "properties");
        for (name, rules) in &rules.properties {
            self.node(
                &schema.properties[name],
                rules,
                ancestry,
                &Path::Key(&properties, name),
            );
        }
        if let Some((members, rules)) = schema.members().zip(rules.members.as_deref()) {
            let limits = &schema.constraints;
            let (step, count, is_keyed) = match schema.items {
                Some(_) => (
                    "items",
                    limits.max_items,
                    matches!(schema.list_type, ListType::Map(_)),
                ),
                None => ("additionalProperties", limits.max_properties, true),
            };
            let below = Ancestry {
                count_max: ancestry
                    .count_max
                    .zip(count)
                    .map(|(a, b)| a.saturating_mul(b)),
                unkeyed_list: ancestry.unkeyed_list.or((!is_keyed).then_some(path)),
            };
            self.node(members, rules, below, &Path::Field(path, step));
        }

        if let Some(default) = schema
            .default
            .as_ref()
            .filter(|_| self.errors.len() == errors_before)
        {
            let at = Path::Field(path, "default");
            self.errors
                .extend(rules.check_default(schema, default, &at));
        }
    }

    fn expressions(&mut self, rule: &Rule, ancestry: Ancestry<'_>, at: &Path<'_>) {
        let expressions = [
            ("rule", Some(&rule.program), ancestry.count_max.unwrap_or(1)),
            ("messageExpression", rule.message.as_ref(), 1),
        ];
        for (member, compiled, count) in expressions {
            let field = at.child(member);
            match compiled {
                None => {}
                Some(Err(why)) => {
                    self.errors
                        .push(FieldError::invalid(field, rule.written.clone(), why));
                }
                Some(Ok(program)) => {
                    let cost = program.cost_max().saturating_mul(count);
                    if cost > RULE_COST_MAX {
                        let what = format!("estimated {member} cost");
                        self.errors
                            .push(too_dear(field.clone(), &what, cost, RULE_COST_MAX));
                    }
                    self.costs.push((cost, field));
                }
            }
        }
        match (
            rule.is_transition(),
            ancestry.unkeyed_list,
            rule.written.get("optionalOldSelf"),
        ) {
            (true, Some(list), _) => {
                let why = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                );
                self.errors.push(FieldError::invalid(
                    at.child("rule"),
                    rule.text("rule"),
                    &why,
                ));
            }
            (false, _, Some(given)) if rule.program.is_ok() => {
                let why = "may not be set if oldSelf is not used in rule";
                self.errors.push(FieldError::invalid(
                    at.child("optionalOldSelf"),
                    given.clone(),
                    why,
                ));
            }
            _ => {}
        }
    }
}

/// Checks all but the expressions' meaning.
fn wording(schema: &Structural, rule: &Rule, at: &Path<'_>) -> Vec<FieldError> {
    let required = |member, why| FieldError::required(at.child(member), why);
    let invalid = |member, why| FieldError::invalid(at.child(member), rule.text(member), why);
    let is_blank = |member| !rule.text(member).is_empty() && rule.text(member).trim().is_empty();
    let has_breaks = |member| rule.text(member).trim().contains(['\n', '\r']);
    let mut errors = Vec::new();
    if rule.text("rule").trim().is_empty() {
        errors.push(required("rule", "rule is not specified"));
    } else if is_blank("message") {
        errors.push(invalid("message", "must be non-empty if specified"));
    } else if has_breaks("message") {
        errors.push(invalid("message", "must not contain line breaks"));
    } else if has_breaks("rule") && rule.text("message").is_empty() {
        errors.push(required(
            "message",
            "message must be specified if rule contains line breaks",
        ));
    }
    if is_blank("messageExpression") {
        errors.push(required(
            "messageExpression",
            "messageExpression must be non-empty if specified",
        ));
    }
    if let Some(reason) = rule.written["reason"]
        .as_str()
        .filter(|given| !REASONS.contains(given))
    {
        errors.push(FieldError::not_supported(
            at.child("reason"),
            reason,
            REASONS,
        ));
    }
    if field_path::resolve(schema, String::new(), rule.text("fieldPath")).is_none() {
        errors.push(invalid("fieldPath", "must be a valid path"));
    }
    errors
}

fn too_dear(field: String, what: &str, cost: u64, limit: u64) -> FieldError {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    let why = format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, \
         maxProperties, and maxLength where arrays, maps, and strings are declared)"
    );
    FieldError::forbidden(field, &why)
}
