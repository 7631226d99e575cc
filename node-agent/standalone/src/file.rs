//! The structure of a standalone balancer's file. A value keeps its line and column if a later
//! check may refuse it.

pub(crate) mod bgp;
pub(crate) mod failover;
pub(crate) mod floods;
mod health;
pub(crate) mod track;

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use fairlead_api::balancing::{Forwarding, Scheduler, Tracking, Tunnel};
use fairlead_dataplane::settings::{Flows, default_cgroup, default_xdp};
use ipnetwork::IpNetwork;
use serde::Deserialize;
use serde_saphyr::{Location, Spanned};

use self::bgp::Bgp;
use self::failover::Failover;
use self::floods::{Floods, PrefixList};
pub(crate) use self::health::Health;
use crate::{
    field::{Milliseconds, Ports, Seconds, Word},
    problem::Problem,
};

/// The default timeout of a health check.
const TIMEOUT_MILLISECONDS: u32 = 1_000;

/// Why a file is refused: where it is wrong, and how.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub struct Invalid {
    /// The file.
    pub(crate) path: PathBuf,
    /// Counted from 1; 0 where no line is to blame.
    pub(crate) line: u64,
    /// Counted from 1, in characters.
    pub(crate) column: u64,
    /// The field's path, such as "services[0].backends[2].port"; empty if the file is not YAML.
    pub(crate) field: String,
    /// What is wrong, for people.
    pub(crate) problem: String,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: ", self.path.display(), self.line, self.column)?;
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        f.write_str(&self.problem)
    }
}

/// The file is YAML, and an empty value counts as omitted. Keywords such as `maglev` are
/// case-insensitive. A duration needs a unit (`500ms`, `30s`, `15m`, `1h`), and is at most `1d`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    /// This machine. A change needs a restart of the agent, which loses no packets.
    pub(crate) node: Spanned<Node>,
    /// Where `/metrics` is served, without TLS or a login. Quote an IPv6 address [default: nowhere].
    #[serde(default)]
    pub(crate) metrics: Option<Spanned<SocketAddr>>,
    /// A list of sources that `floods` can name.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) prefix_lists: Vec<PrefixList>,
    /// Protects this machine and all its services against floods.
    #[serde(default)]
    pub(crate) floods: Option<Floods>,
    /// Shares VIPs with other machines by VRRP. If the file also has services, you must set `node.hash_seed`.
    #[serde(default)]
    pub(crate) failover: Option<Spanned<Failover>>,
    /// Announces VIPs to routers by BGP.
    #[serde(default)]
    pub(crate) bgp: Option<Bgp>,
    /// A service: ports that are balanced over the same servers.
    #[serde(default)]
    pub(crate) services: Vec<Service>,
}

/// This machine.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// The machine's name in logs [default: the host name].
    #[serde(default = "host_name", deserialize_with = "or::host_name")]
    pub name: String,
    /// The machine's address on the first uplink: the source of encapsulated and translated packets. If the address no
    /// longer exists when the agent starts, and its interface has exactly one new address, the agent uses the new
    /// address.
    pub address: IpAddr,
    /// Its address of the other family, if it has one.
    #[serde(default)]
    pub other_address: Option<IpAddr>,
    /// Source addresses for translated and encapsulated packets, in place of this machine's own address. Give at most
    /// one for each IP family. A virtual router moves the address to the new master, so that `nat` flows survive a
    /// failover.
    #[serde(default)]
    pub(crate) shared_addresses: Vec<IpAddr>,
    /// The interfaces that receive packets for VIPs and send them to servers. For a tagged VLAN,
    /// name its interface, such as `eth0.100`.
    pub(crate) uplinks: Vec<String>,
    /// The key of the flow hash: 32 hexadecimal digits. Use the same one on balancers that share
    /// VIPs, and keep it secret from clients [default: generated once, and kept in `state_dir`].
    #[serde(default)]
    pub(crate) hash_seed: Option<crate::field::Seed>,
    /// Where programs, maps and links are pinned.
    #[serde(default = "default_bpffs", deserialize_with = "or::default_bpffs")]
    pub(crate) bpffs: PathBuf,
    /// This machine's sockets reach the VIPs if they are in this cgroup [default: the root cgroup].
    #[serde(default = "default_cgroup", deserialize_with = "or::default_cgroup")]
    pub(crate) cgroup: PathBuf,
    /// Holds the state that is kept between runs, and `agent.sock` for netctl.
    #[serde(
        default = "default_state_dir",
        deserialize_with = "or::default_state_dir"
    )]
    pub state_dir: PathBuf,
    /// Limits on tracked flows.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) flows: Flows,
    /// Whether uplinks may run XDP. If false, programs at the TC hook do the same work, and use more CPU time.
    #[serde(default = "default_xdp", deserialize_with = "or::default_xdp")]
    pub(crate) xdp: bool,
}

