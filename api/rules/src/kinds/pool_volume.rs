//! The record of a volume or a snapshot in the nodes' pools.

use fairlead_api::field::at;
use fairlead_api::names;
use fairlead_api::readiness;
use fairlead_api::resource::{Column, Definition};
use fairlead_api::status::FieldError;
use fairlead_api::storage::copies::{PORTS, PoolVolume, PoolVolumeSpec};
use serde_json::Value;

use super::columns::{AGE, NAME, column, or_none, text, wide};
use super::definition::{Builtin, builtin};
use super::network::{fixed, texts};
use super::own;
use super::part::Part;
use super::storage_pool::size;
use super::validation::metadata;

/// The kind PoolVolume.
pub static POOL_VOLUME: Builtin = Builtin::new(|| {
    let definition = Definition {
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        ..builtin::<PoolVolume>()
    };
    own::resource::<PoolVolume>(definition, readiness::of_volume)
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Size", |it, _| size(&it["spec"]["sizeBytes"])),
    column("State", |it, _| or_none(text(it, "/status/state"))),
    column("Nodes", |it, _| texts(it, "/spec/nodes")),
    column("Primary", |it, _| or_none(text(it, "/status/primary"))),
    column("Current", |it, _| texts(it, "/status/current")),
    AGE,
    wide("Message", |it, _| or_none(text(it, "/status/message"))),
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    // The names are those of logical volumes too.
    let mut errors = metadata(new, old, names::dns_1123_label);
    let spec = Part::<PoolVolumeSpec>::spec(new);
    let (nodes, port, bytes) = (at!(spec.nodes), at!(spec.port), at!(spec.size_bytes));
    match (&nodes.items()[..], port.is_set()) {
        ([], _) => errors.push(nodes.required("name the nodes of the copies")),
        ([one, other], true) if one.text() == other.text() => errors.push(other.duplicate()),
        ([_], false) | ([_, _], true) => {}
        _ => errors.push(nodes.invalid("must be two nodes with a port, and one without")),
    }
    errors.extend(port.between((*PORTS.start()).into(), (*PORTS.end()).into()));
    if bytes.number().unwrap_or_default() <= 0 {
        errors.push(bytes.required("a size above 0"));
    }
    let source = at!(spec.source);
    errors.extend(source.optional_name(names::dns_1123_label));
    let primary = old.map_or("", |old| text(old, "/status/primary"));
    if !primary.is_empty() && nodes.items().iter().all(|node| node.text() != primary) {
        let why = format!("the copy on {primary} is the primary: move its pods first");
        errors.push(nodes.forbidden(&why));
    }
    if old.is_some_and(|old| is_in_doubt(old) && old["spec"]["nodes"] != new["spec"]["nodes"]) {
        let why = "the other copy may be the only good one: wait until the primary has taken over and is UpToDate";
        errors.push(nodes.forbidden(why));
    }
    let (is_block, is_snapshot) = (at!(spec.is_block), at!(spec.is_snapshot));
    let locations = [
        port.location,
        source.location,
        is_block.location,
        is_snapshot.location,
    ];
    errors.extend(fixed(new, old, &locations));
    errors
}

/// Whether the primary has still to take over, or reports a copy that it cannot use.
fn is_in_doubt(volume: &Value) -> bool {
    let status = &volume["status"];
    let mut copies = status["copies"].as_array().into_iter().flatten();
    let is_bad = copies.any(|it| it["node"] == status["primary"] && it["disk"] != "UpToDate");
    is_bad || !text(volume, "/status/previous").is_empty()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::network::check;
    use super::*;

    #[test]
    fn two_copies_have_two_nodes_and_a_port() {
        let spec =
            |nodes: &[&str], port: u32| json!({"nodes": nodes, "sizeBytes": 1, "port": port});
        check(
            &POOL_VOLUME,
            &[
                (json!({"nodes": ["a"], "sizeBytes": 1}), &[]),
                (spec(&["a", "b"], 28_000), &[]),
                (spec(&["a"], 28_000), &["spec.nodes: Invalid value"]),
                (spec(&["a", "a"], 28_000), &["spec.nodes[1]: Duplicate"]),
                (spec(&["a", "b"], 22), &["spec.port: Invalid value"]),
                (json!({"nodes": ["a"]}), &["spec.sizeBytes: Required"]),
            ],
        );
    }

    #[test]
    fn copy_stays_while_it_may_be_the_only_good_one() {
        for (previous, disk, is_refused) in [
            ("", "UpToDate", false),
            ("b", "UpToDate", true),
            ("", "Diskless", true),
        ] {
            let status = json!({"primary": "a", "previous": previous, "copies": [{"node": "a", "disk": disk}]});
            let [old, new] = ["b", "c"].map(|second| {
                let spec = json!({"nodes": ["a", second], "sizeBytes": 1, "port": 28_000});
                json!({"metadata": {"name": "v"}, "spec": spec, "status": status})
            });
            let errors = format!("{:?}", validate(&new, Some(&old)));
            assert_eq!(errors.contains("spec.nodes"), is_refused, "{errors}");
        }
    }
}
