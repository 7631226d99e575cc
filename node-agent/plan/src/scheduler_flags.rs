//! Translates between a [`Scheduler`] and the flags of a service's map entry.

use fairlead_dataplane_common::{
    SCHEDULER_LEAST_CONNECTIONS, SCHEDULER_NEVER_QUEUE, SCHEDULER_SHORTEST_EXPECTED_DELAY,
    SCHEDULER_WEIGHTED_LEAST_CONNECTIONS, SERVICE_DESTINATION_HASH, SERVICE_IN_TURN,
    SERVICE_LEAST_LOAD, SERVICE_SCHEDULER_SHIFT, SERVICE_SOURCE_HASH,
};
use fairlead_types::balancing::{Choice, Scheduler};

/// The flags that select `scheduler` in the eBPF programs. A new flag or `SCHEDULER_*` number needs
/// its implementation in `dataplane-ebpf/src/schedule.rs`.
pub(crate) fn encode(scheduler: Scheduler) -> u32 {
    let least_load = |formula: u32| SERVICE_LEAST_LOAD | formula << SERVICE_SCHEDULER_SHIFT;
    match scheduler {
        Scheduler::Maglev => 0,
        Scheduler::SourceHash => SERVICE_SOURCE_HASH,
        Scheduler::DestinationHash => SERVICE_DESTINATION_HASH,
        Scheduler::RoundRobin | Scheduler::WeightedRoundRobin => SERVICE_IN_TURN,
        Scheduler::LeastConnections => least_load(SCHEDULER_LEAST_CONNECTIONS),
        Scheduler::WeightedLeastConnections => least_load(SCHEDULER_WEIGHTED_LEAST_CONNECTIONS),
        Scheduler::ShortestExpectedDelay => least_load(SCHEDULER_SHORTEST_EXPECTED_DELAY),
        Scheduler::NeverQueue => least_load(SCHEDULER_NEVER_QUEUE),
    }
}

/// Names the scheduler that the programs run for a service with these flags. If several schedulers
/// have the same flags, the text names them all.
pub fn describe(service_flags: u32) -> String {
    let all = Scheduler::ALL.iter().copied();
    let mask = all.clone().fold(0, |mask, one| mask | encode(one));
    let mut flags = service_flags & mask;
    // Session affinity adds the source hash. It replaces another hash, but no other method.
    if flags & (SERVICE_IN_TURN | SERVICE_LEAST_LOAD) != 0 {
        flags &= !SERVICE_SOURCE_HASH;
    } else if flags & SERVICE_SOURCE_HASH != 0 {
        flags = SERVICE_SOURCE_HASH;
    }
    let matching = all.filter(|one| encode(*one) == flags);
    let names = matching.map(Scheduler::name).collect::<Vec<_>>().join(", ");
    if names.is_empty() {
        format!("unknown ({flags:#x})")
    } else if flags & SERVICE_IN_TURN != 0 {
        format!("in turn ({names})")
    } else {
        names
    }
}

#[cfg(test)]
mod tests {
    use fairlead_dataplane_common::{SERVICE_AFFINITY, SERVICE_DR};

    use super::*;

    #[test]
    fn every_scheduler_is_recognised_by_its_flags() {
        for &scheduler in Scheduler::ALL {
            let expected = if scheduler.is_in_turn() {
                "in turn (rr, wrr)"
            } else {
                scheduler.name()
            };
            assert_eq!(describe(encode(scheduler) | SERVICE_DR), expected);
        }
    }

    #[test]
    fn affinity_replaces_only_schedulers_that_hash() {
        for (scheduler, expected) in [
            (Scheduler::Maglev, "sh"),
            (Scheduler::DestinationHash, "sh"),
            (Scheduler::RoundRobin, "in turn (rr, wrr)"),
            (Scheduler::NeverQueue, "nq"),
        ] {
            let flags = encode(scheduler) | SERVICE_AFFINITY | SERVICE_SOURCE_HASH;
            assert_eq!(describe(flags), expected);
        }
    }
}
