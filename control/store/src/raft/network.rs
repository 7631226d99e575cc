use std::{
    collections::HashMap,
    future::Future,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use fairlead_proto_raft::{Method, Payload, SnapshotChunk, raft_client::RaftClient};
use futures::future::{Either, select};
use openraft::{
    BasicNode, OptionalSend, RaftNetworkFactory,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, transport::Channel};

use super::{
    RaftSnapshot,
    contact::Contacts,
    dial::Dialer,
    link::Link,
    messages::{Appended, Candidacy},
    wire::{AddMember, Allegiance, LogIndex, NotChanged, NotLeader},
};
use crate::{
    Description, MemberId, Tls, codec,
    names::Names,
    raft_types::{TypeConfig, Vote},
    snapshots::SnapshotFile,
    state::Command,
};

/// The largest message accepted from a peer. One object is at most 1.5 MiB, so this bounds a transaction of several.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

const CHUNK_BYTES: usize = 256 << 10;
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Before a vote is asked for again.
const VOTE_RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The two ways to a peer.
type Connection = (Channel, Arc<Link>);

/// This member's identity and its connections. Each is opened on first use.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    cluster_id: Arc<str>,
    member: MemberId,
    tls: Arc<Mutex<Option<Tls>>>,
    channels: Arc<Mutex<HashMap<String, Connection>>>,
    /// The endpoints of the members that the consensus has asked for.
    endpoints: Arc<Mutex<HashMap<MemberId, String>>>,
    /// Where members are, by their id and the endpoint that the membership still has for them.
    moves: Arc<Mutex<HashMap<(MemberId, String), String>>>,
    contacts: Arc<Contacts>,
    names: Names,
}

/// A member for the consensus, at its current endpoint. openraft keeps this value while this member leads, even if
/// the other member moves.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    id: MemberId,
    network: Network,
}

/// A peer that can be talked to.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    cluster_id: Arc<str>,
    sender: MemberId,
    /// 0 when any member at the endpoint will do.
    target: u64,
    client: Result<(RaftClient<Channel>, Arc<Link>), String>,
}

impl Network {
    pub(crate) fn new(cluster_id: &str, member: MemberId, tls: Option<Tls>, names: Names) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            member,
            tls: Arc::new(Mutex::new(tls)),
            channels: Arc::default(),
            endpoints: Arc::default(),
            moves: Arc::default(),
            contacts: Arc::default(),
            names,
        }
    }

    /// Sets the endpoint at which the consensus reaches a member.
    pub(crate) fn locate(&self, id: MemberId, endpoint: &str) {
        self.endpoints().insert(id, endpoint.to_owned());
    }

    /// Makes the consensus reach a member at `actual` while the membership says `recorded`. The quorum that records
    /// the move may need that member.
    pub(crate) fn redirect(&self, id: MemberId, recorded: &str, actual: &str) {
        self.moves()
            .insert((id, recorded.to_owned()), actual.to_owned());
        self.locate(id, actual);
    }

    /// Later requests use new connections with these settings. Those under way end on their old ones.
    pub(crate) fn replace_tls(&self, tls: Tls) {
        *self.tls() = Some(tls);
        let channels = self.channels.lock();
        channels.expect("nobody panics with the lock held").clear();
    }

    fn tls(&self) -> MutexGuard<'_, Option<Tls>> {
        self.tls.lock().expect("nobody panics with the lock held")
    }

    /// Whether the consensus has asked for any other member since this one started. A member that confirms its own
    /// endpoint is no peer.
    pub(crate) fn has_peers(&self) -> bool {
        self.endpoints().keys().any(|id| *id != self.member)
    }

    /// Asks a follower of this member. `None` also if it cannot answer. There is no time limit.
    pub(crate) async fn allegiance_of(&self, id: MemberId) -> Allegiance {
        let endpoint = self.endpoints().get(&id).cloned()?;
        let peer = self.peer(id, &endpoint);
        decode_response(peer.linked(Method::Allegiance, codec::encode(&())).await?).ok()?
    }

    fn moves(&self) -> MutexGuard<'_, HashMap<(MemberId, String), String>> {
        self.moves.lock().expect("nobody panics with the lock held")
    }

    fn endpoints(&self) -> MutexGuard<'_, HashMap<MemberId, String>> {
        self.endpoints
            .lock()
            .expect("nobody panics with the lock held")
    }

    /// The member with this id, at this endpoint.
    pub(crate) fn peer(&self, id: MemberId, endpoint: &str) -> Peer {
        self.peer_at(id.0, endpoint)
    }

    /// Whoever answers at this endpoint.
    pub(crate) fn anyone(&self, endpoint: &str) -> Peer {
        self.peer_at(0, endpoint)
    }

    fn peer_at(&self, target: u64, endpoint: &str) -> Peer {
        let client = self.channel(endpoint).map(|(channel, link)| {
            let client = RaftClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            (client, link)
        });
        Peer {
            cluster_id: Arc::clone(&self.cluster_id),
            sender: self.member,
            target,
            client,
        }
    }

    fn channel(&self, endpoint: &str) -> Result<Connection, String> {
        let mut channels = self
            .channels
            .lock()
            .expect("nobody panics with the lock held");
        if let Some(channel) = channels.get(endpoint) {
            return Ok(channel.clone());
        }
        let dialer = Dialer::new(endpoint, self.tls().clone())?;
        let connection = (dialer.channel()?, Arc::new(Link::new(dialer)));
        channels.insert(endpoint.to_owned(), connection.clone());
        Ok(connection)
    }
}

