//! Tests whether the network filters source addresses, as clouds and port security do.
//!
//! A direct reply and a pod's unencapsulated packet both have a source that is not their node's. See
//! [`fairlead_dataplane_common::source_probe`] for the test.

use std::sync::{Arc, Mutex};

use fairlead_plan::source_probing::PERIOD;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::Error;
use crate::kernel::packet_socket::IpSocket;
use crate::state::State;
use crate::state::shared::{lock, settle_soon, with_state};
use crate::state::source_filter::{SourceFilter, Volley};

/// The task. It ends when this is dropped.
pub(crate) struct SourceProbing {
    task: JoinHandle<()>,
    pub(crate) found: watch::Receiver<Option<SourceFilter>>,
}

impl SourceProbing {
    /// `to_probe` wakes the probes for dr, which depend on the verdict.
    pub(crate) fn start(state: Arc<Mutex<State>>, to_probe: Arc<Notify>) -> Result<Self, Error> {
        let socket = IpSocket::open().map_err(Error::Socket)?;
        let (told, found) = watch::channel(lock(&state).source_filter());
        let task = tokio::spawn(keep_probing(state, socket, told, to_probe));
        Ok(Self { task, found })
    }
}

impl Drop for SourceProbing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn keep_probing(
    state: Arc<Mutex<State>>,
    socket: IpSocket,
    told: watch::Sender<Option<SourceFilter>>,
    to_probe: Arc<Notify>,
) {
    for round in (0..=u8::MAX).cycle() {
        tokio::time::sleep(PERIOD).await;
        let done = with_state(Arc::clone(&state), move |state| {
            Ok((state.probe_sources(round)?, state.source_filter()))
        });
        match done.await {
            Ok((volleys, filter)) => {
                for volley in &volleys {
                    send(&socket, volley);
                }
                if *told.borrow() != filter {
                    told.send_replace(filter);
                    to_probe.notify_one();
                    settle_soon(&state);
                }
            }
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "probing for a filter of source addresses failed");
            }
        }
    }
}

/// Stops at the first failure. A control without its foreign probes would blame the network.
fn send(socket: &IpSocket, volley: &Volley) {
    let mut packets = volley.packets.iter();
    let sent = packets.try_for_each(|packet| socket.send(volley.interface, volley.mac, packet));
    if let Err(error) = sent {
        tracing::debug!(interface = volley.interface, %error, "a source probe could not be sent");
    }
}
