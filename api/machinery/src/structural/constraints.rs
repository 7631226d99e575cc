//! The limits that a schema puts on one value, with the messages of `k8s.io/kube-openapi/pkg/validation`.

use std::{cmp::Ordering, sync::Arc};

use fairlead_cel::{Pattern, Patterns};
use serde_json::{Number, Value};

use super::{Path, Structural, formats, items, texts};
use crate::status::FieldError;

/// The keywords of a schema that restrict values and do not affect their structure.
#[derive(Debug, Default)]
pub struct Constraints {
    /// `format`; empty if there is none.
    pub format: String,
    /// `enum`; empty if there is none.
    pub allowed: Vec<Value>,
    /// The members that an object must have.
    pub required: Vec<String>,
    /// The most characters of a string.
    pub max_length: Option<u64>,
    /// The most items of a list.
    pub max_items: Option<u64>,
    /// The most members of an object.
    pub max_properties: Option<u64>,
    min_length: Option<u64>,
    min_items: Option<u64>,
    min_properties: Option<u64>,
    bounds: Vec<Bound>,
    multiple_of: Option<Number>,
    pattern: Option<Arc<Pattern>>,
    /// `additionalProperties: false`.
    pub(super) is_closed: bool,
    pub(super) all_of: Vec<Structural>,
    pub(super) any_of: Vec<Structural>,
    pub(super) one_of: Vec<Structural>,
    pub(super) not: Option<Box<Structural>>,
}

/// A `minimum` or a `maximum`.
#[derive(Debug)]
struct Bound {
    limit: Number,
    /// How a valid number compares to the limit.
    side: Ordering,
    is_exclusive: bool,
}

impl Constraints {
    pub(super) fn compile(schema: &Value, patterns: &Patterns) -> Self {
        let bound = |name: &str, exclusive: &str, side| {
            Some(Bound {
                limit: schema[name].as_number()?.clone(),
                side,
                is_exclusive: schema[exclusive] == true,
            })
        };
        let bounds = [
            bound("minimum", "exclusiveMinimum", Ordering::Greater),
            bound("maximum", "exclusiveMaximum", Ordering::Less),
        ];
        let [all_of, any_of, one_of] = ["allOf", "anyOf", "oneOf"].map(|name| {
            let compile = |branch| Structural::node(branch, patterns);
            items(&schema[name]).iter().map(compile).collect()
        });
        Self {
            format: schema["format"].as_str().unwrap_or_default().to_owned(),
            allowed: items(&schema["enum"]).to_vec(),
            required: texts(&schema["required"]),
            max_length: schema["maxLength"].as_u64(),
            max_items: schema["maxItems"].as_u64(),
            max_properties: schema["maxProperties"].as_u64(),
            min_length: schema["minLength"].as_u64(),
            min_items: schema["minItems"].as_u64(),
            min_properties: schema["minProperties"].as_u64(),
            bounds: bounds.into_iter().flatten().collect(),
            multiple_of: schema["multipleOf"].as_number().cloned(),
            pattern: schema["pattern"]
                .as_str()
                .and_then(|source| patterns.compile(source).ok()),
            is_closed: schema["additionalProperties"] == false,
            all_of,
            any_of,
            one_of,
            not: schema
                .get("not")
                .map(|branch| Box::new(Structural::node(branch, patterns))),
        }
    }

    /// Checks the value itself, without its members or items.
    pub(super) fn check(&self, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
        match value {
            Value::Null | Value::Bool(_) => {}
            Value::String(text) => self.check_text(text, path, errors),
            Value::Number(number) => self.check_number(number, path, errors),
            Value::Array(items) => {
                let limits = (self.min_items, self.max_items);
                errors.extend(check_count(items.len(), limits, "items", path));
            }
            Value::Object(members) => {
                let limits = (self.min_properties, self.max_properties);
                errors.extend(check_count(members.len(), limits, "properties", path));
                let required = self.required.iter();
                let missing = required.filter(|name| !members.contains_key(*name));
                errors.extend(missing.map(|name| FieldError::required(path.child(name), "")));
            }
        }
        if !self.allowed.is_empty() && !self.allowed.contains(value) {
            let shown = |value: &Value| match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let allowed: Vec<String> = self.allowed.iter().map(shown).collect();
            let allowed: Vec<&str> = allowed.iter().map(String::as_str).collect();
            let field = path.to_string();
            errors.push(FieldError::not_supported(field, value.clone(), &allowed));
        }
    }

