//! Resolves the VPC and subnet of a namespace, and the pods behind routes and floating IPs.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::{
    VpcId,
    network::{
        self, DEFAULT_VPC, FloatingIp, PodSelection, SUBNET_LABEL, Subnet, VPC_LABEL, VpcRoute, age,
    },
    selector::LabelSelector,
    tenancy::{self, TrustLevel},
};
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Pod;

use crate::{Cache, Object, ObjectName, pod_state};

/// The pod behind a FloatingIp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Floating {
    /// The pod's VPC, by name.
    pub vpc: String,
    /// The pod's address of the same family.
    pub pod_address: IpAddr,
    /// The pod's node.
    pub node: String,
}

/// Why an object waits: the reason of its condition, and a message that names the missing object.
pub type Awaited = (&'static str, String);

impl Cache {
    /// The VPC of this name, if it does not exist.
    pub fn awaited_vpc(&self, vpc: &str) -> Option<Awaited> {
        let is_missing = self.vpc_id(vpc).is_none();
        is_missing.then(|| ("NoVpc", format!("Vpc {vpc} does not exist")))
    }

    /// The VPC or the subnet that a namespace's pods wait for.
    pub fn awaited_network(&self, namespace: &str) -> Option<Awaited> {
        let vpc = self.vpc_name_of(namespace);
        if vpc == DEFAULT_VPC {
            return None;
        }
        self.awaited_vpc(vpc).or_else(|| {
            let message = match self.namespace_label(namespace, SUBNET_LABEL) {
                Some(subnet) => format!("Vpc {vpc} has no Subnet {subnet}"),
                None => format!("Vpc {vpc} has no Subnet"),
            };
            let is_missing = self.subnet_of(namespace).is_none();
            is_missing.then_some(("NoSubnet", message))
        })
    }

    /// The VPC, the gateway or the subnet that a route waits for. Until then it has no next hop.
    pub fn awaited_by_route(&self, route: &VpcRoute) -> Option<Awaited> {
        let (vpc, via) = (route.spec.vpc.as_str(), &route.spec.via);
        if let Some(awaited) = self.awaited_vpc(vpc) {
            return Some(awaited);
        }
        if !via.nat_gateway.is_empty() {
            let name = &via.nat_gateway;
            let gateway = self.nat_gateways.get(&ObjectName::cluster(name));
            let is_missing = gateway.is_none_or(|gateway| gateway.spec.vpc != vpc);
            return is_missing
                .then(|| ("NoGateway", format!("Vpc {vpc} has no NatGateway {name}")));
        }
        // The ranges of the default VPC never change, so admission has checked those.
        if vpc == DEFAULT_VPC || via.addresses.is_empty() {
            return None;
        }
        let ranges = self.ranges_of(vpc);
        let mut hops = network::addresses(&via.addresses);
        let stray = hops.find(|hop| !ranges.iter().any(|range| range.contains(*hop)))?;
        Some(("NoSubnet", format!("Vpc {vpc} has no Subnet with {stray}")))
    }

    /// The name of the VPC that a namespace belongs to.
    pub fn vpc_name_of(&self, namespace: &str) -> &str {
        self.namespace_label(namespace, VPC_LABEL)
            .unwrap_or(DEFAULT_VPC)
    }

    /// Which rules for tenants hold in a namespace.
    pub fn trust_level_of(&self, namespace: &str) -> TrustLevel {
        TrustLevel::by_labels(
            self.namespace_label(namespace, tenancy::TENANT),
            self.namespace_label(tenancy::SETTINGS_NAMESPACE, tenancy::SEPARATION),
        )
    }

    /// The id of a namespace's VPC. `None` while that VPC does not exist; the namespace's pods then have no network.
    pub fn vpc_of(&self, namespace: &str) -> Option<VpcId> {
        self.vpc_id(self.vpc_name_of(namespace))
    }

    /// The id of a VPC by its name.
    pub fn vpc_id(&self, name: &str) -> Option<VpcId> {
        if name == DEFAULT_VPC {
            return Some(VpcId(0));
        }
        let vpc = self.vpcs.get(&ObjectName::cluster(name))?;
        vpc.status.vni.map(VpcId)
    }

    /// The subnets of a VPC.
    pub fn subnets_in<'a>(&'a self, vpc: &'a str) -> impl Iterator<Item = &'a Arc<Subnet>> {
        self.subnets
            .iter()
            .filter(move |subnet| subnet.spec.vpc == vpc)
    }

    /// The subnet from which a namespace's pods get their addresses: the one that the namespace names, or else the
    /// oldest of its VPC. `None` if there is no subnet, and in the default VPC, where nodes have their own ranges.
    pub fn subnet_of(&self, namespace: &str) -> Option<&Arc<Subnet>> {
        let vpc = self.vpc_name_of(namespace);
        if vpc == DEFAULT_VPC {
            return None;
        }
        if let Some(name) = self.namespace_label(namespace, SUBNET_LABEL) {
            let named = self.subnets.get(&ObjectName::cluster(name));
            return named.filter(|subnet| subnet.spec.vpc == vpc);
        }
        self.subnets_in(vpc).min_by_key(|subnet| age(subnet))
    }

    /// The result of [`subnet_of`](Self::subnet_of) for every namespace that has a subnet. It reads each object
    /// once.
    pub fn subnets_by_namespace(&self) -> BTreeMap<String, String> {
        let mut oldest: HashMap<&str, &Arc<Subnet>> = HashMap::new();
        for subnet in self.subnets.iter() {
            let known = oldest.entry(&subnet.spec.vpc).or_insert(subnet);
            if age(subnet) < age(known) {
                *known = subnet;
            }
        }
        let all = self.namespaces.iter().map(|one| one.object_name().name);
        let found = all.filter_map(|namespace| {
            let subnet = match self.namespace_label(&namespace, SUBNET_LABEL) {
                Some(_) => self.subnet_of(&namespace)?,
                None => oldest.get(self.vpc_name_of(&namespace))?,
            };
            Some((namespace, subnet.object_name().name))
        });
        found.collect()
    }

    /// The ranges that the pods of a VPC have their addresses from.
    pub fn ranges_of(&self, vpc: &str) -> Vec<IpNetwork> {
        if vpc == DEFAULT_VPC {
            let vpc = self.vpcs.get(&ObjectName::cluster(vpc));
            let cidrs = vpc.map_or(&[][..], |vpc| &vpc.spec.cidrs);
            return network::ranges(cidrs).collect();
        }
        let subnets = self.subnets_in(vpc);
        subnets
            .flat_map(|subnet| network::ranges(&subnet.spec.cidrs))
            .collect()
    }

    /// A route's current next hops: the addresses that it names, or those of its ready pods.
    pub fn next_hops(&self, route: &VpcRoute) -> Vec<IpAddr> {
        let Ok(destination) = route.spec.destination.parse::<IpNetwork>() else {
            return Vec::new();
        };
        let mut hops: Vec<IpAddr> = match &route.spec.via.pods {
            Some(selection) => self.selected_addresses(&route.spec.vpc, selection),
            None => network::addresses(&route.spec.via.addresses).collect(),
        };
        hops.retain(|hop| hop.is_ipv4() == destination.is_ipv4());
        hops.sort_unstable();
        hops
    }

    fn selected_addresses(&self, vpc: &str, selection: &PodSelection) -> Vec<IpAddr> {
        let Ok(selector) = LabelSelector::from_object(&selection.selector) else {
            return Vec::new();
        };
        if self.vpc_name_of(&selection.namespace) != vpc {
            return Vec::new();
        }
        let nothing = BTreeMap::new();
        self.pods
            .in_namespace(&selection.namespace)
            .filter(|pod| selector.matches(pod.metadata.labels.as_ref().unwrap_or(&nothing)))
            .filter(|pod| is_ready(pod) && has_own_address(pod))
            .flat_map(|pod| pod_addresses(pod))
            .collect()
    }

    /// The pod behind a FloatingIp; `None` while that pod has no address.
    pub fn floating(&self, floating: &FloatingIp) -> Option<Floating> {
        let address: IpAddr = floating.spec.address.parse().ok()?;
        let reference = &floating.spec.pod;
        let name = ObjectName::new(&reference.namespace, &reference.name);
        let pod = self.pods.get(&name).filter(|pod| has_own_address(pod))?;
        let node = pod.spec.as_ref()?.node_name.clone()?;
        let mut addresses = pod_addresses(pod).into_iter();
        Some(Floating {
            vpc: self.vpc_name_of(&name.namespace).to_owned(),
            pod_address: addresses.find(|own| own.is_ipv4() == address.is_ipv4())?,
            node,
        })
    }

    fn namespace_label(&self, namespace: &str, label: &str) -> Option<&str> {
        let namespace = self.namespaces.get(&ObjectName::cluster(namespace))?;
        let value = namespace.metadata.labels.as_ref()?.get(label)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }
}

/// The addresses that a pod's node reported, but only the first of each family. No agent gives a pod more, and each
/// would take space in the maps of all nodes.
pub fn pod_addresses(pod: &Pod) -> Vec<IpAddr> {
    let status = pod.status.as_ref();
    let listed = status.and_then(|status| status.pod_ips.as_deref());
    let listed = listed.unwrap_or_default().iter();
    let mut parsed = listed.filter_map(|one| one.ip.parse::<IpAddr>().ok());
    let Some(first) = parsed.next() else {
        return Vec::new();
    };
    let other = parsed.find(|address| address.is_ipv4() != first.is_ipv4());
    [first].into_iter().chain(other).collect()
}

/// The addresses that are a pod's now. Its node has freed those of a pod that has ended.
pub fn held_addresses(pod: &Pod) -> Vec<IpAddr> {
    if pod_state::has_ended(pod) {
        return Vec::new();
    }
    let mut held = pod_addresses(pod);
    if held.is_empty() {
        let first = pod.status.as_ref().and_then(|it| it.pod_ip.as_deref());
        held.extend(first.and_then(|text| text.parse::<IpAddr>().ok()));
    }
    held
}

/// Whether a pod has a network of its own, not its node's.
pub fn has_own_address(pod: &Pod) -> bool {
    let spec = pod.spec.as_ref();
    spec.and_then(|spec| spec.host_network) != Some(true)
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref());
    let mut conditions = conditions.unwrap_or_default().iter();
    !pod.is_terminating()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::Table;

    fn set<K: Object>(table: &mut Table<K>, value: Value) {
        let object: K = serde_json::from_value(value).unwrap();
        table.set(object.object_name(), Some(Arc::new(object)));
    }

    #[test]
    fn pod_has_one_address_of_each_family() {
        for (reported, expected) in [
            ("", ""),
            ("10.0.0.2 10.0.0.3", "10.0.0.2"),
            ("fd00::2 fd00::3 10.0.0.2 10.0.0.3", "fd00::2 10.0.0.2"),
        ] {
            let listed = Vec::from_iter(reported.split_whitespace().map(|ip| json!({"ip": ip})));
            let pod = json!({"metadata": {}, "status": {"podIPs": listed}});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            let found = Vec::from_iter(pod_addresses(&pod).iter().map(ToString::to_string));
            assert_eq!(found.join(" "), expected);
        }
    }

    #[test]
    fn namespace_is_where_its_labels_say() {
        let mut cache = Cache::default();
        for (name, labels) in [
            ("web", json!({})),
            ("shop", json!({VPC_LABEL: "shop"})),
            ("db", json!({VPC_LABEL: "shop", SUBNET_LABEL: "db"})),
            ("lost", json!({VPC_LABEL: "gone"})),
            ("stray", json!({VPC_LABEL: "shop", SUBNET_LABEL: "bank"})),
        ] {
            let metadata = json!({"name": name, "labels": labels});
            set(&mut cache.namespaces, json!({"metadata": metadata}));
        }
        let vpc = json!({"metadata": {"name": "shop"}, "status": {"vni": 7}});
        set(&mut cache.vpcs, vpc);
        for (name, vpc, created) in [
            ("db", "shop", "2026-01-02T00:00:00Z"),
            ("front", "shop", "2026-01-01T00:00:00Z"),
            ("bank", "bank", "2026-01-01T00:00:00Z"),
        ] {
            let metadata = json!({"name": name, "creationTimestamp": created});
            set(
                &mut cache.subnets,
                json!({"metadata": metadata, "spec": {"vpc": vpc}}),
            );
        }
        for (namespace, vpc, subnet) in [
            ("web", Some(0), None),
            ("unknown", Some(0), None),
            ("shop", Some(7), Some("front")),
            ("db", Some(7), Some("db")),
            ("lost", None, None),
            ("stray", Some(7), None),
        ] {
            assert_eq!(cache.vpc_of(namespace), vpc.map(VpcId), "{namespace}");
            let found = cache.subnet_of(namespace);
            let found = found.map(|subnet| subnet.object_name().name);
            assert_eq!(found.as_deref(), subnet, "{namespace}");
            let all = cache.subnets_by_namespace();
            assert_eq!(
                all.get(namespace).map(String::as_str),
                subnet,
                "{namespace}"
            );
        }
        assert_eq!(cache.subnets_in("shop").count(), 2);
        for (namespace, awaited) in [
            ("web", None),
            ("shop", None),
            ("lost", Some("Vpc gone does not exist")),
            ("stray", Some("Vpc shop has no Subnet bank")),
        ] {
            let message = cache.awaited_network(namespace).map(|it| it.1);
            assert_eq!(message.as_deref(), awaited);
        }
    }

    #[test]
    fn routes_and_addresses_mean_pods_that_have_some() {
        let mut cache = Cache::default();
        let labels = json!({VPC_LABEL: "shop"});
        let namespace = json!({"metadata": {"name": "shop", "labels": labels}});
        set(&mut cache.namespaces, namespace);
        for (name, ready, host_network, addresses) in [
            ("a", "True", false, vec!["10.0.0.2", "fd00::2"]),
            ("b", "False", false, vec!["10.0.0.3"]),
            ("c", "True", true, vec!["198.18.0.1"]),
            ("d", "True", false, vec![]),
        ] {
            let addresses: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            set(
                &mut cache.pods,
                json!({
                    "metadata": {"name": name, "namespace": "shop", "labels": {"app": "vpn"}},
                    "spec": {"nodeName": "n1", "hostNetwork": host_network, "containers": []},
                    "status": {"podIPs": addresses, "conditions": [{"type": "Ready", "status": ready}]},
                }),
            );
        }
        let hops = |vpc: &str, destination: &str, via: Value| {
            let spec = json!({"vpc": vpc, "destination": destination, "via": via});
            let route = json!({"metadata": {"name": "r"}, "spec": spec});
            let hops = cache.next_hops(&serde_json::from_value(route).unwrap());
            hops.iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let selector = json!({"matchLabels": {"app": "vpn"}});
        let pods = json!({"pods": {"namespace": "shop", "selector": selector}});
        assert_eq!(hops("shop", "0.0.0.0/0", pods.clone()), "10.0.0.2");
        assert_eq!(hops("shop", "::/0", pods.clone()), "fd00::2");
        assert_eq!(hops("bank", "0.0.0.0/0", pods), "");
        let named = json!({"addresses": ["10.0.0.9", "10.0.0.8"]});
        assert_eq!(hops("shop", "0.0.0.0/0", named), "10.0.0.8 10.0.0.9");

        for (pod, address, expected) in [
            ("a", "203.0.113.7", Some("10.0.0.2")),
            ("a", "2001:db8::7", Some("fd00::2")),
            ("c", "203.0.113.7", None),
            ("d", "203.0.113.7", None),
            ("e", "203.0.113.7", None),
        ] {
            let spec = json!({"address": address, "pod": {"namespace": "shop", "name": pod}});
            let floating = json!({"metadata": {"name": "f"}, "spec": spec});
            let found = cache.floating(&serde_json::from_value(floating).unwrap());
            let found = found.map(|one| (one.vpc, one.node, one.pod_address.to_string()));
            let expected = expected.map(|at| ("shop".to_owned(), "n1".to_owned(), at.to_owned()));
            assert_eq!(found, expected, "{pod} {address}");
        }
    }
}
