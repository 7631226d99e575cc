//! Updates the pod and policy maps as pods connect and disconnect.

use std::collections::{BTreeMap, HashMap};

use fairlead_dataplane_common::bandwidth::{POD_LIMITS_EGRESS, POD_LIMITS_INGRESS};
use fairlead_dataplane_common::{Address, POD_REDIRECTS, POD_SUBJECT};
use fairlead_plan::action::Action;
use fairlead_plan::desired::Desired;
use fairlead_plan::entries::PodEntries;
use fairlead_plan::policies::{self, CutOff, Extent, LocalPod, REVISIONS, tenant_ports};
use tokio::sync::watch;

use super::State;
use crate::Error;
use crate::kernel::sys;
use crate::pod_network::PodLink;

impl State {
    /// Lets packets reach a pod, and lets it send, as far as policies allow.
    pub(crate) fn connect_pod(&mut self, pod: &PodLink) -> Result<(), Error> {
        let interface = pod.host.index;
        let name = self.pod_names.get(&pod.uid).cloned();
        let known = self.observed.policies.pods.get(&interface);
        let traits = self.pod_traits.get(&pod.uid).copied().unwrap_or_default();
        let had = |flag| self.loaded.tables.has_flag(interface, flag);
        let entries = PodEntries {
            // A new pod is isolated until its policies are known. A connected pod keeps its flag.
            is_subject: match known {
                Some(known) => known.entries.is_subject,
                None => name.is_some() && !traits.is_static || had(POD_SUBJECT),
            },
            redirects: traits.redirects.unwrap_or_else(|| had(POD_REDIRECTS)),
            limits: [POD_LIMITS_INGRESS, POD_LIMITS_EGRESS]
                .into_iter()
                .filter(|flag| had(*flag))
                .sum(),
            ..PodEntries::from(pod)
        };
        let tables = &mut self.loaded.tables;
        tables.change(|tables| tables.set_pod(&entries))?;
        let pod = LocalPod {
            uid: pod.uid.clone(),
            entries,
            name,
            is_static: traits.is_static,
        };
        self.observed.policies.pods.insert(interface, pod);
        self.set_has_redirects(self.local.has_redirects || entries.redirects)?;
        self.follow_policies(&[entries])?;
        self.follow_host_ports()
    }

    /// Removes the map entries and programs of a pod's earlier veths. Returns whether the pod
    /// redirected its own traffic there.
    pub(crate) fn forget_former_links(&mut self, pod: &PodLink) -> Result<bool, Error> {
        let pods = &self.observed.policies.pods;
        let is_former = |(interface, known): &(&u32, &LocalPod)| {
            known.uid == pod.uid && **interface != pod.host.index
        };
        let former = pods.iter().filter(is_former);
        let former: Vec<_> = former
            .map(|(interface, known)| (*interface, known.entries))
            .collect();
        let redirected = former.iter().any(|(_, entries)| entries.redirects);
        for (interface, entries) in former {
            self.loaded
                .tables
                .change(|tables| tables.remove_pod(&entries))?;
            self.observed.policies.pods.remove(&interface);
            self.limits.forget(interface);
            self.loaded.detach_pod_veth(interface)?;
        }
        Ok(redirected)
    }

    /// Whether an interface leads to a pod.
    pub(crate) fn is_pods_link(&self, interface: u32) -> bool {
        self.observed.policies.pods.contains_key(&interface)
    }

    /// The reverse of [`Self::connect_pod`].
    pub(crate) fn disconnect_pod(&mut self, pod: &PodLink) -> Result<(), Error> {
        let tables = &mut self.loaded.tables;
        tables.change(|tables| tables.remove_pod(&PodEntries::from(pod)))?;
        self.note_departure(pod.host.index);
        self.acceptors.remove_pod(&pod.uid);
        self.limits.forget(pod.host.index);
        self.observed.policies.pods.remove(&pod.host.index);
        self.follow_redirects(|_| false)?;
        self.follow_policies(&[PodEntries::from(pod)])?;
        self.follow_host_ports()
    }

    /// Records the pods' namespaces and names, by uid.
    pub(crate) fn set_pod_names(
        &mut self,
        names: HashMap<String, (String, String)>,
    ) -> Result<(), Error> {
        let mut renamed = Vec::new();
        for pod in self.observed.policies.pods.values_mut() {
            let name = names.get(&pod.uid);
            if name.is_some() && pod.name.as_ref() != name {
                pod.name = name.cloned();
                renamed.push(pod.entries);
            }
        }
        self.pod_names = names;
        if renamed.is_empty() && self.cut_off.borrow().is_empty() {
            return Ok(());
        }
        self.follow_policies(&renamed)
    }

