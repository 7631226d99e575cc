//! Thresholds with hysteresis: a service's quorum, and a real server's limit of connections.

use fairlead_proto_node as proto;

/// The total weight that a service's usable servers need, as in keepalived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The weight, at least 1.
    pub weight: u32,
    /// The margin by which the total must cross `weight` to change the state.
    pub hysteresis: u32,
}

impl Quorum {
    pub(super) fn of(service: &proto::Service) -> Option<Self> {
        (service.quorum > 0).then_some(Self {
            weight: service.quorum,
            hysteresis: service.hysteresis,
        })
    }

    /// Whether servers with this `total` weight meet the quorum.
    pub fn is_met(self, total: u64, was_met: bool) -> bool {
        let needed = if was_met {
            self.weight.saturating_sub(self.hysteresis).max(1)
        } else {
            self.weight.saturating_add(self.hysteresis)
        };
        total >= u64::from(needed)
    }
}

/// A real server's limit of connections: IPVS' upper and lower threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The server is full at this many connections.
    pub max: u32,
    /// A full server gets connections again once it has fewer than this many.
    pub resume_below: u32,
}

impl Limit {
    pub(super) fn of(backend: &proto::Backend) -> Option<Self> {
        let max = backend.max_connections;
        let resume_below = match backend.resume_below {
            // IPVS' default: three quarters.
            0 => max - max / 4,
            given => given.min(max),
        };
        (max > 0).then_some(Self { max, resume_below })
    }

    /// The count to write to `loads`, which `held` the programs' count, after a sweep has `counted`
    /// the open connections. Only sweeps lower the count, so the hysteresis needs no other state.
    pub fn corrected(self, held: u32, counted: u32) -> u32 {
        if held >= self.max && counted >= self.resume_below {
            counted.max(self.max)
        } else {
            counted
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_changes_only_beyond_its_hysteresis() {
        for (weight, hysteresis, total, was_met, expected) in [
            (1, 0, 1, false, true),
            (1, 0, 0, true, false),
            (5, 2, 3, true, true),
            (5, 2, 2, true, false),
            (5, 2, 6, false, false),
            (5, 2, 7, false, true),
            (2, 2, 0, true, false),
        ] {
            let quorum = Quorum { weight, hysteresis };
            assert_eq!(
                quorum.is_met(total, was_met),
                expected,
                "{quorum:?} {total}"
            );
        }
    }

    #[test]
    fn full_server_stays_full_down_to_three_quarters() {
        let backend = proto::Backend {
            max_connections: 100,
            ..proto::Backend::default()
        };
        let limit = Limit::of(&backend).unwrap();
        for (held, counted, expected) in
            [(99, 80, 80), (100, 75, 100), (100, 74, 74), (100, 120, 120)]
        {
            assert_eq!(limit.corrected(held, counted), expected, "{held} {counted}");
        }
    }
}