impl Peer {
    /// Asks the leader how far a linearizable read must have applied.
    pub(crate) async fn read_index(
        &self,
        allegiance: Allegiance,
        within: Duration,
    ) -> Result<Result<LogIndex, NotLeader>, Status> {
        if let Some(outcome) = self
            .linked(Method::ReadIndex, codec::encode(&allegiance))
            .await
        {
            return decode_response(outcome);
        }
        let mut client = self.client()?;
        decode_response(client.read_index(self.ask(&(), within)).await)
    }

    /// Hands the leader a command; the response says which log entry it became. On the link, only a refusal is answered.
    pub(crate) async fn forward(
        &self,
        command: &Command,
        within: Duration,
    ) -> Result<Result<LogIndex, NotLeader>, Status> {
        let body = codec::encode(command);
        decode_response(match self.linked(Method::Forward, body.clone()).await {
            Some(outcome) => outcome,
            None => self.client()?.forward(self.request(body, within)).await,
        })
    }

    async fn append_entries(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> Result<Response<Payload>, Status> {
        let body = codec::encode(rpc);
        match self.linked(Method::AppendEntries, body.clone()).await {
            Some(outcome) => outcome,
            None => {
                self.client()?
                    .append_entries(self.request(body, within))
                    .await
            }
        }
    }

    /// Asks how the member is.
    pub(crate) async fn describe(&self, within: Duration) -> Result<Description, Status> {
        let mut client = self.client()?;
        decode_response(client.describe(self.ask(&(), within)).await)
    }

    /// Asks for the member's facts for the doctor.
    pub(crate) async fn vitals(&self, within: Duration) -> Result<Option<Vec<u8>>, Status> {
        let mut client = self.client()?;
        decode_response(client.vitals(self.ask(&(), within)).await)
    }

    /// Asks to be added to the cluster, in place of `replaces`.
    pub(crate) async fn add_member(
        &self,
        request: &AddMember,
        replaces: Option<MemberId>,
        within: Duration,
    ) -> Result<Result<(), NotChanged>, Status> {
        let mut client = self.client()?;
        decode_response(match replaces {
            None => client.add_member(self.ask(request, within)).await,
            Some(old) => {
                client
                    .replace_member(self.ask(&(request, old), within))
                    .await
            }
        })
    }

    /// Asks the leader to take a member out.
    pub(crate) async fn remove_member(
        &self,
        id: MemberId,
        within: Duration,
    ) -> Result<Result<(), NotChanged>, Status> {
        let mut client = self.client()?;
        decode_response(client.remove_member(self.ask(&id, within)).await)
    }

    fn client(&self) -> Result<RaftClient<Channel>, Status> {
        let client = self.client.as_ref().map(|(client, _)| client.clone());
        client.map_err(Status::invalid_argument)
    }

    /// Calls on the link, if that can carry the call.
    async fn linked(
        &self,
        method: Method,
        body: Bytes,
    ) -> Option<Result<Response<Payload>, Status>> {
        let (_, link) = self.client.as_ref().ok()?;
        link.call(method, self.payload(body)).await
    }

    fn ask(&self, body: &impl Serialize, within: Duration) -> Request<Payload> {
        self.request(codec::encode(body), within)
    }

    fn request(&self, body: Bytes, within: Duration) -> Request<Payload> {
        let mut request = Request::new(self.payload(body));
        request.set_timeout(within);
        request
    }

    fn payload(&self, body: Bytes) -> Payload {
        Payload {
            cluster_id: self.cluster_id.to_string(),
            sender: self.sender.0,
            target: self.target,
            body,
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: RaftSnapshot,
        within: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, Status> {
        let (chunks, stream) = mpsc::channel(4);
        let header = codec::encode(&(vote, snapshot.meta));
        let mut chunk = SnapshotChunk {
            cluster_id: self.cluster_id.to_string(),
            sender: self.sender.0,
            target: self.target,
            header,
            data: Bytes::new(),
        };
        let file: SnapshotFile = snapshot.snapshot;
        // Reads ahead of the network by a few chunks; ends when the receiver goes away. A read
        // that fails cuts the file short, which the receiver notices.
        spawn_blocking(move || {
            let mut offset = 0;
            while let Ok(data) = file.read_at(offset, CHUNK_BYTES)
                && !(data.is_empty() && offset > 0)
            {
                offset += data.len() as u64;
                chunk.data = data.into();
                if chunks.blocking_send(chunk.clone()).is_err() {
                    return;
                }
                chunk.header = Bytes::new();
            }
        });
        let mut client = self.client()?;
        let mut request = Request::new(ReceiverStream::new(stream));
        request.set_timeout(within);
        decode_response(client.install_snapshot(request).await)
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Follower;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Follower {
        let id = MemberId(target);
        let moved = self.moves().get(&(id, node.addr.clone())).cloned();
        self.locate(id, moved.as_ref().unwrap_or(&node.addr));
        Follower {
            id,
            network: self.clone(),
        }
    }
}

impl Follower {
    fn peer(&self) -> Peer {
        let endpoint = self.network.endpoints()[&self.id].clone();
        self.network.peer(self.id, &endpoint)
    }

    /// Waits for this member's reply, and records whether it came. It also enforces the timeout, because a request
    /// waits for its connection without a limit.
    async fn hear<T: DeserializeOwned>(
        &self,
        within: Duration,
        asked: impl Future<Output = Result<Response<Payload>, Status>>,
    ) -> Result<T, Status> {
        let late = |_| {
            Err(Status::deadline_exceeded(format!(
                "no answer in {within:?}"
            )))
        };
        let outcome = timeout(within, asked).await.unwrap_or_else(late);
        let Network {
            contacts, names, ..
        } = &self.network;
        contacts.saw(self.id, &outcome, names);
        decode_response(outcome)
    }

    /// Asks for a vote, and retries if there was no connection. A candidate asks only once, and the next election is
    /// a second away.
    async fn ask_for_vote<F>(
        &self,
        rpc: &VoteRequest<TypeConfig>,
        within: Duration,
        ask: impl Fn(RaftClient<Channel>, Request<Payload>) -> F,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>>
    where
        F: Future<Output = Result<Response<Payload>, Status>>,
    {
        let (peer, candidacy) = (self.peer(), Candidacy::of(rpc));
        let asked = async {
            loop {
                let outcome = ask(peer.client()?, peer.ask(&candidacy, within)).await;
                match outcome {
                    Err(e) if e.code() == Code::Unavailable => sleep(VOTE_RETRY_PAUSE).await,
                    outcome => return outcome,
                }
            }
        };
        self.hear(within, asked).await.map_err(rpc_error)
    }
}

impl RaftNetworkV2<TypeConfig> for Follower {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        // openraft allows one heartbeat interval. The peer may need that long just to write a full message to its
        // disk.
        let within = match rpc.entries.is_empty() {
            true => option.soft_ttl(),
            false => option.soft_ttl().max(APPEND_TIMEOUT),
        };
        let peer = self.peer();
        let response = self.hear(within, peer.append_entries(&rpc, within)).await;
        let response: Appended = response.map_err(rpc_error)?;
        let unfit = || rpc_error(Status::internal("a conflict before the log's first entry"));
        response.result(&rpc).ok_or_else(unfit)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let ask = |mut client: RaftClient<Channel>, request: Request<Payload>| async move {
            client.vote(request).await
        };
        self.ask_for_vote(&rpc, option.soft_ttl(), ask).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let ask = |mut client: RaftClient<Channel>, request: Request<Payload>| async move {
            client.pre_vote(request).await
        };
        self.ask_for_vote(&rpc, option.soft_ttl(), ask).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.peer();
        let sent = pin!(peer.send_snapshot(vote, snapshot, option.soft_ttl()));
        match select(sent, pin!(cancel)).await {
            Either::Left((response, _)) => response.map_err(|status| rpc_error(status).into()),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let peer = self.peer();
        let mut client = peer.client().map_err(rpc_error)?;
        let request = peer.ask(&rpc, option.soft_ttl());
        decode_response(client.transfer_leader(request).await).map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_EVERY)))
    }
}

fn decode_response<T: DeserializeOwned>(
    response: Result<Response<Payload>, Status>,
) -> Result<T, Status> {
    let body = response?.into_inner().body;
    codec::decode(&body).map_err(|e| Status::internal(format!("unreadable answer: {e}")))
}

/// Every error except a timeout makes openraft back off before the next attempt.
fn rpc_error(status: Status) -> RPCError<TypeConfig> {
    match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => NetworkError::new(&status).into(),
        _ => Unreachable::new(&status).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::{
        io::{AsyncReadExt, copy_bidirectional},
        net::{TcpListener, TcpStream},
        sync::{Notify, watch},
    };
    use tonic::transport::{Server, server::TcpIncoming};

    use super::*;
    use crate::{Config, Limits, Store, Timing, published::Published, state::State};

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Relays connections to a member. A cut stalls the existing connections, but leaves both ends open. The relay
    /// reports when the near end closes one.
    async fn relay(
        listener: TcpListener,
        member: SocketAddr,
        cut: watch::Receiver<bool>,
        given_up: Arc<Notify>,
    ) {
        while let Ok((mut near, _)) = listener.accept().await {
            let (mut cut, given_up) = (cut.clone(), Arc::clone(&given_up));
            let is_later = *cut.borrow();
            tokio::spawn(async move {
                let far = TcpStream::connect(member).await;
                let mut far = far.expect("the member listens");
                if is_later {
                    return drop(copy_bidirectional(&mut near, &mut far).await);
                }
                tokio::select! {
                    _ = copy_bidirectional(&mut near, &mut far) => return,
                    _ = cut.wait_for(|cut| *cut) => {}
                }
                let mut lost = [0; 1024];
                while near.read(&mut lost).await.is_ok_and(|bytes| bytes > 0) {}
                given_up.notify_one();
            });
        }
    }

    #[test]
    fn member_is_not_its_own_peer() {
        let nobody = Published::new(&State::default(), &Limits::default());
        let network = Network::new("test", MemberId(1), None, Names(Arc::new(nobody)));
        network.redirect(MemberId(1), "http://a", "http://a");
        assert!(!network.has_peers());
        network.locate(MemberId(2), "http://b");
        assert!(network.has_peers());
    }

    #[tokio::test]
    async fn idle_link_that_was_cut_is_given_up_before_it_is_needed() {
        ask_around_a_cut(async |peer| {
            let response = peer.read_index(None, TIMEOUT).await;
            response.expect("it answers").expect("it leads");
        })
        .await;
    }

    #[tokio::test]
    async fn idle_channel_that_was_cut_is_given_up_before_it_is_needed() {
        ask_around_a_cut(async |peer| {
            peer.describe(TIMEOUT).await.expect("it answers");
        })
        .await;
    }

    async fn ask_around_a_cut(ask: impl AsyncFn(&Peer)) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config {
            data_dir: dir.path().to_owned(),
            member: MemberId(1),
            cluster_id: "test".to_owned(),
            endpoint: "http://127.0.0.1:1".to_owned(),
            tls: None,
            timing: Timing::default(),
            limits: Limits::default(),
        };
        let store = Store::open(config).await.expect("a new member");
        store.initialize().await.expect("it is alone");
        let listen = async || TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listener = listen().await;
        let member = listener.local_addr().expect("it is bound");
        let server = Server::builder().add_service(store.raft_service());
        tokio::spawn(server.serve_with_incoming(store.serve_links(TcpIncoming::from(listener))));
        let listener = listen().await;
        let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
        let (cut, is_cut) = watch::channel(false);
        let given_up = Arc::new(Notify::new());
        tokio::spawn(relay(listener, member, is_cut, Arc::clone(&given_up)));

        let nobody = Published::new(&State::default(), &Limits::default());
        let network = Network::new("test", MemberId(2), None, Names(Arc::new(nobody)));
        let peer = network.peer(MemberId(1), &endpoint);
        ask(&peer).await;
        cut.send_replace(true);
        let noticed = timeout(TIMEOUT, given_up.notified()).await;
        noticed.expect("it is noticed though nobody asks for anything");
        ask(&peer).await;
    }
}
