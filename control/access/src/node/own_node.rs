//! What a node may write into its own Node, by REST and by its session.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_api::{
    address_pool::{AddressPool, Announcer, VIP_RECORDS},
    names,
    network::{self, DEFAULT_VPC, GROUP},
    placement::{is_in_domain, is_restricted_label},
    proxy_settings,
    tenancy::SETTINGS_NAMESPACE,
};
use fairlead_store::{Key, Snapshot};
use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeSpec, NodeStatus};

use super::{
    namespaces::is_strict,
    references::{decode, texts_at},
};

/// On `kube-system`: the CIDRs, separated by commas, in which nodes may have addresses. Without it they may have any.
pub const NODE_RANGES: &str = "fairlead.io/node-ranges";

/// The reason of the condition `Ready` of a node whose reported addresses were taken back.
const ADDRESS_REFUSED: &str = "AddressRefused";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The labels of Kubernetes' own domains that a node may set.
const OWN_LABELS: [&str; 11] = [
    HOSTNAME,
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];
/// The domains in which it may set any.
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Every node gets these addresses in the policies that name nodes. An agent reports four at most.
const ADDRESSES_MAX: usize = 8;

/// How a node's write arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// As a request to the API.
    Rest,
    /// As a report of its agent.
    Session,
}

type Entries = Option<BTreeMap<String, String>>;

/// Takes back the changes in `new` that the node may not make, and returns a sentence for each. `old` is `None` if the
/// node registers.
pub fn restrict_node(
    node: &str,
    way: Way,
    old: Option<&Node>,
    new: &mut Node,
    snapshot: &Snapshot,
) -> Vec<String> {
    let (blank, is_new) = (Node::default(), old.is_none());
    let old = old.unwrap_or(&blank);
    let mut refused = Vec::from_iter(spec(old, new, is_new).into_iter().map(str::to_owned));
    // Only a session ties the certificate to the Node, so that the Node's deletion ends it.
    if is_new && way == Way::Rest && is_strict(snapshot) {
        refused.push("create its Node, which only its agent registers".to_owned());
    }
    if !is_new {
        let (before, after) = (&old.metadata, &mut new.metadata);
        if take_back(&before.owner_references, &mut after.owner_references) {
            refused.push("modify ownerReferences".to_owned());
        }
    }
    // A finalizer would keep the Node, and so its certificate, after its deletion.
    if take_back(&old.metadata.finalizers, &mut new.metadata.finalizers) {
        refused.push("modify finalizers".to_owned());
    }
    refused.extend(labels(node, way, (old, is_new), new, snapshot));
    // The control plane writes these, after it has checked the reports that they come from.
    let (before, after) = (&old.metadata.annotations, &mut new.metadata.annotations);
    let keys = take_back_entries(before, after, |key, _| is_in_domain(key, "fairlead.io"));
    refused.extend(keys.map(|keys| format!("modify annotations: {keys}")));
    if addresses_of(old) != addresses_of(new)
        && let Some(what) = address_fault(way, (old, is_new), new, snapshot)
    {
        let status = new.status.get_or_insert_default();
        status.addresses = old.status.as_ref().and_then(|old| old.addresses.clone());
        set_unready(old, status, &format!("the node is not allowed to {what}"));
        refused.push(what);
    }
    let sentence = |what| format!("node {node:?} is not allowed to {what}");
    refused.into_iter().map(sentence).collect()
}

fn spec(old: &Node, new: &mut Node, is_new: bool) -> Vec<&'static str> {
    let before = old.spec.clone().unwrap_or_default();
    let mut after: NodeSpec = new.spec.clone().unwrap_or_default();
    let mut refused = Vec::new();
    // Other nodes route these addresses to it.
    if take_back(&before.pod_cidrs, &mut after.pod_cidrs)
        | take_back(&before.pod_cidr, &mut after.pod_cidr)
    {
        refused.push("modify podCIDRs");
    }
    if !is_new && take_back(&before.taints, &mut after.taints) {
        refused.push("modify taints");
    }
    if before.unschedulable == Some(true)
        && take_back(&before.unschedulable, &mut after.unschedulable)
    {
        refused.push("uncordon itself");
    }
    if !refused.is_empty() {
        new.spec = Some(after);
    }
    refused
}

