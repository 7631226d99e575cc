//! The speaker's process. Its first thread serves the routers, and a second one talks to the agent.
//!
//! It starts from its predecessor's sessions. If that one has died, it starts from the files: BFD goes on as if nothing
//! had happened, and BGP restarts gracefully.

mod handover;
mod peers;

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{
            fs::FileExt,
            net::{UnixListener, UnixStream},
        },
    },
    sync::{Arc, mpsc},
    time::Instant,
};

use bytes::Bytes;
use fairlead_privileges::{Calls, Capability, Identity, give_up, users};
use fairlead_proto_bgp::Settings;
use fairlead_supervisor::Listener;
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
};
use prost::Message;
use tokio::sync::oneshot;

use self::peers::Peers;
use crate::{
    files::Files,
    protocol::{Reply, Request, Saved},
    sys,
};

/// The first argument of a program that is to be this process.
pub const PROCESS_ARGUMENT: &str = "bgp";

enum Order {
    Request(Request, oneshot::Sender<Reply>),
    Stop,
}

/// Carries orders to the routers' thread, and wakes it.
struct Orders {
    queue: mpsc::Sender<Order>,
    bell: UnixStream,
}

/// The routers' thread.
struct Process {
    peers: Peers,
    orders: mpsc::Receiver<Order>,
    bell: UnixStream,
    successors: UnixListener,
    /// Opened as root, and therefore rewritten in place.
    memory: File,
    remembered: Saved,
}

/// Runs the process; `arguments` are those after [`PROCESS_ARGUMENT`]. Returns its exit code. The program must not
/// have started a thread.
pub fn main(arguments: &[OsString]) -> u8 {
    match run(arguments) {
        Ok(()) => 0,
        Err(error) => {
            tracing::error!(%error, "the BGP speaker of this node cannot run");
            1
        }
    }
}

fn run(arguments: &[OsString]) -> io::Result<()> {
    let [folder] = arguments else {
        return Err(io::Error::other("the one argument is a folder"));
    };
    let files = Files(folder.into());
    fairlead_supervisor::detach();
    sys::hurry();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (saved, sockets) = inherit(&files);
    let agents = runtime.block_on(async {
        // A predecessor that has kept its sessions must not get the order to stop, because it would withdraw the routes.
        fairlead_supervisor::kill(&files.socket()).await?;
        Listener::bind(&files.socket())
    })?;
    let successors = fairlead_config::bind_private(&files.handover())?;
    let memory = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(files.memory())?;
    // An unnumbered link needs a raw socket whenever its interface appears. The filter admits only ICMPv6.
    give_up(
        Identity::User(users::SPEAKER),
        &[Capability::CAP_NET_RAW],
        &[Calls::Network, Calls::NeighbourDiscovery],
    )?;

    let ((queue, orders), (ringer, bell)) = (mpsc::channel(), UnixStream::pair()?);
    ringer.set_nonblocking(true)?;
    bell.set_nonblocking(true)?;
    let sender = Arc::new(Orders {
        queue,
        bell: ringer,
    });
    std::thread::Builder::new().spawn(move || runtime.block_on(serve_agents(agents, sender)))?;
    let peers = Peers::resume(saved, sockets, Instant::now());
    Process {
        peers,
        orders,
        bell,
        successors,
        memory,
        remembered: Saved::default(),
    }
    .serve()
}

fn inherit(files: &Files) -> (Saved, Vec<OwnedFd>) {
    match UnixStream::connect(files.handover()).map(handover::take) {
        Ok(Ok(inherited)) => return inherited,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot take over the running speaker's sessions; restarting them")
        }
        Err(_nobody_there) => {}
    }
    let bytes = fs::read(files.memory()).unwrap_or_default();
    let mut saved = Saved::decode_length_delimited(bytes.as_slice()).unwrap_or_default();
    saved.settings = files.read_settings();
    (saved, Vec::new())
}

async fn serve_agents(agents: Listener, orders: Arc<Orders>) {
    let asking = Arc::clone(&orders);
    agents
        .serve(move |request| Arc::clone(&asking).ask(request))
        .await;
    orders.send(Order::Stop);
    // The agent takes the end of its connection for the end of the process.
    std::future::pending().await
}

impl Orders {
    async fn ask(self: Arc<Self>, request: Bytes) -> Reply {
        let (reply, replied) = oneshot::channel();
        match Request::decode(request) {
            Ok(request) => self.send(Order::Request(request, reply)),
            Err(error) => {
                tracing::error!(%error, "cannot read the agent's request");
                return Reply::default();
            }
        }
        replied.await.unwrap_or_default()
    }

    fn send(&self, order: Order) {
        let _process_ends = self.queue.send(order);
        let _rings_already = (&self.bell).write(&[0]);
    }
}

impl Process {
    fn serve(mut self) -> io::Result<()> {
        loop {
            self.peers.work(Instant::now());
            self.remember();
            self.wait()?;
            let _may_be_silent = self.bell.read(&mut [0; 64]);
            while let Ok(order) = self.orders.try_recv() {
                let Order::Request(request, reply) = order else {
                    self.peers.configure(Settings::default(), Instant::now());
                    return Ok(());
                };
                if let Some(settings) = request.settings {
                    self.peers.configure(settings, Instant::now());
                    self.peers.work(Instant::now());
                }
                let status = request.wants_status.then(|| self.peers.status());
                let _agent_gone = reply.send(Reply { status });
            }
            if let Ok((successor, _)) = self.successors.accept() {
                let (saved, sockets) = self.peers.hand_over();
                match handover::give(successor, &saved, &sockets) {
                    Ok(()) => return Ok(()),
                    Err(error) => {
                        tracing::warn!(%error, "a new speaker has not taken the sessions")
                    }
                }
            }
        }
    }

    fn remember(&mut self) {
        let saved = self.peers.save();
        if saved == self.remembered {
            return;
        }
        if let Err(error) = self
            .memory
            .write_all_at(&saved.encode_length_delimited_to_vec(), 0)
        {
            tracing::warn!(%error, "cannot save the BFD sessions, so a crash would end them");
        }
        self.remembered = saved;
    }

    fn wait(&self) -> io::Result<()> {
        let own = [self.bell.as_fd(), self.successors.as_fd()]
            .map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let mut sockets = Vec::from_iter(self.peers.sockets().chain(own));
        let now = Instant::now();
        // Rounded up, because an early wake would find nothing to do.
        let wait_ms = self.peers.deadline(now).map(|at| {
            at.saturating_duration_since(now)
                .as_micros()
                .div_ceil(1_000)
        });
        let timeout =
            PollTimeout::from(wait_ms.map(|wait_ms| u16::try_from(wait_ms).unwrap_or(u16::MAX)));
        match poll(&mut sockets, timeout) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
