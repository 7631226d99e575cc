//! Collects flow events for readers. The programs report events only from the first request until
//! requests stop, which avoids the cost while there are no readers.

use std::collections::{HashMap, VecDeque};
use std::mem::offset_of;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aya::maps::{Map, MapData, MapError, RingBuf};
use fairlead_dataplane_common::{Address, FlowEvent, FlowKey, protocol};
use tokio::task::JoinHandle;

use crate::maps::EventMaps;

/// A reader expires after this long without a request.
const READER_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of events buffered for readers, which each poll at their own pace.
const EVENTS_MAX: usize = 20_000;
/// The idle time after which a connectionless flow counts as new.
const SILENCE_NS: u64 = 30_000_000_000;
/// The maximum number of connectionless flows remembered.
const FLOWS_MAX: usize = 50_000;

/// See the [module](self).
pub(crate) struct Observer {
    watch: Arc<Mutex<Watch>>,
    expiry: JoinHandle<()>,
}

/// A reader's position in the event buffer.
struct Position {
    next: u64,
    asked: Instant,
}

struct Watch {
    maps: EventMaps,
    /// Mapped only while there are readers, because it counts as 2 MB of the agent's memory.
    ring: Option<RingBuf<MapData>>,
    /// The programs report one in `share` forwarded flows. 0 while there are no readers.
    share: u32,
    readers: HashMap<String, Position>,
    /// The buffered events, with their sequence numbers.
    events: VecDeque<(u64, FlowEvent)>,
    /// The next event's sequence number.
    next: u64,
    /// The time of each connectionless flow's last packet.
    flows: HashMap<(FlowKey, u32), u64>,
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.expiry.abort();
        // Turn the reports off: the programs outlive the agent, and the next agent uses new event
        // maps.
        let _ = lock(&self.watch).set_share(0);
    }
}

impl Observer {
    pub(crate) fn new(maps: EventMaps) -> Self {
        let watch = Arc::new(Mutex::new(Watch {
            maps,
            ring: None,
            share: 0,
            readers: HashMap::new(),
            events: VecDeque::new(),
            next: 1,
            flows: HashMap::new(),
        }));
        let expiry = tokio::spawn(expire(Arc::clone(&watch)));
        Self { watch, expiry }
    }

    /// The events since the last request of `reader`. One in `share` forwarded flows is reported.
    /// The smallest `share` requested applies to all readers.
    pub(crate) fn ask(&self, reader: &str, share: u32) -> Result<Vec<FlowEvent>, MapError> {
        let mut watch = lock(&self.watch);
        if watch.share == 0 || share < watch.share {
            watch.set_share(share)?;
        }
        watch.drain();
        let position = Position {
            next: watch.next,
            asked: Instant::now(),
        };
        let before = watch.readers.insert(reader.to_owned(), position);
        let first = before.map_or(watch.next, |before| before.next);
        let new = watch.events.iter().filter(|(number, _)| *number >= first);
        Ok(new.map(|(_, event)| *event).collect())
    }
}

impl Watch {
    fn set_share(&mut self, share: u32) -> Result<(), MapError> {
        if share != 0 && self.ring.is_none() {
            let fd = self.maps.events.fd().as_fd().try_clone_to_owned()?;
            self.ring = Some(Map::RingBuf(MapData::from_fd(fd)?).try_into()?);
        }
        self.share = share;
        self.maps.observing.set(0, &share, 0)
    }

    /// Moves events from the ring buffer to `events`.
    fn drain(&mut self) {
        loop {
            let event = match self.ring.as_mut().and_then(RingBuf::next) {
                Some(item) => read(&item),
                None => return,
            };
            let Some(event) = event else {
                continue;
            };
            if event.reason == 0 && !self.is_new(&event) {
                continue;
            }
            if self.events.len() == EVENTS_MAX {
                self.events.pop_front();
            }
            self.events.push_back((self.next, event));
            self.next += 1;
        }
    }

    /// Whether an event starts a flow. For connectionless protocols, the programs report every
    /// packet.
    fn is_new(&mut self, event: &FlowEvent) -> bool {
        if protocol::has_connections(event.flow.protocol) {
            return true;
        }
        if self.flows.len() >= FLOWS_MAX {
            let oldest = event.seen_ns.saturating_sub(SILENCE_NS);
            self.flows.retain(|_, seen_ns| *seen_ns > oldest);
        }
        if self.flows.len() >= FLOWS_MAX {
            self.flows.clear();
        }
        let before = self.flows.insert((event.flow, event.hook), event.seen_ns);
        before.is_none_or(|before| event.seen_ns.saturating_sub(before) > SILENCE_NS)
    }
}

async fn expire(watch: Arc<Mutex<Watch>>) {
    let mut turn = tokio::time::interval(Duration::from_secs(1));
    loop {
        turn.tick().await;
        let mut watch = lock(&watch);
        if watch.share == 0 {
            continue;
        }
        watch
            .readers
            .retain(|_, reader| reader.asked.elapsed() < READER_TIMEOUT);
        if !watch.readers.is_empty() {
            watch.drain();
            continue;
        }
        if let Err(error) = watch.set_share(0) {
            tracing::error!(%error, "programs still report flows, though nobody observes");
        }
        watch.drain();
        watch.ring = None;
        watch.events.clear();
        watch.flows.clear();
    }
}

/// Parses an event from its in-memory representation.
fn read(bytes: &[u8]) -> Option<FlowEvent> {
    const FLOW: usize = offset_of!(FlowEvent, flow);
    let bytes: &[u8; size_of::<FlowEvent>()] = bytes.first_chunk()?;
    let word = |at: usize| u32::from_ne_bytes([0, 1, 2, 3].map(|byte| bytes[at + byte]));
    let half = |at: usize| u16::from_ne_bytes([bytes[at], bytes[at + 1]]);
    let address = |at: usize| Address {
        words: [0, 4, 8, 12].map(|offset| word(at + offset)),
    };
    Some(FlowEvent {
        seen_ns: u64::from_ne_bytes(*bytes.first_chunk()?),
        flow: FlowKey {
            source: address(FLOW + offset_of!(FlowKey, source)),
            destination: address(FLOW + offset_of!(FlowKey, destination)),
            vpc: word(FLOW + offset_of!(FlowKey, vpc)),
            source_port_be: half(FLOW + offset_of!(FlowKey, source_port_be)),
            destination_port_be: half(FLOW + offset_of!(FlowKey, destination_port_be)),
            protocol: bytes[FLOW + offset_of!(FlowKey, protocol)],
            padding: [0; 3],
        },
        reason: word(offset_of!(FlowEvent, reason)),
        hook: word(offset_of!(FlowEvent, hook)),
        ifindex: word(offset_of!(FlowEvent, ifindex)),
    })
}

fn lock(watch: &Mutex<Watch>) -> MutexGuard<'_, Watch> {
    // A panic affects at most one event.
    watch.lock().unwrap_or_else(PoisonError::into_inner)
}