fn labels(
    node: &str,
    way: Way,
    (old, is_new): (&Node, bool),
    new: &mut Node,
    snapshot: &Snapshot,
) -> Option<String> {
    if old.metadata.labels == new.metadata.labels {
        return None;
    }
    let is_strict = is_strict(snapshot);
    let settings = Key::object(GROUP, "proxysettings", None, proxy_settings::NAME);
    let settings = decode(snapshot.get(&settings));
    let is_refused = |key: &str, value: Option<&str>| {
        let gives_tls_keys = settings["spec"]["nodeSelector"].get(key).is_some();
        is_restricted_label(key)
            // Pods and local volumes are tied to a node by this label.
            || (key == HOSTNAME && value != Some(node))
            // Agents of earlier releases could give their nodes a role.
            || (!is_own_label(key) && (is_strict || way == Way::Rest))
            || (gives_tls_keys && is_strict && !is_new)
    };
    let keys = take_back_entries(&old.metadata.labels, &mut new.metadata.labels, is_refused)?;
    let what = if is_new {
        "set the following"
    } else {
        "modify"
    };
    Some(format!(
        "{what} labels: {keys}; an administrator can set them with `kubectl label node`"
    ))
}

/// What is wrong with the changed addresses of a node. The publisher settles who has an address that two nodes report.
fn address_fault(
    way: Way,
    (old, is_new): (&Node, bool),
    new: &Node,
    snapshot: &Snapshot,
) -> Option<String> {
    // Only a session notes since when the node has an address.
    if way == Way::Rest && !is_new {
        return Some("modify status.addresses, which only its agent reports".to_owned());
    }
    let internal = addresses_of(new).iter();
    let internal = Vec::from_iter(internal.filter(|it| it.type_ == "InternalIP").flat_map(ip));
    let of_family = |is_ipv4| internal.iter().filter(|it| it.is_ipv4() == is_ipv4).count();
    if addresses_of(new).len() > ADDRESSES_MAX || of_family(true).max(of_family(false)) > 1 {
        return Some(format!(
            "have more than {ADDRESSES_MAX} addresses, or more than one InternalIP of a family"
        ));
    }
    let is_faulty = |it: &&NodeAddress| !is_well_formed(it) && !addresses_of(old).contains(it);
    if let Some(faulty) = addresses_of(new).iter().find(is_faulty) {
        let text = String::from_iter(faulty.address.chars().take(100));
        return Some(format!(
            "have the address {text:?}: it must be an IP address, or a DNS name if its type is for names"
        ));
    }
    let vpc = decode(snapshot.get(&Key::object(GROUP, "vpcs", None, DEFAULT_VPC)));
    let of_pods = texts_at(&vpc, "spec.cidrs.*");
    let prefix = Key::prefix("networking.k8s.io", "servicecidrs", None);
    let of_services = snapshot.range(&prefix, None);
    let of_services = of_services.flat_map(|it| texts_at(&decode(Some(it)), "spec.cidrs.*"));
    let of_services = Vec::from_iter(of_services);
    let of_nodes = node_ranges(snapshot);
    let added = addresses_of(new).iter();
    let added = added.filter(|it| !addresses_of(old).contains(it));
    added.flat_map(ip).find_map(|address| {
        let is_in = |ranges: &[String]| network::ranges(ranges).any(|it| it.contains(address));
        let vip = Key::raw(format!("{VIP_RECORDS}{address}"));
        let what = if is_in(&of_pods) {
            "lies in the pods' range"
        } else if is_in(&of_services) {
            "lies in a range of ClusterIPs"
        } else if !is_new && snapshot.get(&vip).is_some() && is_strict(snapshot) {
            // The Service would give it up.
            "is the VIP of a Service"
        } else if !of_nodes.is_empty() && !is_in(&of_nodes) {
            "is outside the annotation fairlead.io/node-ranges of kube-system"
        } else {
            return None;
        };
        Some(format!(
            "have the address {address}, which {what}: give the machine another address"
        ))
    })
}

/// Administrators' scripts put a node's addresses into command lines, and other text would pass the checks of ranges.
fn is_well_formed(address: &NodeAddress) -> bool {
    let may_be_name = !matches!(address.type_.as_str(), "InternalIP" | "ExternalIP");
    // Machines' names also come with capitals, underscores and a final dot.
    let text = address.address.as_str();
    let name = text.strip_suffix('.').unwrap_or(text);
    let name = name.to_ascii_lowercase().replace('_', "-");
    ip(address).is_some() || (may_be_name && names::dns_1123_subdomain(&name).is_none())
}

fn node_ranges(snapshot: &Snapshot) -> Vec<String> {
    let key = Key::object("", "namespaces", None, SETTINGS_NAMESPACE);
    let system = decode(snapshot.get(&key));
    let listed = system["metadata"]["annotations"][NODE_RANGES].as_str();
    let listed = listed.unwrap_or_default().split(',').map(str::trim);
    listed
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The other nodes do not know where such a node is, so it must not look healthy.
fn set_unready(old: &Node, status: &mut NodeStatus, message: &str) {
    let earlier = old.status.iter();
    let mut earlier = earlier.flat_map(|status| status.conditions.iter().flatten());
    let earlier = earlier.find(|it| it.type_ == "Ready" && it.status == "False");
    let mut conditions = status.conditions.iter_mut().flatten();
    if let Some(ready) = conditions.find(|it| it.type_ == "Ready") {
        "False".clone_into(&mut ready.status);
        ready.reason = Some(ADDRESS_REFUSED.to_owned());
        ready.message = Some(message.to_owned());
        if let Some(earlier) = earlier {
            let since = &earlier.last_transition_time;
            ready.last_transition_time.clone_from(since);
        }
    }
}

/// Whether the node is not ready because its reported addresses were taken back.
pub fn has_refused_address(node: &Node) -> bool {
    let statuses = node.status.iter();
    let mut conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.reason.as_deref() == Some(ADDRESS_REFUSED))
}

