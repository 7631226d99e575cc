//! Compiles the PrefixLists that Services and Nodes name. Nodes get no others.

use std::{collections::BTreeSet, sync::Arc};

use fairlead_api::{floods::Prefix, prefix_list::PrefixList};
use fairlead_objects::{Cache, Object};
use fairlead_proto_node as node;
use imbl::OrdMap;

use crate::state::Dataplane;

/// The parts of the lists that the guards of `dataplane` name. `dataplane` still has the parts that were compiled
/// from `before`, and those of unchanged objects are kept.
pub(crate) fn compile(
    before: &Cache,
    now: &Cache,
    dataplane: &Dataplane,
) -> OrdMap<String, Arc<node::PrefixList>> {
    if now.prefix_lists.count() == 0 {
        return OrdMap::new();
    }
    let of_services = dataplane
        .services
        .values()
        .filter_map(|service| service.guard.as_ref());
    let of_nodes = dataplane
        .nodes
        .values()
        .filter_map(|node| node.guard.as_ref());
    let roles = of_services
        .chain(of_nodes)
        .flat_map(|guard| [&guard.block_lists, &guard.allow_lists, &guard.exempt_lists]);
    let named: BTreeSet<&str> = roles.flatten().map(String::as_str).collect();
    let mut parts = dataplane.prefix_lists.clone();
    for (name, ..) in now.prefix_lists.since(&before.prefix_lists) {
        parts.remove(&name.name);
    }
    for object in now.prefix_lists.iter() {
        let name = object.object_name().name;
        match (named.contains(object.list()), parts.contains_key(&name)) {
            (true, false) => drop(parts.insert(name, Arc::new(part(object)))),
            (false, true) => drop(parts.remove(&name)),
            (true, true) | (false, false) => {}
        }
    }
    parts
}

fn part(object: &PrefixList) -> node::PrefixList {
    // Admission refuses what does not parse.
    let prefixes = object
        .spec
        .prefixes
        .iter()
        .filter_map(|text| text.parse().ok());
    node::PrefixList {
        part: object.object_name().name,
        list: object.list().to_owned(),
        prefixes: Prefix::pack(prefixes).into(),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::floods::LIST_LABEL;
    use fairlead_objects::ObjectName;
    use serde_json::json;

    use super::*;

    fn set(cache: &mut Cache, name: &str, list: &str, prefix: &str) {
        let metadata = json!({"name": name, "labels": {LIST_LABEL: list}});
        let object = json!({"metadata": metadata, "spec": {"prefixes": [prefix]}});
        let object = Arc::new(serde_json::from_value(object).unwrap());
        cache
            .prefix_lists
            .set(ObjectName::cluster(name), Some(object));
    }

    #[test]
    fn nodes_get_named_lists_and_only_changed_parts_are_compiled_again() {
        let mut before = Cache::default();
        set(&mut before, "spam.0", "spam", "192.0.2.0/24");
        set(&mut before, "spam.1", "spam", "198.51.100.0/24");
        set(&mut before, "unused", "unused", "203.0.113.0/24");
        let guard = Some(node::Guard {
            block_lists: vec!["spam".to_owned()],
            ..node::Guard::default()
        });
        let mut dataplane = Dataplane::default();
        let service = node::Service {
            guard,
            ..node::Service::default()
        };
        dataplane.services.insert(1, Arc::new(service));
        dataplane.prefix_lists = compile(&Cache::default(), &before, &dataplane);
        let old = dataplane.prefix_lists.clone();
        assert_eq!(Vec::from_iter(old.keys()), ["spam.0", "spam.1"]);

        let mut now = before.clone();
        set(&mut now, "spam.1", "spam", "2001:db8::1");
        let new = compile(&before, &now, &dataplane);
        assert!(Arc::ptr_eq(&old["spam.0"], &new["spam.0"]));
        assert_eq!(
            Prefix::unpack(&new["spam.1"].prefixes),
            Some(vec!["2001:db8::1".parse().unwrap()])
        );

        dataplane.services.clear();
        assert!(compile(&before, &before, &dataplane).is_empty());
    }
}
