//! Node selectors: the requirements of a term must all hold.

use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm};

/// Whether a node meets a term. An empty one is met by none.
pub fn is_met(term: &NodeSelectorTerm, node: &Node) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let label = |key: &str| node.metadata.labels.as_ref()?.get(key).cloned();
    let field = |key: &str| {
        node.metadata
            .name
            .clone()
            .filter(|_| key == "metadata.name")
    };
    !(expressions.is_empty() && fields.is_empty())
        && expressions
            .iter()
            .all(|requirement| holds(requirement, label(&requirement.key)))
        && fields
            .iter()
            .all(|requirement| holds(requirement, field(&requirement.key)))
}

fn holds(requirement: &NodeSelectorRequirement, actual: Option<String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = actual
        .as_ref()
        .is_some_and(|actual| values.contains(actual));
    let numbers = || {
        let actual: i64 = actual.as_ref()?.parse().ok()?;
        let limit: i64 = values.first()?.parse().ok()?;
        Some((actual, limit))
    };
    match requirement.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => actual.is_some(),
        "DoesNotExist" => actual.is_none(),
        "Gt" => numbers().is_some_and(|(actual, limit)| actual > limit),
        "Lt" => numbers().is_some_and(|(actual, limit)| actual < limit),
        _ => false,
    }
}
