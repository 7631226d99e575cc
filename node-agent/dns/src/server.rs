//! The sockets: queries in, responses out, over UDP and TCP (RFC 1035 §4.2, RFC 7766).

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use fairlead_views::dns::Counter;
use hickory_proto::{
    op::{Query, ResponseCode},
    rr::{Record, RecordType},
};
use ipnetwork::IpNetwork;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    time::timeout,
};

use crate::{
    counters::Counters,
    egress::{Client, Egress},
    message::{Request, Transport, Unanswered},
    misses::Misses,
    port::Port,
    resolution::{ANSWERS_MAX, Reply, Resolution},
    shares::{Asker, Shares},
    upstream::Upstream,
    zone::Zones,
};

/// Connections at a time; each may ask many questions.
const CONNECTIONS_MAX: usize = 512;
/// How long a connection may be silent (RFC 7766 §6.2.3: a few seconds).
const IDLE_MAX: Duration = Duration::from_secs(10);
/// A query is short; what is longer is cut, and then no query.
const QUERY_MAX: usize = 4_096;

/// What all sockets answer from.
pub(crate) struct Resolver {
    pub(crate) zones: RwLock<Zones>,
    pub(crate) upstream: Upstream,
    pub(crate) egress: Egress,
    pub(crate) counters: Arc<Counters>,
    pub(crate) misses: Misses,
    /// Who may ask besides pods: this node.
    pub(crate) node: Vec<IpAddr>,
    connections: Shares,
}

