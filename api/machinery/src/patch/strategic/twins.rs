//! Items of one list that share a merge key: TCP and UDP at the same port. The API tells them apart by several
//! fields, a strategic merge patch names one of these only.

use std::sync::LazyLock;

use serde_json::Value;

use super::{Applied, DIRECTIVE};
use crate::path::shortened;
use crate::schema::{Field, ListType};

static TCP: LazyLock<Value> = LazyLock::new(|| "TCP".into());

/// The fields that tell the items of a list apart, where the merge key alone does not.
pub(super) struct Twins<'a> {
    merge_key: &'a str,
    keys: &'a [&'static str],
}

impl<'a> Twins<'a> {
    /// `None` for lists whose items the merge key tells apart.
    pub(super) fn of(field: &'a Field, merge_key: &'a str) -> Option<Self> {
        match &field.list {
            Some(ListType::Map(keys)) if keys.len() > 1 => Some(Self { merge_key, keys }),
            _ => None,
        }
    }

    /// The list as `kubectl apply` means it, from the configurations that its patch carries along: what was in the
    /// one before and is not in this one goes, and what only the server knows stays. `None` where no two items
    /// share a merge key: then the patch itself says all of that.
    pub(super) fn apply(&self, base: &[Value], applied: Applied<'_>) -> Option<Vec<Value>> {
        let now = applied.now.as_array()?;
        if !self.has_twins(base) && !self.has_twins(now) {
            return None;
        }
        let before = applied.before.as_array().map_or(&[][..], Vec::as_slice);
        let mut out: Vec<Value> = now
            .iter()
            .enumerate()
            .map(|(at, item)| {
                // If the configuration repeats an item, only the first one inherits from the server's.
                let is_first = self.same(&now[..at], item).is_none();
                let own = self.same(base, item).filter(|_| is_first);
                let mut merged = own.cloned().unwrap_or_default();
                if merged.is_null() {
                    merged = Value::Object(serde_json::Map::new());
                }
                if let (Some(members), Some(wanted)) = (merged.as_object_mut(), item.as_object()) {
                    let old = own
                        .and_then(|_| self.same(before, item))
                        .and_then(Value::as_object);
                    for key in old.into_iter().flat_map(serde_json::Map::keys) {
                        if !wanted.contains_key(key) {
                            members.shift_remove(key);
                        }
                    }
                    for (key, value) in wanted.iter().filter(|(_, value)| !value.is_null()) {
                        members.insert(key.clone(), value.clone());
                    }
                }
                merged
            })
            .collect();
        let servers_own = base
            .iter()
            .filter(|item| self.same(now, item).is_none() && self.same(before, item).is_none());
        out.extend(servers_own.cloned());
        Some(out)
    }

    /// Which item of `out` an item of a patch changes; `None` if it is a new one. `order` tells how many are to
    /// share its merge key.
    pub(super) fn find(
        &self,
        out: &[Value],
        item: &Value,
        order: Option<&[Value]>,
    ) -> Option<usize> {
        let sharing: Vec<usize> = (0..out.len())
            .filter(|at| self.shares(&out[*at], item))
            .collect();
        let is_exact = self.keys.iter().all(|key| item.get(key).is_some());
        let exact = sharing
            .iter()
            .find(|at| is_exact && self.identity(&out[**at]).eq(self.identity(item)));
        match exact {
            Some(at) => Some(*at),
            None if self.wanted(item, order) > sharing.len() => None,
            None => sharing.first().copied(),
        }
    }

    /// A copy of `items` with only the fields that [`warnings`](Self::warnings) reads.
    pub(super) fn keys_of(&self, items: &[Value]) -> Vec<Value> {
        let keys = |item: &Value| -> Value {
            let keys = self.keys.iter();
            keys.filter_map(|&key| Some((key, item.get(key)?.clone())))
                .collect()
        };
        items.iter().map(keys).collect()
    }

