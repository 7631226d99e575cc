//! Divides the member's file descriptors, so that its clients leave some for the store and for raft.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many connections the member's ports hold.
pub(crate) struct Connections {
    /// Those of users and agents together.
    pub(crate) of_clients: usize,
    pub(crate) of_peers: usize,
}

/// Raises the soft limit to the hard one, and divides it.
pub(crate) fn divide() -> Connections {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    let _stays_as_it_was = setrlimit(Resource::Nofile, raised);
    let files = getrlimit(Resource::Nofile).current;
    let files = files.map_or(usize::MAX, |files| files as usize);
    Connections {
        of_clients: files / 4 * 3,
        of_peers: files / 32,
    }
}
