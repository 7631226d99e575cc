//! `x-kubernetes-validations`: the CEL rules of a schema.
//!
//! Source: KEP-2876, and `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel` for limits and messages.

mod check;
mod evaluate;
mod field_path;
#[cfg(test)]
mod tests;
mod typing;

use std::collections::BTreeMap;

use fairlead_cel::{Declarations, Kind, Patterns, Program, Type};
use serde_json::Value;

pub(super) use self::check::check;
use self::typing::Typed;
use super::Structural;

/// The compiled rules of one node of a schema and of the nodes below. Nodes without any rule are left out.
#[derive(Default)]
pub struct Rules {
    own: Vec<Rule>,
    /// `None` if expressions cannot read the node's values.
    typed: Option<Typed>,
    properties: BTreeMap<String, Rules>,
    /// The rules of a list's items or of a map's values.
    members: Option<Box<Rules>>,
}

/// One item of `x-kubernetes-validations`.
struct Rule {
    written: Value,
    /// The type of `oldSelf`.
    old_type: Type,
    program: Result<Program, String>,
    message: Option<Result<Program, String>>,
}

impl Rules {
    /// Compiles the rules of `schema` and of the nodes below it.
    pub fn compile(schema: &Structural, patterns: &Patterns) -> Self {
        let mut properties: BTreeMap<_, _> = (schema.properties.iter())
            .map(|(name, property)| (name.clone(), Self::compile(property, patterns)))
            .collect();
        let members = schema
            .members()
            .map(|members| Self::compile(members, patterns));
        let typed = Typed::of(
            schema,
            |name| properties.get(name)?.typed.as_ref(),
            members.as_ref().and_then(|members| members.typed.as_ref()),
        );
        properties.retain(|_, rules| !rules.is_empty());
        let ty = typed.as_ref().map(|typed| &typed.ty);
        let compile = |written| Rule::compile(written, ty, patterns);
        Self {
            own: schema.rules.iter().map(compile).collect(),
            typed,
            properties,
            members: members.filter(|rules| !rules.is_empty()).map(Box::new),
        }
    }

    fn is_empty(&self) -> bool {
        self.own.is_empty() && self.properties.is_empty() && self.members.is_none()
    }
}

impl Structural {
    /// The type that expressions see; `None` if they cannot read this schema's values.
    pub fn cel_type(&self) -> Option<Type> {
        Some(Typed::of_tree(self)?.ty)
    }

    /// Whether this node or one below it has `x-kubernetes-validations`.
    pub fn has_rules(&self) -> bool {
        let mut below = self.properties.values().chain(self.members());
        !self.rules.is_empty() || below.any(Self::has_rules)
    }

    /// The schema of a list's items or of a map's values.
    fn members(&self) -> Option<&Self> {
        (self.items.as_deref()).or(self.additional_properties.as_deref())
    }
}

impl Rule {
    fn compile(written: &Value, ty: Option<&Type>, patterns: &Patterns) -> Self {
        let own_type = ty.cloned().unwrap_or(Kind::Dyn.into());
        let old_type = match written["optionalOldSelf"] == true {
            true => Type::optional(own_type.clone()),
            false => own_type.clone(),
        };
        let declarations = Declarations::default()
            .patterns(patterns)
            .variable("self", own_type)
            .variable("oldSelf", old_type.clone());
        let compile = |source: &str, result: Kind, [malformed, mistyped]: [&str; 2]| {
            if ty.is_none() {
                return Err("the schema has no type that a rule can read".to_owned());
            }
            let program = Program::compile_with(source, &declarations)
                .map_err(|error| format!("{malformed}: {error}"))?;
            match program.result_type().may_be(&result.into()) {
                true => Ok(program),
                false => Err(mistyped.to_owned()),
            }
        };
        let message = written["messageExpression"].as_str();
        let message = message.filter(|source| !source.is_empty()).map(|source| {
            let failures = [
                "messageExpression compilation failed",
                "messageExpression must evaluate to a string",
            ];
            compile(source, Kind::String, failures)
        });
        let failures = [
            "compilation failed",
            "cel expression must evaluate to a bool",
        ];
        Self {
            program: compile(
                written["rule"].as_str().unwrap_or_default(),
                Kind::Bool,
                failures,
            ),
            message,
            written: written.clone(),
            old_type,
        }
    }

    fn text(&self, member: &str) -> &str {
        self.written[member].as_str().unwrap_or_default()
    }

    /// Whether it compares with the stored value.
    fn is_transition(&self) -> bool {
        (self.program.as_ref()).is_ok_and(|program| program.uses("oldSelf"))
    }
}
