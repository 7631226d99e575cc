//! The eBPF programs that handle a node's packets and its connecting sockets.
//!
//! The modules lie in layers. A module imports from its own layer and from those below it, and only
//! a parent and its children import each other.
//!
//! | layer | role | modules |
//! |---|---|---|
//! | programs | entry points, by hook | `ingress` (XDP), `uplink`, `side` and `pod` (TC), `socket` (cgroup); `tail` continues in another program |
//! | stages | floods | `guard`, `cookie` |
//! | | sleeping services | `hold` |
//! | | choosing a backend | `pick`, `track`, `schedule`, `offer`, `quic` |
//! | | reaching it | `forward`, `encap`, `wireguard`, `replication`, `server`, `nat`, `reply`, `host`, `sctp` |
//! | | pod traffic | `inter_node`, `shortcut`, `pod_service`, `source_ranges`, `policy`, `border`, `hop`, `snat`; `history` counts it |
//! | | the end | `verdict` is the one exit and counts drops; `observe` reports flows |
//! | lookups | frontends, nodes, pods and routes | `lookup`, `prefix` |
//! | | flows and clients | `flow_table`, `flow_limits`, `recent`, `affinity` |
//! | packet | its bytes | `frame`, `parse`, `vlan`, `fragment`, `rewrite` |
//! | | its state between stages | `scratch`, `receiver` |
//! | base | maps | `maps`, `config`, `stats`, `atomic` |
//! | | header layouts | `wire`, `header` |
//! | | results | `stage` names the next step; `packed`, `found` and `frontend` fit a result into one register |
//!
//! Code that every packet runs is inlined, because a call costs as much as a map lookup. Rarer code
//! is `#[inline(never)]`: the verifier allows 512 bytes of stack for a whole call chain, and
//! inlined code adds to the frame of its caller.
//!
//! Such a function takes only the context and numbers, and parses the packet again. Exporting it
//! makes it a global function, which the verifier checks once for all arguments. The verifier
//! checks any other function again on every path to every call, and Linux 6.1 gives up after a
//! million instructions.
//!
//! This crate does not know who fills the maps. `dataplane-common` defines their layouts.

#![no_std]
#![feature(variant_count)]
#![cfg_attr(target_arch = "bpf", feature(asm_experimental_arch))]
#![warn(missing_docs)]

mod affinity;
pub mod alias;
mod announce;
mod atomic;
pub mod bandwidth;
mod border;
mod config;
mod congestion;
mod cookie;
mod decap;
mod echo;
mod encap;
mod fib;
mod flow_limits;
mod flow_table;
mod forward;
mod found;
mod fragment;
mod frame;
mod frontend;
mod guard;
mod header;
mod history;
pub mod hold;
mod hop;
pub mod host;
pub mod ingress;
mod inter_node;
mod kernel;
mod lookup;
pub mod maps;
pub mod measure;
mod mss;
mod named;
mod nat;
mod node_port;
mod observe;
mod offer;
mod options;
mod packed;
mod parse;
mod pick;
mod pod;
mod pod_service;
pub mod policy;
mod prefix;
mod probe;
mod quic;
pub mod receiver;
mod recent;
mod replication;
mod reply;
mod reset;
mod rewrite;
mod schedule;
mod scratch;
mod sctp;
mod search;
mod second_chance;
mod server;
mod shortcut;
pub mod side;
mod snat;
pub mod socket;
mod source_probe;
mod source_ranges;
mod stage;
mod stats;
pub mod tail;
mod too_big;
mod track;
pub mod uplink;
pub mod verdict;
mod vlan;
mod wire;
pub mod wireguard;

pub use lookup::pod as pod_behind;
pub use parse::Family;
