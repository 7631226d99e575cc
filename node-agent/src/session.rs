//! The one connection to the control plane: dialled, kept, dialled again. Everything that reaches
//! the node comes through it, and everything the node has to tell leaves by it.

use std::{
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail, ensure};
use fairlead_api::{BackendId, Generation};
use fairlead_client::{Line, heartbeat_pause};
use fairlead_config::read;
use fairlead_proto_node::{
    AgentMessage, Authorities, ControlMessage, Heartbeat, Hello, agent_message,
    control_message::Message, node_client::NodeClient,
};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Streaming,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};

use crate::{
    config::Layout, desired::Update, loads::SentLoads, members::Members, node, renewal, rotation,
    tunnel, vitals, work::Node,
};

/// How often the control plane is told how busy backends are, at most.
const LOADS_PERIOD: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Before a member is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long no member gives a session before the API's own address is asked too. An election takes less.
const LAST_RESORT_DELAY: Duration = Duration::from_secs(5);
/// How long a session lasts before spare connections are made. A new leader has more urgent work.
const SPARE_DELAY: Duration = Duration::from_secs(10);
/// How often they are replaced, because members restart and certificates are renewed.
const SPARE_PERIOD: Duration = Duration::from_secs(300);
/// Snapshots of large clusters are long messages.
const MESSAGE_SIZE_MAX: usize = 256 << 20;

/// What a session needs besides the node.
pub(crate) struct Session {
    node: Arc<Node>,
    updates: mpsc::Sender<Update>,
    /// The connection of the present session, for requests beside it.
    connection: watch::Sender<Option<Channel>>,
    layout: Layout,
    members: Arc<Members>,
    received: Received,
    /// The leader's last message about the authorities.
    rotation: watch::Sender<Authorities>,
}

/// The last state that a session has passed on. If it is still current, the next session needs no snapshot.
#[derive(Clone, Copy, Default)]
struct Received {
    generation: Generation,
    /// 0 if there is none.
    digest: u64,
    /// [`Dataplane::withdrawals`](fairlead_dataplane::Dataplane::withdrawals) at the last snapshot.
    withdrawals: u64,
}

/// By what the files say now: certificates are renewed.
pub(crate) fn tls(layout: &Layout) -> Result<ClientTlsConfig, fairlead_config::Error> {
    Ok(ClientTlsConfig::new()
        .identity(Identity::from_pem(
            read(&layout.certificate())?,
            read(&layout.key())?,
        ))
        .ca_certificate(Certificate::from_pem(read(&layout.authority())?))
        .domain_name(fairlead_pki::CONTROL_SERVER_NAME))
}

/// A session that a member has given.
struct Opened {
    endpoint: SocketAddr,
    client: NodeClient<Channel>,
    channel: Channel,
    sender: mpsc::Sender<AgentMessage>,
    stream: Streaming<ControlMessage>,
}

impl Session {
    /// # Errors
    /// The node has no certificate, or it cannot be read.
    pub(crate) fn new(
        node: Arc<Node>,
        members: Arc<Members>,
        layout: Layout,
        updates: mpsc::Sender<Update>,
        connection: watch::Sender<Option<Channel>>,
    ) -> anyhow::Result<Self> {
        tls(&layout)?;
        Ok(Self {
            members,
            node,
            updates,
            connection,
            layout,
            received: Received::default(),
            rotation: watch::Sender::default(),
        })
    }