    /// What the patch did to the items of `base` without being able to say so.
    pub(super) fn warnings(
        &self,
        at: &str,
        base: &[Value],
        patch: &[Value],
        out: &[Value],
        order: Option<&[Value]>,
    ) -> Vec<String> {
        let name = |item: &Value| -> String {
            let fields = self.identity(item);
            let fields = self.keys.iter().zip(fields);
            let fields: Vec<String> = fields
                .map(|(key, value)| match value {
                    Value::String(text) => format!("{key} {}", shortened(text)),
                    Value::Array(_) | Value::Object(_) => format!("{key} ..."),
                    Value::Null | Value::Bool(_) | Value::Number(_) => format!("{key} {value}"),
                })
                .collect();
            fields.join(" ").replace('"', "")
        };
        let why = format!(
            "this kind of patch tells items apart by {} alone; check the result, or use kubectl replace",
            self.merge_key
        );
        let mut warnings = Vec::new();
        for item in base {
            let left = || out.iter().filter(|other| self.shares(other, item)).count();
            let is_named = patch.iter().any(|change| self.shares(change, item));
            if is_named
                && self.same(out, item).is_none()
                && order.is_some()
                && self.wanted(item, order) > left()
            {
                warnings.push(format!("{at}: {} was removed: {why}", name(item)));
            }
        }
        for change in patch {
            let is_vague = change.get(DIRECTIVE).is_none()
                && self.keys.iter().any(|key| change.get(key).is_none());
            let mut sharing = base.iter().filter(|item| self.shares(item, change));
            if let (true, Some(first), Some(_)) = (is_vague, sharing.next(), sharing.next()) {
                warnings.push(format!(
                    "{at}: {} was changed, the first of several: {why}",
                    name(first)
                ));
            }
        }
        warnings
    }

    /// How many items are to have the merge key of this one.
    fn wanted(&self, item: &Value, order: Option<&[Value]>) -> usize {
        let order = order.into_iter().flatten();
        order.filter(|other| self.shares(other, item)).count()
    }

    fn has_twins(&self, items: &[Value]) -> bool {
        let is_twin =
            |(at, item): (usize, &Value)| items[..at].iter().any(|other| self.shares(other, item));
        items.iter().enumerate().any(is_twin)
    }

    fn shares(&self, one: &Value, other: &Value) -> bool {
        one.get(self.merge_key) == other.get(self.merge_key)
    }

