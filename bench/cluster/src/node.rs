//! A simulated node. It speaks the agents' protocol as they do, runs nothing, and does not decode what all nodes share.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use fairlead_client::{Line, heartbeat_pause};
use fairlead_pki::{CONTROL_SERVER_NAME, JoinToken};
use fairlead_proto_node::{
    Acknowledgement, AgentMessage, ControlMessage, Heartbeat, Hello, Pod, PodStatus,
    agent_message::Message as ToControl, control_message::Message as ToAgent,
    node_client::NodeClient,
};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// These three are the agents'.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const SPARE_DELAY: Duration = Duration::from_secs(10);

/// What the benchmark sees of a node, and how it makes a pod fail.
pub struct Handle {
    record: Arc<Mutex<Record>>,
    failures: mpsc::UnboundedSender<String>,
}

/// The history of a node.
#[derive(Default)]
pub struct Record {
    /// When each session began, and with which member.
    pub sessions: Vec<(Instant, usize)>,
    /// Each acknowledged generation, and when.
    pub acknowledgements: Vec<(u64, Instant)>,
    /// How many whole states it has received.
    pub snapshots: usize,
    pub(crate) has_pod_range: bool,
    /// How many pods it has started.
    pub pods: usize,
    /// Why the node's last session ended.
    pub(crate) end: Option<String>,
    /// The size of the shared parts that it has received.
    pub shared_bytes: usize,
}

pub(crate) struct Node {
    name: String,
    address: Ipv4Addr,
    /// The size of the cluster. An agent reads it from the shared part of its state.
    nodes: usize,
    lines: Arc<[Line]>,
    tls: ClientTlsConfig,
    record: Arc<Mutex<Record>>,
    failures: mpsc::UnboundedReceiver<String>,
    /// The first address of its pods' range.
    range: u32,
    /// Each pod with its address and its last report. Encoding these anew would take CPU from a new leader.
    pods: BTreeMap<String, (Names, Ipv4Addr, ToControl)>,
    /// The generation and the digest that it received last.
    received: (u64, u64),
}

#[derive(Deserialize)]
struct Names {
    namespace: String,
    name: String,
    uid: String,
}

type Session = (mpsc::Sender<AgentMessage>, Streaming<ControlMessage>);

pub(crate) fn name(number: u32) -> String {
    format!("node-{number}")
}

impl Handle {
    /// The node waits while this is held.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }

    /// Makes the node report that a pod is not ready any more.
    pub fn fail(&self, pod: String) -> Result<()> {
        self.failures.send(pod).context("the node has ended")
    }

    /// When the node first acknowledged this generation or a later one.
    pub fn reached(&self, generation: u64) -> Option<Instant> {
        let all = &self.record().acknowledgements;
        Some(
            all.get(all.partition_point(|(held, _)| *held < generation))?
                .1,
        )
    }
}

