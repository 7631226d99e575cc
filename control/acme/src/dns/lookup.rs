//! Questions to resolvers, and to a zone's own servers.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use fairlead_api::acme::dns::{at_usual_port, is_within, server_address};
use fairlead_config::ResolvConf;
use fairlead_dns_client::{over_tcp, over_udp};
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use tokio::{
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use super::Record;
use crate::failure::Failure;

const RESPONSE_WAIT: Duration = Duration::from_secs(3);
/// A datagram can be lost.
const ROUNDS: usize = 2;
const ALIASES_MAX: usize = 8;

pub(super) struct Resolvers(Vec<SocketAddr>);

/// One of a zone's name servers. The first address that answers speaks for it, because a member may lack IPv6.
pub(super) struct Server {
    pub(super) name: String,
    addresses: Vec<SocketAddr>,
}

impl Resolvers {
    /// Those that are `given`, or else the machine's.
    pub(super) fn new(given: &[String]) -> Result<Self, Failure> {
        if !given.is_empty() {
            let addresses = given.iter().filter_map(|text| server_address(text));
            return Ok(Self(addresses.collect()));
        }
        let own = ResolvConf::read(Path::new("/etc/resolv.conf")).unwrap_or_default();
        if own.nameservers.is_empty() {
            let why = "the leader's machine has no resolver; set spec.acme.dnsResolvers of the ProxySettings";
            return Err(Failure::new(why));
        }
        Ok(Self(
            own.nameservers.into_iter().map(at_usual_port).collect(),
        ))
    }

    /// The first name within `zone` that the CNAMEs of `start` lead to.
    pub(super) async fn follow(&self, start: &str, zone: &str) -> Result<String, Failure> {
        let mut name = start.to_owned();
        for _ in 0..ALIASES_MAX {
            if is_within(&name, zone) {
                return Ok(name);
            }
            match alias(&ask_any(&self.0, &name, RecordType::CNAME).await?) {
                Some(target) => name = target,
                None => break,
            }
        }
        Err(Failure::new(format!(
            "{start} does not lead into the zone {zone}; make it a CNAME of a name there"
        )))
    }

    /// The servers in the NS records of `zone`.
    pub(super) async fn servers_of(&self, zone: &str) -> Result<Vec<Server>, Failure> {
        let mut servers = Vec::new();
        for data in ask_any(&self.0, zone, RecordType::NS).await? {
            let RData::NS(target) = data else { continue };
            let (name, mut addresses) = (text(&target.0), Vec::new());
            for kind in [RecordType::A, RecordType::AAAA] {
                let found = ask_any(&self.0, &name, kind).await?;
                addresses.extend(found.iter().filter_map(RData::ip_addr).map(at_usual_port));
            }
            servers.push(Server { name, addresses });
        }
        if servers.is_empty() {
            return Err(Failure::new(format!(
                "the resolvers know no name server of the zone {zone}; check its name, or set dnsResolvers or its nameServers"
            )));
        }
        Ok(servers)
    }
}

impl Server {
    /// Fails unless the server has `record` now.
    pub(super) async fn confirm(&self, record: &Record) -> Result<(), Failure> {
        let found = ask_any(&self.addresses, &record.name, RecordType::TXT).await?;
        if has_text(&found, &record.value) {
            return Ok(());
        }
        Err(Failure::new(match alias(&found) {
            Some(target) => format!("the name is a CNAME of {target}; see delegatedDomains"),
            None => "its answer lacks the record".to_owned(),
        }))
    }
}

/// The servers at these addresses.
pub(super) fn listed_servers(addresses: &[String]) -> Vec<Server> {
    let servers = addresses.iter().map(|address| Server {
        name: address.clone(),
        addresses: Vec::from_iter(server_address(address)),
    });
    servers.collect()
}

pub(super) fn absolute(name: &str) -> Result<Name, Failure> {
    let parsed = Name::from_ascii(format!("{}.", name.trim_end_matches('.')));
    parsed.map_err(|error| Failure::new(format!("{name:?} is no name in DNS: {error}")))
}

fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

/// The target of a CNAME. Whoever has the domain chooses it, so it counts only if it needs no escaping anywhere.
fn alias(found: &[RData]) -> Option<String> {
    let target = found.iter().find_map(|data| match data {
        RData::CNAME(target) => Some(text(&target.0)),
        _ => None,
    });
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    target.filter(|target| target.bytes().all(is_plain))
}

fn has_text(found: &[RData], value: &str) -> bool {
    let is_it =
        |data: &RData| matches!(data, RData::TXT(txt) if txt.txt_data.concat() == value.as_bytes());
    found.iter().any(is_it)
}

/// The response of the first of `servers` that has one. It is empty for a name that does not exist.
async fn ask_any(
    servers: &[SocketAddr],
    name: &str,
    kind: RecordType,
) -> Result<Vec<RData>, Failure> {
    let query = Query::query(absolute(name)?, kind);
    let mut why = "the server has no address".to_owned();
    for server in servers.repeat(ROUNDS) {
        why = match timeout(RESPONSE_WAIT, ask(server, &query)).await {
            Ok(Ok(response)) => match response.metadata.response_code {
                ResponseCode::NoError | ResponseCode::NXDomain => {
                    return Ok(response.answers.into_iter().map(|one| one.data).collect());
                }
                code => format!("{server} says \"{code}\""),
            },
            Ok(Err(error)) => format!("{server}: {error}"),
            Err(_elapsed) => format!("{server} does not answer"),
        };
    }
    Err(Failure::new(format!("look up {kind} of {name}: {why}")))
}

async fn ask(server: SocketAddr, query: &Query) -> io::Result<Message> {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(query.clone());
    let id = message.metadata.id;
    let question = message.to_vec().map_err(io::Error::other)?;
    let any = match server {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    let response = over_udp(&socket, &question, id, query).await?;
    if !response.metadata.truncation {
        return Ok(response);
    }
    over_tcp(TcpStream::connect(server).await?, &question, id, query).await
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::{CNAME, TXT};

    use super::*;

    #[test]
    fn record_is_found_among_others_of_its_name() {
        let txt = |value: &str| RData::TXT(TXT::try_from(value.to_owned()).unwrap());
        let found = [txt("theirs"), txt("ours")];
        assert!(has_text(&found, "ours"));
        assert!(!has_text(&found, "our"));
    }

    #[test]
    fn only_a_plain_alias_is_followed() {
        for (label, expected) in [
            ("_Shop-1", Some("_shop-1.test")),
            ("a&b", None),
            ("a.acme", None),
            ("*", None),
        ] {
            let target = Name::from_labels([label.as_bytes(), b"test".as_slice()]).unwrap();
            let found = alias(&[RData::CNAME(CNAME(target))]);
            assert_eq!(found.as_deref(), expected, "{label}");
        }
    }
}
