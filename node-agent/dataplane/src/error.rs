use std::path::PathBuf;

use fairlead_plan::desired;
use fairlead_plan::left_out::Full;
use fairlead_plan::local::host_ports;
use fairlead_types::Generation;
use fairlead_views::View;

use crate::kernel::netlink;
use crate::maps;
use crate::pod_network::{self, ipam};

/// A dataplane operation failed. The previous state stays in force unless the variant says
/// otherwise.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A field of the state is invalid; nothing has been applied.
    #[error("dataplane state is invalid: {0}")]
    Invalid(#[source] desired::Invalid),
    /// The state does not fit the maps; nothing has been applied.
    #[error("dataplane state is too large: {0}")]
    Full(#[source] Full),
    /// An incremental change arrived before the first full state.
    #[error("changes of a state that is not known: the whole of it has to come first")]
    Incomplete,
    /// The maps hold a newer state.
    #[error("generation {offered} is older than {held}, which is in force")]
    Older {
        /// The refused generation.
        offered: Generation,
        /// The generation in the maps.
        held: Generation,
    },
    /// The programs could not be loaded, attached, adopted or removed.
    #[error("eBPF programs")]
    Programs(#[from] crate::loader::Error),
    /// A map could not be read or written. The writes so far are either not yet active, or active
    /// and complete. The next apply continues from there.
    #[error(transparent)]
    Map(#[from] maps::Error),
    /// An operation on the record of pod addresses failed.
    #[error(transparent)]
    Address(#[from] ipam::Error),
    /// A pod requests a host port that another pod holds.
    #[error(transparent)]
    HostPort(#[from] host_ports::Taken),
    /// A pod could not be connected or disconnected.
    #[error(transparent)]
    Pod(#[from] pod_network::Error),
    /// The kernel refused a request about links, routes or neighbours.
    #[error(transparent)]
    Netlink(#[from] netlink::Error),
    /// A netlink or packet socket could not be opened.
    #[error("open a socket to the kernel")]
    Socket(#[source] std::io::Error),
    /// A packet that tests the host's firewall or a path could not be made.
    #[error("send a test packet")]
    Probe(#[source] std::io::Error),
    /// The kernel refused a request about a WireGuard device.
    #[error("configure WireGuard")]
    WireGuard(#[source] std::io::Error),
    /// The kernel's count of jiffies cannot be read.
    #[error("read the clock that programs use for flow entries")]
    Clock(#[source] std::io::Error),
    /// A sweep failed, and may have left expired flow entries.
    #[error("sweep the maps of flows")]
    Sweep(#[source] std::io::Error),
    /// A configured uplink does not exist.
    #[error("uplink {name} does not exist")]
    NoUplink {
        /// The configured name.
        name: String,
    },
    /// No uplink is configured.
    #[error("no uplink is configured")]
    NoUplinks,
    /// A directory cannot be made.
    #[error("make directory {}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The filesystem's error.
        #[source]
        source: std::io::Error,
    },
    /// There is no view of this name.
    #[error("there is no view \"{name}\"; there are {}", view_names())]
    NoView {
        /// The requested name.
        name: String,
    },
    /// A view was requested with an invalid parameter.
    #[error("{name}: {problem}")]
    BadParameter {
        /// The parameter.
        name: &'static str,
        /// The reason why it is invalid.
        problem: String,
    },
    /// A packet could not be traced.
    #[error("trace a packet")]
    Trace(#[from] crate::trace::Error),
    /// The blocking part of an operation panicked.
    #[error("applying the state panicked")]
    Panicked,
}

/// Lists the views that the dataplane answers.
fn view_names() -> String {
    let views = View::ALL.iter().filter(|view| view.is_of_dataplane());
    views.map(|view| view.name()).collect::<Vec<_>>().join(", ")
}