/// Ports that are balanced over the same servers.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Service {
    /// Letters, digits, `-`, `_` and `.`. netctl shows the service as `standalone/NAME`.
    pub(crate) name: Spanned<String>,
    /// Addresses, or prefixes such as `203.0.113.0/28`.
    pub(crate) vips: Spanned<Vec<Spanned<IpNetwork>>>,
    /// Every VIP serves each of these ports or ranges. `all` is every port that other services
    /// leave free.
    pub(crate) ports: Spanned<Vec<Spanned<Ports>>>,
    /// Whether all ports share affinity, connection counts and limits, like an `fwmark` in IPVS
    /// [default: only with a range or `all`].
    #[serde(default)]
    pub(crate) group_ports: Option<Spanned<bool>>,
    /// The protocol of all ports.
    #[serde(default, deserialize_with = "or::default_word")]
    pub(crate) protocol: Protocol,
    /// How a new connection gets its server. All names but `maglev` are those of IPVS.
    #[serde(default, deserialize_with = "or::default_word")]
    pub(crate) scheduler: Scheduler,
    /// How packets reach the servers.
    #[serde(default, deserialize_with = "or::default_word")]
    pub(crate) forwarding: Forwarding,
    /// With `nat`, servers see the client's address, as with the NAT of IPVS. They must route their
    /// replies through this machine [default: `false`].
    #[serde(default)]
    pub(crate) keep_client_address: Option<Spanned<bool>>,
    /// The encapsulation of `tun`. `gue` is variant 1, on UDP port 6080.
    #[serde(default, deserialize_with = "or::default_word")]
    pub(crate) tunnel: Tunnel,
    /// With `always`, the balancer keeps a record of every flow. With `auto`, it keeps records only when necessary.
    #[serde(default, deserialize_with = "or::default_word")]
    pub(crate) tracking: Tracking,
    /// Routes QUIC packets by their connection ids. The value is the format of the ids: `katran`, `msquic`, or a
    /// QUIC-LB format such as `quic-lb config0=3` [default: by the flow alone].
    #[serde(default)]
    pub(crate) quic: Option<Spanned<String>>,
    /// How long a client keeps its server [default: no affinity].
    #[serde(default)]
    pub(crate) affinity: Option<Seconds>,
    /// Clients in one network share their affinity.
    #[serde(default)]
    pub(crate) affinity_prefix: Option<Spanned<AffinityPrefix>>,
    /// How long a flow entry lasts after the flow's last packet.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) timeouts: Timeouts,
    /// How long a server of weight 0 keeps its connections [default: until they end].
    #[serde(default)]
    pub(crate) drain: Option<Seconds>,
    /// The clients that may use the service [default: all].
    #[serde(default)]
    pub(crate) source_ranges: Vec<Spanned<IpNetwork>>,
    /// Protects the service against floods, in addition to the machine's `floods`.
    #[serde(default)]
    pub(crate) floods: Option<Floods>,
    /// Whether this machine announces the VIPs on its segment. Leave it off if a router routes them
    /// here [default: `false`].
    #[serde(default)]
    pub(crate) announce: Option<Spanned<bool>>,
    /// The servers' health check. Without it, all servers count as healthy.
    #[serde(default)]
    pub(crate) health: Option<Spanned<Health>>,
    /// The minimum total weight of healthy servers. Below this weight, the service's servers get no new connections
    /// [default: 1].
    #[serde(default)]
    pub(crate) quorum: Option<Spanned<u32>>,
    /// A margin around `quorum`. The service loses its quorum when the total weight of healthy servers falls below
    /// `quorum` minus this margin. It regains the quorum when the total reaches `quorum` plus this margin [default: 0].
    #[serde(default)]
    pub(crate) hysteresis: Option<Spanned<u32>>,
    /// The server that gets the new connections while the service is below its `quorum`. This server has no health
    /// check.
    #[serde(default)]
    pub(crate) sorry: Option<Sorry>,
    /// The service's real servers. This key is required.
    pub(crate) backends: Vec<Backend>,
}

