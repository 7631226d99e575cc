//! Traces a packet without side effects. [`dry_run`] runs it through the programs, [`facts`]
//! reads the map entries of its flow, and [`explain`] combines the two.

pub mod dry_run;
mod error;
pub mod explain;
pub mod facts;
pub(crate) mod frame;
pub mod packet;

use std::path::Path;

use fairlead_dataplane_common::maps;

pub use self::dry_run::{DryRun, Hook, Outcome, Step, Verdict};
pub use self::error::Error;
use self::error::absent;
pub use self::facts::Facts;
pub use self::packet::Packet;
use crate::maps::Tables;

/// The interface that receives the packet.
#[derive(Clone, Copy, Debug)]
pub struct Uplink {
    /// The interface: an uplink, or the host's end of a pod's veth.
    pub ifindex: u32,
    /// The interface's MAC address.
    pub mac: [u8; 6],
    /// The kind of interface, which determines the programs.
    pub hook: Hook,
}

/// The raw result of a trace.
#[derive(Clone, Debug)]
pub struct Trace {
    /// The map entries that concern the packet's flow.
    pub facts: Facts,
    /// The frame before the first program.
    pub frame: Vec<u8>,
    /// The programs' verdicts and writes.
    pub outcome: Outcome,
    /// The location where the programs ran.
    pub hook: Hook,
    /// The programs' tags, in the order of [`Hook::programs`].
    pub tags: Vec<[u8; 8]>,
}

/// Runs `packet` through the programs of `object`, as if it arrived at `uplink`. `pins` is the
/// directory of the maps that `live` has opened.
///
/// # Errors
/// The programs cannot be loaded a second time, or a map cannot be read.
pub fn trace(
    object: &[u8],
    pins: &Path,
    live: &Tables,
    packet: &Packet,
    uplink: Uplink,
) -> Result<Trace, Error> {
    /// A run is repeated if the tables change meanwhile, or if it picks a port that is in use.
    const ATTEMPTS: usize = 16;
    let frame = packet.frame(uplink.mac);
    let mut known_nat = Vec::new();
    for _ in 0..ATTEMPTS {
        let before = version(live)?;
        let mut facts = Facts::read(live, packet.key())?;
        facts.add_quic(live, &packet.payload())?;
        let mut dry_run = DryRun::load(object, pins, live, uplink.hook)?;
        let programs = uplink.hook.programs().iter();
        let tags: Result<Vec<_>, _> = programs.map(|name| dry_run.tag(name)).collect();
        let tags = tags?;
        let outcome = dry_run.run(live, &facts, &frame, uplink.ifindex, &known_nat)?;
        if version(live)? != before {
            continue;
        }
        // The run's NAT port may be taken in the live map. If so, run again with that entry.
        if let Some((key, _)) = outcome.nat
            && let Some(taken) = absent(live.nat.get(&key, 0), maps::NAT)?
            && facts.flow.is_none()
        {
            known_nat.push((key, taken));
            continue;
        }
        return Ok(Trace {
            facts,
            frame,
            outcome,
            hook: uplink.hook,
            tags,
        });
    }
    Err(Error::Unsteady)
}

/// Returns the bank and the generation, which change with every applied state.
fn version(live: &Tables) -> Result<(u32, u64), Error> {
    let config = live.config.get(&0, 0);
    let meta = live.meta.get(&0, 0);
    Ok((
        config.map_err(Error::map("read", maps::CONFIG))?.bank,
        meta.map_err(Error::map("read", maps::META))?.generation,
    ))
}
