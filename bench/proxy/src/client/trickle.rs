//! Makes a connection slow: it reads or sends only one step at a time.

use std::{
    net::{self, Ipv4Addr},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use anyhow::Result;
use nix::sys::socket::{setsockopt, sockopt::TcpMaxSeg};
use tokio::{net::TcpSocket, sync::Semaphore};

/// About what a reader gets in one step.
const WINDOW_BYTES: u32 = 16 << 10;
/// As on the internet. With the loopback's segments of 64 KiB, the proxy's socket would take megabytes at once.
const SEGMENT_BYTES: u32 = 1_400;

pub(crate) struct Trickle {
    pub(super) habit: Habit,
    /// Once it is closed, the connection is fast.
    steps: Semaphore,
    /// Those that it has read or sent slowly.
    bytes: AtomicUsize,
}

/// What a slow client does in a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Habit {
    Reads,
    /// Without TLS.
    Sends {
        piece_bytes: usize,
    },
}

impl Trickle {
    /// The first `steps` need no [`allow_step`](Self::allow_step).
    pub(crate) fn new(habit: Habit, steps: usize) -> Self {
        Self {
            habit,
            steps: Semaphore::new(steps),
            bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn allow_step(&self) {
        self.steps.add_permits(1);
    }

    pub(crate) fn end(&self) {
        self.steps.close();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.steps.is_closed()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) async fn await_step(&self) {
        if let Ok(step) = self.steps.acquire().await {
            step.forget();
        }
    }

    pub(super) fn count(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

/// A connection like one over a slow link.
pub(super) async fn connect(port: u16) -> Result<net::TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(WINDOW_BYTES)?;
    socket.set_nodelay(true)?;
    setsockopt(&socket, TcpMaxSeg, &SEGMENT_BYTES)?;
    let socket = socket.connect((Ipv4Addr::LOCALHOST, port).into()).await?;
    Ok(socket.into_std()?)
}
