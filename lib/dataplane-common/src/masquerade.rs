//! Source ports for pods' connections to the outside, and the rules for reusing them.
//!
//! A port carries one connection per destination. Ports are reused in this order:
//!
//! 1. [`OVER`]: the port is as good as free.
//! 2. [`CLOSED`]: the connection has ended, but the peer may still remember it.
//! 3. [`IDLE`]: the connection has been quiet for so long that IPVS would have forgotten it.
//!
//! An idle connection keeps its port until another connection needs it.

use crate::protocol;

/// In `snat_in`: no reply has arrived yet.
pub const FLOW_UNREPLIED: u16 = 1 << 1;
/// The client has sent a FIN, or the connection was reset.
pub const FLOW_ENDED_BY_CLIENT: u16 = 1 << 2;
/// The server has sent a FIN, or the connection was reset.
pub const FLOW_ENDED_BY_SERVER: u16 = 1 << 3;
/// The server closed first, so it keeps the connection in `TIME-WAIT` (RFC 9293 §3.3.2).
pub const FLOW_SERVER_WAITS: u16 = 1 << 4;
const FLOW_ENDED: u16 = FLOW_ENDED_BY_CLIENT | FLOW_ENDED_BY_SERVER;

/// The connection has ended or timed out. Its port is free.
pub const OVER: u32 = 0;
/// The connection has just ended.
pub const CLOSED: u32 = 1;
/// The connection may continue, but has had no packet for a long time.
pub const IDLE: u32 = 2;
/// The connection is in use.
pub const HELD: u32 = 3;

/// Seconds after which no retransmission of the last segment is expected.
const LINGER: u32 = 2;
/// Seconds for which Linux remembers a connection that it ended (`TCP_TIMEWAIT_LEN` of include/net/tcp.h).
const TIME_WAIT: u32 = 60;
/// IPVS' timeouts in seconds: for each TCP state (`tcp_timeouts` in
/// net/netfilter/ipvs/ip_vs_proto_tcp.c), for datagrams and for echoes.
const SYN_SENT: u32 = 120;
const FIN_WAIT: u32 = 120;
const ESTABLISHED: u32 = 900;
const DATAGRAMS: u32 = 300;
const ECHOES: u32 = 60;
/// Seconds after which a flow was most likely a single request and its reply
/// (`nf_conntrack_udp_timeout`).
const SINGLE_EXCHANGE: u32 = 30;

const FIN: u8 = 1;
const SYN: u8 = 1 << 1;
const RST: u8 = 1 << 2;

/// Ranks a flow's need for its port, from [`OVER`] to [`HELD`]. `quiet` is the time since its last
/// packet, in seconds.
#[inline(always)]
pub const fn claim(protocol: u8, marks: u16, quiet: u32) -> u32 {
    let (over, spare, reason) = if protocol == protocol::UDP {
        (DATAGRAMS, SINGLE_EXCHANGE, IDLE)
    } else if protocol != protocol::TCP {
        (ECHOES, SINGLE_EXCHANGE, IDLE)
    } else if has_ended(marks) {
        let over = if marks & FLOW_SERVER_WAITS != 0 {
            TIME_WAIT
        } else {
            LINGER
        };
        (over, 0, CLOSED)
    } else if marks & FLOW_ENDED != 0 {
        (FIN_WAIT, LINGER * 10, IDLE)
    } else if marks & FLOW_UNREPLIED != 0 {
        (SYN_SENT, SYN_SENT / 2, IDLE)
    } else {
        (u32::MAX, ESTABLISHED, IDLE)
    };
    if quiet >= over {
        OVER
    } else if quiet >= spare {
        reason
    } else {
        HELD
    }
}

/// Whether both ends have closed the connection.
#[inline(always)]
pub const fn has_ended(marks: u16) -> bool {
    marks & FLOW_ENDED == FLOW_ENDED
}

/// Updates a flow's marks for a segment from the client.
#[inline(always)]
pub const fn after_request(marks: u16, tcp_flags: u8) -> u16 {
    if tcp_flags & SYN != 0 {
        // The client reuses the port for a new connection.
        FLOW_UNREPLIED
    } else if tcp_flags & RST != 0 {
        marks & !FLOW_SERVER_WAITS | FLOW_ENDED
    } else if tcp_flags & FIN != 0 {
        marks | FLOW_ENDED_BY_CLIENT
    } else {
        marks
    }
}

