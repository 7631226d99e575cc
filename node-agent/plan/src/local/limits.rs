//! Limits on the resources that flow tracking may use.

use fairlead_dataplane_common::{Config, flow_limits};

/// A node's limits on new flow entries. They apply to services that track every flow, and to moving
/// slots. A flow over a limit is counted, and handled as if the flow table were full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowLimits {
    /// The most new flow entries per second; 0 for no limit.
    pub entries_per_second: u32,
    /// One service's share, as a percentage of whatever the other services leave. It applies to
    /// both the space in the flow table and the rate. 100 reserves nothing for the others.
    pub service_share_percent: u8,
}

impl Default for FlowLimits {
    /// An insert costs about 150 ns, so a flood uses less than 2 % of one CPU. A single service
    /// leaves a quarter of the table free.
    fn default() -> Self {
        Self {
            entries_per_second: 100_000,
            service_share_percent: 75,
        }
    }
}

impl FlowLimits {
    /// Returns `config` with these limits filled in.
    pub(crate) fn in_config(self, config: Config) -> Config {
        Config {
            entries_per_window: match self.entries_per_second {
                0 => 0,
                entries => flow_limits::per_window(entries),
            },
            service_share_percent: self.service_share_percent,
            ..config
        }
    }
}
