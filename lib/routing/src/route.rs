//! A route in the form that requests use.

use std::{net::IpAddr, sync::Arc};

use fairlead_proto_proxy::{self as proto, Origin, Retry, Timeouts};
use http::StatusCode;

use crate::{
    Affinity, Counters, Few, Filters, Guards, Target,
    rule::Rule,
    unusable::{self, Unusable},
};

/// One rule of an Ingress or of a Gateway's route.
///
/// Every request reads the fields up to `retry`. In this order, they share few cache lines.
#[repr(C)]
pub struct Route {
    pub(crate) rules: Few<Rule>,
    /// The proxy's own response to every request. It is 500 if a guard or a filter is unusable.
    pub status: Option<StatusCode>,
    /// Whether all its requests are gRPC.
    pub grpc: bool,
    /// Its guards, unless it has none.
    pub guards: Option<Box<Guards>>,
    /// Its filters, unless it has none.
    pub filters: Option<Box<Filters>>,
    /// The targets whose weight is above 0.
    pub targets: Few<Target>,
    /// As sent: a 0 stands for the default.
    pub timeouts: Timeouts,
    /// The cookie that names a client's endpoint.
    pub affinity: Option<Box<Affinity>>,
    /// Its requests so far.
    pub counters: Arc<Counters>,
    /// As sent.
    pub retry: Option<Retry>,
    /// Its item's key.
    pub key: Arc<str>,
    /// The object that it comes from.
    pub origin: Origin,
    /// Sites' keys with host names, each pair once.
    pub(crate) site_hosts: Vec<(String, String)>,
    /// The item, to recognise it when it comes again. Decoded, it would take ten times the memory.
    pub(crate) encoded: Box<[u8]>,
    created: i64,
    position: u32,
}

impl Route {
    /// Also returns what was unusable. A match with such a part is left out.
    pub(crate) fn new(
        key: Arc<str>,
        spec: &proto::Route,
        encoded: Box<[u8]>,
        counters: Arc<Counters>,
    ) -> (Self, Vec<Unusable>) {
        let mut faults = Vec::new();
        let any = [proto::Match::default()];
        let matches = match &spec.matches[..] {
            [] => &any,
            matches => matches,
        };
        let rules = (matches.iter().enumerate()).filter_map(|(at, one)| {
            Rule::new(at, one, spec.is_metered)
                .map_err(|f| faults.push(f))
                .ok()
        });
        let mut route = Self {
            key,
            origin: spec.origin.clone().unwrap_or_default(),
            status: None,
            guards: None,
            filters: None,
            targets: Few::new(),
            timeouts: spec.timeouts.unwrap_or_default(),
            retry: spec.retry.clone(),
            affinity: None,
            grpc: spec.grpc,
            counters,
            rules: rules.collect(),
            site_hosts: site_hosts(&spec.attachments),
            encoded,
            created: spec.created,
            position: spec.position,
        };
        route.rules.shrink_to_fit();
        if let Err(fault) = route.take_actions(spec, &mut faults) {
            route.status = Some(StatusCode::INTERNAL_SERVER_ERROR);
            route.targets.clear();
            faults.insert(0, fault);
        }
        (route, faults)
    }

    /// Chooses by weight. `random` is called only if there is a choice.
    pub fn target(&self, random: impl FnOnce() -> u64) -> Option<&Target> {
        let [_, .., last] = &self.targets[..] else {
            return self.targets.first();
        };
        let point = random() % last.weights_so_far;
        self.targets.iter().find(|t| point < t.weights_so_far)
    }

    /// Whether the route's networks admit a client at `address`.
    pub fn admits(&self, address: IpAddr) -> bool {
        self.guards.as_ref().is_none_or(|g| g.admits(address))
    }

    /// The lowest wins among equally specific matches.
    pub(crate) fn seniority(&self) -> (i64, &str, &str, u32, &str) {
        let Origin {
            namespace, name, ..
        } = &self.origin;
        (self.created, namespace, name, self.position, &self.key)
    }

    /// Whether this route might refuse a client that `other` admits.
    pub(crate) fn is_closed_to_clients_of(&self, other: &Self) -> bool {
        self.is_restricted()
            && (self.status, self.restriction()) != (other.status, other.restriction())
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.status.is_some() || self.restriction().is_some()
    }

    fn restriction(&self) -> Option<&[u8]> {
        self.guards.as_ref()?.restriction.as_deref()
    }

    fn take_actions(
        &mut self,
        spec: &proto::Route,
        faults: &mut Vec<Unusable>,
    ) -> Result<(), Unusable> {
        self.status = unusable::status(spec.status)?.filter(|_| !spec.is_status_for_older);
        if let Some(guards) = spec.guards.as_ref().filter(|g| **g != Default::default()) {
            self.guards = Some(Box::new(Guards::new(guards, &self.origin, faults)?));
        }
        self.filters = Filters::new(spec.filters.as_ref())?;
        if let Some(affinity) = &spec.affinity {
            self.affinity = Some(Box::new(Affinity::new(affinity)?));
        }
        let mut weights_so_far = 0;
        self.targets.reserve_exact(spec.targets.len());
        for target in spec.targets.iter().filter(|target| target.weight > 0) {
            weights_so_far += u64::from(target.weight);
            self.targets.push(Target {
                upstream: target.upstream.clone(),
                filters: Filters::new(target.filters.as_ref())?,
                weights_so_far,
            });
        }
        Ok(())
    }
}

fn site_hosts(attachments: &[proto::Attachment]) -> Vec<(String, String)> {
    let mut site_hosts = Vec::with_capacity(attachments.len());
    for proto::Attachment { site, hostnames } in attachments {
        if hostnames.is_empty() {
            site_hosts.push((site.clone(), String::new()));
        }
        site_hosts.extend(hostnames.iter().map(|name| (site.clone(), name.clone())));
    }
    site_hosts.sort_unstable();
    site_hosts.dedup();
    site_hosts
}
