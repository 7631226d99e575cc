//! The kinds of the Gateway API 1.6. They behave as custom kinds whose definitions every cluster has, and a stored
//! CustomResourceDefinition of the same name replaces one.

mod schema;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::LazyLock};

use fairlead_cel::Patterns;
use serde_json::{Value, json};

use super::custom_resource_definition::define_versions;
use crate::gateway::GROUP;
use crate::resource::{CustomKind, Lazy, Resource, Version};
use crate::structural::Structural;

/// A printer column's name, type and path, and whether only `-o wide` shows it.
type Column = (&'static str, &'static str, &'static str, bool);

const AGE: Column = ("Age", "date", ".metadata.creationTimestamp", false);
const HOSTNAMES: Column = ("Hostnames", "string", ".spec.hostnames", false);
const ACCEPTED: Column = (
    "Accepted",
    "string",
    r#".status.conditions[?(@.type=="Accepted")].status"#,
    false,
);
const PROGRAMMED: Column = (
    "Programmed",
    "string",
    r#".status.conditions[?(@.type=="Programmed")].status"#,
    false,
);

struct Kind {
    name: &'static str,
    plural: &'static str,
    short_names: &'static [&'static str],
    /// The versions that either channel serves besides `v1`, each with its type in the schemas.
    older: &'static [(&'static str, &'static str)],
    columns: &'static [Column],
}

const KINDS: [Kind; 10] = [
    Kind {
        name: "BackendTLSPolicy",
        plural: "backendtlspolicies",
        short_names: &["btlspolicy"],
        older: &[("v1alpha3", "BackendTLSPolicy")],
        columns: &[AGE],
    },
    Kind {
        name: "GatewayClass",
        plural: "gatewayclasses",
        short_names: &["gc"],
        older: &[("v1beta1", "GatewayClass")],
        columns: &[
            ("Controller", "string", ".spec.controllerName", false),
            ACCEPTED,
            AGE,
            ("Description", "string", ".spec.description", true),
        ],
    },
    Kind {
        name: "Gateway",
        plural: "gateways",
        short_names: &["gtw"],
        older: &[("v1beta1", "Gateway")],
        columns: &[
            ("Class", "string", ".spec.gatewayClassName", false),
            ("Address", "string", ".status.addresses[*].value", false),
            PROGRAMMED,
            AGE,
        ],
    },
    Kind {
        name: "GRPCRoute",
        plural: "grpcroutes",
        short_names: &[],
        older: &[],
        columns: &[HOSTNAMES, AGE],
    },
    Kind {
        name: "HTTPRoute",
        plural: "httproutes",
        short_names: &[],
        older: &[("v1beta1", "HTTPRoute")],
        columns: &[HOSTNAMES, AGE],
    },
    Kind {
        name: "ListenerSet",
        plural: "listenersets",
        short_names: &["lset"],
        older: &[],
        columns: &[ACCEPTED, PROGRAMMED, AGE],
    },
    Kind {
        name: "ReferenceGrant",
        plural: "referencegrants",
        short_names: &["refgrant"],
        older: &[("v1beta1", "ReferenceGrant")],
        columns: &[AGE],
    },
    Kind {
        name: "TCPRoute",
        plural: "tcproutes",
        short_names: &[],
        older: &[("v1alpha2", "AlphaPortRoute")],
        columns: &[AGE],
    },
    Kind {
        name: "TLSRoute",
        plural: "tlsroutes",
        short_names: &[],
        older: &[("v1alpha2", "AlphaTLSRoute"), ("v1alpha3", "TLSRoute")],
        columns: &[AGE],
    },
    Kind {
        name: "UDPRoute",
        plural: "udproutes",
        short_names: &[],
        older: &[("v1alpha2", "AlphaPortRoute")],
        columns: &[AGE],
    },
];

/// Every version of the kinds that are served while no stored definition replaces them. A schema is built and
/// compiled when it is first used.
pub fn preinstalled() -> &'static [Resource] {
    static RESOURCES: LazyLock<Vec<Resource>> = LazyLock::new(|| {
        let (patterns, stamp) = (Patterns::of_stored(), schema::stamp());
        let resources = |kind: &Kind| kind.resources(&patterns, stamp);
        KINDS.iter().flat_map(resources).collect()
    });
    &RESOURCES
}

impl Kind {
    fn resources(&self, patterns: &Patterns, stamp: u64) -> Vec<Resource> {
        let versions = [&[("v1", self.name)][..], self.older].concat();
        let mut schemas = BTreeMap::new();
        for &(_, type_name) in &versions {
            schemas.entry(type_name).or_insert_with(|| {
                let patterns = patterns.clone();
                let compile = move || Structural::compile_with(&schema::of(type_name), &patterns);
                (Lazy::new(move || schema::of(type_name)), Lazy::new(compile))
            });
        }
        let compiled = versions.iter().map(|&(version, type_name)| Version {
            api_version: format!("{GROUP}/{version}"),
            schema: schemas[type_name].1.clone(),
            stamp: format!("{version}{stamp:x}"),
        });
        let kind = CustomKind {
            name: format!("{}.{GROUP}", self.plural),
            versions: compiled.collect(),
            webhook: None,
            is_preinstalled: true,
        };
        let schema = |index: usize| schemas[versions[index].1].0.clone();
        define_versions(&self.definition(&versions), 0, kind, schema, patterns)
    }

    /// Its CustomResourceDefinition, without the schemas.
    fn definition(&self, versions: &[(&str, &str)]) -> Value {
        let column = |&(name, kind, path, is_wide): &Column| json!({"name": name, "type": kind, "jsonPath": path, "priority": u8::from(is_wide)});
        let columns: Vec<Value> = self.columns.iter().map(column).collect();
        let status = (self.name != "ReferenceGrant").then(|| json!({}));
        let version = |&(name, _): &(&str, &str)| {
            json!({
                "name": name,
                "served": true,
                "deprecated": name.contains("alpha"),
                "subresources": {"status": status},
                "additionalPrinterColumns": columns,
            })
        };
        let versions: Vec<Value> = versions.iter().map(version).collect();
        let scope = match self.name {
            "GatewayClass" => "Cluster",
            _ => "Namespaced",
        };
        let names = json!({
            "kind": self.name,
            "listKind": format!("{}List", self.name),
            "plural": self.plural,
            "singular": self.name.to_lowercase(),
            "shortNames": self.short_names,
            "categories": ["gateway-api"],
        });
        json!({
            "spec": {"group": GROUP, "scope": scope, "names": names, "versions": versions},
            "status": {"acceptedNames": names},
        })
    }
}
