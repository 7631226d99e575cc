//! Limits the size of a tenant's object, and the lengths of its lists.
//!
//! Validation, the controllers, the scheduler and the publisher copy an object's parts, or compare them with each other
//! and with every node. So this check comes before all others. The limits are far above what charts and operators write.

use std::collections::BTreeSet;

use fairlead_api::{metadata, network::GROUP, status::Status, tenancy::TrustLevel};
use serde_json::Value;

use crate::Write;

/// What a limit counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// The values of the object, at any depth.
    AllValues,
    /// The lengths of its keys and strings.
    AllBytes,
    /// The length of its name. Kubernetes sets no limit for a role or a binding.
    NameBytes,
    /// The items of any one list.
    AnyItems,
    /// The items of all lists with this name, together.
    Items(&'static str),
    /// The values below any one field with this name.
    Values(&'static str),
    /// The bytes of all texts with this name, together.
    Bytes(&'static str),
    /// The lengths of the names of an Ingress's annotations.
    IngressKeyBytes,
    /// The hosts of an Ingress's rules, and its aliases.
    IngressHosts,
    /// The lengths of the values of a Service's annotations below `net.fairlead.io/`.
    ServiceSettingBytes,
    /// The different resources that its requests, limits and overhead name.
    Resources,
}

const LIMITS: [(Unit, usize); 36] = [
    (Unit::Items("containers"), 100),
    (Unit::Items("initContainers"), 100),
    (Unit::Items("ephemeralContainers"), 100),
    (Unit::Items("volumes"), 256),
    (Unit::Items("volumeMounts"), 1_024),
    (Unit::Items("volumeClaimTemplates"), 32),
    (Unit::Items("resourceClaims"), 32),
    (Unit::Items("ports"), 512),
    (Unit::Items("tolerations"), 128),
    (Unit::Items("topologySpreadConstraints"), 16),
    (
        Unit::Items("requiredDuringSchedulingIgnoredDuringExecution"),
        32,
    ),
    (
        Unit::Items("preferredDuringSchedulingIgnoredDuringExecution"),
        32,
    ),
    (Unit::Items("metrics"), 32),
    (Unit::Items("subjects"), 256),
    // Each request in the namespace may be compared with all these words of all its Roles.
    (Unit::Items("verbs"), 1_024),
    (Unit::Items("apiGroups"), 256),
    (Unit::Items("resources"), 512),
    (Unit::Items("resourceNames"), 512),
    (Unit::Items("finalizers"), 32),
    (Unit::Items("ownerReferences"), 256),
    (Unit::Values("labels"), 128),
    (Unit::Values("affinity"), 1_000),
    (Unit::Values("nodeSelector"), 64),
    (Unit::Values("selector"), 64),
    (Unit::Values("labelSelector"), 256),
    (Unit::Values("podSelector"), 256),
    (Unit::Values("namespaceSelector"), 256),
    // Each write compiles the selectors of devices.
    (Unit::Bytes("expression"), 16 << 10),
    // Each reading of an Ingress compares an unknown name with all known ones, to find typos.
    (Unit::IngressKeyBytes, 4 << 10),
    // Admission and the compilers register the claims to all hosts, before any budget applies.
    (Unit::IngressHosts, 256),
    // The leader reads them for each backend of each port of a Gateway. Each port has a copy of the health check.
    (Unit::ServiceSettingBytes, 4 << 10),
    // A pod's total copies the sum of all earlier sidecars for each init container.
    (Unit::Resources, 32),
    (Unit::NameBytes, 512),
    (Unit::AnyItems, 2_048),
    (Unit::AllValues, 20_000),
    (Unit::AllBytes, 1 << 20),
];

/// The content of ConfigMaps and Secrets, whose bytes have a limit of their own.
const DATA: [&str; 3] = ["data", "binaryData", "stringData"];
const ALIASES: &str = "nginx.ingress.kubernetes.io/server-alias";

/// Checks an object that need not be valid. A stored object beyond a limit may change, as long as it does not grow.
///
/// # Errors
/// `Forbidden` if a tenant's object exceeds a limit.
pub fn check(write: &Write<'_>, object: &Value) -> Result<(), Status> {
    // Nothing of ours reads the content of a custom kind.
    let (group, _) = write.kind();
    let is_known = !group.contains('.') || group.ends_with(".k8s.io") || group == GROUP;
    if write.namespace.is_none() || !is_known {
        return Ok(());
    }
    let new = Measure::of(write, object);
    if new.excesses().next().is_none() || write.trust_level() != TrustLevel::Tenant {
        return Ok(());
    }
    let old = write.old.map(|old| Measure::of(write, old));
    let old = old.unwrap_or_default();
    let mut excesses = new.excesses();
    match excesses.find(|&index| new.amounts[index] > old.amounts[index]) {
        Some(index) => Err(write.forbidden(object, &new.refusal(index))),
        None => Ok(()),
    }
}

/// An object's amount for each of the [`LIMITS`].
struct Measure<'a> {
    amounts: [usize; LIMITS.len()],
    /// The fields at which the limits were passed.
    fields: [String; LIMITS.len()],
    path: Vec<&'a str>,
    resources: BTreeSet<&'a str>,
    bytes: usize,
}

impl Default for Measure<'_> {
    fn default() -> Self {
        Self {
            amounts: [0; LIMITS.len()],
            fields: std::array::from_fn(|_| String::new()),
            path: Vec::new(),
            resources: BTreeSet::new(),
            bytes: 0,
        }
    }
}

