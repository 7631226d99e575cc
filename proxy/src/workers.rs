//! The threads that serve clients. Each has its own runtime, obeys the main thread, and accepts connections.

use std::{
    collections::BTreeMap,
    io, mem,
    net::{IpAddr, SocketAddr},
    pin::pin,
    rc::Rc,
    sync::Arc,
    thread,
    time::Duration,
};

use tokio::{
    io::Interest,
    runtime::{self, LocalOptions},
    sync::{mpsc, oneshot},
    task::{JoinHandle, spawn_local, yield_now},
    time::{interval, sleep},
};

use crate::{
    connection,
    port::Port,
    sockets::{self, Socket},
    state::State,
    sys,
    worker::{Common, Worker},
};

pub(crate) const TICK: Duration = Duration::from_secs(1);
/// How often a stopped worker looks whether its connections have ended.
const DRAIN_POLL: Duration = Duration::from_millis(50);
/// The pause after a failed `accept`, which mostly means that files or memory have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// After so many connections a worker turns to its other tasks, and leaves the rest to workers with less to do.
const ACCEPT_BATCH: usize = 8;

/// The main thread's hold on the workers.
pub(crate) struct Workers(Vec<mpsc::UnboundedSender<(Order, oneshot::Sender<()>)>>);

/// Without a state and sockets, it is the order to stop.
type Order = Option<(State, BTreeMap<SocketAddr, Socket>)>;

/// A worker's accepting of one socket.
struct Acceptor {
    port: Rc<Port>,
    task: JoinHandle<()>,
}

/// Counts a client's connection.
struct Counted(Rc<Worker>, IpAddr);

impl Workers {
    pub(crate) fn start(
        count: usize,
        common: &Arc<Common>,
        state: &State,
    ) -> io::Result<(Self, Vec<thread::JoinHandle<()>>)> {
        let (mut workers, mut threads) = (Vec::new(), Vec::new());
        for _ in 0..count {
            let (sender, orders) = mpsc::unbounded_channel();
            let (common, state) = (Arc::clone(common), state.clone());
            let run = move || {
                runtime::Builder::new_current_thread()
                    .enable_all()
                    .build_local(LocalOptions::default())
                    .expect("a process that has just started has files for a runtime")
                    .block_on(work(common, state, orders));
            };
            threads.push(thread::Builder::new().name("worker".into()).spawn(run)?);
            workers.push(sender);
        }
        Ok((Self(workers), threads))
    }

    /// Returns when all workers serve `state`, and accept from these sockets only.
    pub(crate) async fn publish(&self, state: &State, sockets: &BTreeMap<SocketAddr, Socket>) {
        self.order(Some((state.clone(), sockets.clone()))).await;
    }

    /// Returns when no worker accepts any more. Each thread ends when its connections have drained.
    pub(crate) async fn stop(&mut self) {
        self.order(None).await;
        self.0.clear();
    }

    async fn order(&self, order: Order) {
        let send = |worker: &mpsc::UnboundedSender<_>| {
            let (done, is_done) = oneshot::channel();
            let _noticed_below = worker.send((order.clone(), done));
            is_done
        };
        for is_done in self.0.iter().map(send).collect::<Vec<_>>() {
            if is_done.await.is_err() {
                // The agent starts a new process.
                tracing::error!("a worker of the proxy has failed");
                std::process::exit(1);
            }
        }
    }
}

async fn work(
    common: Arc<Common>,
    state: State,
    mut orders: mpsc::UnboundedReceiver<(Order, oneshot::Sender<()>)>,
) {
    let worker = Rc::new(Worker::new(common, state));
    spawn_local(tick(Rc::clone(&worker)));
    let sending = Rc::clone(&worker);
    spawn_local(async move { sending.outbox.run().await });
    let mut acceptors = BTreeMap::new();
    while let Some((order, done)) = orders.recv().await {
        obey(&worker, order, &mut acceptors).await;
        let _main_thread_has_gone = done.send(());
    }
    while worker.connections.get() > 0 {
        sleep(DRAIN_POLL).await;
    }
    worker.hand_over_lines();
}

async fn tick(worker: Rc<Worker>) {
    let mut ticks = interval(TICK);
    loop {
        ticks.tick().await;
        worker.pool.sweep();
        worker.inboxes.shed(&worker.common.memory);
        if worker.connections.get() > 0 {
            worker.sessions.shed(&worker.common.memory);
            worker.shed_old_states();
        }
        worker.hand_over_lines();
    }
}

async fn obey(worker: &Rc<Worker>, order: Order, acceptors: &mut BTreeMap<SocketAddr, Acceptor>) {
    let earlier = worker.state();
    let sockets = order.map_or_else(BTreeMap::new, |(state, sockets)| {
        worker.set_state(state);
        sockets
    });
    let mut closing = Vec::new();
    for (address, acceptor) in mem::take(acceptors) {
        let listener = &acceptor.port.listener;
        if sockets.get(&address).map(|socket| &socket.listener) == Some(listener) {
            acceptors.insert(address, acceptor);
            continue;
        }
        acceptor.task.abort();
        let is_gone = worker.state().table.listener(listener).is_none();
        let last_state = is_gone.then(|| Rc::clone(&earlier));
        acceptor.port.drain(last_state, worker.common.drain_max);
        worker.draining.add(&acceptor.port);
        closing.push(acceptor.task);
    }
    for (address, socket) in sockets {
        acceptors.entry(address).or_insert_with(|| {
            let port = Rc::new(Port::new(Arc::clone(&socket.listener)));
            let task = spawn_local(accept(Rc::clone(worker), Rc::clone(&port), socket, address));
            Acceptor { port, task }
        });
    }
    for task in closing {
        let _aborted = task.await;
    }
}

async fn accept(worker: Rc<Worker>, port: Rc<Port>, socket: Socket, local: SocketAddr) {
    let mut has_failed = false;
    loop {
        let Err(error) = accept_until_failure(&worker, &port, &socket, local).await;
        if !mem::replace(&mut has_failed, true) {
            tracing::warn!(%error, %local, "cannot accept clients; trying again");
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

async fn accept_until_failure(
    worker: &Rc<Worker>,
    port: &Rc<Port>,
    socket: &Socket,
    local: SocketAddr,
) -> io::Result<std::convert::Infallible> {
    let socket = sys::register(socket.socket.try_clone()?)?;
    loop {
        for _ in 0..ACCEPT_BATCH {
            let (stream, peer) = match socket.async_io(Interest::READABLE, sockets::accept).await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                accepted => accepted?,
            };
            let Some(counted) = Counted::admit(worker, peer.ip()) else {
                continue;
            };
            let port = Rc::clone(port);
            spawn_local(async move {
                let serving = pin!(connection::serve(&counted.0, &port, stream, peer, local));
                port.run(serving).await;
            });
        }
        yield_now().await;
    }
}

impl Counted {
    /// `None` if the proxy has no connection left for this peer.
    fn admit(worker: &Rc<Worker>, peer: IpAddr) -> Option<Self> {
        let state = worker.state();
        let is_trusted = state.table.trusted_networks().contains(peer);
        let admission = &worker.common.admission;
        admission
            .admit(peer, is_trusted, state.limits.connections_max)
            .then(|| {
                worker.connections.update(|count| count + 1);
                Self(Rc::clone(worker), peer)
            })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.common.admission.release(self.1);
        self.0.connections.update(|count| count - 1);
    }
}
