//! Turns the difference between the wanted and the sent routes into UPDATE messages.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use netgauze_bgp_pkt::BgpMessage;

use super::{Owed, Session};
use crate::{
    message::{
        self,
        open::Open,
        update::{self, PREFIXES_MAX, Sender},
    },
    route::Attributes,
};

impl Session {
    /// The next hop for a family's routes, or why they cannot be sent.
    pub(super) fn next_hop(&self, open: &Open, is_ipv6: bool) -> Result<IpAddr, &'static str> {
        let mut own = std::iter::once(self.address).chain(self.terms.addresses.iter().copied());
        match (is_ipv6, own.find(|address| address.is_ipv6() == is_ipv6)) {
            (true, _) if !open.takes_ipv6 => {
                Err("the router takes no IPv6 routes: activate that family there")
            }
            (false, _) if !open.takes_ipv4 => {
                Err("the router takes no IPv4 routes: activate that family there")
            }
            (false, _) if self.address.is_ipv6() && open.takes_ipv4_via_ipv6 => Ok(self.address),
            (_, Some(address)) => Ok(address),
            (true, None) => Err("IPv6 routes need a next hop: give this node an IPv6 address"),
            (false, None) => Err(
                "IPv4 routes need a next hop: give this node an IPv4 address, or enable extended next hops on the router",
            ),
        }
    }

    pub(super) fn send_updates(&mut self) {
        let Some(open) = self.open.clone().filter(|_| self.owed > Owed::Nothing) else {
            return;
        };
        let owed = std::mem::replace(&mut self.owed, Owed::Nothing);
        let sender = Sender {
            local_as: self.terms.local_as,
            is_internal: self.terms.is_internal(),
            has_long_as: open.has_long_as,
        };
        let mut messages = Vec::new();
        for (of_ipv6, is_taken) in [(false, open.takes_ipv4), (true, open.takes_ipv6)] {
            if let Ok(next_hop) = self.next_hop(&open, of_ipv6) {
                messages.extend(self.changes(of_ipv6, sender, next_hop, owed >= Owed::Everything));
            }
            // After a restart, this marker makes the router drop every route that it has not been sent again.
            if is_taken && owed == Owed::EndOfRib {
                messages.push(update::withdrawal(of_ipv6, &[]));
            }
        }
        for message in &messages {
            message::encode(message, &mut self.output);
            self.updates_sent += 1;
        }
    }

    /// Announcements come first, so that an aggregate arrives before its parts leave.
    fn changes(
        &mut self,
        of_ipv6: bool,
        sender: Sender,
        next_hop: IpAddr,
        is_whole: bool,
    ) -> Vec<BgpMessage> {
        let mut groups = BTreeMap::<&Attributes, Vec<IpNet>>::new();
        for (prefix, attributes) in self.wanted.iter() {
            if is_ipv6(prefix) == of_ipv6 && (is_whole || self.sent.get(prefix) != Some(attributes))
            {
                groups.entry(attributes).or_default().push(*prefix);
                self.sent.insert(*prefix, attributes.clone());
            }
        }
        let is_gone =
            |prefix: &IpNet| is_ipv6(prefix) == of_ipv6 && !self.wanted.contains_key(prefix);
        let gone = Vec::from_iter(self.sent.keys().copied().filter(is_gone));
        for prefix in &gone {
            self.sent.remove(prefix);
        }
        let announcements = groups.iter().flat_map(|(attributes, prefixes)| {
            let parts = prefixes.chunks(PREFIXES_MAX);
            parts.map(move |part| update::announcement(sender, next_hop, part, attributes))
        });
        let withdrawals = gone
            .chunks(PREFIXES_MAX)
            .map(|part| update::withdrawal(of_ipv6, part));
        announcements.chain(withdrawals).collect()
    }
}

pub(super) fn is_ipv6(prefix: &IpNet) -> bool {
    matches!(prefix, IpNet::V6(_))
}