impl Service {
    /// Whether the dataplane gets one service for all ports, instead of one for each.
    pub(crate) fn is_grouped(&self) -> bool {
        self.group_ports.as_ref().is_some_and(|group| group.value) || self.has_range()
    }

    pub(crate) fn keeps_client_address(&self) -> bool {
        self.keep_client_address
            .as_ref()
            .is_some_and(|one| one.value)
    }

    /// Whether `ports` has a range or `all`.
    pub(crate) fn has_range(&self) -> bool {
        self.ports
            .value
            .iter()
            .any(|ports| ports.value.single().is_none())
    }

    /// The address and port of each backend, and then of the sorry server.
    pub(crate) fn servers(
        &self,
    ) -> impl Iterator<Item = (&Spanned<IpAddr>, Option<&Spanned<u16>>)> {
        let backends = self
            .backends
            .iter()
            .map(|one| (&one.address, one.port.as_ref()));
        backends.chain(
            self.sorry
                .iter()
                .map(|one| (&one.address, one.port.as_ref())),
        )
    }
}

/// The lengths of the networks whose clients share one affinity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AffinityPrefix {
    /// The prefix length for IPv4 clients [default: 32].
    #[serde(default)]
    pub(crate) ipv4: Option<u16>,
    /// The prefix length for IPv6 clients [default: 128].
    #[serde(default)]
    pub(crate) ipv6: Option<u16>,
}

/// A server of last resort.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sorry {
    /// The server's address.
    pub(crate) address: Spanned<IpAddr>,
    /// The server's port [default: the service's port].
    #[serde(default)]
    pub(crate) port: Option<Spanned<u16>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Protocol {
    #[default]
    Tcp,
    Udp,
}

/// How long a flow entry lasts after the flow's last packet. The defaults are those of IPVS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Timeouts {
    /// For an open TCP connection.
    #[serde(default)]
    pub(crate) established: Option<Seconds>,
    /// For a TCP connection that is closing.
    #[serde(default)]
    pub(crate) fin: Option<Seconds>,
    /// For a UDP flow.
    #[serde(default)]
    pub(crate) udp: Option<Seconds>,
}

/// A real server.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Backend {
    /// The server's address.
    pub(crate) address: Spanned<IpAddr>,
    /// The server's port [default: the service's port].
    #[serde(default)]
    pub(crate) port: Option<Spanned<u16>>,
    /// The server's share of new connections. 0 drains it: it keeps its connections, and gets no new
    /// ones.
    #[serde(default = "default_weight", deserialize_with = "or::default_weight")]
    pub(crate) weight: u16,
    /// With this many connections, the server gets no new ones [default: no limit].
    #[serde(default)]
    pub(crate) max_connections: Option<Spanned<u32>>,
    /// A server that has reached `max_connections` gets new connections again when it has fewer than this many
    /// [default: three quarters of the limit].
    #[serde(default)]
    pub(crate) resume_below: Option<Spanned<u32>>,
    /// The id that this server puts into its QUIC connection ids. If the service sets `quic`, each server needs a
    /// different id.
    #[serde(default)]
    pub(crate) quic_server_id: Option<Spanned<u64>>,
}