    fn same<'b>(&self, items: &'b [Value], item: &Value) -> Option<&'b Value> {
        let identity: Vec<_> = self.identity(item).collect();
        items
            .iter()
            .find(|other| self.identity(other).eq(identity.iter().copied()))
    }

    /// What tells an item apart. A protocol that is not given is TCP, wherever there is one.
    fn identity<'b>(&self, item: &'b Value) -> impl Iterator<Item = &'b Value> {
        self.keys.iter().map(move |&key| match &item[key] {
            Value::Null if key == "protocol" => &*TCP,
            given => given,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Merged, strategic_merge};
    use super::*;
    use crate::fixture::{DEPLOYMENT, SERVICE};

    const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

    fn service(applied: &Value, ports: Value) -> Value {
        let configuration = json!({"spec": {"ports": applied}}).to_string();
        json!({"metadata": {"annotations": {ANNOTATION: configuration}}, "spec": {"ports": ports}})
    }

    fn ports(merged: &Merged) -> Vec<String> {
        let ports = merged.value["spec"]["ports"].as_array().expect("a list");
        let shown = ports.iter().map(|port| {
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            format!("{protocol}{}", port["port"])
        });
        shown.collect()
    }

    #[test]
    fn kubectl_apply_adds_and_removes_one_of_two_protocols() {
        let tcp = json!({"name": "tcp", "port": 53, "protocol": "TCP"});
        let udp = json!({"name": "udp", "port": 53, "protocol": "UDP"});
        let live = json!({"name": "tcp", "port": 53, "protocol": "TCP", "targetPort": 53, "nodePort": 30053});
        let (one, two) = (json!([tcp]), json!([tcp, udp]));

        // As kubectl computes them.
        let mut patch = service(&two, json!([udp]));
        patch["spec"]["$setElementOrder/ports"] = json!([{"port": 53}, {"port": 53}]);
        let added =
            strategic_merge(&SERVICE, &service(&one, json!([live])), &patch).expect("merged");
        assert_eq!(ports(&added), ["TCP53", "UDP53"]);
        assert_eq!(added.value["spec"]["ports"][0], live);

        let mut patch = service(&one, json!([{"$patch": "delete", "port": 53}]));
        patch["spec"]["$setElementOrder/ports"] = json!([{"port": 53}]);
        let removed = strategic_merge(&SERVICE, &added.value, &patch).expect("merged");
        assert_eq!(ports(&removed), ["TCP53"]);
        assert_eq!(removed.value["spec"]["ports"][0], live);
        assert_eq!(removed.warnings, Vec::<String>::new());
    }

    #[test]
    fn patch_without_a_configuration_adds_but_says_what_it_cannot_keep() {
        let both = json!([{"port": 53, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]);
        let order = |count: usize| vec![json!({"port": 53}); count];
        for (base, change, order, expect, warnings) in [
            (
                json!([both[0]]),
                json!({"port": 53, "protocol": "UDP"}),
                order(2),
                vec!["TCP53", "UDP53"],
                0,
            ),
            // One port changes its protocol.
            (
                json!([both[0]]),
                json!({"port": 53, "protocol": "UDP"}),
                order(1),
                vec!["UDP53"],
                0,
            ),
            (
                both.clone(),
                json!({"port": 53, "protocol": "UDP", "name": "x"}),
                order(2),
                vec!["TCP53", "UDP53"],
                0,
            ),
            (
                both.clone(),
                json!({"port": 53, "name": "x"}),
                order(2),
                vec!["TCP53", "UDP53"],
                1,
            ),
            (
                both.clone(),
                json!({"port": 53, "$patch": "delete"}),
                order(1),
                vec![],
                2,
            ),
        ] {
            let patch = json!({"spec": {"ports": [change], "$setElementOrder/ports": order}});
            let merged = strategic_merge(&SERVICE, &json!({"spec": {"ports": base}}), &patch)
                .expect("merged");
            assert_eq!(ports(&merged), expect, "{patch}");
            assert_eq!(
                merged.warnings.len(),
                warnings,
                "{patch}: {:?}",
                merged.warnings
            );
        }
    }

    #[test]
    fn warning_names_the_port_that_was_lost() {
        let base = json!({"spec": {"ports": [{"port": 53, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]}});
        let patch = json!({"spec": {
            "ports": [{"port": 53, "$patch": "delete"}], "$setElementOrder/ports": [{"port": 53}],
        }});
        let merged = strategic_merge(&SERVICE, &base, &patch).expect("merged");
        let told = &merged.warnings[0];
        assert!(
            told.starts_with("spec.ports: port 53 protocol TCP was removed: "),
            "{told}"
        );
    }

    #[test]
    fn ports_of_containers_are_told_apart_as_well() {
        let deployment = |applied: &Value, ports: Value| {
            let of = |ports: &Value| json!({"template": {"spec": {"containers": [{"name": "dns", "ports": ports}]}}});
            let configuration = json!({"spec": of(applied)}).to_string();
            json!({"metadata": {"annotations": {ANNOTATION: configuration}}, "spec": of(&ports)})
        };
        let tcp = json!({"containerPort": 53});
        let udp = json!({"containerPort": 53, "protocol": "UDP"});
        let live = json!([{"containerPort": 53, "protocol": "TCP"}]);
        let base = deployment(&json!([tcp]), live);
        let mut patch = deployment(&json!([udp, tcp]), json!([udp]));
        patch["spec"]["template"]["spec"]["containers"][0]["$setElementOrder/ports"] =
            json!([{"containerPort": 53}, {"containerPort": 53}]);
        let merged = strategic_merge(&DEPLOYMENT, &base, &patch).expect("merged");
        assert_eq!(
            merged.value["spec"]["template"]["spec"]["containers"][0]["ports"],
            json!([udp, {"containerPort": 53, "protocol": "TCP"}])
        );
    }

    #[test]
    fn repeated_item_inherits_only_once() {
        let live = json!({"port": 53, "nodePort": 30053});
        let twice = json!([{"port": 53}, {"port": 53}]);
        let base = service(&json!([]), json!([live]));
        let merged = strategic_merge(&SERVICE, &base, &service(&twice, json!([]))).expect("merged");
        assert_eq!(merged.value["spec"]["ports"], json!([live, {"port": 53}]));
    }

    #[test]
    fn warnings_are_few_and_short() {
        let long = json!({"port": 53, "protocol": "x".repeat(10_000)});
        let base = json!({"spec": {"ports": [long, {"port": 53}]}});
        let patch = json!({"spec": {"ports": vec![json!({"port": 53}); 150]}});
        let merged = strategic_merge(&SERVICE, &base, &patch).expect("merged");
        assert_eq!(merged.warnings.len(), 100);
        assert!(merged.warnings[0].len() < 1_000);
    }
}