/// Updates a flow's marks for a segment from the server.
#[inline(always)]
pub const fn after_reply(marks: u16, tcp_flags: u8) -> u16 {
    let marks = marks & !FLOW_UNREPLIED;
    if tcp_flags & RST != 0 {
        marks & !FLOW_SERVER_WAITS | FLOW_ENDED
    } else if tcp_flags & FIN == 0 || marks & FLOW_ENDED_BY_SERVER != 0 {
        marks
    } else if marks & FLOW_ENDED_BY_CLIENT == 0 {
        marks | FLOW_ENDED_BY_SERVER | FLOW_SERVER_WAITS
    } else {
        marks | FLOW_ENDED_BY_SERVER
    }
}

/// The layout of `source_ports`; the only element of `port_plan`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PortPlan {
    /// The number of preferred ports. They come first in the array.
    pub usual: u32,
    /// The number of ports that follow. They are used if a destination has exhausted the preferred
    /// ones.
    pub further: u32,
    /// The number of ports at the end that translated flows (`nat`) may use too.
    pub translated: u32,
    /// Jiffies in a second: `HZ`.
    pub jiffies_per_second: u32,
    /// The first port of the host's ephemeral range. Replies to that range always belong to the
    /// host.
    pub host_first: u16,
    /// The last port of that range; 0 if there is no range.
    pub host_last: u16,
}
map_struct!(PortPlan, 20);

/// The start of the next port search, for the destinations that share an element of `port_turns`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PortTurn {
    /// Counts the allocated ports. In element [`Self::OF_FURTHER`] it tells whether any port of
    /// [`PortPlan::further`] was allocated.
    pub next: u32,
    /// The low half of `bpf_jiffies64` when a search last found no port. In element [`Self::OF_FURTHER`] it
    /// tells whether [tenants' blocks](crate::tenant_ports) are in use.
    pub exhausted_jiffies: u32,
}
map_struct!(PortTurn, 8);

impl PortTurn {
    /// The reserved element, to which no destination hashes.
    pub const OF_FURTHER: u32 = 0;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The marks of a connection after its client (`c`) and server (`s`) sent these segments.
    fn marks(segments: &[(char, u8)]) -> u16 {
        segments.iter().fold(0, |marks, (who, flags)| match who {
            'c' => after_request(marks, *flags),
            _ => after_reply(marks, *flags),
        })
    }

    #[test]
    fn port_is_free_again_when_its_connection_has_ended() {
        const ACK: u8 = 1 << 4;
        let open = [('c', SYN), ('s', SYN | ACK), ('c', ACK)];
        let after = |segments: &[(char, u8)]| marks(&[&open[..], segments].concat());
        let closed_by_client = after(&[('c', FIN), ('s', FIN), ('c', ACK)]);
        let closed_by_server = after(&[('s', FIN), ('c', FIN), ('s', ACK)]);
        let cases = [
            // Marks, seconds without a packet, and the expected claim.
            ("closed by the client", closed_by_client, 0, CLOSED),
            ("closed by the client", closed_by_client, 2, OVER),
            ("closed by the server", closed_by_server, 59, CLOSED),
            ("closed by the server", closed_by_server, 60, OVER),
            ("reset by the client", after(&[('c', RST)]), 2, OVER),
            ("reset by the server", after(&[('s', RST)]), 2, OVER),
            ("refused", marks(&[('c', SYN), ('s', RST)]), 2, OVER),
            ("half closed", after(&[('c', FIN)]), 19, HELD),
            ("half closed", after(&[('c', FIN)]), 119, IDLE),
            ("half closed", after(&[('c', FIN)]), 120, OVER),
            ("unanswered", marks(&[('c', SYN)]), 59, HELD),
            ("unanswered", marks(&[('c', SYN)]), 120, OVER),
            ("open", after(&[]), 899, HELD),
            ("open", after(&[]), 900, IDLE),
            ("open", after(&[]), 1_000_000, IDLE),
            ("written by a version without marks", 0, 899, HELD),
            ("begun anew", after(&[('c', RST), ('c', SYN)]), 2, HELD),
        ];
        for (case, marks, quiet, expected) in cases {
            let claim = claim(protocol::TCP, marks, quiet);
            assert_eq!(claim, expected, "{case}, {quiet} s");
        }
    }

    #[test]
    fn datagrams_and_echoes_keep_a_port_for_as_long_as_ipvs_would() {
        let of_udp = [29, 30, 299, 300].map(|quiet| claim(protocol::UDP, 0, quiet));
        assert_eq!(of_udp, [HELD, IDLE, IDLE, OVER]);
        let of_icmp = [29, 30, 59, 60].map(|quiet| claim(protocol::ICMP, 0, quiet));
        assert_eq!(of_icmp, [HELD, IDLE, IDLE, OVER]);
    }
}
