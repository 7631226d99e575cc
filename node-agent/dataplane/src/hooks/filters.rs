//! Attaches TC programs as filters of a `clsact` qdisc, for kernels without TCX (before Linux 6.6).
//!
//! A filter belongs to its interface: it outlives the agent and disappears with the interface. Our
//! filter has a fixed handle, so each direction has at most one, and attaching a program replaces
//! the previous one atomically.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::tc::{
    TcAttribute, TcBpfFlags, TcFilterBpf, TcFilterBpfOption, TcHandle, TcMessage, TcOption,
};
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};

use crate::kernel::requests::Requests;

/// The qdisc that holds ingress and egress filters, and queues nothing.
const CLSACT: &str = "clsact";

/// The handle that identifies our filter within its priority.
const HANDLE: u32 = 0xfa;

/// `ETH_P_ALL` of linux/if_ether.h: a filter sees all packets.
const EVERY_PROTOCOL: u16 = 3;

/// The direction of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Received packets.
    Ingress,
    /// Sent packets.
    Egress,
}

impl Side {
    fn parent(self) -> TcHandle {
        let minor = match self {
            Self::Ingress => TcHandle::MIN_INGRESS,
            Self::Egress => TcHandle::MIN_EGRESS,
        };
        TcHandle::new(TcHandle::CLSACT.major, minor)
    }
}

/// The fields of a filter that this module uses.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Filter {
    priority: u16,
    protocol: u16,
    handle: u32,
    kind: String,
    /// The program's id, for a BPF filter.
    program: Option<u32>,
}

impl Filter {
    fn is_ours(&self) -> bool {
        self.handle == HANDLE && self.takes_ours()
    }

    /// Whether our filter can share this filter's priority. All filters of one priority must have
    /// the same kind and protocol.
    fn takes_ours(&self) -> bool {
        self.kind == TcFilterBpf::KIND && self.protocol == EVERY_PROTOCOL
    }

    fn read(message: &TcMessage) -> Self {
        let info = message.header.info;
        let mut filter = Self {
            priority: (info >> 16) as u16,
            protocol: u16::from_be(info as u16),
            handle: message.header.handle.into(),
            kind: String::new(),
            program: None,
        };
        for attribute in &message.attributes {
            match attribute {
                TcAttribute::Kind(kind) => filter.kind.clone_from(kind),
                TcAttribute::Options(options) => {
                    filter.program = options.iter().find_map(|option| match option {
                        TcOption::Bpf(TcFilterBpfOption::ProgId(id)) => Some(*id),
                        _ => None,
                    });
                }
                // Statistics, and attributes of other filter kinds.
                _ => {}
            }
        }
        filter
    }
}

/// Chooses our filter's priority: its current one, or else the lowest usable number. Lower numbers
/// run first. As with TCX links, a packet that our program accepts skips all later filters.
fn priority(filters: &[Filter]) -> u16 {
    if let Some(own) = filters.iter().find(|filter| filter.is_ours()) {
        return own.priority;
    }
    let is_free = |priority: &u16| {
        let mut there = filters.iter().filter(|filter| filter.priority == *priority);
        there.all(Filter::takes_ours)
    };
    (1..=u16::MAX).find(is_free).unwrap_or(u16::MAX)
}

/// Creates our filter, or replaces its program. Tools display the filter as `name`.
pub(crate) fn put(ifindex: u32, side: Side, program: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    let netlink = Requests::open()?;
    ensure_clsact(&netlink, ifindex)?;
    let priority = priority(&filters(&netlink, ifindex, side)?);
    let mut message = filter(ifindex, side, priority);
    let descriptor = program.as_raw_fd() as u32;
    message.attributes.push(TcAttribute::Options(vec![
        TcOption::Bpf(TcFilterBpfOption::ProgFd(descriptor)),
        TcOption::Bpf(TcFilterBpfOption::ProgName(name.to_owned())),
        TcOption::Bpf(TcFilterBpfOption::Flags(TcBpfFlags::DirectAction)),
    ]));
    netlink.ask(RouteNetlinkMessage::NewFilter(message), NLM_F_CREATE)?;
    Ok(())
}

/// Removes our filter, if it exists. Also removes the qdisc if that was its last filter.
pub(crate) fn remove(ifindex: u32, side: Side) -> io::Result<()> {
    let netlink = Requests::open()?;
    let found = filters(&netlink, ifindex, side)?;
    let Some(own) = found.iter().find(|filter| filter.is_ours()) else {
        return Ok(());
    };
    let message = filter(ifindex, side, own.priority);
    absent_is_fine(netlink.ask(RouteNetlinkMessage::DelFilter(message), 0))?;
    for side in [Side::Ingress, Side::Egress] {
        if !filters(&netlink, ifindex, side)?.is_empty() {
            return Ok(());
        }
    }
    let message = RouteNetlinkMessage::DelQdisc(clsact(ifindex));
    absent_is_fine(netlink.ask(message, 0))
}

