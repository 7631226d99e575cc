//! Settings whose value is one of a few names. Annotations, standalone files and the messages to
//! agents all use these enums.

use std::fmt;

use serde::Deserialize;

/// An enum whose variants users select by name.
pub trait Choice: Copy + 'static {
    /// Every variant.
    const ALL: &[Self];
    /// The name of each variant, in the order of [`Self::ALL`].
    const NAMES: &[&str];

    /// Finds the variant with exactly this name.
    fn from_name(name: &str) -> Option<Self> {
        let index = Self::NAMES.iter().position(|known| *known == name)?;
        Some(Self::ALL[index])
    }
}

impl Choice for bool {
    const ALL: &[Self] = &[false, true];
    const NAMES: &[&str] = &["false", "true"];
}

/// Declares an enum that is parsed, deserialised and displayed by the given names.
macro_rules! choice {
    (
        $(#[$attribute:meta])*
        pub enum $choice:ident {
            $($(#[$variant_attribute:meta])* $variant:ident = $name:literal,)+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
        pub enum $choice {
            $($(#[$variant_attribute])* #[serde(rename = $name)] $variant,)+
        }

        impl $choice {
            /// The name that users write.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl Choice for $choice {
            const ALL: &[Self] = &[$(Self::$variant),+];
            const NAMES: &[&str] = &[$($name),+];
        }

        impl fmt::Display for $choice {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

choice! {
    /// Picks the backend of a new connection. All names but `maglev` come from IPVS.
    ///
    /// Match this enum without a wildcard, so that the compiler lists the places that a new
    /// scheduler has to change.
    #[derive(Default)]
    pub enum Scheduler {
        /// Hashes the flow. Backends get flows in proportion to their weights.
        #[default]
        Maglev = "maglev",
        /// Takes the backends in turn.
        RoundRobin = "rr",
        /// Takes the backends in turn, each in proportion to its weight.
        WeightedRoundRobin = "wrr",
        /// Takes the backend with the fewest connections.
        LeastConnections = "lc",
        /// Takes the backend with the lowest connections / weight.
        WeightedLeastConnections = "wlc",
        /// Hashes the client's address.
        SourceHash = "sh",
        /// Hashes the service's address.
        DestinationHash = "dh",
        /// Takes the backend with the lowest (connections + 1) / weight.
        ShortestExpectedDelay = "sed",
        /// Takes an idle backend if there is one, and works like `sed` otherwise.
        NeverQueue = "nq",
    }
}

choice! {
    /// When a node answers SYNs itself, with cookies.
    #[derive(Default)]
    pub enum SynCookies {
        /// Never.
        #[default]
        Off = "off",
        /// While SYNs arrive faster than the threshold.
        Auto = "auto",
        /// For every connection.
        Always = "always",
    }
}

#[derive(PartialEq)]
enum Method {
    Hash,
    InTurn,
    LeastLoad,
}

impl Scheduler {
    /// Whether new connections take the backends in turn.
    pub fn is_in_turn(self) -> bool {
        self.method() == Method::InTurn
    }

    /// Whether the scheduler compares the backends' connection counts.
    pub fn counts_connections(self) -> bool {
        self.method() == Method::LeastLoad
    }

    /// Whether a backend with a higher weight gets more connections.
    pub fn uses_weights(self) -> bool {
        match self {
            Self::RoundRobin | Self::LeastConnections => false,
            Self::Maglev
            | Self::WeightedRoundRobin
            | Self::WeightedLeastConnections
            | Self::SourceHash
            | Self::DestinationHash
            | Self::ShortestExpectedDelay
            | Self::NeverQueue => true,
        }
    }

    fn method(self) -> Method {
        match self {
            Self::Maglev | Self::SourceHash | Self::DestinationHash => Method::Hash,
            Self::RoundRobin | Self::WeightedRoundRobin => Method::InTurn,
            Self::LeastConnections
            | Self::WeightedLeastConnections
            | Self::ShortestExpectedDelay
            | Self::NeverQueue => Method::LeastLoad,
        }
    }
}

choice! {
    /// Selects how packets reach a backend on another machine.
    #[derive(Default)]
    pub enum Forwarding {
        /// Uses `dr` if the backend's node is on the same segment and answers probes, else `tun`.
        /// If a real server listens on another port than the frontend, the service uses `nat`.
        #[default]
        Auto = "auto",
        /// Changes only the frame's MAC addresses. Backends behind a router, and nodes that answer
        /// no probes, get `tun` instead, because the frame would not reach them.
        Dr = "dr",
        /// Encapsulates the packet.
        Tun = "tun",
        /// Translates both addresses, for networks where a reply must take its request's path.
        Nat = "nat",
    }
}

impl Forwarding {
    /// Whether frames may be forwarded by `dr`.
    pub fn may_pass_on(self) -> bool {
        match self {
            Self::Auto | Self::Dr => true,
            Self::Tun | Self::Nat => false,
        }
    }
}

choice! {
    /// The encapsulation of packets for real servers outside the cluster.
    #[derive(Default)]
    pub enum Tunnel {
        /// IP in IP (RFC 2003, RFC 2473).
        #[default]
        Ipip = "ipip",
        /// Generic UDP encapsulation, variant 1 (draft-ietf-intarea-gue §4).
        Gue = "gue",
    }
}

choice! {
    /// Selects the flows that get a flow entry.
    #[derive(Default)]
    pub enum Tracking {
        /// Only flows that could lose their backend without an entry.
        #[default]
        Auto = "auto",
        /// Every flow.
        Always = "always",
    }
}

choice! {
    /// The test that a healthy backend passes.
    pub enum CheckKind {
        /// The backend accepts a connection.
        Tcp = "tcp",
        /// The backend replies to a `GET` with 2xx or 3xx.
        Http = "http",
        /// The backend replies to an ICMP echo request.
        Ping = "ping",
        /// Like `http`, over TLS. The certificate is not verified.
        Https = "https",
        /// The backend does not refuse a datagram, or sends the expected reply.
        Udp = "udp",
        /// The backend answers a DNS question without an error.
        Dns = "dns",
        /// A program on the balancer exits with status 0.
        Script = "script",
    }
}
