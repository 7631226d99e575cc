//! No route is lost while the agent or the speaker is replaced.

use std::{fs, path::Path};

use fairlead_proto_bgp::{Peer, State};
use nix::sys::signal::Signal;
use testbed::{Launch, ProcessId, skip_without_root};

use crate::network::{KINDS, Network, PROGRAM, ipv4, peer, route, soon, spec};

/// Records the changes of the router's routes.
struct Monitor<'a> {
    network: &'a Network,
    process: ProcessId,
}

impl<'a> Monitor<'a> {
    fn start(network: &'a Network) -> Self {
        let launch = Launch::new("ip")
            .arguments(["monitor", "route"])
            .netns(network.netns.file().unwrap());
        let process = launch.start(&network.folder.path().join("routes")).unwrap();
        let monitor = Self { network, process };
        monitor.read_until("192.0.2.1");
        monitor
    }

    /// Changes a route until the record shows it, and with it all earlier changes.
    fn read_until(&self, marker: &str) -> String {
        let commands = ["add", "del"].map(|verb| format!("route {verb} blackhole {marker}"));
        let recorded = soon().wait_for("the marker", || {
            self.network.netns.ip_batch(&commands)?;
            let record = fs::read_to_string(self.network.folder.path().join("routes"))?;
            Ok(record.contains(marker).then_some(record))
        });
        recorded.unwrap()
    }

    fn assert_no_loss(&self) {
        let record = self.read_until("192.0.2.2");
        let is_vip = |line: &str| line.contains("203.0.113.1") || line.contains("2001:db8:1::1");
        assert!(
            !record
                .lines()
                .any(|line| line.starts_with("Deleted") && is_vip(line)),
            "{record}"
        );
    }
}

impl Drop for Monitor<'_> {
    fn drop(&mut self) {
        let _ended_already = self.process.signal(Signal::SIGKILL);
    }
}

#[test]
fn upgrade_keeps_the_connection_without_graceful_restart() {
    if skip_without_root() {
        return;
    }
    for kind in KINDS {
        let network = Network::new(&spec(kind, &[ipv4(2)]));
        let (mut node, peer) = (
            network.node(2),
            Peer {
                restart_seconds: 0,
                ..peer()
            },
        );
        node.set_peers(std::slice::from_ref(&peer));
        network.await_hosts(&[2]);
        let (before, old) = (node.await_up(), node.process().unwrap());
        let expected = "user 65522, files 65522, capabilities 0x2000";
        assert_eq!(old.rights().unwrap(), expected);
        let monitor = Monitor::start(&network);

        node.restart_agent(Path::new(PROGRAM));
        node.await_up();
        assert_eq!(node.process(), Some(old));

        let newer = network.folder.path().join("newer");
        fs::copy(PROGRAM, &newer).unwrap();
        node.restart_agent(&newer);
        old.wait_for_end(soon()).unwrap();
        assert_eq!(node.await_up().announced, before.announced);
        monitor.assert_no_loss();

        node.set_peers(&[Peer {
            routes: Vec::new(),
            ..peer
        }]);
        network.await_hosts(&[]);
        let after = node.await_up();
        assert_eq!(after.times_established, before.times_established);
        assert_eq!(after.last_error, before.last_error);
    }
}

#[test]
fn second_peer_of_a_router_does_not_disturb_a_restart() {
    if skip_without_root() {
        return;
    }
    for kind in KINDS {
        let network = Network::new(&spec(kind, &[ipv4(2)]));
        let node = network.node(2);
        node.set_peers(&[peer()]);
        network.await_hosts(&[2]);
        let before = node.await_up();
        let monitor = Monitor::start(&network);
        let wrong = Peer {
            name: "another".to_owned(),
            local_as: 7,
            ..peer()
        };
        node.set_peers(&[wrong, peer()]);
        node.process().unwrap().signal(Signal::SIGKILL).unwrap();
        let is_back = || {
            let good = node.status().and_then(|mut status| status.peers.pop());
            good.is_some_and(|good| {
                good.state() == State::Established
                    && good.times_established > before.times_established
            })
        };
        soon().until("the session's return", is_back).unwrap();
        monitor.assert_no_loss();
    }
}

#[test]
fn killed_speaker_returns_without_a_lost_route() {
    if skip_without_root() {
        return;
    }
    for kind in KINDS {
        let network = Network::new(&spec(kind, &[ipv4(2)]));
        let node = network.node(2);
        node.set_peers(&[peer()]);
        network.await_hosts(&[2]);
        let before = node.await_up();
        assert!(before.graceful_restart);
        let monitor = Monitor::start(&network);
        node.process().unwrap().signal(Signal::SIGKILL).unwrap();
        node.await_peer(|peer| peer.times_established > before.times_established);

        // The router has seen the End-of-RIB markers once it knows a later route.
        let (mut more, later) = (peer(), "203.0.113.9/32");
        more.routes.push(route(later));
        node.set_peers(&[more]);
        network
            .router
            .await_next_hops(later, &[ipv4(2)], soon())
            .unwrap();
        node.await_up();
        monitor.assert_no_loss();
    }
}
