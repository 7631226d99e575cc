//! The ports of members and nodes, and who else holds them.

use std::{
    fmt, fs,
    io::ErrorKind,
    net::{IpAddr, TcpListener, UdpSocket},
    path::PathBuf,
};

use fairlead_ports::{Listener, Protocol};

pub(crate) const API: u16 = Listener::Api.port();
pub(crate) const AGENTS: u16 = Listener::Sessions.port();

/// The listeners that every node has.
pub(crate) const OF_NODE: [Listener; 3] = [Listener::Vxlan, Listener::Dns, Listener::Kubelet];

/// The ports of listeners that have no range.
pub(crate) fn of(listeners: &[Listener]) -> impl Iterator<Item = Port> {
    let all = listeners.iter().flat_map(|listener| listener.ports());
    all.map(|ports| match ports.protocol {
        Protocol::Tcp => Port::Tcp(ports.first),
        Protocol::Udp => Port::Udp(ports.first),
    })
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Tcp(u16),
    Udp(u16),
}

impl Port {
    pub(crate) fn is_taken(self, address: IpAddr) -> bool {
        let error = match self {
            Self::Tcp(port) => TcpListener::bind((address, port)).err(),
            Self::Udp(port) => UdpSocket::bind((address, port)).err(),
        };
        error.is_some_and(|error| error.kind() == ErrorKind::AddrInUse)
    }

    /// The name and id of a process that listens here. `None` for the kernel's own sockets, as of a VXLAN device.
    pub(crate) fn holder(self) -> Option<String> {
        let (protocol, port, state) = match self {
            // `TCP_LISTEN` and `TCP_CLOSE` of net/tcp_states.h. An unconnected UDP socket is in the latter.
            Self::Tcp(port) => ("tcp", port, "0A"),
            Self::Udp(port) => ("udp", port, "07"),
        };
        let table = |family| fs::read_to_string(format!("/proc/net/{protocol}{family}"));
        let tables = String::from_iter(["", "6"].into_iter().flat_map(table));
        let sockets = Vec::from_iter(tables.lines().filter_map(|line| {
            let fields = Vec::from_iter(line.split_whitespace());
            let is_it = fields.get(1)?.ends_with(&format!(":{port:04X}")) && fields[3] == state;
            is_it.then(|| PathBuf::from(format!("socket:[{}]", fields[9])))
        }));
        let process = fs::read_dir("/proc").ok()?.flatten().find(|process| {
            let files = fs::read_dir(process.path().join("fd"));
            let mut files = files.into_iter().flatten().flatten();
            let pid = process.file_name().to_string_lossy().parse::<u32>();
            pid.is_ok()
                && files
                    .any(|file| fs::read_link(file.path()).is_ok_and(|to| sockets.contains(&to)))
        })?;
        let name = fs::read_to_string(process.path().join("comm")).ok()?;
        let pid = process.file_name();
        Some(format!("{} (pid {})", name.trim(), pid.display()))
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(port) => write!(f, "{port}/tcp"),
            Self::Udp(port) => write!(f, "{port}/udp"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn taken_port_names_its_process() {
        let address = IpAddr::from(Ipv4Addr::LOCALHOST);
        let tcp = TcpListener::bind((address, 0)).unwrap();
        let udp = UdpSocket::bind((address, 0)).unwrap();
        for port in [
            Port::Tcp(tcp.local_addr().unwrap().port()),
            Port::Udp(udp.local_addr().unwrap().port()),
        ] {
            assert!(port.is_taken(address), "{port}");
            let holder = port.holder().unwrap();
            let own = format!("(pid {})", std::process::id());
            assert!(holder.ends_with(&own), "{holder}");
        }
        assert!(!Port::Tcp(0).is_taken(address));
    }
}
