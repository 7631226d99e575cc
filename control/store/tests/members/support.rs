//! Members of one cluster in one process, over real sockets on the loopback.

use std::{
    fs,
    net::SocketAddr,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fairlead_store::{
    Config, Expect, Key, Keys, Leadership, Limits, MemberId, Op, RevisionedBytes, Store, Timing,
    Transaction,
};
use fairlead_types::Index;
use tempfile::TempDir;
use testkit::Deadline;
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle, time::timeout};
use tonic::transport::{Server, server::TcpIncoming};

/// How long anything may take before a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const CLUSTER: &str = "test-cluster";

/// Members that can be stopped and started again.
pub(crate) struct Cluster {
    dir: TempDir,
    limits: Limits,
    timing: Timing,
    members: Vec<Member>,
}

/// One member, running or not.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    address: SocketAddr,
    data_dir: PathBuf,
    keys: Keys,
    running: Option<Running>,
}

struct Running {
    store: Store,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
    /// A second descriptor of the server's listener.
    port: std::net::TcpListener,
}

impl Cluster {
    /// Starts a cluster of `size` voters.
    pub(crate) async fn start(size: u64, limits: Limits) -> Self {
        Self::start_with(size, limits, timing()).await
    }

    pub(crate) async fn start_with(size: u64, limits: Limits, timing: Timing) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self {
            dir,
            limits,
            timing,
            members: Vec::new(),
        };
        cluster.add(MemberId(1)).await;
        cluster
            .store(0)
            .initialize()
            .await
            .expect("the first member leads");
        for id in 2..=size {
            cluster.add(MemberId(id)).await;
            let (newest, first) = (cluster.members.len() - 1, cluster.endpoint(0));
            let joined = cluster.store(newest).join(&first).await;
            joined.unwrap_or_else(|e| panic!("member {id} joins: {e}"));
        }
        cluster
    }

    /// Starts a member that belongs to no cluster yet.
    pub(crate) async fn add(&mut self, id: MemberId) {
        let listener = listen(new_address()).await;
        let member = Member {
            id,
            address: listener.local_addr().expect("it is bound"),
            data_dir: self.dir.path().join(id.to_string()),
            keys: Keys::default(),
            running: None,
        };
        self.members.push(member);
        let newest = self.members.len() - 1;
        self.run(newest, listener).await;
    }

    pub(crate) fn store(&self, member: usize) -> &Store {
        let running = self.members[member].running.as_ref();
        &running.expect("the member runs").store
    }

    pub(crate) fn endpoint(&self, member: usize) -> String {
        format!("http://{}", self.members[member].address)
    }

    pub(crate) fn data_dir(&self, member: usize) -> &Path {
        &self.members[member].data_dir
    }

    /// Cuts a member off and stops it.
    pub(crate) async fn stop(&mut self, member: usize) {
        drop(self.stall(member).await);
    }

    /// Stops a member, but its port accepts connections until the result is dropped.
    pub(crate) async fn stall(&mut self, member: usize) -> std::net::TcpListener {
        let running = self.members[member]
            .running
            .take()
            .expect("the member runs");
        let Running {
            store,
            stop,
            server,
            port,
        } = running;
        let _ = stop.send(());
        server.abort();
        let _ = server.await;
        store.shutdown().await;
        // Until this ends, its links still answer, and so confirm a peer's read.
        let mut leadership = store.leadership();
        while leadership.changed().await.is_ok() {}
        port
    }

    /// Stops a member as SIGKILL would: its disk stays as it is now.
    pub(crate) async fn kill(&mut self, member: usize) {
        let data_dir = self.members[member].data_dir.clone();
        let left = data_dir.with_extension("left");
        copy(&data_dir, &left);
        self.stop(member).await;
        fs::remove_dir_all(&data_dir).expect("it is there");
        fs::rename(&left, &data_dir).expect("in one directory");
    }

    /// Starts a stopped member again, from its disk, at its old address.
    pub(crate) async fn restart(&mut self, member: usize) {
        let listener = listen(self.members[member].address).await;
        self.run(member, listener).await;
    }

    /// As [`restart`](Self::restart), with the keys of this key file from now on.
    pub(crate) async fn restart_with(&mut self, member: usize, key_file: &str) {
        self.members[member].keys = Keys::parse(key_file).expect("a key file");
        self.restart(member).await;
    }

    /// As [`restart`](Self::restart), under another id from now on.
    pub(crate) async fn restart_as(&mut self, member: usize, id: MemberId) {
        self.members[member].id = id;
        self.restart(member).await;
    }

    /// Starts a stopped member again, from its disk, at another address.
    pub(crate) async fn restart_elsewhere(&mut self, member: usize) {
        let listener = listen(new_address()).await;
        self.members[member].address = listener.local_addr().expect("it is bound");
        self.run(member, listener).await;
    }

    async fn run(&mut self, member: usize, listener: TcpListener) {
        let (id, endpoint) = (self.members[member].id, self.endpoint(member));
        let data_dir = self.members[member].data_dir.clone();
        let config = Config {
            timing: self.timing.clone(),
            ..config(data_dir, id, endpoint, self.limits.clone())
        };
        let port = listener.as_fd().try_clone_to_owned();
        let port = port.expect("a descriptor is free").into();
        let store = Store::open_with(config, self.members[member].keys.clone())
            .await
            .expect("the store opens");
        let (stop, stopped) = oneshot::channel::<()>();
        let service = store.raft_service();
        let incoming = store.serve_links(TcpIncoming::from(listener).with_nodelay(Some(true)));
        let server = tokio::spawn(async move {
            let serve = Server::builder().add_service(service);
            let stopped = async { drop(stopped.await) };
            let served = serve.serve_with_incoming_shutdown(incoming, stopped).await;
            served.expect("the listener works");
        });
        self.members[member].running = Some(Running {
            store,
            stop,
            server,
            port,
        });
    }

    /// Which member leads, once one of those that run does.
    pub(crate) async fn leader(&self) -> usize {
        let leads = |member: &Member| {
            let running = member.running.as_ref();
            running.is_some_and(|running| running.store.leadership().borrow().is_leader)
        };
        let (deadline, look) = (deadline(), async || self.members.iter().position(leads));
        let leader = deadline.until_seen("a leader", look, Option::is_some).await;
        leader.unwrap().unwrap()
    }

    /// All members but one. A later election does not change the returned list.
    pub(crate) fn others(&self, member: usize) -> Vec<usize> {
        (0..self.members.len()).filter(|&i| i != member).collect()
    }
}

