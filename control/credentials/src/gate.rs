//! The TLS side of a member's port.

mod capacity;
mod connection;
mod inbox;
mod newest;

use std::{
    collections::HashMap,
    convert::Infallible,
    io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_pki::{Clients, Identity, Leaf, Summary, TlsError};
use futures::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use rustls::{ServerConfig, pki_types::CertificateDer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use self::{
    capacity::{Limit, Source},
    connection::Pass,
    newest::Newest,
};
pub use self::{
    connection::Connection,
    inbox::{Claim, Claimed, Inbox},
};

/// A client that does not finish its handshake by then is cut off.
const HANDSHAKE_WAIT: Duration = Duration::from_secs(10);
/// Each can hold about 128 KiB. When a leader dies, all nodes connect at once.
const HANDSHAKES_MAX: usize = 8192;
/// The connections that [`Gate::incoming_apart`] finds no owner for. Each can hold about 256 KiB.
const NEWCOMERS_MAX: usize = 2048;
/// The pause after a failed accept, which most likely ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connections for a gRPC server.
type Incoming = BoxStream<'static, Result<Connection, Infallible>>;

/// Identifies clients by their certificates, and can end their connections later. Its own certificate and the
/// authorities can be replaced at any time. Clones share all of it.
#[derive(Clone)]
pub struct Gate(Arc<Mutex<State>>);

struct State {
    settings: Arc<Settings>,
    /// The open connections that have a [`Holder`], by their numbers.
    open: HashMap<u64, Arc<Pass>>,
    count: u64,
    limit: Arc<Limit>,
    handshakes: Arc<Limit>,
    newcomers: Arc<Limit>,
}

struct Settings {
    tls: Arc<ServerConfig>,
    clients: Arc<Clients>,
    authorities_pem: String,
}

/// Who is at the other end of a connection. A gRPC request has it among its extensions.
#[derive(Clone, Debug)]
pub enum Caller {
    /// It has shown no certificate.
    Anonymous,
    /// Its certificate has expired, or is not from a trusted authority.
    Stranger,
    /// Its certificate is verified.
    Known(Arc<Holder>),
}

/// The holder of a verified client certificate.
#[derive(Debug)]
pub struct Holder {
    /// Its user and groups.
    pub identity: Identity,
    /// The rest of the certificate.
    pub certificate: Summary,
    /// The address from which it has connected. `None` if that is one of this machine's.
    pub source: Option<IpAddr>,
    /// Belongs to the connection which has shown the certificate.
    pub inbox: Inbox,
    der: CertificateDer<'static>,
}

impl Gate {
    /// Shows `leaf`, and knows the clients of these authorities.
    ///
    /// # Errors
    /// A PEM text is malformed, or the key does not belong to the certificate.
    pub fn new(leaf: &Leaf, authorities_pem: &str) -> Result<Self, TlsError> {
        Ok(Self(Arc::new(Mutex::new(State {
            settings: Settings::new(leaf, authorities_pem)?,
            open: HashMap::new(),
            count: 0,
            limit: Arc::new(Limit::new(usize::MAX)),
            handshakes: Limit::of_strangers(HANDSHAKES_MAX),
            newcomers: Limit::of_strangers(NEWCOMERS_MAX),
        }))))
    }

    /// Holds at most so many connections from now on. A further one ends the oldest connection of the source that has
    /// the most. A source is the user of a verified certificate, or else an address.
    #[must_use]
    pub fn with_capacity(self, connections_max: usize) -> Self {
        self.state().limit = Arc::new(Limit::new(connections_max));
        self
    }

    /// Replaces what [`new`](Self::new) was given. If the authorities have changed, it verifies the certificate of
    /// every open connection again, which takes long, and cuts those that fail.
    ///
    /// # Errors
    /// As `new`. Nothing has changed then.
    pub fn replace(&self, leaf: &Leaf, authorities_pem: &str) -> Result<(), TlsError> {
        let new = Settings::new(leaf, authorities_pem)?;
        let old = std::mem::replace(&mut self.state().settings, Arc::clone(&new));
        if old.authorities_pem != new.authorities_pem {
            self.cut(|holder| {
                let alone = std::slice::from_ref(&holder.der);
                new.clients.identity(alone).is_none()
            });
        }
        Ok(())
    }

    /// Ends the open connections of these holders, whatever protocol they have been upgraded to.
    pub fn cut(&self, is_over: impl Fn(&Holder) -> bool) {
        let open: Vec<_> = self.state().open.values().cloned().collect();
        for pass in open.iter().filter(|pass| is_over(&pass.holder)) {
            pass.cut();
        }
    }

    /// Performs the handshake. It lets every client in: [`Connection::caller`] tells who it is.
    ///
    /// The connection counts from this call on, and not only when the result is awaited.
    ///
    /// # Errors
    /// The handshake has failed or took too long, or the connection had to give way.
    pub fn accept(&self, stream: TcpStream) -> BoxFuture<'static, io::Result<Connection>> {
        let (gate, limit) = (self.clone(), Arc::clone(&self.state().limit));
        let handshakes = Arc::clone(&self.state().handshakes);
        let entered = stream.peer_addr().and_then(|peer| {
            let turn = handshakes.enter(peer.ip())?;
            let entry = limit.enter(peer.ip())?;
            Ok((peer.ip(), turn, entry, stream))
        });
        Box::pin(async move {
            let (address, turn, entry, stream) = entered?;
            let shaking = Box::pin(entry.permit.hold(gate.shake_hands(stream)));
            let shaken = turn.permit.hold(shaking).await;
            drop(turn);
            let shaken = shaken.ok_or_else(|| handshakes.overflow(&Source::of(address)))?;
            let mut connection = shaken.ok_or_else(|| limit.overflow(&Source::of(address)))??;
            let holder = connection.caller().holder();
            let user = holder.map(|holder| holder.identity.user.clone());
            let switch = Arc::clone(&connection.switch);
            connection.keep(limit.stay(entry, address, user, switch)?);
            Ok(connection)
        })
    }

    async fn shake_hands(&self, stream: TcpStream) -> io::Result<Connection> {
        // Small responses must not wait for the peer's delayed acknowledgement.
        stream.set_nodelay(true)?;
        let (peer, own) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip());
        let source = Some(peer.to_canonical()).filter(|it| peer != own && !it.is_loopback());
        let mut settings = Arc::clone(&self.state().settings);
        let handshake = TlsAcceptor::from(Arc::clone(&settings.tls)).accept(stream);
        let tls = timeout(HANDSHAKE_WAIT, handshake).await??;
        loop {
            let Some(chain) = tls.get_ref().1.peer_certificates() else {
                return Ok(Connection::new(tls, Caller::Anonymous));
            };
            let Some(holder) = Holder::of(chain, &settings.clients, source) else {
                return Ok(Connection::new(tls, Caller::Stranger));
            };
            let mut state = self.state();
            // Otherwise `replace` has run meanwhile, and has not seen this connection.
            if Arc::ptr_eq(&settings, &state.settings) {
                state.count += 1;
                let pass = Arc::new(Pass::new(state.count, holder));
                state.open.insert(pass.number, Arc::clone(&pass));
                return Ok(Connection::with_pass(tls, self.clone(), pass));
            }
            settings = Arc::clone(&state.settings);
        }
    }

    /// The connections at `listener` whose callers `admits`, for a gRPC server.
    pub fn incoming(&self, listener: TcpListener, admits: fn(&Caller) -> bool) -> Incoming {
        let accepted = stream::unfold(listener, |listener| async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => return Some((stream, listener)),
                    Err(error) => tracing::warn!(%error, "cannot accept a connection"),
                }
                sleep(ACCEPT_PAUSE).await;
            }
        });
        let gate = self.clone();
        let handshakes = accepted.map(move |stream| tokio::spawn(gate.accept(stream)));
        let finished = handshakes.buffer_unordered(usize::MAX);
        let admitted = finished.filter_map(move |finished| {
            let connection = finished.ok().and_then(|handshake| {
                let failed =
                    |error: &io::Error| tracing::debug!(%error, "the TLS handshake failed");
                handshake.inspect_err(failed).ok()
            });
            std::future::ready(connection.filter(|it| admits(it.caller())).map(Ok))
        });
        admitted.boxed()
    }

    /// The connections at `listener` for two gRPC servers: those to which `owner` gives an owner, and all others. An
    /// owner keeps only its newest `connections_max`, and all others share one limit. The second stream moves only while
    /// the first is polled, and ends with it.
    pub fn incoming_apart(
        &self,
        listener: TcpListener,
        owner: impl Fn(&Holder) -> Option<String> + Send + 'static,
        connections_max: usize,
    ) -> (Incoming, Incoming) {
        let mut newest = Newest::new(connections_max);
        let newcomers = Arc::clone(&self.state().newcomers);
        // That limit bounds this queue.
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let first = self
            .incoming(listener, |_| true)
            .filter_map(move |accepted| {
                let Ok(mut connection) = accepted;
                if let Some(owner) = connection.caller().holder().and_then(|it| owner(it)) {
                    newest.add(owner, &connection.switch);
                    return std::future::ready(Some(Ok(connection)));
                }
                if connection.enter(Arc::clone(&newcomers)).is_ok() {
                    // Without the second server, the connection ends.
                    let _ = sender.send(connection);
                }
                std::future::ready(None)
            });
        let others = stream::poll_fn(move |context| receiver.poll_recv(context));
        (first.boxed(), others.map(Ok).boxed())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Settings {
    fn new(leaf: &Leaf, authorities_pem: &str) -> Result<Arc<Self>, TlsError> {
        let clients = Arc::new(Clients::of_authority(authorities_pem)?);
        Ok(Arc::new(Self {
            tls: Arc::new(fairlead_pki::server_config(leaf, Arc::clone(&clients))?),
            clients,
            authorities_pem: authorities_pem.to_owned(),
        }))
    }
}

impl Caller {
    /// The holder of a verified certificate.
    pub fn holder(&self) -> Option<&Arc<Holder>> {
        match self {
            Self::Known(holder) => Some(holder),
            Self::Anonymous | Self::Stranger => None,
        }
    }
}

impl Holder {
    /// The node that the certificate names. Whether it still counts, [`nodes::check`](crate::nodes::check) tells.
    pub fn node(&self) -> Option<&str> {
        let name = self.identity.user.strip_prefix("system:node:");
        name.filter(|name| !name.is_empty())
    }

    fn of(
        chain: &[CertificateDer<'static>],
        clients: &Clients,
        source: Option<IpAddr>,
    ) -> Option<Self> {
        let der = chain.first()?.clone();
        Some(Self {
            identity: clients.identity(chain)?,
            certificate: Summary::of_der(&der)?,
            source,
            inbox: Inbox::default(),
            der,
        })
    }
}

#[cfg(test)]
mod tests {
    use fairlead_pki::{Subject, Usage};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{Trust, trust::tests::steps};

    fn leaf(trust: &Trust) -> Leaf {
        let subject = Subject {
            common_name: "jane",
            organization: None,
            names: &["localhost".to_owned()],
        };
        let signer = trust.cluster.signer().unwrap();
        signer.issue(&subject, Usage::Peer).unwrap()
    }

    #[tokio::test]
    async fn retiring_an_authority_cuts_only_its_connections() {
        let steps = steps(3);
        let gate = Gate::new(&leaf(&steps[2]), &steps[2].cluster.trusted_pem()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = gate.incoming(listener, |_| true);
        let mut connect = async |issuer: &Trust| {
            // The client has never heard of the new authority.
            let trusted = steps[0].cluster.trusted_pem();
            let tls = fairlead_pki::client_config(Some(&leaf(issuer)), &trusted).unwrap();
            let stream = TcpStream::connect(address).await.unwrap();
            let name = "localhost".try_into().unwrap();
            let client = TlsConnector::from(Arc::new(tls)).connect(name, stream);
            let (client, server) = tokio::join!(client, incoming.next());
            (client.unwrap(), server.unwrap().unwrap())
        };
        let (_old_client, mut old) = connect(&steps[0]).await;
        let (mut new_client, mut new) = connect(&steps[2]).await;
        assert!(old.caller().holder().is_some());

        let retire = async { gate.replace(&leaf(&steps[3]), &steps[3].cluster.trusted_pem()) };
        let (read, retired) = tokio::join!(biased; old.read_u8(), retire);
        retired.unwrap();
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert!(old.write_u8(1).await.is_err());
        new_client.write_u8(7).await.unwrap();
        assert_eq!(new.read_u8().await.unwrap(), 7);
        let (_client, late) = connect(&steps[0]).await;
        assert!(matches!(late.caller(), Caller::Stranger));
        drop((old, new));
        assert!(gate.state().open.is_empty());
    }

    #[tokio::test]
    async fn owner_keeps_only_its_newest_connections() {
        let trust = &steps(0)[0];
        let (jane, trusted) = (leaf(trust), trust.cluster.trusted_pem());
        let gate = Gate::new(&leaf(trust), &trusted).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let owner = |holder: &Holder| Some(holder.identity.user.clone());
        let (mut incoming, _others) = gate.incoming_apart(listener, owner, 2);
        let mut open = Vec::new();
        for number in 0..4 {
            let tls = fairlead_pki::client_config(Some(&jane), &trusted).unwrap();
            let stream = TcpStream::connect(address).await.unwrap();
            let name = "localhost".try_into().unwrap();
            let client = TlsConnector::from(Arc::new(tls)).connect(name, stream);
            let (client, server) = tokio::join!(client, incoming.next());
            // A closed connection no longer counts.
            if number != 2 {
                open.push((client.unwrap(), server.unwrap().unwrap()));
            }
        }
        let mut kept = Vec::new();
        for (client, server) in &mut open {
            client.write_u8(7).await.unwrap();
            kept.push(server.read_u8().await.is_ok());
        }
        assert_eq!(kept, [false, true, true]);
    }

    #[tokio::test]
    async fn handshakes_and_newcomers_give_way_before_the_port_is_full() {
        let trust = &steps(0)[0];
        let trusted = trust.cluster.trusted_pem();
        let gate = Gate::new(&leaf(trust), &trusted).unwrap();
        gate.state().handshakes = Limit::of_strangers(1);
        gate.state().newcomers = Limit::of_strangers(1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (mut owned, mut others) = gate.incoming_apart(listener, |_: &Holder| None, 2);
        tokio::spawn(async move { owned.next().await.is_some() });

        let mut silent = TcpStream::connect(address).await.unwrap();
        let mut open = Vec::new();
        for _ in 0..2 {
            let tls = fairlead_pki::client_config(None, &trusted).unwrap();
            let stream = TcpStream::connect(address).await.unwrap();
            let name = "localhost".try_into().unwrap();
            let client = TlsConnector::from(Arc::new(tls)).connect(name, stream);
            let (client, server) = tokio::join!(client, others.next());
            open.push((client.unwrap(), server.unwrap().unwrap()));
        }
        let time_limit = HANDSHAKE_WAIT / 2;
        assert!(
            timeout(time_limit, silent.read_u8())
                .await
                .unwrap()
                .is_err()
        );
        let (_, older) = &mut open[0];
        assert!(timeout(time_limit, older.read_u8()).await.unwrap().is_err());
        let (client, newer) = &mut open[1];
        client.write_u8(7).await.unwrap();
        assert_eq!(newer.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn crowd_behind_one_address_displaces_only_itself() {
        let trust = &steps(0)[0];
        let trusted = trust.cluster.trusted_pem();
        let gate = Gate::new(&leaf(trust), &trusted).unwrap().with_capacity(4);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = gate.incoming(listener, |_| true);
        let mut connect = async |own: Option<&Leaf>| {
            let tls = fairlead_pki::client_config(own, &trusted).unwrap();
            let stream = TcpStream::connect(address).await.unwrap();
            let name = "localhost".try_into().unwrap();
            let client = TlsConnector::from(Arc::new(tls)).connect(name, stream);
            let (client, server) = tokio::join!(client, incoming.next());
            (client.unwrap(), server.unwrap().unwrap())
        };
        let jane = leaf(trust);
        let mut open = vec![connect(Some(&jane)).await];
        for _ in 0..8 {
            open.push(connect(None).await);
        }
        open.push(connect(Some(&jane)).await);
        let mut kept = Vec::new();
        for (number, (client, server)) in open.iter_mut().enumerate() {
            client.write_u8(7).await.unwrap();
            if server.read_u8().await.is_ok() {
                kept.push(number);
            }
        }
        assert_eq!(kept, [0, 7, 8, 9]);
    }
}