    /// The namespaces of the pods that have names, by uid.
    pub(crate) fn pod_namespaces(&self) -> Vec<(String, String)> {
        let names = self.pod_names.iter();
        names
            .map(|(uid, (namespace, _))| (uid.clone(), namespace.clone()))
            .collect()
    }

    /// Subscribes to the pods that can reach only this node, each with the reason. Pods that are no longer
    /// assigned to it are left out: the control plane has forgotten them on purpose.
    pub(crate) fn cut_off(&self) -> watch::Receiver<BTreeMap<(String, String), CutOff>> {
        self.cut_off.subscribe()
    }

    /// The name patterns of each of `locations` that has any, if they last beyond `ticks`.
    pub(crate) fn resolved(
        &self,
        locations: impl Iterator<Item = (u32, Address)>,
        ticks: u32,
    ) -> HashMap<(u32, Address), Vec<String>> {
        let patterns = self.desired.iter().flat_map(policies::names::patterns);
        let patterns: HashMap<u64, String> = patterns.map(|(text, id)| (id, text)).collect();
        let locations = locations.take_while(|_| !patterns.is_empty());
        let resolved = locations.filter_map(|(vpc, address)| {
            let ids = self.loaded.tables.patterns_at(vpc, address, ticks);
            let texts = Vec::from_iter(ids.iter().filter_map(|id| patterns.get(id).cloned()));
            (!texts.is_empty()).then_some(((vpc, address), texts))
        });
        resolved.collect()
    }

    /// Plans after the `changed` pods have come, gone or got a name.
    pub(super) fn follow_policies(&mut self, changed: &[PodEntries]) -> Result<(), Error> {
        // Leave the maps unchanged until the control plane sends a state.
        if let Some(desired) = self.desired.clone() {
            // Rules that did not fit would be compiled again for each pod, while all other pods wait for their turn.
            let extent = if self.is_unsure || self.policies_left_out.is_empty() {
                Extent::Everything
            } else {
                Extent::of_pods(&desired, changed)
            };
            self.enter_policies(&desired, &extent)?;
        }
        Ok(())
    }

    /// Writes the policies to the maps, which must differ from `desired` only within `extent`.
    /// Returns the kind of each action.
    pub(super) fn enter_policies(
        &mut self,
        desired: &Desired,
        extent: &Extent,
    ) -> Result<Vec<&'static str>, Error> {
        let held = &self.observed.policies;
        let plan = policies::plan(desired, held, extent, self.revision);
        self.revision = self.revision.wrapping_add(REVISIONS);
        let named = plan.cut_off.iter().filter_map(|(interface, why)| {
            let name = self.pod_names.get(&held.pods.get(interface)?.uid)?;
            Some((name.clone(), *why))
        });
        let cut_off: BTreeMap<_, _> = named.collect();
        let is_bookkeeping =
            |action: &policies::Action| matches!(action, policies::Action::Settle { .. });
        let counted = plan.actions.iter().filter(|one| !is_bookkeeping(one));
        let kinds: Vec<_> = counted.map(policies::Action::kind).collect();
        // A narrower plan says nothing about the rest.
        if *extent == Extent::Everything || self.policies_left_out.is_empty() {
            self.policies_left_out = plan.left_out;
        }
        let now = sys::coarse_now().map_err(Error::Clock)?.as_secs();
        let before = self.desired.as_ref();
        let ports = tenant_ports::plan(desired, before, held, &self.port_blocks, now);
        if self.without_block != ports.without_block && !ports.without_block.is_empty() {
            let remedy = if ports.has_blocks {
                "run fewer tenants here"
            } else {
                "set net.ipv4.ip_local_port_range to 32768 60999, and reserve few ports below 30000"
            };
            tracing::warn!(
                namespaces = ?ports.without_block,
                "these tenants have no source ports of their own on this node, so other pods can take over their \
                 idle flows to the outside: {remedy}"
            );
        }
        self.without_block = ports.without_block;
        self.loaded.tables.use_port_blocks(ports.has_blocks)?;
        let actions = [ports.comes, plan.actions, ports.goes]
            .into_iter()
            .flatten();
        let actions: Vec<Action> = actions.map(Action::Policy).collect();
        self.execute(&actions)?;
        self.cut_off.send_if_modified(|told| {
            let is_other = *told != cut_off;
            *told = cut_off;
            is_other
        });
        Ok(kinds)
    }
}