    fn check_text(&self, text: &str, path: &Path<'_>, errors: &mut Vec<FieldError>) {
        let length = || text.chars().count() as u64;
        if let Some(max) = self.max_length.filter(|max| length() > *max) {
            errors.push(FieldError::too_long(path.to_string(), max as usize));
        } else if let Some(min) = self.min_length.filter(|min| length() < *min) {
            let rule = format!("should be at least {min} chars long");
            errors.push(in_body(path, text, &rule));
        } else if let Some(pattern) = &self.pattern
            && !pattern.is_match(text)
        {
            let rule = format!("should match '{}'", pattern.source());
            errors.push(in_body(path, text, &rule));
        }
        if !self.format.is_empty() && !formats::admits(&self.format, text) {
            errors.push(wrong_type(path, &self.format, text));
        }
    }

    fn check_number(&self, number: &Number, path: &Path<'_>, errors: &mut Vec<FieldError>) {
        let overflows = number.as_i64().is_some_and(|n| i32::try_from(n).is_err());
        if overflows && self.format == "int32" {
            let rule = format!("Checked value must be of type integer with format int32 in {path}");
            errors.push(FieldError::invalid("<nil>", "", &rule));
        }
        if let Some(factor) = &self.multiple_of
            && !is_multiple(number, factor)
        {
            let rule = format!("should be a multiple of {factor}");
            errors.push(in_body(path, number.clone(), &rule));
        }
        for bound in &self.bounds {
            let order = compare(number, &bound.limit);
            if order != bound.side && (order.is_ne() || bound.is_exclusive) {
                let side = if bound.side.is_lt() {
                    "less"
                } else {
                    "greater"
                };
                let equal = if bound.is_exclusive {
                    ""
                } else {
                    " or equal to"
                };
                let rule = format!("should be {side} than{equal} {}", bound.limit);
                errors.push(in_body(path, number.clone(), &rule));
            }
        }
    }
}

/// `found` is the name of the value's type, or the text that does not have the format `expected`.
pub(super) fn wrong_type(path: &Path<'_>, expected: &str, found: &str) -> FieldError {
    let rule = format!("must be of type {expected}: {found:?}");
    FieldError {
        reason: "FieldValueTypeInvalid",
        ..in_body(path, found, &rule)
    }
}

fn in_body(path: &Path<'_>, value: impl Into<Value>, rule: &str) -> FieldError {
    FieldError::invalid(path.to_string(), value, &format!("{path} in body {rule}"))
}

fn check_count(
    count: usize,
    (min, max): (Option<u64>, Option<u64>),
    noun: &str,
    path: &Path<'_>,
) -> Option<FieldError> {
    if let Some(max) = max.filter(|max| count as u64 > *max) {
        return Some(FieldError::too_many(path.to_string(), count, max as usize));
    }
    let min = min.filter(|min| (count as u64) < *min)?;
    let rule = format!("should have at least {min} {noun}");
    Some(in_body(path, count, &rule))
}

/// Compares whole numbers exactly, because a float cannot tell large ones apart.
fn compare(number: &Number, limit: &Number) -> Ordering {
    match (number.as_i64(), limit.as_i64()) {
        (Some(number), Some(limit)) => number.cmp(&limit),
        _ => number
            .as_f64()
            .partial_cmp(&limit.as_f64())
            .unwrap_or(Ordering::Equal),
    }
}

fn is_multiple(number: &Number, factor: &Number) -> bool {
    if let (Some(number), Some(factor)) = (number.as_i64(), factor.as_i64()) {
        return factor > 0 && number % factor == 0;
    }
    let quotient = number.as_f64().zip(factor.as_f64()).map(|(n, f)| n / f);
    // 0.3 is a multiple of 0.1, although neither is exact as a float.
    quotient.is_some_and(|quotient| (quotient - quotient.round()).abs() <= 1e-9 * quotient.abs())
}
