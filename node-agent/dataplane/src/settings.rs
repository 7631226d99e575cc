//! The dataplane's settings that `agent.toml` and a standalone balancer's file have in common.

use std::path::{Path, PathBuf};

use fairlead_plan::capacity::Capacities;
use fairlead_plan::local::FlowLimits;
use serde::{Deserialize, Serialize};

/// Limits on tracked flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "GivenFlows")]
pub struct Flows {
    /// A fixed size for the flow table, from 1024 to 4194304 entries.
    /// [default: it grows with the flows]
    #[serde(skip_serializing_if = "Option::is_none")]
    capacity: Option<Capacity<1_024>>,
    /// The most connections from clients to local pods, from 16384 to 4194304. It also sizes the
    /// other maps of connections.
    /// [default: 65536 to 262144, by the machine's CPUs and memory]
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<Capacity<16_384>>,
    /// The most new flow entries per second; 0 means no limit.
    notes_per_second: u32,
    /// Limits one service's share of the flow table. The service may use this percentage of the space that the other
    /// services leave free.
    service_share: Percent,
}

/// As people write them: what is absent or empty has its default.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct GivenFlows {
    capacity: Option<Capacity<1_024>>,
    connections: Option<Capacity<16_384>>,
    notes_per_second: Option<u32>,
    service_share: Option<Percent>,
}

impl From<GivenFlows> for Flows {
    fn from(given: GivenFlows) -> Self {
        let default = Self::default();
        Self {
            capacity: given.capacity,
            connections: given.connections,
            notes_per_second: given.notes_per_second.unwrap_or(default.notes_per_second),
            service_share: given.service_share.unwrap_or(default.service_share),
        }
    }
}

impl Default for Flows {
    fn default() -> Self {
        let limits = FlowLimits::default();
        Self {
            capacity: None,
            connections: None,
            notes_per_second: limits.entries_per_second,
            service_share: Percent(limits.service_share_percent),
        }
    }
}

impl Flows {
    /// Whether a file may leave them out.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The configured capacities, and those of `default` for the rest.
    pub fn capacities(self, default: Capacities) -> Capacities {
        Capacities {
            flows: self.capacity.map_or(default.flows, |given| given.0),
            flows_max: default.flows_max.filter(|_| self.capacity.is_none()),
            connections: self
                .connections
                .map_or(default.connections, |given| given.0),
            ..default
        }
    }

    /// As the dataplane has them.
    pub fn limits(self) -> FlowLimits {
        FlowLimits {
            entries_per_second: self.notes_per_second,
            service_share_percent: self.service_share.0,
        }
    }
}

/// A number of entries, from `MIN` to [`Capacities::FLOWS_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32")]
struct Capacity<const MIN: u32>(u32);

impl<const MIN: u32> TryFrom<u32> for Capacity<MIN> {
    type Error = String;

    fn try_from(flows: u32) -> Result<Self, String> {
        const MAX: u32 = Capacities::FLOWS_MAX;
        if (MIN..=MAX).contains(&flows) {
            return Ok(Self(flows));
        }
        Err(format!("{flows} is no capacity from {MIN} to {MAX} flows"))
    }
}

/// A part of something, of 100; never nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u16")]
struct Percent(u8);

impl TryFrom<u16> for Percent {
    type Error = String;

    fn try_from(percent: u16) -> Result<Self, String> {
        match u8::try_from(percent) {
            Ok(percent @ 1..=100) => Ok(Self(percent)),
            _ => Err(format!("{percent} is no percentage from 1 to 100")),
        }
    }
}

/// The root of cgroups version 2: `unified` where version 1 is mounted too.
pub fn default_cgroup() -> PathBuf {
    let unified = Path::new("/sys/fs/cgroup/unified");
    if unified.is_dir() {
        unified.to_owned()
    } else {
        PathBuf::from("/sys/fs/cgroup")
    }
}

/// Uplinks may run XDP unless a file forbids it.
pub fn default_xdp() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_flows_have_defaults_and_bounds() {
        let flows = |text: &str| serde_saphyr::from_str::<Flows>(text);
        for text in ["{}", "capacity:\nnotes_per_second:\nservice_share:\n"] {
            assert_eq!(flows(text).unwrap().limits(), FlowLimits::default());
        }
        let limits = flows("{capacity: 2000000, notes_per_second: 0, service_share: 100}");
        let expected = FlowLimits {
            entries_per_second: 0,
            service_share_percent: 100,
        };
        assert_eq!(limits.unwrap().limits(), expected);
        for (text, expected) in [
            ("capacity:", (65_536, 65_536)),
            ("capacity: 262144", (262_144, 65_536)),
            ("connections: 16384", (65_536, 16_384)),
        ] {
            let found = flows(text).unwrap().capacities(Capacities::SMALL);
            assert_eq!((found.flows, found.connections), expected, "{text}");
        }
        for (text, grows) in [("connections: 16384", true), ("capacity: 65536", false)] {
            let default = Capacities::of_machine(2, 4 << 30);
            let found = flows(text).unwrap().capacities(default);
            assert_eq!(found.flows_max.is_some(), grows, "{text}");
        }
        let text = flows("connections: 16383").unwrap_err().to_string();
        assert!(text.contains("no capacity from 16384 to 4194304"), "{text}");
        for wrong in [1_023, 4_194_305] {
            let error = flows(&format!("capacity: {wrong}")).unwrap_err();
            let text = error.to_string();
            assert!(text.contains("no capacity from 1024 to 4194304"), "{text}");
        }
        for wrong in [0, 101] {
            let error = flows(&format!("service_share: {wrong}")).unwrap_err();
            let text = error.to_string();
            assert!(text.contains("no percentage from 1 to 100"), "{text}");
        }
    }
}