impl<'a> Measure<'a> {
    fn of(write: &Write<'_>, object: &'a Value) -> Self {
        let has_data = matches!(write.kind(), ("", "configmaps" | "secrets"));
        let is_ingress = matches!(write.kind(), ("networking.k8s.io", "ingresses"));
        let is_service = matches!(write.kind(), ("", "services"));
        let (mut measure, mut values) = (Self::default(), 0);
        for (key, member) in object.as_object().into_iter().flatten() {
            if key == "status" && write.resource.has_status() {
                continue;
            }
            let before = measure.bytes;
            values += measure.member(key, member);
            if has_data && DATA.contains(&key.as_str()) {
                measure.bytes = before;
            }
        }
        for (amount, (unit, _)) in measure.amounts.iter_mut().zip(LIMITS) {
            match unit {
                Unit::AllValues => *amount = values,
                Unit::AllBytes => *amount = measure.bytes,
                Unit::Resources => *amount = measure.resources.len(),
                Unit::NameBytes => *amount = metadata::name(object).len(),
                Unit::IngressKeyBytes if is_ingress => *amount = annotation_key_bytes(object),
                Unit::IngressHosts if is_ingress => *amount = hosts(object),
                Unit::ServiceSettingBytes if is_service => *amount = setting_bytes(object),
                Unit::IngressKeyBytes
                | Unit::IngressHosts
                | Unit::ServiceSettingBytes
                | Unit::AnyItems
                | Unit::Items(_)
                | Unit::Values(_)
                | Unit::Bytes(_) => {}
            }
        }
        measure
    }

