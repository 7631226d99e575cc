//! One agent's session: sends its state, and receives its reports.

mod backlog;
mod outgoing;
mod receiving;
mod registration;
mod sending;

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use fairlead_api::Generation;
use fairlead_proto_node::{
    AgentMessage, ControlMessage, Heartbeat, Hello, Members, OpenTunnel, agent_message,
    control_message,
};
use futures::StreamExt;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tonic::{Status, Streaming};
use tracing::{info, warn};

pub(crate) use self::outgoing::{Outgoing, Queued};
use self::{
    backlog::{Backlog, Waiting},
    receiving::receive,
    sending::Sender,
};
use crate::{
    loads::{Loads, SentLoads, TELL_PERIOD},
    reports::{self, Reports},
    shared::{Shared, node_endpoint},
};

/// How long an agent that refused a state is left alone before it gets the whole state again.
const REFUSED_WAIT: Duration = Duration::from_secs(5);

/// How long reports wait for a new leader's first state.
const FIRST_STATE_WAIT: Duration = Duration::from_secs(5);

/// The limit on a node's reason for refusing a state. Each list of the nodes' progress copies it.
const ERROR_BYTES_MAX: usize = 16 << 10;

/// What a session works with.
pub(crate) struct Session {
    pub(crate) shared: Arc<Shared>,
    pub(crate) hello: Hello,
    pub(crate) outgoing: Outgoing,
    pub(crate) tunnels: mpsc::Receiver<OpenTunnel>,
}

impl Session {
    /// Runs until either side ends the session. Returns whether the agent ended it.
    pub(crate) async fn run(self, incoming: Streaming<AgentMessage>, reports: Reports) -> bool {
        let (refused, refusals) = mpsc::channel(1);
        let (queue, reported) = Backlog::new();
        let (shared, node) = (&*self.shared, self.hello.node_name.as_str());
        // A task of its own, so that a heartbeat polls none of the other futures.
        let mut receiving = JoinSet::new();
        receiving.spawn(receive(
            Arc::clone(&self.shared),
            node.to_owned(),
            incoming,
            queue,
        ));
        let reason = {
            let sender = Sender::new(shared, &self.hello, &self.outgoing);
            let mut taking = pin!(take(node, reported, reports, shared, refused));
            tokio::select! {
                reason = sender.run(self.tunnels, refusals) => reason,
                reason = tell(node, &self.outgoing, &shared.loads) => reason,
                reason = name_members(shared, &self.outgoing) => reason,
                has_failed = &mut taking => match has_failed {
                    true => End::Gone,
                    false => end_of(&mut receiving).await,
                },
                reason = end_of(&mut receiving) => {
                    // What it said before it went away still counts.
                    taking.await;
                    reason
                }
            }
        };
        // No sign of life may be recorded after the session's end.
        receiving.shutdown().await;
        info!(node, reason = reason.as_str(), "session ended");
        let status = match reason {
            End::NotLeading => shared.not_leading(),
            End::Replaced => Status::aborted("the node opened another session"),
            End::Silent => Status::deadline_exceeded("the agent was silent for too long"),
            End::Gone => return true,
        };
        self.outgoing.end(status);
        false
    }
}

async fn end_of(task: &mut JoinSet<End>) -> End {
    let ended = task.join_next().await;
    ended.and_then(Result::ok).unwrap_or(End::Gone)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    NotLeading,
    Replaced,
    Silent,
    Gone,
}

impl End {
    fn as_str(self) -> &'static str {
        match self {
            Self::NotLeading => "this member no longer leads",
            Self::Replaced => "the node opened another",
            Self::Silent => "the agent was silent",
            Self::Gone => "the agent went away",
        }
    }
}

/// A message that is no part of the node's state.
fn alone(message: control_message::Message) -> ControlMessage {
    ControlMessage {
        message: Some(message),
        ..ControlMessage::default()
    }
}

/// Tells the node how many connections backends have elsewhere, whenever that changed.
async fn tell(node: &str, outgoing: &Outgoing, loads: &Loads) -> End {
    let mut changes = loads.subscribe();
    let mut told = SentLoads::default();
    loop {
        for message in told.update(node, loads) {
            let message = alone(control_message::Message::Loads(message));
            if outgoing.send(Ok(message)).await.is_err() {
                return End::Gone;
            }
        }
        tokio::time::sleep(TELL_PERIOD).await;
        // The sender lives as long as `loads`.
        let _ = changes.changed().await;
    }
}

