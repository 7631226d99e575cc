//! The objects that nodes do not get, or get only in part, because agents could not use them.

mod report;

use std::{collections::BTreeMap, net::IpAddr};

use fairlead_api::network;
use fairlead_objects::{About, Cache, Object, ObjectName, Table, pod_addresses};
use fairlead_proto_proxy::Origin;
use imbl::OrdMap;

pub(crate) use self::report::{Reporter, Topic};
use crate::addresses::is_usable;

/// Why an object, or a part of it, is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The reason of the event and of the condition.
    pub(crate) reason: &'static str,
    /// What is wrong, and what to do about it.
    pub(crate) message: String,
}

/// One problem per object. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rejected(OrdMap<(&'static str, ObjectName), (About, Problem)>);

impl Rejected {
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Records an object's problem, or that it has none.
    pub(crate) fn set<K: Object>(&mut self, object: &K, problem: Option<Problem>) {
        let key = (K::KIND, object.object_name());
        match problem {
            Some(problem) => drop(self.0.insert(key, (About::object(object), problem))),
            None => drop(self.0.remove(&key)),
        }
    }

    /// Forgets the problem of an object that is gone.
    pub(crate) fn remove<K: Object>(&mut self, name: &ObjectName) {
        self.0.remove(&(K::KIND, name.clone()));
    }

    /// Forgets the problems of all objects of a kind.
    pub(crate) fn clear<K: Object>(&mut self) {
        for name in self.clone().of_kind::<K>().keys() {
            self.remove::<K>(name);
        }
    }

    /// The problems of one kind's objects.
    pub(crate) fn of_kind<K: Object>(&self) -> BTreeMap<&ObjectName, &Problem> {
        let all = self.0.range((K::KIND, ObjectName::cluster(""))..);
        all.take_while(|((kind, _), _)| *kind == K::KIND)
            .map(|((_, name), (_, problem))| (name, problem))
            .collect()
    }

    /// The same, with the objects' uids.
    pub(crate) fn with_uids<K: Object>(&self) -> Vec<(&ObjectName, &str, &Problem)> {
        let all = self.0.range((K::KIND, ObjectName::cluster(""))..);
        all.take_while(|((kind, _), _)| *kind == K::KIND)
            .map(|((_, name), (about, problem))| (name, about.uid.as_str(), problem))
            .collect()
    }

    /// Checks the addresses of the pods and network objects that changed since `before`. The compilers of these kinds
    /// skip unusable addresses without a word.
    pub(crate) fn check_addresses(&mut self, before: &Cache, now: &Cache) {
        self.check(&before.pods, &now.pods, |pod| {
            first_unusable("status.podIPs", pod_addresses(pod))
        });
        self.check(&before.vpc_routes, &now.vpc_routes, |route| {
            let hops = network::addresses(&route.spec.via.addresses);
            first_unusable("spec.via.addresses", hops)
        });
        self.check(&before.nat_gateways, &now.nat_gateways, |gateway| {
            first_unusable(
                "spec.addresses",
                network::addresses(&gateway.spec.addresses),
            )
        });
        self.check(&before.floating_ips, &now.floating_ips, |floating| {
            first_unusable("spec.address", floating.spec.address.parse().ok())
        });
    }

    /// Records the Ingresses and routes whose pods are in a VPC without [connectors](crate::connectors), and
    /// forgets all others.
    pub(crate) fn set_without_connectors(&mut self, cache: &Cache, origins: &[&Origin]) {
        self.set_kind_without_connectors(&cache.ingresses, origins);
        self.set_kind_without_connectors(&cache.http_routes, origins);
        self.set_kind_without_connectors(&cache.grpc_routes, origins);
        self.set_kind_without_connectors(&cache.tls_routes, origins);
        self.set_kind_without_connectors(&cache.tcp_routes, origins);
    }

    fn set_kind_without_connectors<K: Object>(&mut self, table: &Table<K>, origins: &[&Origin]) {
        const MESSAGE: &str = "the proxies cannot reach its pods' VPC, because they have too many VPC connectors: select fewer \
            nodes in the ProxySettings, or serve fewer VPCs";
        self.clear::<K>();
        for origin in origins.iter().filter(|origin| origin.kind == K::KIND) {
            if let Some(object) = table.get(&ObjectName::new(&origin.namespace, &origin.name)) {
                let (reason, message) = ("TooManyLegs", MESSAGE.to_owned());
                self.set(&**object, Some(Problem { reason, message }));
            }
        }
    }

    fn check<K: Object>(
        &mut self,
        before: &Table<K>,
        now: &Table<K>,
        problem: impl Fn(&K) -> Option<Problem>,
    ) {
        for (name, _, object) in now.since(before) {
            match object {
                Some(object) => self.set(&**object, problem(object)),
                None => self.remove::<K>(name),
            }
        }
    }
}

/// Describes the first of `addresses` that is not usable. `field` names their path in the object.
pub(crate) fn first_unusable(
    field: &str,
    addresses: impl IntoIterator<Item = IpAddr>,
) -> Option<Problem> {
    let address = addresses.into_iter().find(|address| !is_usable(address))?;
    Some(Problem {
        reason: "UnusableAddress",
        message: format!("{field}: {address} is not the address of a host: give a unicast address"),
    })
}
