//! `fairlead-agent join` and `rejoin`.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, bail};
use fairlead_api::NodeName;
use fairlead_config::write_private;
use fairlead_dataplane::settings::{Flows, default_xdp};
use fairlead_pki::JoinToken;
use fairlead_proto_node::JoinResponse;

use crate::{
    Join, Rejoin,
    config::{Config, Layout, default_flow_history, default_kubelet_port, default_node_logs_dir},
    members::Members,
};

pub(crate) async fn join(join: Join) -> anyhow::Result<()> {
    let layout = Layout::new(&join.data_dir.data_dir);
    let token: JoinToken = join.token.parse().context("--token")?;
    if let Some(problem) = fairlead_api::names::dns_1123_subdomain(&join.node_name) {
        bail!("--node-name {:?}: {problem}", join.node_name);
    }
    let (address, other_address) = addresses(&join.addresses)?;
    if let Some(external) = join.external_address
        && let Err(why) = crate::config::check_external(external, &join.addresses)
    {
        bail!("--external-address: {why}");
    }
    layout.create()?;
    let response = enrol(&layout, &join.node_name, &token, &join.server).await?;
    // The API's own address may change, so only the file of the members holds it.
    let mut named = join.server;
    named.retain(|server| response.api_endpoint.parse().ok() != Some(*server));
    let config = Config {
        node_name: NodeName::new(join.node_name),
        address,
        other_address,
        external_address: join.external_address,
        uplinks: join.uplinks,
        control_endpoints: endpoints(&named, &response.control_endpoints),
        bpffs: join.bpffs,
        cgroup: join.cgroup,
        cgroup_prefix: join.cgroup_prefix,
        run_dir: join.run_dir,
        log_dir: join.log_dir,
        resolv_conf: join.resolv_conf,
        dns_upstreams: Vec::new(),
        dns_stub_domains: Default::default(),
        dns_hosts: Default::default(),
        dns_grace_seconds: crate::config::default_dns_grace_seconds(),
        kubelet_port: default_kubelet_port(),
        node_logs_dir: default_node_logs_dir(),
        tunnel_sources: Vec::new(),
        ignored_interfaces: Vec::new(),
        flows: Flows::default(),
        xdp: default_xdp(),
        flow_history: default_flow_history(),
        labels: Default::default(),
        pods: Default::default(),
        runtimes: Default::default(),
        images: fairlead_images::Settings {
            allow: join.allow_images,
            ..Default::default()
        },
    };
    layout.save_config(&config)?;
    eprintln!(
        "This host is node {} of the cluster. Start its agent:\n    fairlead-agent run --data-dir {}",
        config.node_name,
        layout.root().display(),
    );
    Ok(())
}

pub(crate) async fn rejoin(rejoin: Rejoin) -> anyhow::Result<()> {
    let layout = Layout::new(&rejoin.data_dir.data_dir);
    let token: JoinToken = rejoin.token.parse().context("--token")?;
    let name = layout.load_config()?.node_name;
    enrol(&layout, name.as_str(), &token, &rejoin.server).await?;
    eprintln!("Node {name} has a new certificate. Restart its agent.");
    Ok(())
}

/// Exchanges the token for a certificate, and saves it with the members' addresses.
async fn enrol(
    layout: &Layout,
    name: &str,
    token: &JoinToken,
    servers: &[SocketAddr],
) -> anyhow::Result<JoinResponse> {
    let common_name = format!("system:node:{name}");
    let (csr_pem, key_pem) = fairlead_pki::certificate_request(&common_name)?;
    let response = fairlead_client::join(servers, token, name, &csr_pem).await?;
    if response.certificate_pem.is_empty() {
        bail!("the token is for a member of the control plane: make one of the role node");
    }
    write_private(&layout.key(), &key_pem)?;
    write_private(&layout.certificate(), &response.certificate_pem)?;
    write_private(&layout.authority(), &response.ca_pem)?;
    Members::load(&[], layout.members()).learn(&response.control_endpoints, &response.api_endpoint);
    Ok(response)
}

/// The address a node is reached at first, and that of the other family.
fn addresses(given: &[IpAddr]) -> anyhow::Result<(IpAddr, Option<IpAddr>)> {
    match *given {
        [only] => Ok((only, None)),
        [first, other] if first.is_ipv4() != other.is_ipv4() => Ok((first, Some(other))),
        _ => {
            let given: Vec<_> = given.iter().map(ToString::to_string).collect();
            bail!(
                "--address {}: give one address, or one of each family",
                given.join(",")
            )
        }
    }
}

/// The members that were named, then those that the cluster told of.
fn endpoints(named: &[SocketAddr], told: &[String]) -> Vec<SocketAddr> {
    let mut endpoints = named.to_vec();
    for endpoint in told.iter().filter_map(|endpoint| endpoint.parse().ok()) {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_has_one_address_or_one_of_each_family() {
        let of = |texts: &[&str]| {
            let given: Vec<_> = texts.iter().map(|text| text.parse().unwrap()).collect();
            addresses(&given).map_err(|error| error.to_string())
        };
        let (v4, v6) = ("192.0.2.1", "2001:db8::1");
        assert_eq!(of(&[v6]), Ok((v6.parse().unwrap(), None)));
        let both = (v6.parse().unwrap(), Some(v4.parse().unwrap()));
        assert_eq!(of(&[v6, v4]), Ok(both));
        for wrong in [&[v4, "192.0.2.2"][..], &[v4, v6, "2001:db8::2"]] {
            let error = of(wrong).unwrap_err();
            assert!(error.contains("one of each family"), "{error}");
        }
    }

    #[test]
    fn endpoints_are_kept_once_and_the_named_come_first() {
        let named = ["198.18.0.12:6444".parse().unwrap()];
        let told = [
            "198.18.0.11:6444".to_owned(),
            "198.18.0.12:6444".into(),
            "nonsense".into(),
        ];
        let text: Vec<_> = endpoints(&named, &told)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(text, ["198.18.0.12:6444", "198.18.0.11:6444"]);
    }
}