    /// Returns the number of values, including `value` itself.
    fn value(&mut self, value: &'a Value) -> usize {
        1 + match value {
            Value::Array(items) => items.iter().map(|item| self.value(item)).sum::<usize>(),
            Value::Object(members) => members.iter().map(|(key, it)| self.member(key, it)).sum(),
            Value::String(text) => {
                self.bytes += text.len();
                0
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
    }

    fn member(&mut self, key: &'a str, value: &'a Value) -> usize {
        self.bytes += key.len();
        if matches!(
            self.path.as_slice(),
            [.., "resources", "requests" | "limits"] | [.., "spec", "overhead"]
        ) {
            self.resources.insert(key);
        }
        self.path.push(key);
        let values = self.value(value);
        if values > 1 || value.is_string() {
            self.record(key, value, values - 1);
        }
        self.path.pop();
        values
    }

    fn record(&mut self, key: &str, value: &Value, values: usize) {
        let items = value.as_array().map_or(0, Vec::len);
        for (index, &(unit, most)) in LIMITS.iter().enumerate() {
            let before = self.amounts[index];
            let amount = match unit {
                Unit::Items(name) if name == key => before + items,
                Unit::Values(name) if name == key => before.max(values),
                Unit::Bytes(name) if name == key => before + value.as_str().map_or(0, str::len),
                Unit::AnyItems => before.max(items),
                _ => continue,
            };
            self.amounts[index] = amount;
            if before <= most && amount > most {
                self.fields[index] = self.path.join(".");
            }
        }
    }

    /// The indexes of the exceeded limits.
    fn excesses(&self) -> impl Iterator<Item = usize> {
        (0..LIMITS.len()).filter(|&index| self.amounts[index] > LIMITS[index].1)
    }

    fn refusal(&self, index: usize) -> String {
        let ((unit, most), amount) = (LIMITS[index], self.amounts[index]);
        let field = &self.fields[index];
        match unit {
            Unit::AllValues => format!(
                "a tenant's object may have {most} values in all its fields, and this one has {amount}: split it"
            ),
            Unit::AllBytes => format!(
                "a tenant's object may have {most} bytes of text, and this one has {amount}: move long texts into a ConfigMap"
            ),
            Unit::Resources => format!(
                "a tenant's object may name {most} different resources in all its requests, limits and overhead, and this one names {amount}: remove some"
            ),
            Unit::NameBytes => format!(
                "metadata.name: the name of a tenant's object may have {most} bytes, and this one has {amount}: shorten it"
            ),
            Unit::AnyItems => format!(
                "{field}: a list of a tenant's object may have {most} items, and this one has {amount}: remove some"
            ),
            Unit::Items(name) => format!(
                "{field}: a tenant's object may have {most} items in all its lists {name}, and this one has {amount}: remove some"
            ),
            Unit::Bytes(name) => format!(
                "{field}: a tenant's object may have {most} bytes in all its fields {name}, and this one has {amount}: shorten them"
            ),
            Unit::Values(_) => format!(
                "{field}: in a tenant's object, this field may hold {most} values, and it has {amount}: remove some"
            ),
            Unit::IngressKeyBytes => format!(
                "metadata.annotations: a tenant's Ingress may have {most} bytes in the names of all its annotations, and this one has {amount}: remove some"
            ),
            Unit::IngressHosts => format!(
                "a tenant's Ingress may have {most} hosts in spec.rules and server-alias together, and this one has {amount}: split it, or use a wildcard"
            ),
            Unit::ServiceSettingBytes => format!(
                "metadata.annotations: a tenant's Service may have {most} bytes in the values of all annotations below {GROUP}/, and this one has {amount}: shorten them"
            ),
        }
    }
}

fn annotation_key_bytes(object: &Value) -> usize {
    let annotations = object["metadata"]["annotations"].as_object();
    annotations.map_or(0, |all| all.keys().map(String::len).sum())
}

fn setting_bytes(service: &Value) -> usize {
    let annotations = service["metadata"]["annotations"].as_object();
    let all = annotations.into_iter().flatten();
    let own = all.filter(|(key, _)| key.starts_with(GROUP));
    own.map(|(_, value)| value.as_str().map_or(0, str::len))
        .sum()
}

fn hosts(ingress: &Value) -> usize {
    let rules = ingress["spec"]["rules"].as_array().into_iter().flatten();
    let named: BTreeSet<&str> = rules.filter_map(|rule| rule["host"].as_str()).collect();
    let aliases = ingress["metadata"]["annotations"][ALIASES].as_str();
    named.len() + aliases.map_or(0, |text| text.split(',').count())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{World, kind, reason};

    fn refusal(
        trust_level: TrustLevel,
        (group, plural): (&str, &str),
        old: Option<&Value>,
        new: &Value,
    ) -> String {
        let (world, resource) = (World::of(trust_level), kind(group, plural));
        let refused = check(&world.write(&resource, old), new).err();
        refused.map_or_else(String::new, |status| reason(&status.message))
    }

    #[test]
    fn refusal_names_the_field_and_its_limit() {
        let some = |count: usize| vec![json!(""); count];
        let ports = json!({"ports": some(300)});
        for (spec, expected) in [
            (json!({"volumes": some(256), "args": some(2048)}), ""),
            (
                json!({"template": {"volumes": some(257)}}),
                "spec.template.volumes: a tenant's object may have 256 items",
            ),
            (
                json!({"containers": [ports, ports]}),
                "spec.containers.ports: a tenant's object may have 512 items",
            ),
            (
                json!({"rules": [{"verbs": some(600)}, {"verbs": some(600)}]}),
                "spec.rules.verbs: a tenant's object may have 1024 items",
            ),
            (
                json!({"args": some(2049)}),
                "spec.args: a list of a tenant's object may have 2048 items",
            ),
            (
                json!({"affinity": {"a": some(600), "b": some(600)}}),
                "spec.affinity: in a tenant's object, this field may hold 1000 values",
            ),
            (
                json!({"a": vec![json!({"args": some(2000)}); 10]}),
                "a tenant's object may have 20000 values",
            ),
            (
                json!({"cel": vec![json!({"expression": "x".repeat(9000)}); 2]}),
                "spec.cel.expression: a tenant's object may have 16384 bytes",
            ),
            (
                json!({"a": "x".repeat(1 << 20)}),
                "a tenant's object may have 1048576 bytes",
            ),
        ] {
            let object = json!({"spec": spec});
            let found = refusal(TrustLevel::Tenant, ("batch", "jobs"), None, &object);
            assert!(found.starts_with(expected), "{found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{found}");
            assert_eq!(
                refusal(TrustLevel::Separated, ("batch", "jobs"), None, &object),
                ""
            );
            assert_eq!(
                refusal(TrustLevel::Tenant, ("example.com", "jobs"), None, &object),
                ""
            );
        }
    }

    #[test]
    fn pod_names_few_different_resources() {
        let named = |range: std::ops::Range<usize>| {
            Value::from_iter(range.map(|at| (format!("example.com/r{at}"), "1")))
        };
        let sized = |side: &str, list: Value| json!({"resources": {side: list}});
        let (full, more) = (sized("limits", named(0..32)), named(32..33));
        let (pods, claims) = (("", "pods"), ("resource.k8s.io", "resourceclaims"));
        let request = json!({"exactly": {"capacity": {"requests": named(0..33)}}});
        let spread =
            json!({"containers": [full], "initContainers": [sized("requests", more.clone())]});
        for (resource, spec, is_refused) in [
            (pods, json!({"containers": vec![&full; 100]}), false),
            (pods, json!({"containers": [full], "overhead": more}), true),
            (pods, sized("requests", named(0..33)), true),
            (
                ("batch", "jobs"),
                json!({"template": {"spec": spread}}),
                true,
            ),
            (
                claims,
                json!({"devices": {"requests": vec![request; 32]}}),
                false,
            ),
        ] {
            let object = json!({"spec": spec});
            let found = refusal(TrustLevel::Tenant, resource, None, &object);
            let expected = "a tenant's object may name 32 different resources";
            assert_eq!(found.starts_with(expected), is_refused, "{found}");
            assert_eq!(found.is_empty(), !is_refused, "{found}");
            assert_eq!(refusal(TrustLevel::Separated, resource, None, &object), "");
        }
    }

    #[test]
    fn ingress_has_few_hosts_and_annotations() {
        let ingress = |hosts: usize, aliases: usize, keys: usize| {
            let rules = (0..2 * hosts).map(|at| json!({"host": format!("h{}", at / 2)}));
            let mut annotations = json!({ALIASES: vec!["a"; aliases].join(",")});
            for at in 0..keys {
                annotations[format!("nginx.org/{at:054}")] = json!("a");
            }
            json!({"metadata": {"annotations": annotations}, "spec": {"rules": Value::from_iter(rules)}})
        };
        let ingresses = ("networking.k8s.io", "ingresses");
        for (object, expected) in [
            (ingress(200, 56, 63), ""),
            (ingress(200, 57, 0), "a tenant's Ingress may have 256 hosts"),
            (
                ingress(1, 1, 64),
                "metadata.annotations: a tenant's Ingress may have 4096 bytes",
            ),
        ] {
            let found = refusal(TrustLevel::Tenant, ingresses, None, &object);
            assert!(found.starts_with(expected), "{found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{found}");
            assert_eq!(refusal(TrustLevel::Separated, ingresses, None, &object), "");
            assert_eq!(
                refusal(TrustLevel::Tenant, ("batch", "jobs"), None, &object),
                ""
            );
        }
    }

    #[test]
    fn service_has_short_settings() {
        let services = ("", "services");
        for (bytes, expected) in [
            (2048, ""),
            (
                2049,
                "metadata.annotations: a tenant's Service may have 4096 bytes",
            ),
        ] {
            let text = "x".repeat(bytes);
            let object = json!({"metadata": {"annotations": {
                "net.fairlead.io/health-check": text,
                "net.fairlead.io/weights": text,
                "example.com/note": text,
            }}});
            let found = refusal(TrustLevel::Tenant, services, None, &object);
            assert!(found.starts_with(expected), "{found}");
            assert_eq!(found.is_empty(), expected.is_empty(), "{found}");
            assert_eq!(refusal(TrustLevel::Separated, services, None, &object), "");
            assert_eq!(refusal(TrustLevel::Tenant, ("", "pods"), None, &object), "");
        }
    }

    #[test]
    fn data_is_exempt_and_a_large_object_changes_without_growing() {
        let data = json!({"data": {"a": "x".repeat(1 << 20)}});
        assert_eq!(
            refusal(TrustLevel::Tenant, ("", "secrets"), None, &data),
            ""
        );
        let pod = |count: usize| json!({"spec": {"volumes": vec![0; count]}});
        for (count, is_admitted) in [(299, true), (300, true), (301, false)] {
            let found = refusal(
                TrustLevel::Tenant,
                ("", "pods"),
                Some(&pod(300)),
                &pod(count),
            );
            assert_eq!(found.is_empty(), is_admitted, "{count}");
        }
    }
}
