//! Removes the entries that a new pod would inherit with its addresses.
//!
//! These entries name a pod only by its address, and some never expire. They would let the next pod send from the
//! former one's VIP to that one's clients, and continue its masqueraded flows.

use std::io;

use aya::Pod;
use fairlead_dataplane_common::{Address, FlowKey};

use crate::maps::SweptMaps;
use crate::maps::entries::Entries;

impl SweptMaps {
    /// Removes the flows of the former pods at `locations`, which are addresses with their VPCs.
    pub(crate) fn forget_flows_of(&self, locations: &[(u32, Address)]) -> io::Result<()> {
        let is_sender = |flow: &FlowKey| locations.contains(&(flow.vpc, flow.source));
        remove_all(&self.newcomers, |flow, _| is_sender(flow))?;
        remove_all(&self.replies, |flow, _| is_sender(flow))?;
        remove_all(&self.policy_flows, |flow, _| is_sender(flow))?;
        remove_all(&self.snat_out, |flow, _| is_sender(flow))?;
        // In this map, `backend` holds the pod's VPC.
        remove_all(&self.snat_in, |_, entry| {
            locations.contains(&(entry.backend, entry.address))
        })
    }
}

fn remove_all<V: Pod>(
    map: &Entries<FlowKey, V>,
    is_stale: impl Fn(&FlowKey, &V) -> bool,
) -> io::Result<()> {
    let mut stale = Vec::new();
    map.for_each_batch(|batch| {
        let found = batch.iter().filter(|(flow, entry)| is_stale(flow, entry));
        stale.extend(found.map(|(flow, _)| *flow));
    })?;
    for flow in &stale {
        // Another pod may have taken a masquerade port meanwhile.
        map.remove_if(flow, |entry| is_stale(flow, entry))?;
    }
    Ok(())
}
