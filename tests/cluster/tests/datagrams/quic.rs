//! A Service that routes QUIC by connection id. Its pods answer any datagram with their name.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use testbed::Deadline;
use testbed::cluster::{Cluster, Host};

use super::{SERVICE, service, vips};

const SERVER_ID: &str = "net.fairlead.io/quic-server-id";
/// The flows that must all reach the named pod. By the hash alone, they would in one case of 3¹².
const FLOWS: usize = 12;

pub(super) fn connection_id_names_the_pod(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok(&format!("annotate {SERVICE} net.fairlead.io/quic=katran"))?;
    let mut names = cluster.pods_of("hello", "app=hello")?;
    let last = names.pop().context("no pods")?;
    let mut pods = Vec::new();
    for name in names {
        let annotate = format!("annotate pod {name} -n hello {SERVER_ID}=auto -o json");
        let pod = kubectl.json(&annotate)?;
        let id = pod["metadata"]["annotations"][SERVER_ID].as_str();
        pods.push((name, id.context("no server id")?.parse::<u32>()?));
    }
    for vip in vips(cluster)? {
        for (name, id) in &pods {
            wait_for_pod(cluster, vip, name, *id)?;
        }
    }

    let [(_, shared), (second, own), ..] = pods.as_slice() else {
        anyhow::bail!("three pods are needed: {pods:?}");
    };
    kubectl.ok(&format!(
        "annotate pod {last} -n hello {SERVER_ID}={shared}"
    ))?;
    cluster.wait_for(Deadline::seconds(30), "a report of the clash", || {
        let conditions = service(cluster)?["status"]["conditions"].to_string();
        Ok(conditions
            .contains("both have the QUIC server id")
            .then_some(()))
    })?;
    wait_for_pod(cluster, vips(cluster)?[0], second, *own)?;
    for change in ["=7 --overwrite", "-"] {
        let refusal = kubectl.run(&format!("annotate pod {last} -n hello {SERVER_ID}{change}"))?;
        anyhow::ensure!(refusal.stderr.contains("replace the pod"), "{refusal:?}");
    }

    kubectl.ok(&format!("annotate {SERVICE} net.fairlead.io/quic-"))?;
    Ok(())
}

/// Waits until packets with the server `id` reach the pod `name` from any port of the client.
fn wait_for_pod(cluster: &Cluster, vip: IpAddr, name: &str, id: u32) -> Result<()> {
    // A short header, and a connection id of Katran's version 3.
    let packet = [&[0x40, 0xc0][..], &id.to_be_bytes(), &[b'x'; 24]].concat();
    let client = cluster.netns(Host::Client)?;
    let any = if vip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    cluster.wait_for(Deadline::seconds(30), &format!("{name} at {vip}"), || {
        for _ in 0..FLOWS {
            let socket = client.run(|| UdpSocket::bind(any))??;
            socket.set_read_timeout(Some(Duration::from_secs(2)))?;
            socket.connect((vip, 53))?;
            socket.send(&packet)?;
            let mut reply = [0; 1_024];
            let length = socket.recv(&mut reply)?;
            let reply = String::from_utf8_lossy(&reply[..length]);
            ensure!(reply.contains(name), "another pod answered: {reply}");
        }
        Ok(Some(()))
    })
}
