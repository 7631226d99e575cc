//! The packet path's metrics, for Prometheus.

pub(crate) mod bandwidth;
mod selection;
pub(super) mod tables;
mod traffic;

use fairlead_dataplane_common::{Counter, DropReason};
use fairlead_metrics::{Page, Type};

pub(crate) use self::selection::{Activity, Selection};
use crate::Error;
use crate::state::State;

/// Writes the metrics that belong to no service.
pub(crate) fn write_node(page: &mut Page, state: &State) -> Result<(), Error> {
    let maps = &state.loaded.tables;
    let mut drops = Vec::new();
    for reason in DropReason::ALL {
        let stats = maps.stats_of_drops(*reason as u32)?;
        drops.push(([("reason", reason.name())], stats));
    }
    let help = "Dropped packets, and refused operations of sockets.";
    let mut family = page.family("fairlead_dropped_packets_total", Type::Counter, help);
    for (labels, stats) in &drops {
        family.sample(labels, stats.packets);
    }
    let help = "The bytes of dropped packets.";
    let mut family = page.family("fairlead_dropped_bytes_total", Type::Counter, help);
    for (labels, stats) in &drops {
        family.sample(labels, stats.bytes);
    }
    let help = "Events of the packet path other than drops.";
    let mut family = page.family("fairlead_packet_events_total", Type::Counter, help);
    for counter in Counter::ALL {
        family.sample(&[("event", counter.name())], maps.count_of(*counter)?);
    }
    tables::write(page, state)?;
    let held: usize = maps.waiting()?.values().map(Vec::len).sum();
    #[rustfmt::skip]
    let gauges = [
        ("fairlead_held_packets", "Packets that wait for sleeping services.", held as u64),
        ("fairlead_maps_bytes", "The memory of all maps.", *state.loaded.bytes().borrow()),
        ("fairlead_node_generation", "The generation that the maps hold.", state.observed.generation.0),
        ("fairlead_unhealthy_backends", "Real servers that fail their check.", state.local.unhealthy.len() as u64),
    ];
    for (name, help, value) in gauges {
        page.family(name, Type::Gauge, help).sample(&[], value);
    }
    Ok(())
}
