//! The listening sockets, which all workers accept from.

use std::{
    collections::BTreeMap,
    io, mem,
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
};

use fairlead_routing::Table;
use nix::{
    libc::{SOCK_CLOEXEC, SOCK_NONBLOCK},
    sys::socket::{setsockopt, sockopt},
};
use socket2::SockRef;
use tokio::net::TcpSocket;

/// The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;

/// A socket at one of the node's addresses.
#[derive(Clone)]
pub(crate) struct Socket {
    /// The listener's key.
    pub(crate) listener: Arc<str>,
    pub(crate) socket: Arc<TcpListener>,
}

pub(crate) struct Sockets {
    addresses: Vec<IpAddr>,
    pub(crate) open: BTreeMap<SocketAddr, Socket>,
    /// A predecessor's sockets that no listener has claimed yet.
    pub(crate) inherited: BTreeMap<SocketAddr, Arc<TcpListener>>,
    /// Why listeners lack a socket, by their keys.
    pub(crate) faults: BTreeMap<Arc<str>, String>,
}

impl Sockets {
    pub(crate) fn new(addresses: &[IpAddr], inherited: Vec<TcpListener>) -> Self {
        let by_address = |socket: TcpListener| Some((socket.local_addr().ok()?, Arc::new(socket)));
        Self {
            addresses: addresses.to_vec(),
            open: BTreeMap::new(),
            inherited: inherited.into_iter().filter_map(by_address).collect(),
            faults: BTreeMap::new(),
        }
    }

    /// Keeps, opens and closes sockets, so that each listener of `table` has one at each address.
    pub(crate) fn follow(&mut self, table: &Table) {
        let mut earlier = mem::take(&mut self.open);
        let earlier_faults = mem::take(&mut self.faults);
        let mut listeners: Vec<_> = table.listeners().collect();
        listeners.sort_unstable_by_key(|listener| &listener.key);
        for listener in listeners {
            let key = &listener.key;
            let Ok(port @ 1..) = u16::try_from(listener.spec.node_port) else {
                let reason = format!("{} is not a port", listener.spec.node_port);
                self.faults.insert(key.clone(), reason);
                continue;
            };
            for address in self.addresses.iter().map(|&ip| SocketAddr::new(ip, port)) {
                let kept = earlier.remove(&address).map(|open| open.socket);
                // A predecessor may hand its sockets over with prompt ACKs.
                let kept =
                    kept.or_else(|| self.inherited.remove(&address).inspect(|it| delay_ack(it)));
                match kept.map_or_else(|| bind(address).map(Arc::new), Ok) {
                    Ok(socket) => {
                        let listener = key.clone();
                        self.open.insert(address, Socket { listener, socket });
                    }
                    Err(error) => {
                        if !earlier_faults.contains_key(key) {
                            tracing::warn!(listener = %key, %address, %error, "cannot listen; trying again");
                        }
                        let reason = format!("cannot listen at {address}: {error}");
                        self.faults.insert(key.clone(), reason);
                    }
                }
            }
        }
    }

    /// All sockets, also those that no listener uses yet.
    pub(crate) fn for_successor(&self) -> Vec<Arc<TcpListener>> {
        let open = self.open.values().map(|open| &open.socket);
        open.chain(self.inherited.values()).cloned().collect()
    }
}

/// The next client's socket, which does not block, and its peer.
pub(crate) fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, peer) = SockRef::from(listener).accept4(SOCK_CLOEXEC | SOCK_NONBLOCK)?;
    let peer = peer.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    Ok((socket.into(), peer))
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => {
            let socket = TcpSocket::new_v6()?;
            setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
            socket
        }
    };
    socket.set_reuseaddr(true)?;
    // After a boot the node may not have its address yet.
    setsockopt(&socket, sockopt::IpFreebind, &true)?;
    // Accepted sockets inherit it, which saves a system call for each.
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG)?.into_std()?;
    delay_ack(&listener);
    Ok(listener)
}

/// If ACKs are delayed, the response acknowledges a connection's first request, which saves a packet. `listen` resets this.
fn delay_ack(listener: &TcpListener) {
    let _only_speed_depends_on_it = SockRef::from(listener).set_tcp_quickack(false);
}