    /// Keeps a session with whichever member leads, for ever.
    pub(crate) async fn run(mut self) {
        loop {
            let opened = self.find_leader().await;
            let (endpoint, begun) = (opened.endpoint, Instant::now());
            self.connection.send_replace(Some(opened.channel.clone()));
            let mut received = self.received;
            let ended = self.hold(opened, &mut received).await;
            self.received = received;
            self.connection.send_replace(None);
            self.node.dataplane.set_in_session(false);
            match ended {
                // They show the old certificate.
                Ok(()) => self.members.lines().iter().for_each(|line| line.forget()),
                Err(error) => {
                    tracing::warn!(%endpoint, error = format!("{error:#}"), "no session any more");
                }
            }
            if begun.elapsed() < RETRY_PAUSE {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Asks all members at once, each again and again, until one gives a session: only the one that
    /// leads does, and nobody is waited for whose machine is gone.
    async fn find_leader(&self) -> Opened {
        let lines = self.members.lines();
        let asked = lines.iter().map(|line| self.ask(line));
        let mut asked: FuturesUnordered<_> = asked.collect();
        tokio::select! {
            Some(opened) = asked.next() => opened,
            opened = self.ask_last_resort() => opened,
        }
    }

    async fn ask_last_resort(&self) -> Opened {
        let Some(endpoint) = self.members.last_resort() else {
            return std::future::pending().await;
        };
        sleep(LAST_RESORT_DELAY).await;
        self.ask(&Line::new(endpoint)).await
    }

    /// Asks a member for a session until it gives one.
    async fn ask(&self, line: &Line) -> Opened {
        let mut last_failure = String::new();
        loop {
            let failure = match self.open(line).await {
                Ok(opened) => return opened,
                Err(error) => format!("{error:#}"),
            };
            // The same failure is told once, not several times a second for as long as it lasts.
            if failure != last_failure {
                tracing::warn!(endpoint = %line.member, failure, "no session");
                last_failure = failure;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Opens a session with a member.
    async fn open(&self, line: &Line) -> anyhow::Result<Opened> {
        let channel = line.take(tls(&self.layout)?).await;
        let channel = channel.context("cannot connect")?;
        let mut client = NodeClient::new(channel.clone())
            .max_decoding_message_size(MESSAGE_SIZE_MAX)
            .max_encoding_message_size(MESSAGE_SIZE_MAX);
        let (sender, receiver) = mpsc::channel(64);
        sender
            .send(self.hello())
            .await
            .context("the session ended at once")?;
        let opened = timeout(
            RESPONSE_TIMEOUT,
            client.session(ReceiverStream::new(receiver)),
        );
        let stream = match opened.await.context("no answer")? {
            Ok(response) => response.into_inner(),
            Err(status) => bail!("{}", status.message()),
        };
        Ok(Opened {
            endpoint: line.member,
            client,
            channel,
            sender,
            stream,
        })
    }

    /// One session; ends by failing, or when the node has followed a rotation of the authorities.
    async fn hold(&self, opened: Opened, received: &mut Received) -> anyhow::Result<()> {
        tracing::info!(endpoint = %opened.endpoint, "session begun");
        self.node.dataplane.set_in_session(true);
        self.with_outbox(|outbox| outbox.begin_session());
        let Opened {
            endpoint,
            client,
            channel,
            sender,
            stream,
        } = opened;
        let own = self.node.config.node_name.as_str();
        let rotation = self.rotation.subscribe();
        let vitals = vitals::report(&self.node, &self.layout, sender.clone());
        tokio::select! {
            never = vitals => match never {},
            Err(error) = self.converse(channel, sender, stream, received) => Err(error),
            () = rotation::follow(rotation, client.clone(), &self.layout, own) => Ok(()),
            never = renewal::keep(client, &self.layout, own) => match never {},
            never = self.keep_spares(endpoint) => match never {},
        }
    }

    /// Stays connected to the members that may lead next.
    async fn keep_spares(&self, leader: SocketAddr) -> std::convert::Infallible {
        sleep(SPARE_DELAY).await;
        loop {
            // The next attempt at a session reports files that cannot be read.
            if let Ok(tls) = tls(&self.layout) {
                let lines = self.members.lines();
                let others = lines.iter().filter(|line| line.member != leader);
                join_all(others.map(|line| line.prepare(tls.clone()))).await;
            }
            sleep(SPARE_PERIOD).await;
        }
    }

    async fn converse(
        &self,
        channel: Channel,
        sender: mpsc::Sender<AgentMessage>,
        mut stream: Streaming<ControlMessage>,
        received: &mut Received,
    ) -> anyhow::Result<std::convert::Infallible> {
        let mut heartbeat = pin!(sleep(Duration::ZERO));
        let mut nodes = 0;
        let mut shared = Vec::new();
        let mut loads = interval(LOADS_PERIOD);
        loads.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut told = SentLoads::default();
        loop {
            while let Some(message) = self.with_outbox(|outbox| outbox.take()) {
                sender.send(message).await.context("the session ended")?;
            }
            tokio::select! {
                () = self.node.told.notified() => {}
                () = &mut heartbeat => {
                    heartbeat.set(sleep(heartbeat_pause(nodes, SystemTime::now())));
                    let message = Some(agent_message::Message::Heartbeat(Heartbeat {}));
                    sender.send(AgentMessage { message }).await.context("the session ended")?;
                }
                _ = loads.tick() => {
                    nodes = self.node.dataplane.node_count();
                    if let Some(loads) = told.tell(&self.node.dataplane.loads()) {
                        let message = Some(agent_message::Message::Loads(loads));
                        sender.send(AgentMessage { message }).await.context("the session ended")?;
                    }
                }
                message = stream.message() => match message {
                    Ok(Some(message)) => self.receive(&channel, message, &mut shared, received).await?,
                    Ok(None) => bail!("the control plane closed the session"),
                    Err(status) => bail!("the session broke: {}", status.message()),
                }
            }
        }
    }

    /// Passes on a message. `shared` collects the pieces of the next Snapshot or Delta.
    async fn receive(
        &self,
        channel: &Channel,
        mut message: ControlMessage,
        shared: &mut Vec<u8>,
        received: &mut Received,
    ) -> anyhow::Result<()> {
        shared.extend_from_slice(&message.shared);
        let mut content = message.message.take();
        if let Some(state @ (Message::Snapshot(_) | Message::Delta(_))) = &mut content {
            state.detach().context("a delta cannot be copied")?;
            let encoded = message.inflate(std::mem::take(shared));
            let encoded = encoded.context("the pieces of a state cannot be inflated")?;
            let merged = state.merge_shared(&encoded);
            merged.context("the pieces of a state cannot be read")?;
        }
        let (digest, withdrawals) = (message.digest, self.node.dataplane.withdrawals());
        match content {
            Some(Message::Snapshot(snapshot)) => {
                let generation = Generation(snapshot.generation);
                self.updates.send(Update::Snapshot(snapshot)).await?;
                *received = Received {
                    generation,
                    digest,
                    withdrawals,
                };
            }
            Some(Message::Delta(delta)) => {
                let (base, held) = (Generation(delta.base_generation), received.generation);
                // If this fails, the next session begins with a snapshot.
                received.digest = 0;
                ensure!(
                    base == held,
                    "a delta from generation {base} does not follow generation {held}"
                );
                ensure!(
                    withdrawals == received.withdrawals,
                    "a VIP was given up meanwhile"
                );
                let generation = Generation(delta.generation);
                self.updates.send(Update::Delta(delta)).await?;
                *received = Received {
                    generation,
                    digest,
                    withdrawals,
                };
            }
            Some(Message::OpenTunnel(open)) => {
                tokio::spawn(tunnel::serve(Arc::clone(&self.node), channel.clone(), open));
            }
            Some(Message::Loads(loads)) => {
                let loads = loads.backends.into_iter();
                let loads = loads.map(|load| (BackendId(load.id), load.connections));
                let dataplane = &self.node.dataplane;
                dataplane.set_loads_elsewhere(loads.collect()).await?;
            }
            Some(Message::Members(named)) => {
                let members = Arc::clone(&self.members);
                spawn_blocking(move || members.learn(&named.endpoints, &named.api_endpoint))
                    .await?;
            }
            Some(Message::Authorities(authorities)) => {
                self.rotation.send_replace(authorities);
            }
            None if !message.shared.is_empty() => {}
            None => {
                bail!("a message of an unknown kind: the control plane is newer than the agent")
            }
        }
        Ok(())
    }

    fn hello(&self) -> AgentMessage {
        let node = &self.node;
        let object = node::object(&node.config, node.status());
        // A node that has given up a VIP no longer holds what it received.
        let is_intact = self.received.withdrawals == node.dataplane.withdrawals();
        let received = if is_intact {
            self.received
        } else {
            Received::default()
        };
        let hello = Hello {
            node_name: node.config.node_name.as_str().to_owned(),
            node_json: object.to_string().into(),
            generation: node.dataplane.generation().0,
            mounts_tokens: true,
            confines_pods: true,
            reads_shared: true,
            inflates_shared: true,
            follows_members: true,
            runs_proxy: true,
            follows_logs: true,
            drops_log_lines: true,
            attaches_networks: true,
            checks_revocations: true,
            reports_uplinks: true,
            prepares_claims: true,
            authorities: fairlead_pki::subjects(
                &read(&self.layout.authority()).unwrap_or_default(),
            ),
            received_generation: received.generation.0,
            received_digest: received.digest,
        };
        AgentMessage {
            message: Some(agent_message::Message::Hello(hello)),
        }
    }

    fn with_outbox<T>(&self, with: impl FnOnce(&mut crate::outbox::Outbox) -> T) -> T {
        with(
            &mut self
                .node
                .outbox
                .lock()
                .expect("nothing panics while the outbox is held"),
        )
    }
}
