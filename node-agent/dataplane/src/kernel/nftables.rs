//! Finds rules of nftables that redirect packets to a local port. iptables writes such rules too,
//! unless it is the legacy variant.

use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd};

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use rtnetlink::packet_core::NlasIterator;
use rtnetlink::sys::Socket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::messages::{self, DATAGRAM_MAX};
use super::sys;

/// `NFT_MSG_NEWRULE` and `NFT_MSG_GETRULE` of linux/netfilter/nf_tables.h, in the subsystem
/// `NFNL_SUBSYS_NFTABLES`.
const NEW_RULE: u16 = 10 << 8 | 6;
const GET_RULE: u16 = 10 << 8 | 7;
/// `NFNLGRP_NFTABLES` of linux/netfilter/nfnetlink.h.
const GROUP: u32 = 7;
/// A `struct nfgenmsg` for all families. One precedes the attributes of every message.
const PREAMBLE: [u8; 4] = [0; 4];

/// `NFTA_RULE_EXPRESSIONS`.
const EXPRESSIONS: u16 = 4;
/// `NFTA_LIST_ELEM`.
const ELEMENT: u16 = 1;
/// `NFTA_EXPR_NAME`, and `NFTA_TARGET_NAME` of linux/netfilter/nf_tables_compat.h.
const NAME: u16 = 1;
/// `NFTA_EXPR_DATA`.
const DATA: u16 = 2;

/// Whether this thread's network namespace has a rule that redirects.
pub(crate) fn has_redirect() -> io::Result<bool> {
    let socket = Socket::new(libc::NETLINK_NETFILTER)?;
    let mut is_found = false;
    let request = (GET_RULE, libc::NLM_F_DUMP);
    messages::ask(socket.as_fd(), request, &PREAMBLE, |rule| {
        is_found |= redirects(rule);
    })?;
    Ok(is_found)
}

/// A subscription to such rules in the namespaces that this one has an id for, as it has for the
/// peers of its veths.
pub(crate) struct NewRedirects {
    socket: AsyncFd<Socket>,
    datagram: Vec<u8>,
}

impl NewRedirects {
    /// Subscribes in this thread's network namespace.
    pub(crate) fn subscribe() -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_NETFILTER)?;
        socket.bind_auto()?;
        socket.set_listen_all_namespaces(true)?;
        socket.add_membership(GROUP)?;
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket: sys::register(socket)?,
            datagram: vec![0; DATAGRAM_MAX],
        })
    }

    /// Waits for a new rule that redirects, and returns the id of its namespace. Returns `None` if
    /// the kernel has dropped notifications.
    pub(crate) async fn next(&mut self) -> io::Result<Option<u32>> {
        loop {
            let receiving = |socket: &Socket| receive(socket, &mut self.datagram);
            match self.socket.async_io(Interest::READABLE, receiving).await {
                Ok(None) => {}
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => return Ok(None),
                found => return found,
            }
        }
    }
}

/// Reads one datagram. Returns the id of its namespace if it reports a rule that redirects.
fn receive(socket: &Socket, datagram: &mut [u8]) -> io::Result<Option<u32>> {
    let mut control = nix::cmsg_space!(u32);
    let mut parts = [IoSliceMut::new(datagram)];
    let flags = MsgFlags::empty();
    let received = recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut control), flags)?;
    // The id is the only control message that was asked for. The socket's own namespace has none.
    let namespace = match received.cmsgs()?.next() {
        Some(ControlMessageOwned::Unknown(id)) => id.data_bytes.first_chunk().copied(),
        _ => None,
    };
    let length = received.bytes;
    let mut rules = messages::split(&datagram[..length]).filter(|(kind, _)| *kind == NEW_RULE);
    Ok(namespace
        .filter(|_| rules.any(|(_, rule)| redirects(rule)))
        .map(u32::from_ne_bytes))
}

/// Whether a rule has the statement `redirect`, or the target `REDIRECT` of iptables.
fn redirects(rule: &[u8]) -> bool {
    let attributes = rule.get(PREAMBLE.len()..).unwrap_or_default();
    let mut expressions = values(attributes, EXPRESSIONS).flat_map(|list| values(list, ELEMENT));
    expressions.any(|expression| {
        has_name(expression, b"redir\0")
            || has_name(expression, b"target\0")
                && values(expression, DATA).any(|target| has_name(target, b"REDIRECT\0"))
    })
}

fn has_name(attributes: &[u8], name: &[u8]) -> bool {
    values(attributes, NAME).any(|found| found == name)
}

/// The values of the attributes of one kind.
fn values(attributes: &[u8], kind: u16) -> impl Iterator<Item = &[u8]> {
    let all = NlasIterator::new(attributes).into_iter().flatten();
    all.filter(move |attribute| attribute.kind_bare() == kind)
        .map(|attribute| attribute.value())
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_core::NLA_F_NESTED;

    use super::*;

    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = 4 + value.len() as u16;
        let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    #[test]
    fn only_redirect_and_the_target_of_iptables_count() {
        for (name, target, expected) in [
            ("redir\0", "", true),
            ("target\0", "REDIRECT\0", true),
            ("target\0", "MASQUERADE\0", false),
            ("match\0", "REDIRECT\0", false),
            ("masq\0", "", false),
        ] {
            let data = attribute(DATA, &attribute(NAME, target.as_bytes()));
            let last = [attribute(NAME, name.as_bytes()), data].concat();
            let list = [attribute(NAME, b"counter\0"), last].map(|one| attribute(ELEMENT, &one));
            let expressions = attribute(EXPRESSIONS | NLA_F_NESTED, &list.concat());
            let rule = [&PREAMBLE[..], &attribute(1, b"nat\0"), &expressions].concat();
            assert_eq!(redirects(&rule), expected, "{name} {target}");
            assert!(!redirects(&rule[..rule.len() - 4]), "it is cut short");
        }
    }
}
