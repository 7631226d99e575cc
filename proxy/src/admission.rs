//! Decides which clients get one of the proxy's connections.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fairlead_routing::client_network;

/// The last tenth of the connections is a reserve for clients that hold less than a thousandth. So it takes 100
/// further addresses to fill a proxy, and one large client may still use nine tenths.
const RESERVE_DIVISOR: usize = 10;
const SHARE_DIVISOR: usize = 1_000;

/// The open connections of all threads' clients.
#[derive(Default)]
pub(crate) struct Admission(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    all: usize,
    /// By [`client_network`]. None is 0.
    held: HashMap<IpAddr, usize>,
}

impl Admission {
    /// Counts a connection, unless it must be closed. A trusted peer stands for many clients, and may use the reserve.
    pub(crate) fn admit(&self, peer: IpAddr, is_trusted: bool, connections_max: usize) -> bool {
        let client = client_network(peer);
        let Counts { all, held } = &mut *self.counts();
        let is_in_reserve = *all >= connections_max - connections_max / RESERVE_DIVISOR;
        let has_share = |&count: &usize| count >= connections_max / SHARE_DIVISOR;
        let is_greedy = is_in_reserve && !is_trusted && held.get(&client).is_some_and(has_share);
        if is_greedy || *all >= connections_max {
            return false;
        }
        *all += 1;
        *held.entry(client).or_default() += 1;
        true
    }

    /// Ends an admitted connection.
    pub(crate) fn release(&self, peer: IpAddr) {
        let mut counts = self.counts();
        counts.all -= 1;
        if let Entry::Occupied(mut held) = counts.held.entry(client_network(peer)) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }

    pub(crate) fn open_connections(&self) -> usize {
        self.counts().all
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_goes_to_small_clients_and_trusted_peers() {
        let admission = Admission::default();
        let mut admitted = Vec::new();
        for (peer, is_trusted, expected) in [
            ("192.0.2.1", false, 4_500),
            ("::ffff:192.0.2.1", false, 0),
            ("192.0.2.2", false, 5),
            ("2001:db8::1", false, 5),
            ("2001:db8::2", false, 0),
            ("2001:db8:0:1::1", false, 5),
            ("192.0.2.3", true, 485),
            ("192.0.2.4", false, 0),
        ] {
            let (peer, before) = (peer.parse::<IpAddr>().unwrap(), admitted.len());
            while admission.admit(peer, is_trusted, 5_000) {
                admitted.push(peer);
            }
            assert_eq!(admitted.len() - before, expected, "{peer}");
        }
        for peer in admitted {
            admission.release(peer);
        }
        assert_eq!(admission.open_connections(), 0);
        assert!(admission.counts().held.is_empty());
    }
}
