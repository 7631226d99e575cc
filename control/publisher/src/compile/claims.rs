//! Decides which Service gets a frontend that several claim. Agents refuse a state in which a ClusterIP's port is
//! given twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use fairlead_objects::{Object, ObjectName, api_address};
use fairlead_proto_node::{self as node, FrontendScope};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;

use super::ports::allocated_vips;
use crate::rejected::Problem;

/// A frontend's VPC, address, protocol and port.
pub(super) type ClaimKey = (u32, IpAddr, i32, u32);

/// How a Service came by an address, the strongest right first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    ClusterIp,
    /// The Service is that of the API's address.
    Api,
    Vip,
    ExternalIp,
}

/// The least rank wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    origin: Origin,
    created: Option<Timestamp>,
    /// Decides between Services that were created in the same second.
    port_id: u32,
}

impl Rank {
    const FIRST: Self = Self {
        origin: Origin::ClusterIp,
        created: None,
        port_id: 0,
    };
}

/// The claims of all Services.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<(ClaimKey, Rank), ObjectName>);

impl Claims {
    /// Adds the claims of a Service's ports, and adds their keys to `touched`.
    pub(super) fn insert(
        &mut self,
        service: &Service,
        ports: &[Arc<node::Service>],
        touched: &mut BTreeSet<ClaimKey>,
    ) {
        let claimant = Claimant::new(service);
        for claim in claimant.claims(ports) {
            touched.insert(claim.0);
            self.0.insert(claim, service.object_name());
        }
    }

    /// Reverses [`insert`](Self::insert).
    pub(super) fn remove(
        &mut self,
        service: &Service,
        ports: &[Arc<node::Service>],
        touched: &mut BTreeSet<ClaimKey>,
    ) {
        let claimant = Claimant::new(service);
        for claim in claimant.claims(ports) {
            touched.insert(claim.0);
            self.0.remove(&claim);
        }
    }

    /// The Services that claim `claim_key`, its owner first.
    pub(super) fn claimants(&self, claim_key: ClaimKey) -> impl Iterator<Item = &ObjectName> {
        self.at(claim_key).map(|(_, name)| name)
    }

    /// Returns `ports` with only the frontends that they own, and describes the first frontend that they lose.
    pub(super) fn grant(
        &self,
        service: &Service,
        ports: &[Arc<node::Service>],
    ) -> (Vec<Arc<node::Service>>, Option<Problem>) {
        let claimant = Claimant::new(service);
        let (mut granted, mut problem) = (Vec::new(), None);
        for port in ports {
            let mut is_owned = |frontend: &node::Frontend| {
                let (claim_key, rank) = claimant.claim(port, frontend);
                let Some((first, owner)) =
                    self.at(claim_key).next().filter(|(first, _)| *first < rank)
                else {
                    return true;
                };
                problem.get_or_insert_with(|| in_use(port, claim_key, first.origin, owner));
                false
            };
            if port.frontends.iter().all(&mut is_owned) {
                granted.push(Arc::clone(port));
                continue;
            }
            let mut rest = node::Service::clone(port);
            rest.frontends.retain(is_owned);
            // Without a frontend, a port would claim its node port in both families, one of them its sibling's.
            if !rest.frontends.is_empty() {
                granted.push(Arc::new(rest));
            }
        }
        (granted, problem)
    }

    fn at(&self, claim_key: ClaimKey) -> impl Iterator<Item = (Rank, &ObjectName)> {
        let claims = self.0.range((claim_key, Rank::FIRST)..);
        claims
            .take_while(move |((at, _), _)| *at == claim_key)
            .map(|((_, rank), name)| (*rank, name))
    }
}

/// What ranks the claims of one Service.
struct Claimant {
    created: Option<Timestamp>,
    vips: BTreeSet<IpAddr>,
    is_api: bool,
}

impl Claimant {
    fn new(service: &Service) -> Self {
        let created = service.metadata.creation_timestamp.as_ref();
        Self {
            created: created.map(|time| time.0),
            vips: allocated_vips(service).collect(),
            is_api: service.object_name() == api_address::name(),
        }
    }

    fn claims(&self, ports: &[Arc<node::Service>]) -> impl Iterator<Item = (ClaimKey, Rank)> {
        ports.iter().flat_map(move |port| {
            let frontends = port.frontends.iter();
            frontends.map(move |frontend| self.claim(port, frontend))
        })
    }

    fn claim(&self, port: &node::Service, frontend: &node::Frontend) -> (ClaimKey, Rank) {
        let octets = &frontend.address[..];
        let address = <[u8; 4]>::try_from(octets)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
            .expect("frontends are compiled from addresses");
        let origin = match frontend.scope() {
            FrontendScope::Cluster | FrontendScope::Unspecified => Origin::ClusterIp,
            FrontendScope::External if self.is_api => Origin::Api,
            FrontendScope::External if self.vips.contains(&address) => Origin::Vip,
            FrontendScope::External => Origin::ExternalIp,
        };
        let rank = Rank {
            origin,
            created: self.created,
            port_id: port.id,
        };
        let address = address.to_canonical();
        ((frontend.vpc, address, port.protocol, frontend.port), rank)
    }
}

fn in_use(
    port: &node::Service,
    claim_key: ClaimKey,
    origin: Origin,
    owner: &ObjectName,
) -> Problem {
    let (_, address, _, number) = claim_key;
    let frontend = SocketAddr::new(address, u16::try_from(number).unwrap_or_default());
    let protocol = port
        .protocol()
        .as_str_name()
        .trim_start_matches("PROTOCOL_");
    let origin = match origin {
        Origin::ClusterIp => "ClusterIP",
        Origin::Vip => "load balancer address",
        Origin::Api | Origin::ExternalIp => "external IP",
    };
    Problem {
        reason: "AddressInUse",
        message: format!(
            "{frontend}/{protocol} is not served, because Service {owner} uses it with its {origin}: give another \
             address or port"
        ),
    }
}
