//! Explains a trace: one sentence per decision, in order, and the same facts as structs.

mod path;

use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::quic::Destination;
use fairlead_dataplane_common::{
    Address, BACKEND_OFFERED, BACKEND_SERVER, BackendEntry, FLOW_CLOSING, FLOW_DATAGRAMS,
    FLOW_ESTABLISHED, FLOW_GUESSED, FLOW_OPENING, FRONTEND_HERE, FRONTEND_TRANSLATED, NODE_LOCAL,
    SERVICE_AFFINITY, SERVICE_ALL_TRACKED, SERVICE_DESTINATION_HASH, SERVICE_EXTERNAL_LOCAL,
    SERVICE_IN_TURN, SERVICE_LEAST_LOAD, SERVICE_LEAVING, SERVICE_SOURCE_HASH, TrackEntry, mac,
    protocol,
};
use fairlead_plan::desired::range_text;
use fairlead_plan::entries::range_of_key;
use fairlead_plan::scheduler_flags;
use fairlead_views::services::{BackendState, Scope};
use fairlead_views::trace::{
    Backend, FlowChange, FlowEntry, Frontend, Line, Run, Service, Slot, SlotState,
};

use super::facts::{self, Facts};
use super::frame::describe_frame;
use super::{Error, Hook, Trace, Verdict};
use crate::decode::decode;
use crate::maps::Tables;

/// Resolves ids to names. The maps hold only ids.
pub trait Names {
    /// Names the service with this id.
    fn service(&self, id: u32) -> Option<String>;
    /// Names the backend with this id.
    fn backend(&self, id: u32) -> Option<String>;
    /// Names the node with this id.
    fn node(&self, id: u32) -> Option<String>;
}

/// Explains `trace` from the contents of the maps. `attached` holds the tags of the live programs,
/// in the order of [`Hook::programs`].
///
/// # Errors
/// A map cannot be read.
pub fn explain(
    live: &Tables,
    names: &dyn Names,
    trace: &Trace,
    attached: &[Option<[u8; 8]>],
) -> Result<Run, Error> {
    let explanation = Explanation { live, names, trace };
    let picked = explanation.picked()?;
    let mut lines = Lines(Vec::new());
    let frontend = explanation.frontend(&mut lines);
    let service = explanation.service(&mut lines);
    explanation.quic(&mut lines)?;
    let slot = explanation.slot(&mut lines)?;
    let flow = explanation.flow(&mut lines);
    let pick = explanation.pick(&mut lines, picked.as_ref())?;
    let forwarding = explanation.forwarding(&mut lines, picked.as_ref().map(|(_, entry)| entry))?;
    explanation.effects(&mut lines);
    let programs = explanation.programs(&mut lines, attached);
    let verdict = trace.outcome.verdict();
    let reason = match verdict {
        Verdict::Drop(reason) => reason,
        _ => None,
    };
    lines.add("verdict", explanation.verdict(verdict, picked.is_some()));
    Ok(Run {
        verdict: verdict.kind(),
        drop_reason: reason.map(|reason| reason.name().to_owned()),
        announced_here: trace.facts.is_announced(),
        frontend,
        service,
        hash: trace.facts.hash,
        slot,
        flow,
        backend: pick,
        forwarding,
        counters: trace
            .outcome
            .counters
            .iter()
            .map(|counter| counter.name().to_owned())
            .collect(),
        programs,
        packet: describe_frame(&trace.frame),
        explanation: lines.0,
    })
}

struct Lines(Vec<Line>);

impl Lines {
    fn add(&mut self, subject: &str, text: impl Into<String>) {
        self.0.push(Line::new(subject, text));
    }
}

struct Explanation<'a> {
    live: &'a Tables,
    names: &'a dyn Names,
    trace: &'a Trace,
}