pub(crate) fn config(
    data_dir: PathBuf,
    member: MemberId,
    endpoint: String,
    limits: Limits,
) -> Config {
    Config {
        data_dir,
        member,
        cluster_id: CLUSTER.to_owned(),
        endpoint,
        tls: None,
        timing: timing(),
        limits,
    }
}

fn timing() -> Timing {
    Timing {
        request: TIMEOUT,
        ..Timing::default()
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("it is not there");
    for entry in from.read_dir().expect("it is there") {
        let entry = entry.expect("readable");
        let to = to.join(entry.file_name());
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).expect("there is room")),
        }
    }
}

/// Any free port at a loopback address that only this cluster's process uses. At a shared address, another test could
/// take a stopped member's port, and would then get the messages for that member.
fn new_address() -> SocketAddr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    SocketAddr::from(([127, 64 | high, middle, low], 0))
}

async fn listen(address: SocketAddr) -> TcpListener {
    // The connections of the member's former life linger.
    let (deadline, bind) = (deadline(), async || TcpListener::bind(address).await);
    let bound = deadline.until_seen("a free address", bind, Result::is_ok);
    bound.await.unwrap().unwrap()
}

/// Waits until this member sees itself lead, or another.
pub(crate) async fn knows_leader(store: &Store) -> Leadership {
    let mut leadership = store.leadership();
    let known = leadership.wait_for(|now| now.leader.is_some());
    let known = timeout(TIMEOUT, known)
        .await
        .expect("a leader is seen in time");
    known.expect("the store runs").clone()
}

/// Waits until a member shows a key.
pub(crate) async fn shows(store: &Store, key: &str) {
    let shown = || store.snapshot().get(&Key::raw(key)).is_some();
    eventually(&format!("{key} arrives"), shown).await;
}

/// Waits for a condition that a member reaches in the background.
pub(crate) async fn eventually(what: &str, holds: impl Fn() -> bool) {
    deadline()
        .until_async(what, async || holds())
        .await
        .unwrap();
}

fn deadline() -> Deadline {
    Deadline::after(TIMEOUT).every_ms(10)
}

pub(crate) fn put(key: &str, expect: Expect, text: &str) -> Transaction {
    let op = Op::Put {
        key: Key::raw(key),
        expect,
        value: RevisionedBytes {
            head: text.as_bytes().to_vec().into(),
            tail: Default::default(),
        },
        index: Arc::new(Index::default()),
    };
    Transaction {
        checks: Vec::new(),
        ops: vec![op],
    }
}

pub(crate) fn delete(key: &str) -> Transaction {
    let op = Op::Delete {
        key: Key::raw(key),
        expect: Expect::Any,
    };
    Transaction {
        checks: Vec::new(),
        ops: vec![op],
    }
}

pub(crate) fn pod(name: impl std::fmt::Display) -> String {
    format!("/registry/core/pods/default/{name}")
}