pub(super) fn addresses_of(node: &Node) -> &[NodeAddress] {
    let status = node.status.as_ref();
    let addresses = status.and_then(|status| status.addresses.as_deref());
    addresses.unwrap_or_default()
}

/// `None` for a host's name.
pub(super) fn ip(address: &NodeAddress) -> Option<IpAddr> {
    Some(address.address.parse::<IpAddr>().ok()?.to_canonical())
}

/// Restores a field, and returns whether it had changed. An absent field and an empty one are equal.
pub(super) fn take_back<T: Clone + Default + PartialEq>(
    old: &Option<T>,
    new: &mut Option<T>,
) -> bool {
    let empty = T::default();
    let has_changed = old.as_ref().unwrap_or(&empty) != new.as_ref().unwrap_or(&empty);
    if has_changed {
        new.clone_from(old);
    }
    has_changed
}

/// Restores the changed entries that are refused by their key and new value, and lists their keys.
fn take_back_entries(
    old: &Entries,
    new: &mut Entries,
    is_refused: impl Fn(&str, Option<&str>) -> bool,
) -> Option<String> {
    let value = |entries: &Entries, key: &str| entries.as_ref()?.get(key).cloned();
    let keys = old.iter().chain(new.iter()).flat_map(BTreeMap::keys);
    let mut keys: BTreeSet<String> = keys.cloned().collect();
    keys.retain(|key| {
        let now = value(new, key);
        now != value(old, key) && is_refused(key, now.as_deref())
    });
    for key in &keys {
        let entries = new.get_or_insert_default();
        match value(old, key) {
            Some(earlier) => entries.insert(key.clone(), earlier),
            None => entries.remove(key),
        };
    }
    new.take_if(|entries| entries.is_empty() && old.is_none());
    (!keys.is_empty()).then(|| Vec::from_iter(keys).join(", "))
}

/// Whether only nodes that an administrator has labelled may announce the pool's addresses.
pub fn has_restricted_announcers(pool: &AddressPool) -> bool {
    let is_restricted = |announcer: &Announcer| {
        announcer.node_selector.as_ref().is_some_and(|selector| {
            let labels = selector.match_labels.iter().flat_map(BTreeMap::keys);
            let terms = selector.match_expressions.iter().flatten();
            let terms = terms.filter(|term| matches!(term.operator.as_str(), "In" | "Exists"));
            let mut keys = labels.chain(terms.map(|term| &term.key));
            keys.any(|key| is_restricted_label(key))
        })
    };
    !pool.spec.announcers.is_empty() && pool.spec.announcers.iter().all(is_restricted)
}

fn is_own_label(key: &str) -> bool {
    OWN_LABELS.contains(&key)
        || OWN_DOMAINS.iter().any(|domain| is_in_domain(key, domain))
        || !(is_in_domain(key, "kubernetes.io") || is_in_domain(key, "k8s.io"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_an_ip_or_a_name_as_its_type_says() {
        for (kind, text, expected) in [
            ("InternalIP", "192.0.2.1", true),
            ("ExternalIP", "2001:db8::1", true),
            ("Hostname", "n1.example", true),
            ("Hostname", "WIN-7_a", true),
            ("InternalDNS", "ip-10-0-0-1.ec2.internal.", true),
            ("InternalDNS", ".", false),
            ("InternalIP", "n1.example", false),
            ("InternalIP", "192.0.2.1 -v", false),
            ("ExternalIP", "", false),
            ("Hostname", "n1 -v", false),
            ("InternalDNS", "-v", false),
        ] {
            let address = NodeAddress {
                address: text.to_owned(),
                type_: kind.to_owned(),
            };
            assert_eq!(is_well_formed(&address), expected, "{kind} {text}");
        }
    }

    #[test]
    fn node_sets_its_own_labels_and_those_of_other_domains() {
        for (key, expected) in [
            ("disk", true),
            ("example.com/rack", true),
            ("notkubernetes.io/a", true),
            ("kubernetes.io/hostname", true),
            ("a.node.kubernetes.io/b", true),
            ("node-role.kubernetes.io/control-plane", false),
            ("node-restriction.kubernetes.io/a", false),
            ("k8s.io/a", false),
        ] {
            assert_eq!(is_own_label(key), expected, "{key}");
        }
    }
}