impl Explanation<'_> {
    fn facts(&self) -> &Facts {
        &self.trace.facts
    }

    /// Finds the packet's backend and its slot: from the counter that grew, or else from the id in
    /// the inner MAC address or in the reply entry.
    fn picked(&self) -> Result<Option<(u32, BackendEntry)>, Error> {
        let outcome = &self.trace.outcome;
        if let Some(slot) = outcome.counted {
            return Ok(facts::backend(self.live, slot)?.map(|entry| (slot, entry)));
        }
        let named = outcome.steps.last().and_then(|step| {
            let inner = decode(&step.frame)
                .into_iter()
                .filter(|layer| layer.name == "Ethernet")
                .nth(1)?;
            let start: [u8; 6] = step
                .frame
                .get(inner.offset..inner.offset + 6)?
                .try_into()
                .ok()?;
            mac::backend_of(start)
        });
        let named = named.or(outcome.reply.map(|(_, entry)| entry.backend));
        let Some(id) = named else {
            return Ok(None);
        };
        for slot in self.facts().backend_slots(self.live)? {
            if let Some(entry) = facts::backend(self.live, slot)?
                && entry.id == id
            {
                return Ok(Some((slot, entry)));
            }
        }
        Ok(None)
    }

    fn frontend(&self, lines: &mut Lines) -> Option<Frontend> {
        let facts = self.facts();
        let at = socket(facts.key.destination, facts.key.destination_port_be);
        let is_from_pod = self.trace.hook == Hook::Pod;
        let Some(entry) = facts.frontend else {
            if is_from_pod {
                return None;
            }
            let text = match facts.address {
                Some(address) if address.flags & FRONTEND_HERE != 0 => {
                    format!("{at} is the node's own, and no node port")
                }
                Some(address) if address.flags & FRONTEND_TRANSLATED != 0 => {
                    format!("{} is no Service's: it stands for pods", at.ip())
                }
                Some(_) if protocol::has_ports(facts.key.protocol) => {
                    format!("{at} is a VIP's, and no service answers at this port")
                }
                Some(_) => format!("{} is a VIP", at.ip()),
                None => format!("{at} is nobody's frontend: no VIP of this node"),
            };
            lines.add("frontend", text);
            return None;
        };
        let scope = facts::frontend_scope(entry.flags);
        let text = match scope {
            Scope::NodePort => format!("{at} is a node port"),
            Scope::External if entry.key.prefix != 0 => {
                format!(
                    "{at} is of the VIP {}",
                    range_text(range_of_key(&entry.key))
                )
            }
            Scope::External => format!("{at} is a VIP's"),
            Scope::Cluster if is_from_pod => format!(
                "{at} is a ClusterIP's: balanced here, as no program has translated the socket"
            ),
            Scope::Cluster => {
                format!("{at} is a ClusterIP's: translated for sockets, not for packets")
            }
        };
        lines.add("frontend", text);
        Some(Frontend {
            address: at.ip(),
            port: at.port(),
            scope,
            vip: range_text(range_of_key(&entry.key)),
        })
    }

    fn service(&self, lines: &mut Lines) -> Option<Service> {
        let service = self.facts().service?;
        let name = self.service_name(service.id);
        let scheduler = scheduler_flags::describe(service.flags);
        let mut text = format!("{name}, scheduler {scheduler}");
        if service.flags & SERVICE_ALL_TRACKED != 0 {
            text.push_str(", every flow is tracked");
        }
        if service.flags & SERVICE_AFFINITY != 0 {
            text.push_str(&format!(
                ", clients keep their backend for {} s",
                service.affinity_seconds()
            ));
        }
        if service.flags & SERVICE_LEAVING != 0 {
            text.push_str(
                ", new connections to a VIP go to other nodes while this node's pods drain",
            );
        }
        lines.add("service", text);
        if let Some(is_allowed) = self.facts().is_source_allowed {
            let text = if is_allowed {
                "the client is in the service's source ranges"
            } else {
                "the client is in none of the service's source ranges"
            };
            lines.add("source", text);
        }
        Some(Service {
            id: service.id,
            name: self.names.service(service.id),
            scheduler: scheduler.to_string(),
            tracked: service.flags & SERVICE_ALL_TRACKED != 0,
            local_only: service.flags & SERVICE_EXTERNAL_LOCAL != 0,
            source_allowed: self.facts().is_source_allowed,
        })
    }

    fn quic(&self, lines: &mut Lines) -> Result<(), Error> {
        let facts = self.facts();
        let text = match (facts.quic, facts.quic_slot) {
            (None, _) => return Ok(()),
            (Some(_), _) if self.trace.hook == Hook::Pod => {
                "connection ids count only for packets from outside".to_owned()
            }
            (Some(Destination::Server(id)), Some(slot)) => {
                format!("the server id {id} belongs to {}", self.backend(slot)?.1)
            }
            (Some(Destination::Server(id)), None) => {
                format!("no single backend has the server id {id}, so the scheduler picks")
            }
            (Some(Destination::Undecided | Destination::Unroutable), _) => {
                "the datagram has no connection id of the service's format, so the scheduler picks"
                    .to_owned()
            }
        };
        lines.add("quic", text);
        Ok(())
    }

    fn slot(&self, lines: &mut Lines) -> Result<Option<Slot>, Error> {
        let facts = self.facts();
        let Some(service) = facts.service else {
            return Ok(None);
        };
        let Some(slot) = facts.table_slot else {
            let text = if service.flags & SERVICE_EXTERNAL_LOCAL != 0 {
                "the service has no backend on this node, and may use no other"
            } else {
                "the service has no backend"
            };
            lines.add("slot", text);
            return Ok(None);
        };
        let of = if service.flags & (SERVICE_SOURCE_HASH | SERVICE_AFFINITY) != 0 {
            "the client's address"
        } else if service.flags & SERVICE_DESTINATION_HASH != 0 {
            "the destination's address"
        } else {
            "the flow"
        };
        let (current, current_text) = self.backend(slot.current)?;
        let mut text = format!(
            "hash {:#010x} of {of} finds slot {} of {}, which is {} and names {current_text}",
            facts.hash,
            slot.index,
            slot.length,
            slot.state.name(),
        );
        let base = match slot.base {
            Some(base) => {
                let (value, base_text) = self.backend(base)?;
                text.push_str(&format!("; before it was {base_text}"));
                value
            }
            None => None,
        };
        lines.add("slot", text);
        if let Some(turn) = facts.turn {
            lines.add("turn", format!("new flows get slot {turn} next"));
        }
        Ok(Some(Slot {
            index: slot.index,
            length: slot.length,
            state: slot.state,
            current,
            base,
            turn: facts.turn,
        }))
    }

    fn flow(&self, lines: &mut Lines) -> FlowChange {
        let (before, after) = (self.facts().flow, self.trace.outcome.flow);
        match (before, after) {
            (None, None) if self.facts().service.is_some() => {
                lines.add(
                    "flow",
                    "not tracked, and this packet would create no flow entry",
                );
            }
            (None, None) => {}
            (None, Some(entry)) => lines.add(
                "flow",
                format!("not tracked; would be tracked as {}", flow_state(&entry)),
            ),
            (Some(_), None) => lines.add("flow", "tracked; the entry would be removed"),
            (Some(before), Some(after)) => {
                let (old, new) = (flow_state(&before), flow_state(&after));
                let change = if old == new {
                    String::new()
                } else {
                    format!("; would be {new}")
                };
                let text = format!(
                    "tracked as {old} for {} with {} packets{change}",
                    self.backend_name(before.backend),
                    before.packets,
                );
                lines.add("flow", text);
            }
        }
        FlowChange {
            before: before.map(|entry| self.flow_entry(&entry)),
            after: after.map(|entry| self.flow_entry(&entry)),
        }
    }

    fn flow_entry(&self, entry: &TrackEntry) -> FlowEntry {
        FlowEntry {
            backend: entry.backend,
            name: self.names.backend(entry.backend),
            state: flow_state(entry).to_owned(),
            is_guess: entry.flags & FLOW_GUESSED != 0,
            nat_port: (entry.nat_port_be != 0).then(|| u16::from_be(entry.nat_port_be)),
            packets: entry.packets,
            bytes: entry.bytes,
        }
    }

    /// Explains which backend the programs picked, and why.
    fn pick(
        &self,
        lines: &mut Lines,
        picked: Option<&(u32, BackendEntry)>,
    ) -> Result<Option<Backend>, Error> {
        let Some((slot, entry)) = picked else {
            return Ok(None);
        };
        let (value, text) = self.backend(*slot)?;
        lines.add("backend", format!("{text}: {}", self.why(*slot, entry)));
        Ok(value)
    }

    fn why(&self, slot: u32, entry: &BackendEntry) -> &'static str {
        let facts = self.facts();
        if facts.quic_slot == Some(slot) && self.trace.hook != Hook::Pod {
            return "the connection id names it";
        }
        let (Some(service), Some(table_slot)) = (facts.service, facts.table_slot) else {
            return "what the frame names";
        };
        if facts.flow.is_some_and(|flow| flow.backend == entry.id) {
            return "the flow's entry says so";
        }
        let is_new = self.trace.outcome.flow.is_some();
        if is_new
            && facts
                .affinity
                .is_some_and(|affinity| affinity.backend == entry.id)
        {
            return "the client had it last";
        }
        if is_new && entry.flags & BACKEND_OFFERED != 0 && table_slot.current != slot {
            return "it had the slot before, and its node returns the packet unless it has the client";
        }
        if is_new && service.flags & SERVICE_IN_TURN != 0 {
            return "it was its turn";
        }
        if is_new && service.flags & SERVICE_LEAST_LOAD != 0 {
            return "it has the least load";
        }
        match table_slot.state {
            SlotState::Moving if table_slot.base == Some(slot) => {
                "the slot is moving, and an untracked connection belongs to its previous owner"
            }
            SlotState::Moving => "the slot is moving, and this is its current owner",
            SlotState::Settling => "the flow is not tracked, and this is the slot's current owner",
            SlotState::Stable if table_slot.current == slot => "the slot says so",
            SlotState::Stable => "another backend of the service that is here",
        }
    }

    /// Describes the backend in `slot`, as a struct and in words.
    fn backend(&self, slot: u32) -> Result<(Option<Backend>, String), Error> {
        let Some(entry) = facts::backend(self.live, slot)? else {
            return Ok((None, "a backend that is gone".to_owned()));
        };
        let asked_be = self.facts().key.destination_port_be;
        let at = socket(entry.address, entry.port_for(asked_be));
        let node = match facts::node(self.live, entry.node)? {
            _ if entry.node == NODE_LOCAL => None,
            Some(node) => self.names.node(node.id).or(Some(node.id.to_string())),
            None => None,
        };
        let location = if entry.flags & BACKEND_SERVER != 0 {
            "outside".to_owned()
        } else {
            node.map_or_else(|| "here".to_owned(), |node| format!("on {node}"))
        };
        let state_word = facts::backend_state(&entry);
        let state = match state_word {
            BackendState::Active => String::new(),
            word => format!(", {word}"),
        };
        let text = format!("{} ({at}, {location}{state})", self.backend_name(entry.id));
        let value = Backend {
            id: entry.id,
            name: self.names.backend(entry.id),
            address: at.ip(),
            port: at.port(),
            node: facts::node(self.live, entry.node)?
                .filter(|_| entry.node != NODE_LOCAL)
                .and_then(|node| self.names.node(node.id)),
            is_local: entry.node == NODE_LOCAL,
            is_server: entry.flags & BACKEND_SERVER != 0,
            state: state_word,
        };
        Ok((Some(value), text))
    }

    fn service_name(&self, id: u32) -> String {
        let named = self.names.service(id);
        named.unwrap_or_else(|| format!("service {id}"))
    }

    fn backend_name(&self, id: u32) -> String {
        let named = self.names.backend(id);
        named.unwrap_or_else(|| format!("backend {id}"))
    }
}

fn socket(address: Address, port_be: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::from(address), u16::from_be(port_be))
}

/// Names the state of a tracked flow.
pub fn flow_state(entry: &TrackEntry) -> &'static str {
    match entry.state {
        FLOW_OPENING => "opening",
        FLOW_ESTABLISHED => "established",
        FLOW_CLOSING => "closing",
        FLOW_DATAGRAMS => "datagrams",
        _ => "unknown",
    }
}
