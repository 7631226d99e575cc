//! VPCs, routes, NAT gateways and floating IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bytes::Bytes;
use fairlead_proto_node as proto;
use fairlead_types::{NodeName, VpcId};
use ipnetwork::IpNetwork;

use super::field::{Invalid, address, invalid, network, vpc};

/// A tenant's network, or the default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vpc {
    /// The name shown to users.
    pub name: String,
    /// Whether its pods reach the outside with their node's address as the source.
    pub masquerade: bool,
    /// External destinations that are exempt from masquerading.
    pub unmasqueraded: BTreeSet<IpNetwork>,
}

/// The route for one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The route's target.
    pub target: RouteTarget,
    /// The object that created the route, as shown to users: "subnet/web".
    pub origin: String,
}

/// The target of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteTarget {
    /// To the pods of a node.
    Node(NodeName),
    /// To a peered VPC, whose routes then apply.
    Peer(VpcId),
    /// Through one of these next hops, which keep the control plane's order.
    NextHops(Vec<IpAddr>),
    /// To the outside, through the NAT gateway with this name.
    NatGateway(String),
    /// Packets are dropped.
    Blackhole,
}

/// A NAT gateway: the source addresses with which a VPC's pods reach the outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatGateway {
    /// The VPC that it serves.
    pub vpc: VpcId,
    /// The node that translates, if one is assigned.
    pub node: Option<NodeName>,
    /// The external source addresses, in the control plane's order.
    pub addresses: Vec<IpAddr>,
}

/// The pod that a floating IP maps to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingIp {
    /// The pod's VPC.
    pub vpc: VpcId,
    /// The pod's own address.
    pub pod: IpAddr,
    /// The pod's node.
    pub node: NodeName,
}

impl Vpc {
    pub(super) fn check(at: &str, sent: &proto::Vpc) -> Result<Self, Invalid> {
        let mut unmasqueraded = BTreeSet::new();
        for (index, text) in sent.unmasqueraded_cidrs.iter().enumerate() {
            let field = format!("{at}.unmasqueraded_cidrs[{index}]");
            unmasqueraded.insert(network(&field, text)?);
        }
        Ok(Self {
            name: sent.name.clone(),
            masquerade: sent.masquerade,
            unmasqueraded,
        })
    }
}

impl Route {
    pub(super) fn check(at: &str, sent: &proto::Route) -> Result<Self, Invalid> {
        let mut targets = Vec::new();
        if !sent.node.is_empty() {
            targets.push(RouteTarget::Node(NodeName::new(&sent.node)));
        }
        if let Some(peer) = sent.peer_vpc {
            targets.push(RouteTarget::Peer(vpc(&format!("{at}.peer"), peer)?));
        }
        if !sent.next_hops.is_empty() {
            targets.push(RouteTarget::NextHops(addresses(
                &format!("{at}.next_hops"),
                &sent.next_hops,
            )?));
        }
        if !sent.nat_gateway.is_empty() {
            targets.push(RouteTarget::NatGateway(sent.nat_gateway.clone()));
        }
        if sent.blackhole {
            targets.push(RouteTarget::Blackhole);
        }
        let target = targets.pop();
        match target.filter(|_| targets.is_empty()) {
            Some(target) => Ok(Self {
                target,
                origin: sent.origin.clone(),
            }),
            None => Err(invalid(
                at,
                "has to name one of a node, a peer VPC, next hops, a NAT gateway and a blackhole",
            )),
        }
    }
}

impl NatGateway {
    pub(super) fn check(at: &str, sent: &proto::NatGateway) -> Result<Self, Invalid> {
        Ok(Self {
            vpc: vpc(at, sent.vpc)?,
            node: (!sent.node.is_empty()).then(|| NodeName::new(&sent.node)),
            addresses: addresses(&format!("{at}.addresses"), &sent.addresses)?,
        })
    }
}

impl FloatingIp {
    pub(super) fn check(at: &str, sent: &proto::FloatingIp) -> Result<Self, Invalid> {
        let pod = address(&format!("{at}.pod"), &sent.pod_address)?;
        if sent.pod_address.len() != sent.address.len() {
            let problem = format!("{pod} is of another family");
            return Err(invalid(&format!("{at}.pod_address"), problem));
        }
        Ok(Self {
            vpc: vpc(at, sent.vpc)?,
            pod,
            node: NodeName::new(&sent.node),
        })
    }
}

fn addresses(at: &str, list: &[Bytes]) -> Result<Vec<IpAddr>, Invalid> {
    let checked = list.iter().enumerate();
    checked
        .map(|(index, bytes)| address(&format!("{at}[{index}]"), bytes))
        .collect()
}
