//! Hashes of states, by which any leader recognises that a node already holds its state.
//!
//! They only have to agree between members of one version: a mismatch costs a snapshot.

use prost::Message;

use crate::{
    hashing::{growth, hash},
    starting::is_for_all,
    state::{Dataplane, Workload},
};

/// The digest of `now`. It is a sum over all entries, so only those that differ from `before` are hashed.
pub(crate) fn of_dataplane(before: &Dataplane, now: &Dataplane) -> u64 {
    let rest = |of: &Dataplane| hash(&(of.parameters.encode_to_vec(), &of.dns_namespaces));
    let terms = [
        before.digest,
        rest(now).wrapping_sub(rest(before)),
        growth("services", &before.services, &now.services, |one| {
            one.encode_to_vec()
        }),
        growth("nodes", &before.nodes, &now.nodes, Message::encode_to_vec),
        growth(
            "routes",
            &before.routes,
            &now.routes,
            Message::encode_to_vec,
        ),
        growth(
            "announcements",
            &before.announcements,
            &now.announcements,
            Message::encode_to_vec,
        ),
        growth("names", &before.dns_names, &now.dns_names, |one| {
            one.encode_to_vec()
        }),
        growth("vpcs", &before.vpcs, &now.vpcs, Message::encode_to_vec),
        growth("endpoints", &before.endpoints, &now.endpoints, |one| {
            if is_for_all(one) {
                one.encode_to_vec()
            } else {
                Vec::new()
            }
        }),
        growth(
            "gateways",
            &before.nat_gateways,
            &now.nat_gateways,
            Message::encode_to_vec,
        ),
        growth(
            "floating",
            &before.floating_ips,
            &now.floating_ips,
            Message::encode_to_vec,
        ),
        growth("lists", &before.prefix_lists, &now.prefix_lists, |one| {
            one.encode_to_vec()
        }),
    ];
    terms.into_iter().fold(0, u64::wrapping_add)
}

/// Leaves out the pods' statuses, which come from the node itself.
pub(crate) fn of_workload(workload: &Workload) -> u64 {
    let policies = workload
        .policies
        .iter()
        .map(|(identity, rules)| (identity, rules.digest));
    hash(&(
        &workload.pods,
        Vec::from_iter(workload.starting.values().map(|one| one.encode_to_vec())),
        &workload.objects,
        &workload.pod_cidrs,
        &workload.pod_blocks,
        Vec::from_iter(policies),
        workload.log_pipelines.encode_to_vec(),
        workload.bgp.encode_to_vec(),
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_proto_node::Service;

    use super::*;

    fn after(history: &[&[(u32, &str)]]) -> u64 {
        let last = history
            .iter()
            .fold(Dataplane::default(), |before, services| {
                let service = |&(id, name): &(u32, &str)| {
                    let name = name.to_owned();
                    (
                        id,
                        Arc::new(Service {
                            id,
                            name,
                            ..Service::default()
                        }),
                    )
                };
                let mut now = Dataplane {
                    services: services.iter().map(service).collect(),
                    ..Dataplane::default()
                };
                now.digest = of_dataplane(&before, &now);
                now
            });
        last.digest
    }

    #[test]
    fn digest_depends_on_the_state_and_not_on_its_history() {
        let state: &[(u32, &str)] = &[(1, "a"), (2, "b")];
        assert_eq!(
            after(&[&[(1, "x"), (3, "c")], &[(2, "b")], state]),
            after(&[state])
        );
        for other in [&[(1, "a")][..], &[(1, "b"), (2, "a")], &[]] {
            assert_ne!(after(&[other]), after(&[state]), "{other:?}");
        }
    }
}
