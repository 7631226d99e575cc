//! Finds the parts of the policy maps that a change can affect.

use std::collections::BTreeSet;

use fairlead_dataplane_common::Address;
use imbl::ordmap::DiffItem;

use super::Held;
use crate::desired::Desired;
use crate::entries::PodEntries;

/// The parts of the policy maps that may differ from the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Any part may differ.
    Everything,
    /// Only the identities of these pairs of VPC and address may differ.
    Pods(BTreeSet<(u32, Address)>),
}

impl Extent {
    /// The extent of the change from `before` to `now`. `held` supplies the connected pods.
    pub fn of(before: &Desired, now: &Desired, held: &Held) -> Self {
        let is_same_else = before.subjects.ptr_eq(&now.subjects)
            && before.seed == now.seed
            && (before.peered, now.peered) == (0, 0);
        if !is_same_else {
            return Self::Everything;
        }
        let mut pods = BTreeSet::new();
        for difference in before.endpoints.diff(&now.endpoints) {
            let (name, sides) = match difference {
                DiffItem::Add(name, now) => (name, [Some(now), None]),
                DiffItem::Update { old, new } => (new.0, [Some(old.1), Some(new.1)]),
                DiffItem::Remove(name, before) => (name, [Some(before), None]),
            };
            let locations = sides.into_iter().flatten().flat_map(|one| one.locations());
            pods.extend(locations.map(|(vpc, address)| (vpc.0, Address::from(address))));
            // A node knows its own pods' addresses before the control plane does.
            let own = held.pods.values();
            let own = own.filter(|pod| pod.name.as_ref() == Some(name));
            pods.extend(own.flat_map(|pod| pod.entries.locations()));
        }
        Self::Pods(pods)
    }

    /// The extent of connecting, naming or disconnecting pods of this node.
    pub fn of_pods(desired: &Desired, pods: &[PodEntries]) -> Self {
        if desired.peered == 0 {
            Self::Pods(pods.iter().flat_map(PodEntries::locations).collect())
        } else {
            Self::Everything
        }
    }
}
