//! Creates the objects that every cluster has: the VPC `default`, which holds the nodes; the system namespaces; the
//! Service `kubernetes`, whose endpoints are the live members; and `kube-dns`, the pods' name server. It also keeps the
//! system PriorityClasses, the default roles and bindings, the GatewayClass `fairlead`, and the objects that describe
//! the control plane. A new cluster also gets a default StorageClass and IngressClass, once.

mod default_classes;
mod description;

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use fairlead_access::defaults;
use fairlead_api::{
    Index,
    claims::{Claim, Holder},
    cluster_dns,
    gateway::{self, GatewayClass},
    kinds::priority_class::SYSTEM_CLASSES,
    network::{DEFAULT_VPC, Vpc, VpcSpec, VpcStatus},
    tenancy,
};
use fairlead_objects::ObjectName;
use fairlead_store::{Expect, Key, Op, Store};
use fairlead_writer::{WriteError, Writer};
use futures::future::BoxFuture;
use ipnetwork::IpNetwork;
use k8s_openapi::{
    api::{
        core::v1::{
            EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Namespace, Service,
            ServicePort, ServiceSpec,
        },
        discovery::v1::{Endpoint, EndpointConditions, EndpointPort as SlicePort, EndpointSlice},
        scheduling::v1::PriorityClass,
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};
use tracing::warn;

use crate::{
    controller::Context,
    endpoints::{SERVICE_LABEL, mirror},
    namespace,
};

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Keeps these objects there and current for as long as this member leads.
pub(crate) async fn run(context: Context) {
    loop {
        if let Err(cause) = ensure(&context).await {
            warn!(
                error = &cause as &dyn std::error::Error,
                "the cluster's first objects are not there yet"
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
            continue;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn ensure(context: &Context) -> Result<(), WriteError> {
    if context
        .writer
        .get::<Vpc>(&ObjectName::cluster(DEFAULT_VPC))?
        .is_none()
    {
        existing_is_fine(context.writer.create(default_vpc(context)).await)?;
    }
    ensure_priority_classes(context).await?;
    default_classes::offer(context).await?;
    for name in NAMESPACES {
        if context
            .writer
            .store()
            .snapshot()
            .get(&namespace::key(name))
            .is_none()
        {
            existing_is_fine(context.writer.create(system_namespace(name)).await)?;
        }
    }
    let service = ObjectName::new("default", "kubernetes");
    if context.writer.get::<Service>(&service)?.is_none() {
        create_service(context).await?;
    }
    ensure_members(&context.writer, context.config.api_port).await?;
    let dns = ObjectName::new(cluster_dns::SERVICE_NAMESPACE, cluster_dns::SERVICE_NAME);
    if context.writer.get::<Service>(&dns)?.is_none()
        && let Err(cause) = create_dns_service(context).await
    {
        warn!(
            error = &cause as &dyn std::error::Error,
            "pods have nobody to ask for names; another Service may have the address"
        );
    }
    description::ensure(context).await?;
    ensure_roles(context).await?;
    ensure_gateway_class(context).await
}

/// A new cluster separates all its namespaces. An upgraded or restored one has these namespaces, and keeps their labels.
fn system_namespace(name: &str) -> Namespace {
    let mut namespace = namespace::named(name);
    if name == tenancy::SETTINGS_NAMESPACE {
        let label = (tenancy::SEPARATION.to_owned(), tenancy::STRICT.to_owned());
        namespace.metadata.labels = Some([label].into());
    }
    namespace
}

/// Lists the members that serve now in the Service `kubernetes`. The leader does so every 10 s; a member that stops
/// cannot wait for that.
///
/// # Errors
/// The store does not take the writes.
pub fn publish_members(
    writer: Writer,
    api_port: u16,
) -> BoxFuture<'static, Result<(), WriteError>> {
    Box::pin(async move { ensure_members(&writer, api_port).await })
}

async fn ensure_members(writer: &Writer, api_port: u16) -> Result<(), WriteError> {
    let members = members(writer.store()).await;
    if members.is_empty() {
        return Ok(());
    }
    let service = ObjectName::new("default", "kubernetes");
    let port = i32::from(api_port);
    let (slice, endpoints) = (slice(&members, port), endpoints(&members, port));
    if writer.get::<EndpointSlice>(&service)?.is_none() {
        existing_is_fine(writer.create(slice.clone()).await)?;
    }
    let change = |present: &mut EndpointSlice| {
        present.endpoints = slice.endpoints.clone();
        present.ports = slice.ports.clone();
    };
    writer
        .update::<EndpointSlice>(&service, None, change)
        .await?;
    if writer.get::<Endpoints>(&service)?.is_none() {
        existing_is_fine(writer.create(endpoints.clone()).await)?;
    }
    let change = |present: &mut Endpoints| present.subsets = endpoints.subsets.clone();
    writer.update::<Endpoints>(&service, None, change).await?;
    Ok(())
}

async fn ensure_priority_classes(context: &Context) -> Result<(), WriteError> {
    for (name, value) in SYSTEM_CLASSES {
        let mut class = PriorityClass::default();
        class.metadata.name = Some(name.to_owned());
        class.value = Some(value);
        existing_is_fine(context.writer.create(class).await)?;
    }
    Ok(())
}

async fn ensure_gateway_class(context: &Context) -> Result<(), WriteError> {
    let name = ObjectName::cluster(gateway::DEFAULT_CLASS);
    if context.writer.get::<GatewayClass>(&name)?.is_some() {
        return Ok(());
    }
    let mut class = GatewayClass::default();
    class.metadata.name = Some(name.name);
    class.spec.controller_name = gateway::CONTROLLER.to_owned();
    existing_is_fine(context.writer.create(class).await)
}

async fn ensure_roles(context: &Context) -> Result<(), WriteError> {
    let writer = &context.writer;
    for role in defaults::ROLES.iter() {
        existing_is_fine(writer.ensure(role, defaults::restore_role).await)?;
    }
    for binding in defaults::BINDINGS.iter() {
        existing_is_fine(writer.ensure(binding, defaults::restore_binding).await)?;
    }
    let reader = &*defaults::AUTHENTICATION_READER;
    existing_is_fine(
        writer
            .ensure(reader, defaults::restore_namespace_role)
            .await,
    )
}

/// The network of the nodes, whose pods have their addresses from the nodes' own ranges.
fn default_vpc(context: &Context) -> Vpc {
    let cidrs = context.config.cluster_cidr.iter();
    Vpc {
        metadata: ObjectMeta {
            name: Some(DEFAULT_VPC.to_owned()),
            ..ObjectMeta::default()
        },
        spec: VpcSpec {
            cidrs: cidrs.map(|range| range.to_string()).collect(),
            ..VpcSpec::default()
        },
        status: VpcStatus {
            vni: Some(0),
            ..VpcStatus::default()
        },
    }
}

pub(crate) fn existing_is_fine<T>(result: Result<T, WriteError>) -> Result<(), WriteError> {
    match result {
        Ok(_) | Err(WriteError::Exists(_)) => Ok(()),
        Err(cause) => Err(cause),
    }
}

/// The addresses of the members that serve the API now. A learner does not serve it yet.
async fn members(store: &Store) -> BTreeSet<IpAddr> {
    let survey = store.survey().await;
    survey
        .iter()
        .filter(|(named, reply)| named.member.voter && reply.is_serving())
        .filter_map(|(named, _)| host(&named.member.endpoint))
        .collect()
}

/// The address in `https://ADDRESS:PORT`.
pub(crate) fn host(endpoint: &str) -> Option<IpAddr> {
    let authority = endpoint
        .split_once("://")
        .map_or(endpoint, |(_, rest)| rest);
    let (host, _) = authority.rsplit_once(':')?;
    host.trim_matches(['[', ']']).parse().ok()
}

async fn create_service(context: &Context) -> Result<(), WriteError> {
    let Some(address) = first_address(context.config.service_cidr.first()) else {
        return Ok(());
    };
    let held = claim(address, "default", "kubernetes", Expect::Any);
    let service = Service {
        metadata: ObjectMeta {
            name: Some("kubernetes".to_owned()),
            namespace: Some("default".to_owned()),
            labels: Some(
                [("component", "apiserver"), ("provider", "kubernetes")]
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
            ),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            cluster_ip: Some(address.to_string()),
            cluster_ips: Some(vec![address.to_string()]),
            ip_families: Some(vec![family(address)]),
            ip_family_policy: Some("SingleStack".to_owned()),
            ports: Some(vec![ServicePort {
                name: Some("https".to_owned()),
                protocol: Some("TCP".to_owned()),
                port: 443,
                target_port: Some(IntOrString::Int(i32::from(context.config.api_port))),
                ..ServicePort::default()
            }]),
            ..ServiceSpec::default()
        }),
        status: None,
    };
    existing_is_fine(context.writer.create_with(service, vec![held]).await)
}

/// Creates the DNS Service in all the cluster's families. Each pod's queries go to its own node.
async fn create_dns_service(context: &Context) -> Result<(), WriteError> {
    let ranges = context.config.service_cidr;
    let addresses: Vec<IpAddr> = ranges.iter().filter_map(cluster_dns::address).collect();
    let Some(first) = addresses.first() else {
        warn!("the range of Services is too small for one that pods ask for names");
        return Ok(());
    };
    let (namespace, name) = (cluster_dns::SERVICE_NAMESPACE, cluster_dns::SERVICE_NAME);
    let held = addresses
        .iter()
        .map(|address| claim(*address, namespace, name, Expect::Absent));
    let port = |name: &str, protocol: &str| ServicePort {
        name: Some(name.to_owned()),
        protocol: Some(protocol.to_owned()),
        port: 53,
        target_port: Some(IntOrString::Int(i32::from(cluster_dns::NODE_PORT))),
        ..ServicePort::default()
    };
    let policy = match addresses.len() {
        1 => "SingleStack",
        _ => "RequireDualStack",
    };
    let labels = [
        ("k8s-app", "kube-dns"),
        ("kubernetes.io/cluster-service", "true"),
    ];
    let service = Service {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(namespace.to_owned()),
            labels: Some(
                labels
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
            ),
            ..ObjectMeta::default()
        },
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            cluster_ip: Some(first.to_string()),
            cluster_ips: Some(addresses.iter().map(ToString::to_string).collect()),
            ip_families: Some(addresses.iter().copied().map(family).collect()),
            ip_family_policy: Some(policy.to_owned()),
            internal_traffic_policy: Some("Local".to_owned()),
            session_affinity: Some("None".to_owned()),
            ports: Some(vec![port("dns", "UDP"), port("dns-tcp", "TCP")]),
            ..ServiceSpec::default()
        }),
        status: None,
    };
    existing_is_fine(context.writer.create_with(service, held.collect()).await)
}

