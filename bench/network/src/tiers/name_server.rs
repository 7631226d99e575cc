//! The nodes' upstream name server, on the host of the cluster's client.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use anyhow::{Context, Result};
use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::{RData, Record};
use testbed::cluster::{CLIENT, Cluster, Host};

use super::objects::{NAMES, name};

/// Outlasts the longest run.
const TTL_SECONDS: u32 = 3_600;
/// The first of the addresses that nobody connects to.
const UNUSED: Ipv4Addr = Ipv4Addr::new(198, 19, 128, 0);

/// Gives each name an address of its own, until the process ends. The last names get those of `servers`.
pub(super) fn start(cluster: &Cluster, servers: Vec<IpAddr>) -> Result<()> {
    let socket = cluster
        .netns(Host::Client)?
        .run(|| UdpSocket::bind((CLIENT, 53)))?;
    let socket = socket.context("open the name server's socket")?;
    let unused = (u32::from(UNUSED)..).map(|address| IpAddr::from(Ipv4Addr::from(address)));
    let addresses = unused.take(NAMES - servers.len()).chain(servers);
    let zone = Vec::from_iter((0..NAMES).map(name).zip(addresses));
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((size, node)) = socket.recv_from(&mut buffer) {
            if let Some(response) = response(&buffer[..size], &zone) {
                // The benchmark counts the names that arrive.
                let _lost = socket.send_to(&response, node);
            }
        }
    });
    Ok(())
}

fn response(query: &[u8], zone: &[(String, IpAddr)]) -> Option<Vec<u8>> {
    let mut message = Message::from_vec(query).ok()?;
    let asked = message.queries.first()?.name().clone();
    let text = asked.to_ascii().to_lowercase();
    let (_, address) = zone.iter().find(|(name, _)| *name == text)?;
    message.metadata.message_type = MessageType::Response;
    message.metadata.recursion_available = true;
    message.answers = vec![Record::from_rdata(
        asked,
        TTL_SECONDS,
        RData::from(*address),
    )];
    message.to_vec().ok()
}