/// Tells the node where the members and the API's address are, whenever that changed. It names learners too: they may soon lead.
async fn name_members(shared: &Shared, outgoing: &Outgoing) -> End {
    let mut changes = shared.store.follow_members();
    let mut api = shared.config.api_addresses.clone();
    let port = shared.config.node_port;
    let (mut named, mut told) = (Members::default(), Members::default());
    loop {
        tokio::select! {
            members = changes.next() => {
                let Some(members) = members else { return End::NotLeading };
                let endpoints = members.iter().filter_map(|member| node_endpoint(&member.endpoint, port));
                named.endpoints = endpoints.collect();
            }
            Ok(()) = api.changed(), if !told.endpoints.is_empty() => {}
        }
        let address = api.borrow_and_update().first().copied();
        let endpoint = address.map(|address| SocketAddr::new(address, port).to_string());
        named.api_endpoint = endpoint.unwrap_or_default();
        if named != told {
            told.clone_from(&named);
            let message = alone(control_message::Message::Members(named.clone()));
            if outgoing.send(Ok(message)).await.is_err() {
                return End::Gone;
            }
        }
    }
}

/// Writes the agent's reports in order. Ends when the reports end, or with `true` when a write fails.
async fn take(
    node: &str,
    mut reported: mpsc::Receiver<Waiting>,
    mut reports: Reports,
    shared: &Shared,
    refused: mpsc::Sender<()>,
) -> bool {
    // All nodes repeat their reports to a new leader, which must give them sessions and a state first.
    let mut states = shared.states.subscribe();
    let compiled = async { states.wait_for(Option::is_some).await.is_ok() };
    let _compiled = tokio::time::timeout(FIRST_STATE_WAIT, compiled).await;
    // When the Lease is to be written, if it is due. Reports do not wait for that.
    let mut renewal = None;
    loop {
        let message = tokio::select! {
            biased;
            () = sleep_until(renewal.unwrap_or_else(Instant::now)), if renewal.is_some() => {
                renewal = None;
                agent_message::Message::Heartbeat(Heartbeat {})
            }
            message = reported.recv() => match message.and_then(Waiting::into_report) {
                None => return false,
                Some(agent_message::Message::Heartbeat(_)) => {
                    renewal.get_or_insert_with(|| shared.next_renewals());
                    continue;
                }
                Some(message) => message,
            },
        };
        let taken = match message {
            agent_message::Message::Acknowledgement(mut ack) => {
                let end = ack.error.floor_char_boundary(ERROR_BYTES_MAX);
                ack.error.truncate(end);
                if ack.failed_generation != 0 {
                    warn!(
                        node,
                        generation = ack.failed_generation,
                        error = ack.error,
                        "state refused"
                    );
                    // A refusal that already waits covers this one.
                    if let Ok(refusal) = refused.clone().try_reserve_owned() {
                        tokio::spawn(async move {
                            tokio::time::sleep(REFUSED_WAIT).await;
                            refusal.send(());
                        });
                    }
                }
                let generation = Generation(ack.generation);
                shared.progress.acknowledged(node, generation, ack.error);
                Ok(())
            }
            // A write's future is large, and an idle session must not hold space for it.
            report => {
                let written = Box::pin(write(&mut reports, shared, report)).await;
                // A report that changes nothing waits for nothing, so a queue of them would keep the thread.
                tokio::task::yield_now().await;
                written
            }
        };
        if let Err(cause) = taken {
            // The agent cannot tell whether the report was written, so it repeats it in a new session.
            warn!(
                node,
                error = &cause as &dyn std::error::Error,
                "report not taken"
            );
            if matches!(cause, reports::Error::Write { .. }) {
                return true;
            }
        }
    }
}

async fn write(
    reports: &mut Reports,
    shared: &Shared,
    report: agent_message::Message,
) -> Result<(), reports::Error> {
    use agent_message::Message;
    match report {
        Message::Heartbeat(_) => reports.heartbeat().await,
        Message::NodeStatus(status) => reports.node_status(&status.status_json).await,
        Message::PodStatus(status) => reports.pod_status(&status).await,
        Message::PodGone(gone) => reports.pod_gone(&gone).await,
        Message::VolumeStatus(status) => reports.volume_status(&status).await,
        Message::PoolReport(report) => reports.pool_report(&report.json).await,
        Message::NodeStorage(storage) => reports.node_storage(&storage).await,
        Message::DeviceDriverGone(gone) => reports.device_driver_gone(&gone.driver).await,
        Message::StaticPods(pods) => reports.static_pods(&pods).await,
        Message::ProxyStatus(status) => reports.proxy_status(shared, status).await,
        Message::EncryptionReport(report) => reports.encryption(shared, &report).await,
        Message::UplinkReport(report) => reports.uplinks(&report).await,
        Message::Event(event) => reports.event(&event).await,
        Message::Acknowledgement(_)
        | Message::Hello(_)
        | Message::Loads(_)
        | Message::Vitals(_)
        | Message::Wake(_)
        | Message::LogReport(_) => Ok(()),
    }
}
