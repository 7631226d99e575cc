//! Finds MetalLB's objects, and builds those that replace them.

use fairlead_api::{
    bgp::Broken,
    network::{GROUP, VERSION},
};
use serde::Serialize;
use serde_json::{Value, json};

use super::fields::Fields;

/// Fails if the API would refuse the new object. All known fields of `spec` must have been read.
pub(super) fn check(spec: &Fields, broken: &[Broken]) -> anyhow::Result<()> {
    match broken.first() {
        Some(Broken { field, rule }) => Err(spec.refusal(&format!("the new spec.{field} {rule}"))),
        None => Ok(()),
    }
}

/// One object of `kind` for each spec, with the name and the labels of `source`.
pub(super) fn ours(kind: &str, source: &Value, specs: &[impl Serialize]) -> Vec<Value> {
    let names = numbered(text(&source["metadata"]["name"]), specs.len());
    let objects = names.into_iter().zip(specs).map(|(name, spec)| {
        let mut metadata = json!({"name": name});
        if let labels @ Value::Object(_) = &source["metadata"]["labels"] {
            metadata["labels"] = labels.clone();
        }
        let version = format!("{GROUP}/{VERSION}");
        json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
    });
    objects.collect()
}

/// The names of the `count` objects that replace one.
pub(super) fn numbered(name: &str, count: usize) -> Vec<String> {
    match count {
        1 => vec![name.to_owned()],
        _ => (1..=count).map(|it| format!("{name}-{it}")).collect(),
    }
}

pub(super) fn find<'a>(all: &'a [Value], kind: &'a str, name: &str) -> Option<&'a Value> {
    of_kind(all, kind).find(|it| it["metadata"]["name"] == name)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn of_kind<'a>(all: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    all.iter().filter(move |it| it["kind"] == kind)
}
