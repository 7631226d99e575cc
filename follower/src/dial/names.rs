//! Resolves names as a pod does.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use aws_lc_rs::rand::{SystemRandom, generate};
use fairlead_dns_client::{over_tcp, over_udp};
use fairlead_proto_follower::Network;
use hickory_proto::{
    op::{Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use tokio::net::{UdpSocket, lookup_host};

use super::{CONNECT_MAX, Sockets, within};

const PORT: u16 = 53;
/// The time for one server's reply, as in resolv.conf(5).
const REPLY_MAX: Duration = Duration::from_secs(5);
/// How often each server is asked.
const ROUNDS: usize = 2;
/// A name with this many dots is tried before the search domains, like a pod's with `ndots:5`.
const COMPLETE_DOTS: usize = 5;

pub(super) struct Resolver {
    /// Empty for the machine's resolver.
    servers: Vec<SocketAddr>,
    domains: Vec<String>,
}

impl Resolver {
    pub(super) fn new(network: &Network) -> Result<Self, String> {
        let server = |text: &String| {
            let without_port = text.parse().map(|address| SocketAddr::new(address, PORT));
            let parsed = without_port.or_else(|_| text.parse::<SocketAddr>());
            parsed.map_err(|_| format!("the name server {text:?} is no IP address"))
        };
        let servers = network.name_servers.iter().map(server);
        Ok(Self {
            servers: servers.collect::<Result<_, _>>()?,
            domains: network.search_domains.clone(),
        })
    }

    /// The host's addresses, those of IPv4 first.
    pub(super) async fn resolve(&self, sockets: &Sockets, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        if self.servers.is_empty() {
            // The machine's resolver would ask from outside the namespace.
            if sockets.namespace.is_some() {
                let advice = "the pipeline's network has no name server; give an IP address";
                return Err(io::Error::other(advice));
            }
            let found = within(CONNECT_MAX, lookup_host((host, 0))).await?;
            return Ok(found.map(|address| address.ip()).collect());
        }
        for name in candidates(host, &self.domains) {
            // A search domain may make the name too long.
            let Ok(name) = Name::from_ascii(name) else {
                continue;
            };
            let [v4, v6] = [RecordType::A, RecordType::AAAA]
                .map(|kind| self.ask(sockets, Query::query(name.clone(), kind)));
            let (v4, v6) = tokio::join!(v4, v6);
            let found = Vec::from_iter(v4.iter().chain(&v6).flatten().copied());
            if !found.is_empty() {
                return Ok(found);
            }
            // After a failure, the next candidate might be another host, and would get the credentials.
            v4.and(v6)?;
        }
        Err(io::Error::other("no such name"))
    }

    async fn ask(&self, sockets: &Sockets, query: Query) -> io::Result<Vec<IpAddr>> {
        let mut failure = String::new();
        let turns = self.servers.len() * ROUNDS;
        for &server in self.servers.iter().cycle().take(turns) {
            failure = match within(REPLY_MAX, exchange(sockets, server, &query)).await {
                Ok(message) if is_conclusive(message.response_code) => {
                    let records = message.answers.iter();
                    return Ok(records.filter_map(|one| one.data.ip_addr()).collect());
                }
                Ok(message) => format!("name server {server}: {}", message.response_code),
                Err(error) => format!("name server {server}: {error}"),
            };
        }
        Err(io::Error::other(failure))
    }
}

fn is_conclusive(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
}

/// The complete names to try, in order.
pub(super) fn candidates(host: &str, domains: &[String]) -> Vec<String> {
    if host.ends_with('.') {
        return vec![host.to_owned()];
    }
    let completed = |domain: &String| format!("{host}.{}.", domain.trim_end_matches('.'));
    let mut names = Vec::from_iter(domains.iter().map(completed));
    let is_complete = host.matches('.').count() >= COMPLETE_DOTS;
    let index = if is_complete { 0 } else { names.len() };
    names.insert(index, format!("{host}."));
    names
}

async fn exchange(sockets: &Sockets, server: SocketAddr, query: &Query) -> io::Result<Message> {
    let random = generate::<[u8; 2]>(&SystemRandom::new());
    let random = random.map_err(|_| io::Error::other("no random numbers"))?;
    let id = u16::from_ne_bytes(random.expose());
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(query.clone());
    let question = message.to_vec().map_err(io::Error::other)?;
    let socket = sockets.udp(server)?;
    let reply = over_udp(&UdpSocket::from_std(socket)?, &question, id, query).await?;
    if !reply.truncation {
        return Ok(reply);
    }
    over_tcp(sockets.tcp(server).await?, &question, id, query).await
}
