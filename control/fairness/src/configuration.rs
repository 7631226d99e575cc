//! Compiles FlowSchemas and priority levels: the order of matching, and each level's seats.

use std::{collections::BTreeMap, sync::Arc};

use fairlead_access::{Action, User};
use fairlead_api::{
    flow_control::{self, CATCH_ALL},
    metadata,
};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    counters::Counters,
    dispatcher::{Limits, Queuing},
    rules::Rule,
};

/// The compiled schemas and levels.
#[derive(Debug)]
pub(crate) struct Configuration {
    /// In the order of matching, without those whose level is missing.
    pub(crate) schemas: Vec<Arc<Schema>>,
    pub(crate) levels: BTreeMap<Arc<str>, Limits>,
}

/// A FlowSchema and its level.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) level: Arc<str>,
    pub(crate) level_uid: String,
    pub(crate) is_exempt: bool,
    pub(crate) counters: Arc<Counters>,
    precedence: i64,
    distinguisher: Option<Distinguisher>,
    rules: Vec<Rule>,
}

#[derive(Debug, Deserialize)]
enum Distinguisher {
    ByUser,
    ByNamespace,
}

impl Configuration {
    /// Divides `seats` among `levels`. The mandatory objects apply even if they are not stored.
    pub(crate) fn compile(
        schemas: &[Value],
        levels: &[Value],
        seats: u32,
        mut counters: impl FnMut(&str, &str) -> Arc<Counters>,
    ) -> Self {
        let levels = with_mandatory(levels, &flow_control::LEVELS);
        let uid = |object: &Value| metadata::text(object, "uid").unwrap_or_default().to_owned();
        let compile = |(name, schema): (&str, &Value)| {
            let spec = &schema["spec"];
            let level_name = spec["priorityLevelConfiguration"]["name"].as_str()?;
            let level = levels.get(level_name)?;
            Some(Arc::new(Schema {
                name: name.to_owned(),
                uid: uid(schema),
                level: level_name.into(),
                level_uid: uid(level),
                is_exempt: level["spec"]["type"] == "Exempt",
                counters: counters(name, level_name),
                precedence: spec["matchingPrecedence"].as_i64()?,
                distinguisher: Distinguisher::deserialize(&spec["distinguisherMethod"]["type"])
                    .ok(),
                rules: Vec::deserialize(&spec["rules"]).unwrap_or_default(),
            }))
        };
        let schemas = with_mandatory(schemas, &flow_control::SCHEMAS);
        let mut schemas: Vec<_> = schemas.into_iter().filter_map(compile).collect();
        // The sort is stable, so the name breaks ties.
        schemas.sort_by_key(|schema| schema.precedence);
        let total: u64 = levels.values().map(|level| shares(level)).sum();
        let levels = levels
            .iter()
            .map(|(name, level)| (Arc::from(*name), limits(level, total, seats)))
            .collect();
        Self { schemas, levels }
    }

    /// The first schema that matches.
    pub(crate) fn classify(&self, user: &User, action: &Action<'_>) -> &Arc<Schema> {
        let matches = |rule: &Rule| rule.matches(user, action);
        let schemas = || self.schemas.iter();
        schemas()
            .find(|schema| schema.rules.iter().any(matches))
            .or_else(|| schemas().find(|schema| schema.name == CATCH_ALL))
            .expect("catch-all is mandatory, and validation fixes its spec")
    }
}

impl Schema {
    /// What separates the flows of this schema.
    pub(crate) fn distinguisher<'a>(&self, user: &'a User, action: &'a Action<'_>) -> &'a str {
        match self.distinguisher {
            None => "",
            // Whoever edits a namespace can make an account for each of a level's queues.
            Some(Distinguisher::ByUser) => match User::parse_service_account(&user.name) {
                Some(("kube-system", _)) | None => &user.name,
                Some((_, account)) => &user.name[..user.name.len() - account.len()],
            },
            Some(Distinguisher::ByNamespace) => action.namespace(),
        }
    }
}

fn with_mandatory<'a>(stored: &'a [Value], defaults: &'a [Value]) -> BTreeMap<&'a str, &'a Value> {
    let named = |object: &'a Value| (metadata::name(object), object);
    let defaults = defaults.iter().map(named);
    let mut all: BTreeMap<_, _> = defaults
        .filter(|(name, _)| flow_control::is_mandatory(name))
        .collect();
    all.extend(stored.iter().map(named));
    all
}