impl File {
    /// Reads the structure. [`crate::check`] checks its meaning.
    ///
    /// # Errors
    /// The text is no YAML, or something in it is unknown, missing or of another type.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self, Invalid> {
        // The budget is for files of strangers; this one is the administrator's, and may be long.
        let options = serde_saphyr::options! { budget: None };
        let mut field = String::new();
        let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |file| {
            serde_path_to_error::deserialize(file).map_err(|at| {
                // `Spanned` is a struct with the value in a field of this name; ours have none.
                field = at.path().to_string().replace(".value", "");
                at.into_inner()
            })
        });
        let error = match parsed {
            Ok(file) => return Ok(file),
            Err(error) => error,
        };
        let problem = Problem::of(&error, text);
        // What is not read yet has no name.
        let field = field.trim_end_matches(".?");
        let is_told = problem.is_of_field && !matches!(field, "." | "?");
        Err(Invalid {
            path: path.to_owned(),
            line: problem.line,
            column: problem.column,
            field: if is_told {
                field.to_owned()
            } else {
                String::new()
            },
            problem: problem.text,
        })
    }
}

/// Readers of fields that have a default: an empty value counts as absent.
mod or {
    use serde::{Deserialize, Deserializer};

    use super::*;

    pub(super) fn default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: Deserialize<'de> + Default,
    {
        Ok(Option::deserialize(deserializer)?.unwrap_or_default())
    }

    pub(super) fn default_word<'de, D, T>(deserializer: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: Deserialize<'de> + Default,
    {
        let word = Option::<Word<T>>::deserialize(deserializer)?;
        Ok(word.map(|word| word.0).unwrap_or_default())
    }

    macro_rules! readers {
        ($($default:ident -> $type:ty,)+) => {$(
            pub(super) fn $default<'de, D: Deserializer<'de>>(deserializer: D) -> Result<$type, D::Error> {
                Ok(Option::deserialize(deserializer)?.unwrap_or_else(super::$default))
            }
        )+};
    }

    readers! {
        host_name -> String,
        default_bpffs -> PathBuf,
        default_cgroup -> PathBuf,
        default_state_dir -> PathBuf,
        default_xdp -> bool,
        default_interval -> Milliseconds,
        default_rise -> Spanned<u32>,
        default_fall -> Spanned<u32>,
        default_weight -> u16,
    }
}

pub(crate) fn host_name() -> String {
    nix::unistd::gethostname()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_else(|_| "balancer".to_owned())
}

fn default_bpffs() -> PathBuf {
    PathBuf::from("/sys/fs/bpf/fairlead")
}

fn default_state_dir() -> PathBuf {
    PathBuf::from("/var/lib/fairlead/standalone")
}

fn default_interval() -> Milliseconds {
    Milliseconds(2000)
}

fn default_rise() -> Spanned<u32> {
    unplaced(2)
}

fn default_fall() -> Spanned<u32> {
    unplaced(3)
}

fn default_weight() -> u16 {
    1
}

fn unplaced<T>(value: T) -> Spanned<T> {
    Spanned {
        value,
        referenced: Location::UNKNOWN,
        defined: Location::UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use reference_page::SettingsFile;

    use super::*;

    #[test]
    fn reference_lists_the_keys() {
        let timeouts = fairlead_plan::desired::Timeouts::default();
        let seconds = |time: std::time::Duration| format!("{}s", time.as_secs());
        let file = SettingsFile {
            title: "The standalone file",
            root: "File",
            sources: &[
                "node-agent/standalone/src/file.rs",
                "node-agent/standalone/src/file/bgp.rs",
                "node-agent/standalone/src/file/failover.rs",
                "node-agent/standalone/src/file/floods.rs",
                "node-agent/standalone/src/file/health.rs",
                "node-agent/standalone/src/file/track.rs",
                "node-agent/dataplane/src/settings.rs",
                "lib/types/src/balancing.rs",
            ],
            defaults: serde_json::json!({
                "node": {
                    "bpffs": default_bpffs(),
                    "state_dir": default_state_dir(),
                    "flows": Flows::default(),
                    "xdp": default_xdp(),
                },
                "services": {
                    "timeouts": {
                        "established": seconds(timeouts.established),
                        "fin": seconds(timeouts.closing),
                        "udp": seconds(timeouts.datagrams),
                    },
                    "health": {
                        "interval": format!("{}ms", default_interval().0),
                        "timeout": format!("{TIMEOUT_MILLISECONDS}ms"),
                        "rise": default_rise().value,
                        "fall": default_fall().value,
                    },
                    "backends": {"weight": default_weight()},
                },
            }),
        };
        file.check();
    }
}
