//! Builds the [tables](fairlead_dataplane_common::guard::table) of one list of sources.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use fairlead_dataplane_common::guard::table::{DEEPER, NO_INDEX};
use fairlead_types::floods::Prefix;

/// The most entries of a level without an index.
const UNINDEXED_MAX: usize = 4;
/// The bits of an address after those of the current level.
const LATER_BITS: u128 = u128::MAX >> 32;

/// A prefix's first and last address, shifted so that the current level's bits are the top 32.
type Span = (u128, u128);

/// The tables of a list: IPv4's, then IPv6's. A family without prefixes has no words. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources(pub(crate) [Arc<Vec<u64>>; 2]);

impl FromIterator<Prefix> for Sources {
    /// Takes prefixes in any order. They may repeat and contain each other.
    fn from_iter<I: IntoIterator<Item = Prefix>>(prefixes: I) -> Self {
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for prefix in prefixes {
            let (first, last) = prefix.numbers().into_inner();
            if prefix.is_ipv4() {
                v4.push((first << 96, last << 96 | LATER_BITS));
            } else {
                v6.push((first, last));
            }
        }
        Self([v4, v6].map(|spans| Arc::new(table(spans))))
    }
}

impl Sources {
    /// The words of both tables together.
    pub fn words(&self) -> usize {
        self.0.iter().map(|table| table.len()).sum()
    }
}

fn table(mut spans: Vec<Span>) -> Vec<u64> {
    spans.sort_unstable_by_key(|&(first, last)| (first, Reverse(last)));
    spans.dedup_by(|next, kept| next.1 <= kept.1);
    let mut words = Vec::new();
    if !spans.is_empty() {
        push_level(&entries(&spans), &mut words);
    }
    words.shrink_to_fit();
    words
}

struct Entry<'a> {
    first: u32,
    last: u32,
    /// The prefixes of the next level. Empty if the entry contains all addresses of its values.
    deeper: &'a [Span],
}

