//! Keeps the members that serve in the EndpointSlice of the [API's address](fairlead_objects::api_address).
//!
//! The leader asks the members, so that nodes need no health checks, whose number would grow with the cluster. This is
//! no [`Controller`](crate::controller::Controller), because no webhook may block the way to the API.

use std::{net::IpAddr, time::Duration};

use fairlead_objects::{Object, api_address};
use fairlead_store::{NamedMember, Reply};
use fairlead_writer::WriteError;
use k8s_openapi::{
    api::{
        core::v1::{Service, ServicePort},
        discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice},
    },
    apimachinery::pkg::{
        apis::meta::v1::{ObjectMeta, OwnerReference},
        util::intstr::IntOrString,
    },
};
use tracing::info;

use crate::{bootstrap::host, controller::Context, endpoints::SERVICE_LABEL};

const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Runs for as long as this member leads. The garbage collector removes the slice of a deleted Service.
pub(crate) async fn run(context: Context) {
    loop {
        let service = context.cache().services.get(&api_address::name()).cloned();
        if let Some(service) = service
            && let Err(cause) = ensure(&context, &service).await
        {
            info!(%cause, "the members at the API's address are not current; trying again");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn ensure(context: &Context, service: &Service) -> Result<(), WriteError> {
    let wanted = slice(service, &context.writer.store().survey().await);
    let restore = |stored: &mut EndpointSlice, wanted: &EndpointSlice| {
        let (metadata, wanted) = (&mut stored.metadata, wanted.clone());
        metadata.labels = wanted.metadata.labels;
        metadata.owner_references = wanted.metadata.owner_references;
        stored.address_type = wanted.address_type;
        stored.endpoints = wanted.endpoints;
        stored.ports = wanted.ports;
    };
    context.writer.ensure(&wanted, restore).await.map(drop)
}

fn slice(service: &Service, survey: &[(NamedMember, Reply)]) -> EndpointSlice {
    let addresses = api_address::of(service);
    let is_v6 = addresses.first().is_some_and(IpAddr::is_ipv6);
    let endpoints = survey.iter().filter_map(|(named, reply)| {
        let address = host(&named.member.endpoint)?;
        // A member that stops still answers the requests under way, so its connections must stay.
        let is_stopping = matches!(reply, Reply::Described(it) if it.is_stopping);
        let is_listed = named.member.voter && (reply.is_serving() || is_stopping);
        (is_listed && address.is_ipv6() == is_v6).then(|| Endpoint {
            addresses: vec![address.to_string()],
            conditions: Some(EndpointConditions {
                ready: Some(!is_stopping),
                serving: Some(true),
                terminating: Some(is_stopping),
            }),
            ..Endpoint::default()
        })
    });
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Service".to_owned(),
        name: api_address::NAME.to_owned(),
        uid: service.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let specs = service.spec.iter();
    let ports = specs.flat_map(|spec| spec.ports.iter().flatten());
    EndpointSlice {
        metadata: ObjectMeta {
            namespace: Some(api_address::NAMESPACE.to_owned()),
            name: Some(api_address::NAME.to_owned()),
            labels: Some([(SERVICE_LABEL.to_owned(), api_address::NAME.to_owned())].into()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        address_type: if is_v6 { "IPv6" } else { "IPv4" }.to_owned(),
        endpoints: Some(endpoints.collect()),
        ports: Some(ports.map(target).collect()),
    }
}

fn target(port: &ServicePort) -> EndpointPort {
    EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(match port.target_port {
            Some(IntOrString::Int(number)) => number,
            Some(IntOrString::String(_)) | None => port.port,
        }),
        protocol: port.protocol.clone(),
        app_protocol: None,
    }
}

#[cfg(test)]
mod tests {
    use fairlead_store::{Description, Member, MemberId};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_voters_with_a_quorum_get_new_connections() {
        let service = json!({"spec": {
            "externalIPs": ["192.0.2.10"],
            "ports": [{"name": "https", "port": 443, "targetPort": 6443}],
        }});
        let service = serde_json::from_value(service).unwrap();
        let says = |is_cut_off, is_stopping| {
            Reply::Described(Description {
                version: String::new(),
                is_leader: false,
                is_cut_off,
                is_stopping,
                applied: 0,
                size_bytes: 0,
            })
        };
        // The last column: whether it is ready, if it is listed.
        for (host, voter, reply, expected) in [
            ("192.0.2.11", true, says(false, false), Some(true)),
            ("192.0.2.11", true, says(false, true), Some(false)),
            ("192.0.2.11", true, says(true, false), None),
            ("192.0.2.11", true, Reply::Silent, None),
            ("192.0.2.11", false, says(false, false), None),
            ("[2001:db8::11]", true, says(false, false), None),
        ] {
            let member = Member {
                id: MemberId(1),
                endpoint: format!("https://{host}:6445"),
                voter,
            };
            let name = "a".to_owned();
            let survey = [(NamedMember { name, member }, reply)];
            let slice = serde_json::to_value(slice(&service, &survey)).unwrap();
            let ready = slice["endpoints"][0]["conditions"]["ready"].as_bool();
            assert_eq!(ready, expected, "{survey:?}");
            assert_eq!(slice["ports"], json!([{"name": "https", "port": 6443}]));
        }
    }
}