/// `spec.limited` or `spec.exempt`.
fn share(level: &Value) -> &Value {
    let spec = &level["spec"];
    spec.get("limited").unwrap_or(&spec["exempt"])
}

fn shares(level: &Value) -> u64 {
    share(level)["nominalConcurrencyShares"]
        .as_u64()
        .unwrap_or(0)
}

fn limits(level: &Value, total_shares: u64, seats: u32) -> Limits {
    let nominal = (u64::from(seats) * shares(level)).div_ceil(total_shares.max(1));
    let percent = |key: &str| {
        let rounded = (nominal * share(level)[key].as_u64()? + 50) / 100;
        Some(rounded.min(seats.into()) as u32)
    };
    Limits {
        nominal: nominal as u32,
        lendable: percent("lendablePercent").unwrap_or(0),
        borrowable: percent("borrowingLimitPercent").unwrap_or(seats),
        queuing: Queuing::deserialize(&share(level)["limitResponse"]["queuing"]).ok(),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_access::Objects;
    use flow_control::{LEVELS, SCHEMAS};

    use super::*;

    fn compile(schemas: &[Value], levels: &[Value]) -> Configuration {
        Configuration::compile(schemas, levels, 600, |_, _| Arc::default())
    }

    fn user(name: &str, group: &str) -> User {
        User::new(name.to_owned(), vec![group.to_owned()])
    }

    /// `VERB /path` or `VERB GROUP RESOURCE SUBRESOURCE NAMESPACE`.
    fn action(text: &str) -> Action<'_> {
        match text.split(' ').collect::<Vec<_>>()[..] {
            [verb, path] => Action::Path(verb, path),
            [verb, group, resource, subresource, namespace] => Action::Resource(
                verb,
                Objects {
                    group,
                    resource,
                    subresource,
                    namespace,
                    name: "",
                },
            ),
            _ => panic!("{text}"),
        }
    }

    #[test]
    fn request_gets_the_first_schema_that_matches() {
        let configuration = compile(&SCHEMAS, &LEVELS);
        let (jane, node) = (user("jane", "a"), user("system:node:n", "system:nodes"));
        let operator = User::service_account("kube-system", "o");
        let robot = User::service_account("shop", "r");
        let lease = "update coordination.k8s.io leases  n";
        for (user, request, schema, flow) in [
            (&user("root", "system:masters"), lease, "exempt", ""),
            (&User::anonymous(), "get /readyz/store", "probes", ""),
            (&jane, "get /readyzz", "global-default", "jane"),
            (&jane, "post /readyz", "global-default", "jane"),
            (&node, lease, "system-node-high", &node.name),
            (
                &node,
                "patch  nodes status ",
                "system-node-high",
                &node.name,
            ),
            (&node, "get  nodes proxy ", "system-nodes", &node.name),
            (&operator, lease, "system-leader-election", &operator.name),
            (
                &operator,
                "list  pods  n",
                "kube-system-service-accounts",
                "n",
            ),
            (
                &operator,
                "get coordination.k8s.io leases  ",
                "kube-system-service-accounts",
                "",
            ),
            (
                &robot,
                lease,
                "service-accounts",
                "system:serviceaccount:shop:",
            ),
            (&User::default(), lease, "catch-all", ""),
        ] {
            let action = action(request);
            let found = configuration.classify(user, &action);
            let found = (found.name.as_str(), found.distinguisher(user, &action));
            assert_eq!(found, (schema, flow), "{request}");
        }
    }

    #[test]
    fn schema_without_its_level_matches_nothing() {
        let configuration = compile(&SCHEMAS, &[]);
        let found = configuration.classify(&user("jane", "a"), &action("get /api"));
        assert_eq!(found.name, "catch-all");
        assert_eq!(configuration.levels["catch-all"].nominal, 600);
    }

    #[test]
    fn seats_are_divided_by_shares() {
        let configuration = compile(&SCHEMAS, &LEVELS);
        for (name, nominal, lendable, queues) in [
            ("exempt", 0, 0, None),
            ("catch-all", 13, 0, None),
            ("global-default", 49, 25, Some(128)),
            ("workload-low", 245, 221, Some(128)),
        ] {
            let limits = configuration.levels[name];
            let found = limits.queuing.map(|queuing| queuing.queues);
            assert_eq!(
                (limits.nominal, limits.lendable, found),
                (nominal, lendable, queues)
            );
        }
    }
}
