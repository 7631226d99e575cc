//! Tests whether dr reaches the other nodes of the segment.
//!
//! A shared segment is not enough: switches with port security and hypervisors silently drop frames
//! with a foreign source address. The agent therefore sends each node of the segment a small probe
//! with dr's mark as its source ([`fairlead_dataplane_common::probe`]). XDP on that node replies
//! with its own mark. Nodes that reply get dr; all others get tun.
//! [`Proofs`](fairlead_plan::probing::Proofs) schedules the probes and evaluates the replies
//! without I/O.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::kernel::packet_socket::PacketSocket;
use crate::state::State;
use crate::state::shared::with_state;

/// The delay after a failed round.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Sends probes and collects replies forever. `woken` signals that there may be a new node.
pub(crate) async fn keep_proving(
    state: Arc<Mutex<State>>,
    socket: PacketSocket,
    woken: Arc<Notify>,
) {
    loop {
        let round = with_state(Arc::clone(&state), |state| state.probe(Instant::now()));
        let pause = match round.await {
            Ok(round) => {
                send(&socket, &round.probes);
                round.pause
            }
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "probing other nodes failed");
                AFTER_FAILURE
            }
        };
        // A wake-up and the timeout both start the next round.
        let _ = tokio::time::timeout(pause, woken.notified()).await;
    }
}

fn send(socket: &PacketSocket, probes: &[(u32, Vec<u8>)]) {
    for (interface, frame) in probes {
        if let Err(error) = socket.send(*interface, frame) {
            // This counts as a lost probe.
            tracing::debug!(interface, %error, "a probe could not be sent");
        }
    }
}