/// The allocation record for an address, as the API server writes it. It keeps the address from being given out
/// again.
fn claim(address: IpAddr, namespace: &str, name: &str, expect: Expect) -> Op {
    let holder = Holder {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    };
    Op::Put {
        key: Key::raw(Claim::Address(address).key()),
        expect,
        value: holder.encode(),
        index: Index::default().into(),
    }
}

fn family(address: IpAddr) -> String {
    let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
    family.to_owned()
}

fn first_address(range: IpNetwork) -> Option<IpAddr> {
    range.iter().nth(1)
}

fn metadata() -> ObjectMeta {
    ObjectMeta {
        name: Some("kubernetes".to_owned()),
        namespace: Some("default".to_owned()),
        ..ObjectMeta::default()
    }
}

fn slice(members: &BTreeSet<IpAddr>, port: i32) -> EndpointSlice {
    let is_v6 = members.iter().all(IpAddr::is_ipv6) && !members.is_empty();
    EndpointSlice {
        address_type: if is_v6 { "IPv6" } else { "IPv4" }.to_owned(),
        metadata: ObjectMeta {
            labels: Some([(SERVICE_LABEL.to_owned(), "kubernetes".to_owned())].into()),
            ..metadata()
        },
        endpoints: Some(
            members
                .iter()
                .filter(|member| member.is_ipv6() == is_v6)
                .map(|member| Endpoint {
                    addresses: vec![member.to_string()],
                    conditions: Some(EndpointConditions {
                        ready: Some(true),
                        serving: Some(true),
                        terminating: Some(false),
                    }),
                    ..Endpoint::default()
                })
                .collect(),
        ),
        ports: Some(vec![SlicePort {
            name: Some("https".to_owned()),
            port: Some(port),
            protocol: Some("TCP".to_owned()),
            app_protocol: None,
        }]),
    }
}

fn endpoints(members: &BTreeSet<IpAddr>, port: i32) -> Endpoints {
    let addresses: Vec<_> = members
        .iter()
        .map(|member| EndpointAddress {
            ip: member.to_string(),
            ..EndpointAddress::default()
        })
        .collect();
    let subset = EndpointSubset {
        addresses: Some(addresses),
        ports: Some(vec![EndpointPort {
            name: Some("https".to_owned()),
            port,
            protocol: Some("TCP".to_owned()),
            app_protocol: None,
        }]),
        not_ready_addresses: None,
    };
    let skip = (mirror::SKIP_LABEL.to_owned(), "true".to_owned());
    Endpoints {
        metadata: ObjectMeta {
            labels: Some([skip].into()),
            ..metadata()
        },
        subsets: (!members.is_empty()).then(|| vec![subset]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_of_a_member_is_found_in_both_families() {
        for (endpoint, expected) in [
            ("https://198.18.0.11:6445", Some("198.18.0.11")),
            ("https://[2001:db8::1]:6445", Some("2001:db8::1")),
            ("https://example:6445", None),
        ] {
            assert_eq!(
                host(endpoint),
                expected.map(|address| address.parse().unwrap()),
                "{endpoint}"
            );
        }
    }
}