/// A socket of each transport at one address. Clients that are not known to be in another VPC get the
/// names of its own.
pub(crate) struct Sockets {
    vpc: u32,
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Sockets {
    /// Opens them. Another process may have the same ones meanwhile: whoever follows this one binds
    /// them before it ends.
    ///
    /// # Errors
    /// The address is not this node's, or somebody else has the port.
    pub(crate) fn open(vpc: u32, port: &Port) -> io::Result<Self> {
        let (udp, tcp) = port.bind()?;
        Ok(Self {
            vpc,
            udp: UdpSocket::from_std(udp)?,
            tcp: TcpListener::from_std(tcp)?,
        })
    }

    /// Answers, for ever.
    pub(crate) async fn serve(self, resolver: Arc<Resolver>) {
        let Self { vpc, udp, tcp } = self;
        tokio::join!(
            datagrams(Arc::new(udp), vpc, Arc::clone(&resolver)),
            connections(tcp, vpc, resolver)
        );
    }
}

async fn datagrams(socket: Arc<UdpSocket>, vpc: u32, resolver: Arc<Resolver>) {
    let mut buffer = vec![0; QUERY_MAX];
    loop {
        let (size, client) = match socket.recv_from(&mut buffer).await {
            // The agent tests the host's firewall with an empty datagram.
            Ok((0, _)) => continue,
            Ok(received) => received,
            // An ICMP error about a response that nobody waits for any more.
            Err(error) => {
                tracing::debug!(%error, "a datagram could not be received");
                continue;
            }
        };
        let Some(asker) = resolver.client(client.ip(), vpc) else {
            resolver.counters.add(Counter::Strangers);
            continue;
        };
        resolver.counters.add(Counter::QueriesUdp);
        let step = resolver.begin(asker, &buffer[..size], Transport::Udp);
        match step {
            Step::Nothing => {}
            Step::Response(bytes) => send(&socket, &bytes, client).await,
            Step::Ask(question) => {
                let (socket, resolver) = (Arc::clone(&socket), Arc::clone(&resolver));
                tokio::spawn(async move {
                    let bytes = resolver.finish(question, Transport::Udp).await;
                    send(&socket, &bytes, client).await;
                });
            }
        }
    }
}

async fn send(socket: &UdpSocket, bytes: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(bytes, client).await {
        tracing::debug!(%client, %error, "an answer could not be sent");
    }
}

async fn connections(listener: TcpListener, vpc: u32, resolver: Arc<Resolver>) {
    loop {
        let (stream, client) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Some(asker) = resolver.client(client.ip(), vpc) else {
            resolver.counters.add(Counter::Strangers);
            continue;
        };
        let resolver = Arc::clone(&resolver);
        tokio::spawn(async move {
            let owner = resolver.asker(asker);
            let conversation = converse(stream, asker, &resolver);
            if let Some(Err(error)) = resolver.connections.run(&owner, conversation).await {
                tracing::debug!(%client, %error, "a connection broke");
            }
        });
    }
}

/// Answers one question after the other, until the client is silent for too long.
async fn converse(mut stream: TcpStream, client: Client, resolver: &Resolver) -> io::Result<()> {
    loop {
        let Ok(size) = timeout(IDLE_MAX, stream.read_u16()).await else {
            return Ok(());
        };
        let size = match size {
            Ok(size) => size,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        };
        let mut bytes = vec![0; usize::from(size)];
        if timeout(IDLE_MAX, stream.read_exact(&mut bytes))
            .await
            .is_err()
        {
            return Ok(());
        }
        resolver.counters.add(Counter::QueriesTcp);
        let response = match resolver.begin(client, &bytes, Transport::Tcp) {
            Step::Nothing => return Ok(()),
            Step::Response(response) => response,
            Step::Ask(question) => resolver.finish(question, Transport::Tcp).await,
        };
        let size = u16::try_from(response.len()).map_err(io::Error::other)?;
        let mut framed = size.to_be_bytes().to_vec();
        framed.extend_from_slice(&response);
        match timeout(IDLE_MAX, stream.write_all(&framed)).await {
            Ok(written) => written?,
            Err(_) => return Ok(()),
        }
        // Otherwise a client that sends its questions ahead keeps the thread for dozens of responses.
        tokio::task::yield_now().await;
    }
}

/// What a message that came leads to.
enum Step {
    Nothing,
    Response(Vec<u8>),
    Ask(Box<Question>),
}

/// What others are to be asked.
struct Question {
    client: Client,
    request: Request,
    query: Query,
    aliases: Vec<Record>,
}

impl Resolver {
    pub(crate) fn new(
        upstream: Upstream,
        egress: Egress,
        counters: Arc<Counters>,
        node: Vec<IpAddr>,
    ) -> Self {
        Self {
            zones: RwLock::default(),
            upstream,
            egress,
            connections: Shares::new("connections", CONNECTIONS_MAX, Arc::clone(&counters)),
            counters,
            misses: Misses::default(),
            node,
        }
    }

    /// The client at `address`, if it may ask a socket of the VPC `own`. Only pods and the node itself may, because a
    /// resolver that is open to all is a weapon (RFC 5358).
    fn client(&self, address: IpAddr, own: u32) -> Option<Client> {
        let zones = self.zones.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(&vpc) = zones.clients.get(&address) {
            return Some(Client { address, vpc });
        }
        let mut ranges = zones.settings.iter().flat_map(|known| &known.pod_ranges);
        let is_known = address.is_loopback()
            || self.node.contains(&address)
            || ranges.any(|range: &IpNetwork| range.contains(address));
        is_known.then_some(Client { address, vpc: own })
    }

    fn asker(&self, client: Client) -> Asker {
        let zones = self.zones.read().unwrap_or_else(PoisonError::into_inner);
        let namespace = zones.client_namespaces.get(&client.address).cloned();
        namespace.map_or(Asker::Address(client.address), Asker::Namespace)
    }

    /// The response to a question of this node's own.
    pub(crate) async fn look_up(&self, vpc: u32, query: Query) -> Reply {
        let resolution = {
            let zones = self.zones.read().unwrap_or_else(PoisonError::into_inner);
            zones.resolve(vpc, &query)
        };
        match resolution {
            Resolution::Here(reply) => reply,
            Resolution::Elsewhere { name, aliases } => {
                let mut asked = query.clone();
                asked.set_name(name);
                self.ask(&Asker::Agent, &Request::new(query), &asked, aliases)
                    .await
            }
        }
    }