impl Node {
    pub(crate) async fn join(
        number: u32,
        nodes: usize,
        members: Vec<SocketAddr>,
        token: &JoinToken,
    ) -> Result<(Self, Handle)> {
        let name = name(number);
        let (request, key) = fairlead_pki::certificate_request(&format!("system:node:{name}"))?;
        let joined = fairlead_client::join(&members, token, &name, &request).await?;
        let tls = ClientTlsConfig::new()
            .identity(Identity::from_pem(joined.certificate_pem, key))
            .ca_certificate(Certificate::from_pem(joined.ca_pem))
            .domain_name(CONTROL_SERVER_NAME);
        let (record, (failing, failures)) = (Arc::default(), mpsc::unbounded_channel());
        let handle = Handle {
            record: Arc::clone(&record),
            failures: failing,
        };
        let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(198, 19, 0, 1)) + number);
        let (range, pods, received) = Default::default();
        Ok((
            Self {
                name,
                address,
                nodes,
                lines: members.into_iter().map(Line::new).collect(),
                tls,
                record,
                failures,
                range,
                pods,
                received,
            },
            handle,
        ))
    }

    /// Keeps a session with whichever member leads.
    pub(crate) async fn live(mut self) {
        loop {
            let asked = (0..self.lines.len()).map(|member| self.ask(member));
            let Some((member, session)) = FuturesUnordered::from_iter(asked).next().await else {
                return;
            };
            lock(&self.record).sessions.push((Instant::now(), member));
            let (lines, tls) = (Arc::clone(&self.lines), self.tls.clone());
            let spares = tokio::spawn(async move {
                sleep(SPARE_DELAY).await;
                for other in (0..lines.len()).filter(|other| *other != member) {
                    lines[other].prepare(tls.clone()).await;
                }
            });
            let ended = self.converse(session).await;
            lock(&self.record).end = ended.err().map(|error| error.root_cause().to_string());
            spares.abort();
        }
    }

    async fn ask(&self, member: usize) -> (usize, Session) {
        loop {
            match self.open(&self.lines[member]).await {
                Ok(session) => return (member, session),
                Err(_refused) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn open(&self, line: &Line) -> Result<Session> {
        let channel = line.take(self.tls.clone()).await?;
        let capacity = json!({"pods": "110", "cpu": "16", "memory": "64Gi"});
        let node = json!({
            "metadata": {"name": self.name, "labels": {"kubernetes.io/hostname": self.name}},
            "status": {
                "addresses": [{"type": "InternalIP", "address": self.address}],
                "capacity": capacity,
                "allocatable": capacity,
                "conditions": [{"type": "Ready", "status": "True", "reason": "AgentReady"}],
            },
        });
        let hello = Hello {
            node_name: self.name.clone(),
            node_json: node.to_string().into(),
            generation: self.received.0,
            received_generation: self.received.0,
            received_digest: self.received.1,
            ..Hello::default()
        };
        let (sender, receiver) = mpsc::channel(64);
        sender.send(message(ToControl::Hello(hello))).await?;
        let mut client = NodeClient::new(channel);
        let opened = timeout(
            RESPONSE_TIMEOUT,
            client.session(ReceiverStream::new(receiver)),
        )
        .await??;
        Ok((sender, opened.into_inner()))
    }

    async fn converse(&mut self, (sender, mut stream): Session) -> Result<()> {
        let mut heartbeat = pin!(sleep(Duration::ZERO));
        // An agent cannot know which of its reports the last leader has written.
        let mut outbox = Vec::from_iter(self.pods.values().map(|pod| pod.2.clone()));
        loop {
            for next in outbox.drain(..) {
                sender.send(message(next)).await?;
            }
            tokio::select! {
                () = &mut heartbeat => {
                    heartbeat.set(sleep(heartbeat_pause(self.nodes, SystemTime::now())));
                    outbox.push(ToControl::Heartbeat(Heartbeat {}));
                }
                Some(name) = self.failures.recv() => {
                    let pod = self.pods.get_mut(&name).context("the pod is on another node")?;
                    pod.2 = status(&pod.0, pod.1, false);
                    outbox.push(pod.2.clone());
                }
                received = stream.message() => self.take(received?.context("the session ended")?, &mut outbox)?,
            }
        }
    }

    fn take(&mut self, received: ControlMessage, outbox: &mut Vec<ToControl>) -> Result<()> {
        lock(&self.record).shared_bytes += received.shared.len();
        let (generation, ranges, pods) = match received.message {
            Some(ToAgent::Snapshot(snapshot)) => {
                lock(&self.record).snapshots += 1;
                (snapshot.generation, snapshot.pod_cidrs, snapshot.pods)
            }
            Some(ToAgent::Delta(delta)) => (delta.generation, delta.pod_cidrs, delta.pods),
            _ => return Ok(()),
        };
        self.received = (generation, received.digest);
        if let Some((first, _)) = ranges.first().and_then(|range| range.split_once('/')) {
            self.range = first.parse::<Ipv4Addr>()?.into();
            lock(&self.record).has_pod_range = true;
        }
        outbox.push(ToControl::Acknowledgement(Acknowledgement {
            generation,
            ..Acknowledgement::default()
        }));
        lock(&self.record)
            .acknowledgements
            .push((generation, Instant::now()));
        for pod in pods {
            outbox.extend(self.start(&pod)?);
        }
        Ok(())
    }

    /// Returns the status of a pod that is new.
    fn start(&mut self, pod: &Pod) -> Result<Option<ToControl>> {
        #[derive(Deserialize)]
        struct Object {
            metadata: Names,
        }
        let Object { metadata } = serde_json::from_slice(&pod.pod_json)?;
        if self.pods.contains_key(&metadata.name) {
            return Ok(None);
        }
        let address = Ipv4Addr::from(self.range + 2 + u32::try_from(self.pods.len())?);
        let report = status(&metadata, address, true);
        let name = metadata.name.clone();
        self.pods.insert(name, (metadata, address, report.clone()));
        lock(&self.record).pods += 1;
        Ok(Some(report))
    }
}

fn status(names: &Names, address: Ipv4Addr, is_ready: bool) -> ToControl {
    const STARTED: &str = "2026-01-01T00:00:00Z";
    let condition = |(kind, holds): (&str, bool)| json!({"type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": STARTED});
    let conditions = [
        ("PodScheduled", true),
        ("Initialized", true),
        ("ContainersReady", is_ready),
        ("Ready", is_ready),
    ];
    let status = json!({
        "phase": "Running", "startTime": STARTED, "podIP": address, "podIPs": [{"ip": address}],
        "conditions": conditions.map(condition),
        "containerStatuses": [{
            "name": "web", "image": "web", "imageID": names.uid, "containerID": format!("fairlead://{}", names.uid),
            "ready": is_ready, "started": true, "restartCount": 0, "state": {"running": {"startedAt": STARTED}},
        }],
    });
    ToControl::PodStatus(PodStatus {
        namespace: names.namespace.clone(),
        name: names.name.clone(),
        uid: names.uid.clone(),
        status_json: status.to_string().into(),
        network_status: String::new(),
    })
}

fn message(message: ToControl) -> AgentMessage {
    AgentMessage {
        message: Some(message),
    }
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}
