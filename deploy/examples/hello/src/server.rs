//! Accepting, answering, and stopping without cutting a response short.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::http;
use crate::identity::{Identity, plain};
use crate::orders::Orders;

/// More connections at once than this wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 4096;
/// A connection that sends nothing for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// How long `stop` waits for responses in progress.
const FINISH_MAX: Duration = Duration::from_secs(10);
/// A connection's thread only parses, formats and resolves a name; the default of 2 MiB is address space wasted.
const STACK_BYTES: usize = 256 * 1024;

struct Shared {
    identity: Arc<Identity>,
    orders: Option<Orders>,
    stopping: AtomicBool,
    /// Every open connection, so that `stop` can end the idle ones.
    connections: Mutex<HashMap<u64, TcpStream>>,
    /// Signalled when a connection ends.
    ended: Condvar,
}

/// A running server: one thread accepts, one thread a connection answers.
pub(crate) struct Server {
    shared: Arc<Shared>,
    address: SocketAddr,
    acceptor: JoinHandle<()>,
}

impl Server {
    /// Starts accepting on `listener`.
    pub(crate) fn start(
        listener: TcpListener,
        identity: Arc<Identity>,
        orders: Option<Orders>,
    ) -> Self {
        let address = listener
            .local_addr()
            .expect("a bound listener has an address");
        let shared = Arc::new(Shared {
            identity,
            orders,
            stopping: AtomicBool::new(false),
            connections: Mutex::new(HashMap::new()),
            ended: Condvar::new(),
        });
        let accepting = Arc::clone(&shared);
        let acceptor = std::thread::spawn(move || accept(&listener, &accepting));
        Self {
            shared,
            address,
            acceptor,
        }
    }

    /// How many connections are open.
    pub(crate) fn connection_count(&self) -> usize {
        lock(&self.shared).len()
    }

    /// Stops accepting, and gives open connections the time `drain` to end by themselves. Then it answers the
    /// requests that have arrived, and closes the rest.
    pub(crate) fn stop(self, drain: Duration) {
        self.shared.stopping.store(true, Ordering::SeqCst);
        // The accepting thread sleeps in accept(); a connection of our own wakes it, and it
        // drops the listener when it sees the flag.
        let wake = SocketAddr::new(
            match self.address {
                SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
            },
            self.address.port(),
        );
        if TcpStream::connect_timeout(&wake, Duration::from_secs(1)).is_ok() {
            self.shared.ended.notify_all();
            let _panicked = self.acceptor.join();
        }
        for connection in wait_for_all(&self.shared, drain).values() {
            // What the kernel already received can still be read; an idle reader sees the end.
            let _ = connection.shutdown(Shutdown::Read);
        }
        drop(wait_for_all(&self.shared, FINISH_MAX));
    }
}

/// Waits until no connection is open, and returns those that still are after `limit`.
fn wait_for_all(shared: &Shared, limit: Duration) -> MutexGuard<'_, HashMap<u64, TcpStream>> {
    let waited = shared
        .ended
        .wait_timeout_while(lock(shared), limit, |open| !open.is_empty());
    waited.unwrap_or_else(PoisonError::into_inner).0
}

fn lock(shared: &Shared) -> MutexGuard<'_, HashMap<u64, TcpStream>> {
    // A thread that panicked left the map whole: each holder makes one insertion or removal.
    shared
        .connections
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    for id in 0.. {
        // The kernel would reset the connections that it has accepted already, so they are served first.
        let is_stopping = shared.stopping.load(Ordering::SeqCst);
        if is_stopping && listener.set_nonblocking(true).is_err() {
            return;
        }
        let Ok((stream, client)) = listener.accept() else {
            if is_stopping {
                return;
            }
            // Out of descriptors, or a client that left while it queued: neither is helped by
            // spinning.
            std::thread::sleep(Duration::from_millis(10));
            continue;
        };
        let mut connections = lock(shared);
        while connections.len() >= CONNECTIONS_MAX && !shared.stopping.load(Ordering::SeqCst) {
            connections = shared
                .ended
                .wait(connections)
                .unwrap_or_else(PoisonError::into_inner);
        }
        let Ok(registered) = stream.as_fd().try_clone_to_owned() else {
            continue;
        };
        connections.insert(id, TcpStream::from(registered));
        drop(connections);
        let thread_shared = Arc::clone(shared);
        let spawned = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || {
                // An error here is the client's leaving: nobody is left to tell.
                let _ = converse(stream, client, &thread_shared);
                lock(&thread_shared).remove(&id);
                thread_shared.ended.notify_all();
            });
        if spawned.is_err() {
            lock(shared).remove(&id);
        }
    }
}

/// Answers requests on one connection until either side wants no more.
fn converse(mut stream: TcpStream, client: SocketAddr, shared: &Shared) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(IDLE_MAX))?;
    // One for the life of the connection, since neither end of it changes.
    let local = plain(stream.local_addr()?).to_string();
    let identity_json = shared.identity.respond(client, ("local", &local));
    let mut input = Vec::with_capacity(1024);
    loop {
        let head = match http::parse(&input) {
            Ok(Some(head)) => head,
            Ok(None) => {
                if read_more(&mut stream, &mut input)? == 0 {
                    return Ok(());
                }
                continue;
            }
            Err(http::Refusal(status)) => {
                return stream.write_all(&http::response(status, "text/plain", "", false, false));
            }
        };
        let request_bytes = head.head_bytes + head.body_bytes;
        while input.len() < request_bytes {
            if read_more(&mut stream, &mut input)? == 0 {
                return Ok(());
            }
        }
        let orders = shared.orders.as_ref().filter(|_| head.path == "/orders");
        let order = head.is_post.then(|| &input[head.head_bytes..request_bytes]);
        let listed = orders.map(|orders| orders.respond(order));
        input.drain(..request_bytes);
        if head.path == "/echo" {
            stream.write_all(http::SWITCH_TO_ECHO)?;
            stream.write_all(&input)?;
            return std::io::copy(&mut &stream, &mut &stream).map(drop);
        }
        let keep_alive = head.keep_alive && !shared.stopping.load(Ordering::SeqCst);
        let (status, content_type, body) = match &listed {
            Some(Ok(list)) => ("200 OK", "application/json", list.as_str()),
            Some(Err(error)) => {
                crate::log(format_args!("hello: cannot use the database: {error}"));
                ("503 Service Unavailable", "text/plain", "no database\n")
            }
            None if head.path == "/healthz" => ("200 OK", "text/plain", "ok\n"),
            None => ("200 OK", "application/json", identity_json.as_str()),
        };
        let response = http::response(status, content_type, body, head.head_only, keep_alive);
        stream.write_all(&response)?;
        if !keep_alive {
            return Ok(());
        }
    }
}

fn read_more(stream: &mut TcpStream, input: &mut Vec<u8>) -> std::io::Result<usize> {
    let mut chunk = [0; 4096];
    let count = stream.read(&mut chunk)?;
    input.extend_from_slice(&chunk[..count]);
    Ok(count)
}