/// Appends a level with its header, and those beneath it. There is at least one entry.
fn push_level(entries: &[Entry<'_>], words: &mut Vec<u64>) {
    let level = words.len();
    let low = entries[0].first;
    if entries.len() <= UNINDEXED_MAX {
        words.push(pair(low, NO_INDEX << 24 | entries.len() as u32));
        push_run(entries, level, words);
        return;
    }
    // The index has at most one bucket for two entries.
    let width = entries[entries.len() - 1].first - low;
    let shift = (0..31_u32).find(|&shift| ((width >> shift) as usize) < entries.len() / 2);
    let shift = shift.unwrap_or(31);
    let bucket_of = |value: u32| (value - low) >> shift;
    let buckets = (width >> shift) + 1;
    words.push(pair(low, shift << 24 | buckets));
    words.resize(words.len() + buckets as usize, 0);
    let runs = entries.chunk_by(|one, next| bucket_of(one.last) == bucket_of(next.first));
    let offsets = Vec::from_iter(runs.flat_map(|run| push_run(run, level, words)));
    for (bucket, word) in (0..buckets).zip(&mut words[level + 1..]) {
        let first = entries.partition_point(|entry| bucket_of(entry.last) < bucket);
        let end = entries.partition_point(|entry| bucket_of(entry.first) <= bucket);
        // A bucket without entries names a later one, which matches none of its values.
        *word = pair(offsets[first], (end - first).max(1) as u32);
    }
}

/// Appends entries that a search needs side by side, and returns their offsets from `level`. Their deeper levels follow
/// at once, and so mostly share a cache line with them.
fn push_run(run: &[Entry<'_>], level: usize, words: &mut Vec<u64>) -> Range<u32> {
    let start = words.len();
    words.extend(run.iter().map(|it| pair(it.first, it.last - it.first)));
    let offsets = (start - level) as u32..(words.len() - level) as u32;
    for (position, entry) in (start..).zip(run) {
        if !entry.deeper.is_empty() {
            let shifted = |&(first, last): &Span| (first << 32, last << 32 | u128::from(u32::MAX));
            let spans = Vec::from_iter(entry.deeper.iter().map(shifted));
            let (deeper, at) = (entries(&spans), words.len());
            let count = if deeper.len() <= UNINDEXED_MAX {
                push_run(&deeper, at, words).len()
            } else {
                push_level(&deeper, words);
                0
            };
            words[position] = pair(entry.first, DEEPER | ((count << 24) + at - level) as u32);
        }
    }
    offsets
}

/// `spans` are sorted and disjoint.
fn entries(spans: &[Span]) -> Vec<Entry<'_>> {
    let value = |address: u128| (address >> 96) as u32;
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for together in spans.chunk_by(|one, next| value(one.0) == value(next.0)) {
        let (from, to) = together[0];
        let (mut first, last) = (value(from), value(to));
        let is_whole = from & LATER_BITS == 0 && to & LATER_BITS == LATER_BITS;
        let deeper: &[Span] = if is_whole { &[] } else { together };
        if last - first >= DEEPER {
            // No entry is as wide as a /0.
            entries.push(Entry {
                first,
                last: DEEPER - 1,
                deeper,
            });
            first = DEEPER;
        }
        match entries.last_mut() {
            Some(before)
                if is_whole
                    && before.deeper.is_empty()
                    && before.last + 1 == first
                    && last - before.first < DEEPER =>
            {
                before.last = last;
            }
            _ => entries.push(Entry {
                first,
                last,
                deeper,
            }),
        }
    }
    entries
}

fn pair(high: u32, low: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

    use fairlead_dataplane_common::guard::table::contains;
    use fairlead_dataplane_common::hash::mix;

    use super::*;

    fn holds(sources: &Sources, is_v4: bool, number: u128) -> bool {
        let table = &sources.0[usize::from(!is_v4)];
        let address = if is_v4 { number << 96 } else { number };
        let read = |index: u32| table.get(index as usize).copied();
        contains(read, 0, (address >> 64) as u64, address as u64)
    }

    /// Compares the table with a scan of the prefixes, at both ends of each.
    fn check(prefixes: &[Prefix]) {
        let sources = Sources::from_iter(prefixes.iter().copied());
        let all = Vec::from_iter(prefixes.iter().map(|one| (one.is_ipv4(), one.numbers())));
        for (is_v4, numbers) in &all {
            let max = if *is_v4 { u32::MAX.into() } else { u128::MAX };
            let (first, last) = numbers.clone().into_inner();
            for number in [
                0,
                first.wrapping_sub(1),
                first,
                last,
                last.wrapping_add(1),
                max,
            ] {
                let number = number & max;
                let expected = all
                    .iter()
                    .any(|(of_v4, one)| of_v4 == is_v4 && one.contains(&number));
                assert_eq!(holds(&sources, *is_v4, number), expected, "{number:#x}");
            }
        }
    }

    fn random(turn: u64) -> u128 {
        u128::from(mix(mix(turn))) << 64 | u128::from(mix(mix(!turn)))
    }

    #[test]
    fn edges_of_the_address_space_and_of_levels_are_found() {
        for text in [
            "0.0.0.0/0 10.0.0.0/8 ::/0",
            "0.0.0.0/1 128.0.0.0/1 ::/1 8000::/1",
            "0.0.0.0 255.255.255.255 :: ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff",
            "192.0.2.0/25 192.0.2.128/25 192.0.2.7 192.0.2.0/25 192.0.4.0/24",
            "2001:db7::/32 2001:db8::/33 2001:db8:8000::/64 2001:db8:8000:1::1 2001:db9::/32",
        ] {
            check(&Prefix::parse_lines(&text.replace(' ', "\n")).unwrap());
        }
    }

    #[test]
    fn table_agrees_with_a_scan_of_scattered_and_crowded_prefixes() {
        // The fewer bits vary, the more prefixes share a bucket or a level.
        for varying in [u128::MAX, 0x0000_0fff_0000_0003_0000_0003_0000_00ff] {
            let prefixes = (0..600).map(|turn| {
                let is_v4 = turn % 2 == 0;
                let cut = random(turn + 1_000) as u32 % if is_v4 { 9 } else { 100 };
                let bits = random(turn) & varying | 1 << 125;
                let (address, length): (IpAddr, u32) = match is_v4 {
                    true => (Ipv4Addr::from((bits >> 96) as u32 >> cut << cut).into(), 32),
                    false => (Ipv6Addr::from(bits >> cut << cut).into(), 128),
                };
                Prefix::new(address, (length - cut) as u8).unwrap()
            });
            let outlier = "255.0.0.0/24".parse().unwrap();
            check(&Vec::from_iter(prefixes.chain([outlier])));
        }
    }

    /// New programs read an earlier agent's image until it is replaced. Each of its levels has a header.
    #[test]
    fn table_of_an_earlier_agent_is_read() {
        // 2001:db8:7::/48
        let words = vec![
            0x2001_0db8_ff00_0001,
            0x2001_0db8_8000_0002,
            0x0007_0000_ff00_0001,
            0x0007_0000_0000_ffff,
        ];
        let sources = Sources([Arc::default(), Arc::new(words)]);
        let found = [6, 7, 8].map(|site| holds(&sources, false, (0x2001_0db8_0000 + site) << 80));
        assert_eq!(found, [false, true, false]);
    }

    #[test]
    fn long_list_takes_at_most_twelve_bytes_an_address() {
        let numbers = || (0..100_000).map(|turn| random(turn) as u32 & !1);
        let addresses = numbers().map(|number| IpAddr::from(Ipv4Addr::from(number)));
        let sources = Sources::from_iter(addresses.map(Prefix::from));
        assert!(sources.words() <= 150_001, "{}", sources.words());
        for number in numbers().map(u128::from) {
            assert!(holds(&sources, true, number) && !holds(&sources, true, number + 1));
        }
    }
}
