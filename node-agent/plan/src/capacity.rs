//! How large a node's maps are.

use fairlead_dataplane_common::maps;

use crate::action::Action;
use crate::observed::Observed;

/// The capacities of new maps. A map that is already pinned keeps its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacities {
    /// The cells of the flow table.
    pub flows: u32,
    /// The cells that the flow table may [grow](crate::flow_demand) to. `None` if its size is fixed.
    pub flows_max: Option<u32>,
    /// The connections from clients to local pods. The other maps of connections get a half or a
    /// quarter of this.
    pub connections: u32,
    /// The first size of the maps that grow.
    pub tables: TableSizes,
    /// Whether the programs count for flow history, and have the maps for it. Each start decides this anew.
    pub has_history: bool,
}

impl Capacities {
    /// The most flows, and the most connections, that a setting may ask for.
    pub const FLOWS_MAX: u32 = maps::FLOW_CAPACITY_MAX;
    /// The default on a small machine.
    pub const SMALL: Self = Self {
        flows: 1 << 16,
        flows_max: None,
        connections: 1 << 16,
        tables: TableSizes::INITIAL,
        has_history: true,
    };
    /// The default on a large machine, after the arrays of services have grown to their limits, and `guards` for a few long lists.
    pub const LARGE: Self = Self {
        flows: maps::FLOW_CAPACITY_DEFAULT,
        flows_max: None,
        connections: maps::REPLIES_MAX,
        tables: TableSizes {
            guards: 1 << 20,
            ..TableSizes::MAX
        },
        has_history: true,
    };

    /// The default on a machine with `cpus` online CPUs. Flows and connections take at most 1.5 %
    /// of its memory, unless it has less than 3 GiB. The flow table may grow to 3.6 %.
    pub fn of_machine(cpus: usize, memory_bytes: u64) -> Self {
        const ENTRIES_PER_CPU: u64 = 1 << 15;
        const MEMORY_BYTES_PER_ENTRY: u64 = 48 << 10;
        const MEMORY_BYTES_PER_GROWN_CELL: u64 = 4 << 10;
        let cells = (memory_bytes / MEMORY_BYTES_PER_GROWN_CELL).min(Self::FLOWS_MAX.into());
        let entries = (cpus as u64 * ENTRIES_PER_CPU).min(memory_bytes / MEMORY_BYTES_PER_ENTRY);
        let entries = entries.clamp(Self::SMALL.flows.into(), Self::LARGE.flows.into());
        let entries = 1 << entries.ilog2();
        Self {
            flows: entries,
            flows_max: Some(cells as u32),
            connections: entries,
            ..Self::SMALL
        }
    }
}

/// Numbers of slots in the arrays that grow with a cluster's services. Plans use the lowest free
/// slots, so the arrays can end soon after the last one in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableSizes {
    /// Service slots.
    pub services: u32,
    /// Backend slots.
    pub backends: u32,
    /// Slots of the LUT.
    pub lut: u32,
    /// Words of `guards`.
    pub guards: u32,
}

impl TableSizes {
    /// Enough for about 350 services of ten backends.
    pub const INITIAL: Self = Self {
        services: 1 << 11,
        backends: 1 << 12,
        lut: 1 << 20,
        guards: 1,
    };
    /// The limits.
    pub const MAX: Self = Self {
        services: maps::SERVICES_MAX,
        backends: maps::BACKENDS_MAX,
        lut: maps::LUT_SLOTS,
        guards: maps::GUARD_WORDS_MAX,
    };

    /// The smallest sizes that contain every slot that `actions` take into use.
    pub fn needed_by(actions: &[Action]) -> Self {
        let mut needed = Self::default();
        for action in actions {
            let (size, end) = match action {
                Action::ResetStats { slot } => (&mut needed.services, slot + 1),
                Action::WriteBackend { slot, .. } => (&mut needed.backends, slot + 1),
                Action::WriteTable { range, .. } => (&mut needed.lut, range.offset + range.len),
                // With space for the next image, the first change of a list waits for no growth.
                Action::WriteGuards { image } => {
                    (&mut needed.guards, image.end().max(2 * image.len()))
                }
                _ => continue,
            };
            *size = end.max(*size);
        }
        needed
    }

    /// The numbers of slots in use.
    pub fn used_in(observed: &Observed) -> Self {
        Self {
            services: observed.services(observed.active()).count() as u32,
            backends: observed.backends.count() as u32,
            lut: observed.lut().capacity() - observed.lut().free_slots(),
            guards: observed.guards.end(),
        }
    }

    /// The next powers of two that leave an eighth free, up to [`Self::MAX`].
    pub fn with_headroom(self) -> Self {
        let enlarge = |used: u32, max: u32| (used + used / 7).next_power_of_two().min(max);
        Self {
            services: enlarge(self.services, Self::MAX.services),
            backends: enlarge(self.backends, Self::MAX.backends),
            lut: enlarge(self.lut, Self::MAX.lut),
            guards: enlarge(self.guards, Self::MAX.guards),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scarcer_of_cpus_and_memory_sets_the_default() {
        for (cpus, gibibytes, entries) in [
            (0, 0, 65_536),
            (3, 512, 65_536),
            (128, 5, 65_536),
            (4, 6, 131_072),
            (7, 512, 131_072),
            (128, 11, 131_072),
            (8, 12, 262_144),
            (128, 2_048, 262_144),
        ] {
            let found = Capacities::of_machine(cpus, gibibytes << 30);
            let found = (found.flows, found.connections);
            assert_eq!(found, (entries, entries), "{cpus} CPUs, {gibibytes} GiB");
        }
    }

    #[test]
    fn memory_alone_bounds_the_growth_of_the_flow_table() {
        for (gibibytes, cells) in [(0, 0), (1, 262_144), (4, 1_048_576), (512, 4_194_304)] {
            let found = Capacities::of_machine(2, gibibytes << 30);
            assert_eq!(found.flows_max, Some(cells), "{gibibytes} GiB");
        }
    }

    #[test]
    fn headroom_doubles_a_size_at_seven_eighths_up_to_the_limit() {
        for (backends, enlarged) in [(7_168, 8_192), (7_169, 16_384), (250_000, 262_144)] {
            let used = TableSizes {
                backends,
                ..TableSizes::default()
            };
            assert_eq!(used.with_headroom().backends, enlarged);
        }
        assert_eq!(TableSizes::MAX.with_headroom(), TableSizes::MAX);
    }
}
