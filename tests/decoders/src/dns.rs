//! A pod's queries to its node's DNS.

use std::sync::LazyLock;

use fairlead_dns::{Changes, Zones};
use fairlead_proto_node::{
    ClusterDns, DataplaneState, DnsName, DnsNamespace, DnsPort, Parameters, Protocol,
};

use crate::{Outcome, Refusal};

/// The size that fits a datagram on every path.
const PAYLOAD_MAX: usize = 1232;

/// The Services `web` and `alias` in the namespace `shop`.
static ZONES: LazyLock<Zones> = LazyLock::new(|| {
    let named = |name: &str| DnsName {
        namespace: "shop".to_owned(),
        name: name.to_owned(),
        ..DnsName::default()
    };
    let web = DnsName {
        addresses: vec![vec![10, 96, 0, 7].into()],
        ports: vec![DnsPort {
            name: "http".to_owned(),
            protocol: Protocol::Tcp.into(),
            number: 80,
        }],
        ..named("web")
    };
    let alias = DnsName {
        external_name: "web.shop.svc.cluster.local".to_owned(),
        ..named("alias")
    };
    let mut state = DataplaneState {
        parameters: Some(Parameters {
            cluster_cidrs: vec!["10.244.0.0/16".to_owned()],
            dns: Some(ClusterDns {
                domain: "cluster.local".to_owned(),
                addresses: vec![vec![10, 96, 0, 10].into()],
                service_cidrs: vec!["10.96.0.0/12".to_owned()],
            }),
            ..Parameters::default()
        }),
        dns_namespaces: vec![DnsNamespace {
            vpc: 0,
            name: "shop".to_owned(),
        }],
        dns_names: vec![web, alias],
        ..DataplaneState::default()
    };
    let mut zones = Zones::default();
    zones.apply(&Changes::whole(&mut state)).unwrap();
    zones
});

/// The input is a datagram.
///
/// # Errors
/// The node sends nothing, asks others, or answers with an error.
pub fn dns_query(input: &[u8]) -> Outcome {
    let response = ZONES.respond(input);
    let response = response.ok_or_else(|| Refusal::new("it has no answer here"))?;
    assert!((12..=PAYLOAD_MAX).contains(&response.len()));
    assert_eq!(response[..2], input[..2]);
    // Two servers must not answer each other for ever.
    assert_eq!(ZONES.respond(&response), None);
    match response[3] & 0xf {
        0 => Ok(()),
        code => Err(Refusal::new(code)),
    }
}
