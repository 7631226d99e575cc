//! Finds the addresses that a response gives for a name.

use std::net::IpAddr;

use hickory_proto::rr::{Name, RData, Record};

/// The most aliases that are followed. The limit also ends a loop.
const ALIASES_MAX: usize = 16;

/// The addresses at the end of the aliases that begin at `name`. Each comes with the shortest TTL on its way, in
/// seconds. A server may add records of other names to a response, and those give nothing.
pub(super) fn addresses(answers: &[Record], name: &Name) -> Vec<(IpAddr, u32)> {
    let (mut name, mut ttl) = (name, u32::MAX);
    for _ in 0..=ALIASES_MAX {
        let own = answers.iter().filter(|record| record.name == *name);
        let alias = own.clone().find_map(|record| match &record.data {
            RData::CNAME(target) => Some((&target.0, record.ttl)),
            _ => None,
        });
        let Some((target, alias_ttl)) = alias else {
            let found = own.filter_map(|record| Some((address(record)?, ttl.min(record.ttl))));
            return found.collect();
        };
        (name, ttl) = (target, ttl.min(alias_ttl));
    }
    Vec::new()
}

/// A client reaches `::ffff:192.0.2.1` over IPv4.
fn address(record: &Record) -> Option<IpAddr> {
    match &record.data {
        RData::A(address) => Some(address.0.into()),
        RData::AAAA(address) => Some(address.0.to_canonical()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record;

    /// Reads `NAME TTL DATA`. The data is an address or an alias' target.
    fn read(line: &str) -> Record {
        let [name, ttl, data] = Vec::from_iter(line.split(' '))[..] else {
            panic!("{line:?} is no record");
        };
        let data = match data.parse() {
            Ok(address) => record::address(address),
            Err(_) => record::alias(&Name::from_ascii(data).unwrap()),
        };
        Record::from_rdata(Name::from_ascii(name).unwrap(), ttl.parse().unwrap(), data)
    }

    #[test]
    fn only_the_end_of_the_chain_gives_addresses() {
        let cases: &[(&[&str], &[&str])] = &[
            (&[], &[]),
            (
                &["a. 60 192.0.2.1", "A. 30 2001:db8::1"],
                &["192.0.2.1 60", "2001:db8::1 30"],
            ),
            (&["a. 60 ::ffff:192.0.2.1"], &["192.0.2.1 60"]),
            (&["b. 60 192.0.2.2"], &[]),
            (&["a. 60 192.0.2.1", "b. 60 192.0.2.2"], &["192.0.2.1 60"]),
            (
                &["c. 90 192.0.2.3", "B. 20 c.", "a. 60 b."],
                &["192.0.2.3 20"],
            ),
            (
                &["a. 60 b.", "b. 9 192.0.2.2", "x. 60 y.", "y. 60 192.0.2.9"],
                &["192.0.2.2 9"],
            ),
            (&["a. 60 b."], &[]),
            (&["a. 60 b.", "b. 60 a.", "b. 60 192.0.2.2"], &[]),
        ];
        for (lines, expected) in cases {
            let answers = Vec::from_iter(lines.iter().copied().map(read));
            let found = addresses(&answers, &Name::from_ascii("a.").unwrap());
            let found = found.iter().map(|(ip, ttl)| format!("{ip} {ttl}"));
            assert_eq!(Vec::from_iter(found), *expected, "{lines:?}");
        }
    }
}
