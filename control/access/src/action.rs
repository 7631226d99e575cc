use fairlead_api::status::Status;
use k8s_openapi::api::rbac::v1::PolicyRule;
use serde::Deserialize;

use crate::User;

/// A verb and its target: the thing that a user needs permission for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    /// A verb such as `list` or `bind`, on objects.
    Resource(&'a str, Objects<'a>),
    /// An HTTP method in lower case, on a path that names no resource.
    Path(&'a str, &'a str),
}

/// The objects of an [`Action`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Objects<'a> {
    /// Empty for the core group.
    pub group: &'a str,
    /// `pods`.
    pub resource: &'a str,
    /// `log`; empty for the objects themselves.
    pub subresource: &'a str,
    /// Empty for the whole cluster.
    pub namespace: &'a str,
    /// Empty for all objects.
    pub name: &'a str,
}

impl Action<'_> {
    /// 403, in upstream's words. `reason` may be empty.
    pub(crate) fn forbidden(&self, user: &User, reason: &str) -> Status {
        let mut status = match self {
            Self::Path(verb, path) => Status::forbidden_path(&user.name, verb, path),
            Self::Resource(verb, objects) => {
                let scope = match objects.namespace {
                    "" => "at the cluster scope".to_owned(),
                    namespace => format!("in the namespace {namespace:?}"),
                };
                let resource = match objects.subresource {
                    "" => objects.resource.to_owned(),
                    subresource => format!("{}/{subresource}", objects.resource),
                };
                let why = format!(
                    "User {:?} cannot {verb} resource {resource:?} in API group {:?} {scope}",
                    user.name, objects.group
                );
                Status::forbidden(objects.group, objects.resource, objects.name, &why)
            }
        };
        if !reason.is_empty() {
            status.message = format!("{}: {reason}", status.message);
        }
        status
    }

    /// The namespace whose RoleBindings apply; empty if none do.
    pub fn namespace(&self) -> &str {
        match self {
            Self::Resource(_, objects) => objects.namespace,
            Self::Path(..) => "",
        }
    }

    /// A `*` in the action is literal, so only a rule's wildcard allows it.
    pub(crate) fn is_allowed_by(&self, rule: &PolicyRule) -> bool {
        let includes =
            |list: &[String], item: &str| list.iter().any(|listed| listed == "*" || listed == item);
        match *self {
            Self::Path(verb, path) => {
                includes(&rule.verbs, verb)
                    && items(&rule.non_resource_urls)
                        .iter()
                        .any(|pattern| path_matches(pattern, path))
            }
            Self::Resource(verb, objects) => {
                includes(&rule.verbs, verb)
                    && includes(items(&rule.api_groups), objects.group)
                    && items(&rule.resources)
                        .iter()
                        .any(|pattern| objects.resource_matches(pattern))
                    && objects.name_matches(items(&rule.resource_names))
            }
        }
    }
}

impl Objects<'_> {
    fn resource_matches(&self, pattern: &str) -> bool {
        // Reviews and rules may spell a subresource as part of the resource.
        let (resource, subresource) = match self.subresource {
            "" => split_subresource(self.resource),
            subresource => (self.resource, Some(subresource)),
        };
        match split_subresource(pattern) {
            ("*", None) => true,
            ("*", below) => below == subresource,
            exact => exact == (resource, subresource),
        }
    }

    fn name_matches(&self, names: &[String]) -> bool {
        names.is_empty() || (!self.name.is_empty() && names.iter().any(|name| name == self.name))
    }
}

fn split_subresource(text: &str) -> (&str, Option<&str>) {
    text.split_once('/')
        .map_or((text, None), |(resource, below)| (resource, Some(below)))
}

pub(crate) fn path_matches(pattern: &str, path: &str) -> bool {
    pattern == path || (pattern.ends_with('*') && path.starts_with(pattern.trim_end_matches('*')))
}

/// The items of an optional list.
pub(crate) fn items<T>(list: &Option<Vec<T>>) -> &[T] {
    list.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn resources_match_exactly_or_by_wildcard() {
        for (pattern, resource, subresource, expected) in [
            ("pods", "pods", "", true),
            ("pods", "pods", "log", false),
            ("pods", "*", "", false),
            ("pods/log", "pods", "log", true),
            ("pods/log", "pods/log", "", true),
            ("pods/log", "pods", "", false),
            ("pods/", "pods", "", false),
            ("pods/*", "pods", "exec", false),
            ("*/log", "pods", "log", true),
            ("*/log", "pods", "", false),
            ("*/", "pods", "", false),
            ("*", "pods", "exec", true),
        ] {
            let objects = Objects {
                resource,
                subresource,
                ..Objects::default()
            };
            assert_eq!(
                objects.resource_matches(pattern),
                expected,
                "{pattern}: {objects:?}"
            );
        }
    }

    #[test]
    fn every_part_of_a_rule_must_match() {
        let rule = json!({
            "verbs": ["get"], "apiGroups": [""], "resources": ["*"], "resourceNames": ["a", "*", ""],
        });
        let rule = from_value(rule).unwrap();
        for (verb, group, name, expected) in [
            ("get", "", "a", true),
            ("list", "", "a", false),
            ("get", "apps", "a", false),
            ("get", "", "b", false),
            ("get", "", "", false),
        ] {
            let action = Action::Resource(
                verb,
                Objects {
                    group,
                    resource: "pods",
                    name,
                    ..Objects::default()
                },
            );
            assert_eq!(action.is_allowed_by(&rule), expected, "{action:?}");
        }
        assert!(!Action::Path("get", "/api").is_allowed_by(&rule));
    }

    #[test]
    fn paths_match_exactly_or_by_prefix() {
        for (pattern, path, expected) in [
            ("/api", "/api", true),
            ("/api", "/api/v1", false),
            ("/api/*", "/api/v1", true),
            ("/api/*", "/apiserver", false),
            ("/*/v1", "/api/v1", false),
            ("*", "/", true),
        ] {
            assert_eq!(path_matches(pattern, path), expected, "{pattern}: {path}");
        }
    }

    #[test]
    fn refusals_use_the_words_of_kubernetes() {
        let jane = User::new("jane".to_owned(), Vec::new());
        let refusal = |verb, objects| Action::Resource(verb, objects).forbidden(&jane, "").message;
        let scale = Objects {
            group: "apps",
            resource: "deployments",
            subresource: "scale",
            namespace: "a",
            name: "web",
        };
        assert_eq!(
            refusal("get", scale),
            "deployments.apps \"web\" is forbidden: User \"jane\" cannot get resource \
             \"deployments/scale\" in API group \"apps\" in the namespace \"a\""
        );
        let nodes = Objects {
            resource: "nodes",
            ..Objects::default()
        };
        assert_eq!(
            refusal("list", nodes),
            "nodes is forbidden: User \"jane\" cannot list resource \"nodes\" in API group \"\" \
             at the cluster scope"
        );
    }
}
