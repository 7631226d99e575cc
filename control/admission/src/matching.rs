//! Decides by rules and label selectors whether a webhook or a policy applies to a request.

use std::collections::BTreeMap;

use fairlead_api::{
    k8s_openapi::apimachinery::pkg::apis::meta::v1, resource::Resource, selector::LabelSelector,
    status::Status,
};
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

use crate::attributes::{Attributes, Operation};

/// The requests that something applies to. It reads these members of a webhook, and a policy's `MatchResources`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Matcher {
    #[serde(alias = "resourceRules")]
    pub(crate) rules: Vec<Rule>,
    exclude_resource_rules: Vec<Rule>,
    match_policy: MatchPolicy,
    #[serde(deserialize_with = "selector")]
    namespace_selector: LabelSelector,
    #[serde(deserialize_with = "selector")]
    object_selector: LabelSelector,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
enum MatchPolicy {
    Exact,
    /// A rule also matches requests for other versions of the objects that it names.
    #[default]
    Equivalent,
}

/// A `RuleWithOperations`, or a `NamedRuleWithOperations`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rule {
    operations: Vec<String>,
    api_groups: Vec<String>,
    api_versions: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
    scope: String,
}

impl Matcher {
    /// The version of the resource that a rule names; `None` if the request does not match.
    ///
    /// # Errors
    /// `NotFound` if the answer depends on the labels of a namespace that does not exist.
    pub(crate) fn matches<'a>(
        &self,
        attributes: &Attributes<'a>,
        object: &Value,
    ) -> Result<Option<&'a Resource>, Status> {
        let Some(matched) = self.first_match(&self.rules, attributes) else {
            return Ok(None);
        };
        Ok(self.selects(attributes, object)?.then_some(matched))
    }

    /// As [`matches`](Self::matches), but without `rules`: only the exclusions and the selectors decide.
    pub(crate) fn selects(
        &self,
        attributes: &Attributes<'_>,
        object: &Value,
    ) -> Result<bool, Status> {
        let excluded = self.first_match(&self.exclude_resource_rules, attributes);
        Ok(excluded.is_none()
            && self.selects_object(attributes, object)
            && self.selects_namespace(attributes, object)?)
    }

    fn first_match<'a>(&self, rules: &[Rule], attributes: &Attributes<'a>) -> Option<&'a Resource> {
        let requested = attributes.subject.resource;
        if rules.iter().any(|rule| rule.matches(attributes, requested)) {
            return Some(requested);
        }
        if self.match_policy == MatchPolicy::Exact {
            return None;
        }
        rules.iter().find_map(|rule| {
            attributes
                .equivalents()
                .find(|resource| rule.matches(attributes, resource))
        })
    }

    fn selects_object(&self, attributes: &Attributes<'_>, object: &Value) -> bool {
        self.object_selector.is_empty()
            || [object, attributes.old]
                .into_iter()
                .filter(|object| object.get("metadata").is_some())
                .any(|object| self.object_selector.matches(&labels(object)))
    }

    fn selects_namespace(
        &self,
        attributes: &Attributes<'_>,
        object: &Value,
    ) -> Result<bool, Status> {
        let selector = &self.namespace_selector;
        if selector.is_empty() {
            return Ok(true);
        }
        if attributes.is_namespace()
            && attributes.request.subresource.is_empty()
            && matches!(attributes.operation, Operation::Create | Operation::Update)
        {
            return Ok(selector.matches(&labels(object)));
        }
        let namespace = attributes.stored_namespace()?;
        Ok(namespace.is_none_or(|namespace| selector.matches_index(&namespace.index)))
    }
}

impl Rule {
    fn matches(&self, attributes: &Attributes<'_>, resource: &Resource) -> bool {
        let is = |pattern: &str, text: &str| pattern == "*" || pattern == text;
        let lists = |list: &[String], text: &str| list.iter().any(|pattern| is(pattern, text));
        let is_in_scope = match self.scope.as_str() {
            "Namespaced" => resource.is_namespaced(),
            "Cluster" => !resource.is_namespaced(),
            _ => true,
        };
        let names = &self.resource_names;
        is_in_scope
            && lists(&self.operations, attributes.operation.name())
            && lists(&self.api_groups, &resource.group)
            && lists(&self.api_versions, &resource.version)
            && self.resources.iter().any(|pattern| {
                let (plural, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
                is(plural, &resource.plural) && is(subresource, attributes.request.subresource)
            })
            && (names.is_empty() || names.iter().any(|name| name == attributes.subject.name))
    }
}

fn labels(object: &Value) -> BTreeMap<String, String> {
    BTreeMap::deserialize(&object["metadata"]["labels"]).unwrap_or_default()
}

pub(crate) fn selector<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<LabelSelector, D::Error> {
    let object = v1::LabelSelector::deserialize(deserializer)?;
    LabelSelector::from_object(&object).map_err(D::Error::custom)
}
