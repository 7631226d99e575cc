//! Routing rules: the agent's own, and the priorities of all others.

use std::collections::BTreeSet;

use ipnetwork::IpNetwork;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use super::{Error, Netlink, ROUTE_PROTOCOL, absent_is_fine, is, tunnel_routes};

/// A rule of the agent. It looks a range up in the main table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The destinations.
    pub range: IpNetwork,
    /// A lower number comes first.
    pub priority: u32,
}

/// The rules of one family.
#[derive(Debug, Default)]
pub struct Rules {
    /// Those of the agent.
    pub own: BTreeSet<Rule>,
    /// The priorities of the others, including the kernel's.
    pub others: BTreeSet<u32>,
}

impl Netlink {
    /// Lists the rules of IPv4 or of IPv6. A kernel that is built without rules has none.
    pub async fn rules(&self, is_ipv4: bool) -> Rules {
        let mut query = RuleMessage::default();
        query.header.family = family(is_ipv4);
        let listed = self.list(&self.handle, RouteNetlinkMessage::GetRule(query));
        let mut rules = Rules::default();
        for message in listed.await.unwrap_or_default() {
            let RouteNetlinkMessage::NewRule(message) = message else {
                continue;
            };
            let of_tunnel = RuleAttribute::Protocol(tunnel_routes::PROTOCOL);
            if message.attributes.contains(&of_tunnel) {
                continue;
            }
            let (mut priority, mut range, mut is_own) = (0, None, false);
            for attribute in message.attributes {
                match attribute {
                    RuleAttribute::Priority(number) => priority = number,
                    RuleAttribute::Protocol(protocol) => is_own = protocol == ROUTE_PROTOCOL,
                    RuleAttribute::Destination(address) => {
                        range = IpNetwork::new(address, message.header.dst_len).ok();
                    }
                    _ => {}
                }
            }
            match range.filter(|_| is_own) {
                Some(range) => rules.own.insert(Rule { range, priority }),
                None => rules.others.insert(priority),
            };
        }
        rules
    }

    /// Adds a rule, unless it is there.
    pub async fn add_rule(&self, rule: Rule) -> Result<(), Error> {
        match self.handle.rule().add(rule.message()).execute().await {
            Err(error) if is(&error, libc::EEXIST) => Ok(()),
            done => done.map_err(Error::of(format!("add a rule for {}", rule.range))),
        }
    }

    /// Removes a rule, if it is still there.
    pub async fn remove_rule(&self, rule: Rule) -> Result<(), Error> {
        let done = self.handle.rule().del(rule.message()).execute().await;
        let operation = format!("remove the rule for {}", rule.range);
        absent_is_fine(done, libc::ENOENT).map_err(Error::of(operation))
    }
}

impl Rule {
    fn message(self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = family(self.range.is_ipv4());
        message.header.dst_len = self.range.prefix();
        message.header.action = RuleAction::ToTable;
        message.header.table = libc::RT_TABLE_MAIN;
        message.attributes = vec![
            RuleAttribute::Priority(self.priority),
            RuleAttribute::Destination(self.range.network()),
            RuleAttribute::Protocol(ROUTE_PROTOCOL),
        ];
        message
    }
}

pub(super) fn family(is_ipv4: bool) -> AddressFamily {
    if is_ipv4 {
        AddressFamily::Inet
    } else {
        AddressFamily::Inet6
    }
}
