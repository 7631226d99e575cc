//! Who may reach the nodes themselves, and whom they may reach.

use serde_json::Value;

use super::columns::{AGE, NAME, column, list, selector};
use super::defaults::object;
use super::definition::{Builtin, builtin, through};
use super::network_policy::{default_rules, validate_annotations, validate_rules};
use super::validation::{label_selector, metadata};
use crate::generation;
use crate::names;
use crate::node_policy::NodePolicy;
use crate::resource::{Column, Definition, Resource};
use crate::status::FieldError;

/// The kind NodePolicy.
pub static NODE_POLICY: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        columns: COLUMNS.to_vec(),
        generation: Some(generation::content),
        normalize: Box::new(through::<NodePolicy>),
        default: Box::new(default),
        validate: Box::new(validate),
        warnings: Box::new(warnings),
        ..builtin::<NodePolicy>()
    })
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Node-Selector", |policy, _| {
        selector(policy, "/spec/nodeSelector")
    }),
    AGE,
];

fn default(policy: &mut Value) {
    let Some(spec) = object(policy, "spec") else {
        return;
    };
    object(spec, "nodeSelector");
    default_rules(spec);
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let (pointer, field) = ("/spec/nodeSelector", "spec.nodeSelector");
    label_selector(new, pointer, field, &mut errors);
    errors.extend(validate_rules(new));
    let no_names = "a node's own processes may resolve names elsewhere: list an ipBlock instead";
    errors.extend(validate_annotations(new, Some(no_names)));
    let isolates_ingress = list(new, "/spec/policyTypes")
        .iter()
        .any(|one| one == "Ingress");
    if new["spec"]["coversNodePorts"] == true && !isolates_ingress {
        let why = "only ingress rules cover node ports: add Ingress to spec.policyTypes";
        errors.push(FieldError::forbidden("spec.coversNodePorts", why));
    }
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        let rules = list(new, &format!("/spec/{direction}"));
        for (position, rule) in rules.iter().enumerate() {
            for (peer, given) in list(rule, &format!("/{peers}")).iter().enumerate() {
                // Of which namespace the pods are goes without saying only where there is one.
                if !given["podSelector"].is_null() && given["namespaceSelector"].is_null() {
                    errors.push(FieldError::required(
                        format!("spec.{direction}[{position}].{peers}[{peer}].namespaceSelector"),
                        "a NodePolicy is in no namespace: say which ones podSelector is about, {} for all",
                    ));
                }
            }
        }
    }
    errors
}

fn warnings(policy: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (position, rule) in list(policy, "/spec/ingress").iter().enumerate() {
        for (index, port) in list(rule, "/ports").iter().enumerate() {
            if port["port"].is_string() {
                warnings.push(format!(
                    "spec.ingress[{position}].ports[{index}].port allows nothing: a node's ports and node ports have no names, so write the number"
                ));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn covering_node_ports_needs_the_type_ingress() {
        for (types, is_refused) in [(json!(null), false), (json!(["Egress"]), true)] {
            let mut policy = json!({
                "apiVersion": "net.fairlead.io/v1alpha1", "kind": "NodePolicy",
                "metadata": { "name": "closed" },
                "spec": { "coversNodePorts": true, "policyTypes": types },
            });
            default(&mut policy);
            let errors = validate(&policy, None);
            let names_it = errors.iter().any(|one| one.field == "spec.coversNodePorts");
            assert_eq!((errors.len(), names_it), (is_refused.into(), is_refused));
            assert_eq!((NODE_POLICY.normalize)(&policy), Ok(policy));
        }
    }

    #[test]
    fn named_port_of_a_node_gets_a_warning() {
        let rules = json!([{ "ports": [{ "port": 22 }, { "port": "http" }, {}] }]);
        let policy = json!({ "spec": { "ingress": rules, "egress": rules } });
        let warnings = (NODE_POLICY.warnings)(&policy);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].starts_with("spec.ingress[0].ports[1].port "));
    }

    #[test]
    fn it_keeps_its_kind_and_tells_whose_pods_it_means() {
        let mut policy = json!({
            "apiVersion": "net.fairlead.io/v1alpha1", "kind": "NodePolicy",
            "metadata": { "name": "ssh" },
            "spec": { "ingress": [{ "from": [{ "podSelector": {} }], "ports": [{ "port": 22 }] }] },
        });
        default(&mut policy);
        let errors = validate(&policy, None);
        let fields: Vec<&str> = errors.iter().map(|error| &error.field[..]).collect();
        assert_eq!(fields, ["spec.ingress[0].from[0].namespaceSelector"]);
        policy["spec"]["ingress"][0]["from"][0]["namespaceSelector"] = json!({});
        assert_eq!(validate(&policy, None), []);
        assert_eq!((NODE_POLICY.normalize)(&policy), Ok(policy));
    }
}
