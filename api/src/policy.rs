//! The CEL expressions of admission policies. Validation, admission and the policy's status all compile them here.

mod mutation;
mod type_check;

use fairlead_cel::{CompileError, Declarations, Kind, Program, Type};
use serde_json::Value;

pub use self::{mutation::PatchType, type_check::type_checking};
use crate::{catalog::Catalog, resource::Resource};

/// The expressions of one policy, each list in the order of its spec. Match conditions are not among them.
pub struct Expressions {
    /// `variables`, by name.
    pub variables: Vec<(String, Expression)>,
    /// `validations`.
    pub validations: Vec<Validation>,
    /// `auditAnnotations`, by key.
    pub annotations: Vec<(String, Expression)>,
    /// `mutations`. One with an unknown `patchType` is left out.
    pub mutations: Vec<(PatchType, Expression)>,
}

/// One item of `validations`.
pub struct Validation {
    /// True if the request is valid.
    pub condition: Expression,
    /// `messageExpression`.
    pub message_expression: Option<Expression>,
    /// `message`, or a text that names the condition.
    pub message: String,
    /// `reason`; empty if there is none.
    pub reason: String,
}

/// One expression, compiled.
pub struct Expression {
    /// Its location, such as `spec.validations[0].expression`.
    pub field: String,
    /// As written.
    pub source: String,
    /// The program, or why there is none.
    pub program: Result<Program, Problem>,
}

/// Why an expression cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// It does not compile.
    #[error("compilation failed: {0}")]
    Malformed(CompileError),
    /// Its result has the wrong type.
    #[error("must evaluate to {wanted} but got {found}")]
    Mistyped {
        /// The allowed types.
        wanted: String,
        /// The result's type.
        found: String,
    },
}

impl Expressions {
    /// Compiles the `spec` of either kind of policy. `base` are its [`declarations`].
    pub fn compile(spec: &Value, base: Declarations) -> Self {
        let items = |member: &'static str| {
            let items = spec[member].as_array().into_iter().flatten().enumerate();
            items.map(move |(index, item)| (format!("spec.{member}[{index}]"), item))
        };
        let text =
            |item: &Value, member: &str| item[member].as_str().unwrap_or_default().to_owned();

        // A variable can read those before it.
        let mut variables: Vec<(String, Expression)> = Vec::new();
        let mut all = base.definitions();
        for (at, item) in items("variables") {
            let (name, expression) = (
                text(item, "name"),
                Expression::new(item, &at, "expression", &all, &[]),
            );
            let ty = expression.program.as_ref().map(Program::result_type);
            all = all.definition(&name, ty.cloned().unwrap_or(Kind::Dyn.into()));
            variables.push((name, expression));
        }

        let for_messages = all.clone().without("authorizer");
        let validation = |(at, item): (String, &Value)| {
            let condition = Expression::new(item, &at, "expression", &all, &[Kind::Bool.into()]);
            let message = || {
                Expression::new(
                    item,
                    &at,
                    "messageExpression",
                    &for_messages,
                    &[Kind::String.into()],
                )
            };
            Validation {
                message_expression: (!text(item, "messageExpression").is_empty()).then(message),
                message: match text(item, "message").trim() {
                    "" => format!("failed expression: {}", condition.source.trim()),
                    message => message.to_owned(),
                },
                reason: text(item, "reason"),
                condition,
            }
        };
        let annotation = |(at, item): (String, &Value)| {
            let results = [Kind::String.into(), Kind::Null.into()];
            (
                text(item, "key"),
                Expression::new(item, &at, "valueExpression", &all, &results),
            )
        };
        let for_patches = all.clone().patch_literals();
        let mutation = |(at, item): (String, &Value)| {
            let patch_type = PatchType::ALL
                .into_iter()
                .find(|known| item["patchType"] == known.name())?;
            let (member, result) = (patch_type.member(), patch_type.result(&for_patches)?);
            let at = format!("{at}.{member}");
            Some((
                patch_type,
                Expression::new(&item[member], &at, "expression", &for_patches, &[result]),
            ))
        };
        Self {
            variables,
            validations: items("validations").map(validation).collect(),
            annotations: items("auditAnnotations").map(annotation).collect(),
            mutations: items("mutations").filter_map(mutation).collect(),
        }
    }

    /// The variables that compile, for a [`fairlead_cel::Session`].
    pub fn definitions(&self) -> impl Iterator<Item = (&str, &Program)> {
        (self.variables.iter())
            .filter_map(|(name, variable)| Some((name.as_str(), variable.program.as_ref().ok()?)))
    }
}

impl Expression {
    /// Compiles `parent[member]`. Its result must have one of the types `results`, if there are any.
    fn new(
        parent: &Value,
        at: &str,
        member: &str,
        declarations: &Declarations,
        results: &[Type],
    ) -> Self {
        let source = parent[member].as_str().unwrap_or_default();
        let check = |program: Program| {
            let found = program.result_type();
            let names: Vec<_> = results.iter().map(Type::to_string).collect();
            let wanted = match names.as_slice() {
                _ if results.iter().any(|wanted| found.may_be(wanted)) => return Ok(program),
                [] => return Ok(program),
                [one] => one.clone(),
                several => format!("one of [{}]", several.join(" ")),
            };
            let found = found.to_string();
            Err(Problem::Mistyped { wanted, found })
        };
        Self {
            field: format!("{at}.{member}"),
            source: source.to_owned(),
            program: Program::compile_with(source, declarations)
                .map_err(Problem::Malformed)
                .and_then(check),
        }
    }
}

/// The variables of a policy's `matchConditions`. Its other expressions also have `variables`.
pub fn declarations(spec: &Value) -> Declarations {
    let declarations = match_declarations().variable("namespaceObject", Kind::Dyn);
    match spec.get("paramKind") {
        Some(_) => declarations.variable("params", Kind::Dyn),
        None => declarations,
    }
}

/// The API group, the version and the kind that a `paramKind` names.
pub fn parameter_kind(param_kind: &Value) -> [&str; 3] {
    let [api_version, kind] =
        ["apiVersion", "kind"].map(|key| param_kind[key].as_str().unwrap_or_default());
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    [group, version, kind]
}

/// The served kind that a `paramKind` names.
pub fn parameter_resource<'a>(param_kind: &Value, catalog: &'a Catalog) -> Option<&'a Resource> {
    let [group, version, kind] = parameter_kind(param_kind);
    catalog.by_kind(group, version, kind)
}

/// The variables of a webhook's `matchConditions`.
pub fn match_declarations() -> Declarations {
    Declarations::default()
        .variable("object", Kind::Dyn)
        .variable("oldObject", Kind::Dyn)
        .variable("request", Kind::Dyn)
        .authorizer()
}