    /// As far as it goes without waiting.
    fn begin(&self, client: Client, bytes: &[u8], transport: Transport) -> Step {
        let request = match Request::read(bytes) {
            Ok(request) => request,
            Err(Unanswered::Ignored) => {
                // The agent tries the host's firewall with empty datagrams.
                if !bytes.is_empty() {
                    self.counters.add(Counter::Malformed);
                }
                return Step::Nothing;
            }
            Err(Unanswered::Refused(response, code)) => {
                self.counters.add_response(None, code);
                return Step::Response(response);
            }
        };
        let resolution = {
            let zones = self.zones.read().unwrap_or_else(PoisonError::into_inner);
            let resolution = zones.resolve(client.vpc, &request.query);
            if matches!(&resolution, Resolution::Here(reply) if reply.code == ResponseCode::NXDomain)
            {
                self.misses.note(&zones, client, request.query.name());
            }
            resolution
        };
        match resolution {
            Resolution::Here(mut reply) => {
                self.counters.add(Counter::Cluster);
                self.egress
                    .open(client, request.query.name(), &mut reply.answers);
                Step::Response(self.respond(&request, reply, transport))
            }
            Resolution::Elsewhere { name, aliases } => {
                if !request.wants_recursion() {
                    // Who wants to know only what is known here is told the aliases, or nothing.
                    let mut reply = Reply::error(ResponseCode::Refused);
                    if !aliases.is_empty() {
                        reply.code = ResponseCode::NoError;
                        reply.is_authoritative = true;
                        reply.answers = aliases;
                    }
                    return Step::Response(self.respond(&request, reply, transport));
                }
                let mut query = request.query.clone();
                query.set_name(name);
                Step::Ask(Box::new(Question {
                    client,
                    request,
                    query,
                    aliases,
                }))
            }
        }
    }

    async fn finish(&self, question: Box<Question>, transport: Transport) -> Vec<u8> {
        let Question {
            client,
            request,
            query,
            aliases,
        } = *question;
        let is_external_name = !aliases.is_empty();
        let asker = self.asker(client);
        let mut reply = self.ask(&asker, &request, &query, aliases).await;
        if reply.code != ResponseCode::NoError {
            let zones = self.zones.read().unwrap_or_else(PoisonError::into_inner);
            self.misses
                .note_outside(&zones, client, query.name(), reply.code);
        }
        self.egress
            .open(client, request.query.name(), &mut reply.answers);
        if is_external_name {
            // The node itself has asked for the Service's target, so that name counts too.
            self.egress.open(client, query.name(), &mut reply.answers);
        }
        self.respond(&request, reply, transport)
    }

    /// What others say, after the aliases that led to them.
    async fn ask(
        &self,
        asker: &Asker,
        request: &Request,
        query: &Query,
        aliases: Vec<Record>,
    ) -> Reply {
        let found = self.upstream.resolve(asker, request, query).await;
        let is_alias = !aliases.is_empty();
        let mut answers = aliases;
        answers.extend(found.answers);
        Reply {
            answers,
            is_authoritative: is_alias,
            is_proven: found.is_proven && !is_alias,
            ..found
        }
    }

    fn respond(&self, request: &Request, mut reply: Reply, transport: Transport) -> Vec<u8> {
        let kind = request.query.query_type();
        if matches!(kind, RecordType::A | RecordType::AAAA | RecordType::SRV) {
            reply.rotate(kind, rand::random());
        }
        reply.answers.truncate(ANSWERS_MAX);
        self.counters.add_response(Some(kind), reply.code);
        let (bytes, is_cut) = request.response(reply, transport);
        if is_cut {
            self.counters.add(Counter::Truncated);
        }
        bytes
    }
}