/// The program ids of all BPF filters in one direction of an interface.
pub(crate) fn programs(ifindex: u32, side: Side) -> io::Result<Vec<u32>> {
    let found = filters(&Requests::open()?, ifindex, side)?;
    Ok(found.iter().filter_map(|filter| filter.program).collect())
}

/// The id of the program that our filter runs, if there is one.
pub(crate) fn own_program(ifindex: u32, side: Side) -> io::Result<Option<u32>> {
    let found = filters(&Requests::open()?, ifindex, side)?;
    let own = found.iter().find(|filter| filter.is_ours());
    Ok(own.and_then(|filter| filter.program))
}

fn filter(ifindex: u32, side: Side, priority: u16) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex as i32);
    message.header.parent = side.parent();
    message.header.handle = HANDLE.into();
    message.header.info = u32::from(priority) << 16 | u32::from(EVERY_PROTOCOL.to_be());
    let kind = TcAttribute::Kind(TcFilterBpf::KIND.to_owned());
    message.attributes.push(kind);
    message
}

fn clsact(ifindex: u32) -> TcMessage {
    let mut message = TcMessage::with_index(ifindex as i32);
    message.header.parent = TcHandle::CLSACT;
    message.header.handle = TcHandle::new(TcHandle::CLSACT.major, 0);
    message
        .attributes
        .push(TcAttribute::Kind(CLSACT.to_owned()));
    message
}

/// Treats a removal as successful if the object or its interface is already gone.
fn absent_is_fine(done: io::Result<Vec<RouteNetlinkMessage>>) -> io::Result<()> {
    match done {
        Err(error) if !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => {
            Err(error)
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn filters(netlink: &Requests, ifindex: u32, side: Side) -> io::Result<Vec<Filter>> {
    let mut message = TcMessage::with_index(ifindex as i32);
    message.header.parent = side.parent();
    let found = netlink.ask(RouteNetlinkMessage::GetFilter(message), NLM_F_DUMP)?;
    let filters = found.iter().filter_map(|message| match message {
        RouteNetlinkMessage::NewFilter(message) => Some(Filter::read(message)),
        _ => None,
    });
    // The dump also lists each priority itself, as a filter with handle 0.
    Ok(filters.filter(|filter| filter.handle != 0).collect())
}

/// Creates the `clsact` qdisc if it is missing.
fn ensure_clsact(netlink: &Requests, ifindex: u32) -> io::Result<()> {
    let message = RouteNetlinkMessage::NewQdisc(clsact(ifindex));
    match netlink.ask(message, NLM_F_CREATE | NLM_F_EXCL) {
        Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {}
        done => return done.map(drop),
    }
    let mut message = clsact(ifindex);
    message.attributes.clear();
    let found = netlink.ask(RouteNetlinkMessage::GetQdisc(message), 0)?;
    let attributes = found.iter().flat_map(|message| match message {
        RouteNetlinkMessage::NewQdisc(message) => &message.attributes[..],
        _ => &[],
    });
    let mut others = attributes.filter_map(|attribute| match attribute {
        TcAttribute::Kind(kind) if kind != CLSACT => Some(kind),
        _ => None,
    });
    match others.next() {
        // The other qdisc occupies the parent that `clsact` needs.
        Some(kind) => Err(io::Error::other(format!(
            "interface {ifindex} has a queueing discipline \"{kind}\" where \"{CLSACT}\" has to be: \
             remove it (tc qdisc del dev … {kind}), and attach its filters to \"{CLSACT}\""
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(priority: u16, handle: u32, kind: &str) -> Filter {
        Filter {
            priority,
            protocol: EVERY_PROTOCOL,
            handle,
            kind: kind.to_owned(),
            program: None,
        }
    }

    #[test]
    fn ours_goes_where_it_is_or_first_among_its_like() {
        let ip_only = Filter {
            protocol: 0x0800,
            ..filter(1, 1, "bpf")
        };
        for (filters, expected) in [
            (vec![], 1),
            (vec![filter(1, 1, "bpf")], 1),
            (vec![filter(1, 1, "flower"), filter(2, 1, "u32")], 3),
            (vec![ip_only], 2),
            (vec![filter(1, 1, "bpf"), filter(7, HANDLE, "bpf")], 7),
            (vec![filter(1, HANDLE, "u32")], 2),
        ] {
            assert_eq!(priority(&filters), expected, "{filters:?}");
        }
    }
}
