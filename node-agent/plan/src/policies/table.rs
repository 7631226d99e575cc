//! Compiles the ordered rules of a tiered subject into the entries of `policy_tiers`.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use fairlead_dataplane_common::tiers::{
    self, HAS_ANYONE, HAS_BLOCKS, HAS_IDENTITIES, HAS_NAMES, Key, Kind, Match, OUTSIDER,
    SUBJECT_AUDITED, SUBJECT_CHECKS_NODE, SUBJECT_CHECKS_OUTSIDERS, SUBJECT_TIERED, UNKNOWN_POD,
    VERSION_SHIFT, VIEW_AUDITED, VIEW_EGRESS, Value,
};
use fairlead_dataplane_common::{Address, PolicyKey, identity_words};

use super::{BlockPrefix, TierPrefix, blocks, names, rules};
use crate::desired::{Block, Peers, Rule, RuleAction, Subject, Tier};

/// A protocol, a port, and the number of their bits that count. A prefix sorts before those that it contains.
type PortPrefix = (u8, u16, u32);

/// A subject's table.
#[derive(Debug)]
pub(super) struct Table {
    /// The subject's flags, with the table's version.
    pub(super) flags: u32,
    pub(super) entries: BTreeMap<TierPrefix, Value>,
}

/// The steps that compiling may still take. A small table can take many, because nested blocks multiply the rules and
/// the rules their ports.
pub(super) struct Effort(usize);

impl Default for Effort {
    /// About a second.
    fn default() -> Self {
        Self(30_000_000)
    }
}

impl Effort {
    /// The steps for making one entry of a table.
    const OF_ENTRY: usize = 8;

    fn spend(&mut self, steps: usize) -> Option<()> {
        self.0 = self.0.checked_sub(steps)?;
        Some(())
    }
}

/// The inputs of a table.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) identity: u64,
    pub(super) enforced: &'a Subject,
    pub(super) audited: Option<&'a Subject>,
    pub(super) seed: &'a [u64; 2],
}

impl Table {
    /// Compiles version 0 of a table. Gives up beyond `count_max` entries, because one policy can name billions.
    /// It also gives up at the end of its `effort`.
    pub(super) fn of(inputs: Inputs<'_>, count_max: usize, effort: &mut Effort) -> Option<Self> {
        let mut table = Self {
            flags: SUBJECT_TIERED | inputs.audited.map_or(0, |_| SUBJECT_AUDITED),
            entries: BTreeMap::new(),
        };
        let audited = inputs.audited.map(|subject| (VIEW_AUDITED, subject));
        for (mode, subject) in [(0, inputs.enforced)].into_iter().chain(audited) {
            for view in [mode, mode | VIEW_EGRESS] {
                table.add_view(inputs, subject, view, count_max, effort)?;
            }
        }
        Some(table)
    }

    /// The same table of version 0 under another version.
    pub(super) fn with_version(self, version: u8) -> Self {
        let bits = u32::from(version) << VERSION_SHIFT;
        let entries = self.entries.into_iter().map(|((length, mut key), value)| {
            key.scope |= bits;
            ((length, key), value)
        });
        Self {
            flags: self.flags | bits,
            entries: entries.collect(),
        }
    }

    fn add_view(
        &mut self,
        inputs: Inputs<'_>,
        subject: &Subject,
        view: u32,
        count_max: usize,
        effort: &mut Effort,
    ) -> Option<()> {
        let is_egress = view & VIEW_EGRESS != 0;
        let rules = Vec::from_iter(subject.rules_in_force(is_egress));
        if subject.isolates(is_egress) {
            self.flags |= tiers::isolation(view);
        }
        if is_egress && rules.iter().any(|rule| rule.action == RuleAction::Deny) {
            self.flags |= SUBJECT_CHECKS_NODE;
        }
        let key = |kind, data| Key {
            subject: identity_words(inputs.identity),
            scope: tiers::scope(0, view, kind),
            data,
        };
        let mut peers = peers(&rules, inputs.seed, view);
        if peers.contains_key(&(Kind::Identity, OUTSIDER)) {
            self.flags |= SUBJECT_CHECKS_OUTSIDERS;
        }
        let mut classes = HashMap::from([(Vec::new(), 0)]);
        for ((Reverse(bits), address), matching) in ranges(&rules, effort)? {
            let next = classes.len() as u32;
            let class = *classes.entry(matching).or_insert(next);
            let prefix = (
                Reverse(Key::SCOPE_BITS + bits),
                key(Kind::Address, address.words),
            );
            self.entries.insert(prefix, Value::of_class(class));
        }
        let classes = classes.into_iter().filter(|(_, class)| *class != 0);
        peers.extend(classes.map(|(matching, class)| ((Kind::Class, class.into()), matching)));
        // The identities of one selector match the same rules.
        let (mut compiled, mut count) = (HashMap::new(), self.entries.len());
        let is_unknown = |peer: &(Kind, u64)| *peer == (Kind::Identity, UNKNOWN_POD);
        for (peer, matching) in &peers {
            let ports = match compiled.entry((matching, is_unknown(peer))) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(free) => {
                    free.insert(by_port(&rules, matching, is_unknown(peer), effort)?)
                }
            };
            count += ports.len();
            if count > count_max {
                return None;
            }
        }
        effort.spend(Effort::OF_ENTRY * (count - self.entries.len()))?;
        for (both @ (kind, peer), matching) in &peers {
            let has = match kind {
                Kind::Anyone => HAS_ANYONE,
                Kind::Identity => HAS_IDENTITIES,
                Kind::Address | Kind::Class => HAS_BLOCKS,
                Kind::Pattern | Kind::Tag => HAS_NAMES,
            };
            self.flags |= has << tiers::has_shift(view);
            let [high, low] = identity_words(*peer);
            for &((protocol, port, bits), value) in &compiled[&(matching, is_unknown(both))] {
                let data = [high, low, tiers::ports(protocol, port.to_be()), 0];
                let prefix = (Reverse(Key::PEER_BITS + bits), key(*kind, data));
                self.entries.insert(prefix, value);
            }
        }
        Some(())
    }
}

/// A measure of the size of a table's enforced views, which takes no time to compute.
pub(super) fn weight(subject: &Subject) -> usize {
    let of_rule = |rule: &Rule| {
        let peers = match &rule.peers {
            Peers::Anyone => 1,
            Peers::Some {
                identities,
                blocks,
                names,
            } => identities.len() + blocks.len() + names.len(),
        };
        peers * rule.ports.len().max(1)
    };
    subject.rules.iter().map(of_rule).sum()
}

/// The number of entries in the audited views of a table with these flags.
pub(super) fn audited_count(flags: u32, entries: &BTreeMap<TierPrefix, Value>) -> usize {
    const AUDITED: u32 = tiers::scope(0, VIEW_AUDITED, Kind::Anyone);
    if flags & SUBJECT_AUDITED == 0 {
        return 0;
    }
    let keys = entries.keys();
    keys.filter(|(_, key)| key.scope & AUDITED != 0).count()
}

/// The positions of the rules that match each peer, except for classes of addresses.
fn peers(rules: &[&Rule], seed: &[u64; 2], view: u32) -> BTreeMap<(Kind, u64), Vec<usize>> {
    let mut peers = BTreeMap::<_, Vec<_>>::new();
    for (position, rule) in rules.iter().enumerate() {
        let mut add = |kind, peer| peers.entry((kind, peer)).or_default().push(position);
        let Peers::Some {
            identities, names, ..
        } = &rule.peers
        else {
            add(Kind::Anyone, 0);
            continue;
        };
        for identity in identities.iter().filter(|one| **one != UNKNOWN_POD) {
            add(Kind::Identity, *identity);
        }
        let is_enforced = view & VIEW_AUDITED == 0;
        let names_pods = identities.iter().any(|one| *one != OUTSIDER);
        if is_enforced && rule.action != RuleAction::Accept && names_pods {
            add(Kind::Identity, UNKNOWN_POD);
        }
        for id in names.iter().map(|pattern| names::id(seed, pattern)) {
            add(Kind::Pattern, id);
            add(Kind::Tag, tiers::tag(identity_words(id)).into());
        }
    }
    peers
}

/// The positions of the rules that match the addresses whose longest prefix is the key.
fn ranges(rules: &[&Rule], effort: &mut Effort) -> Option<BTreeMap<BlockPrefix, Vec<usize>>> {
    /// Indexes into the list of all blocks.
    #[derive(Default)]
    struct At {
        starting: Vec<usize>,
        excepted: Vec<usize>,
    }
    let (mut all, mut starts) = (
        Vec::<(usize, &Block)>::new(),
        BTreeMap::<BlockPrefix, At>::new(),
    );
    for (position, rule) in rules.iter().enumerate() {
        let Peers::Some { blocks, .. } = &rule.peers else {
            continue;
        };
        for block in blocks {
            let start = starts.entry(blocks::key(block.range)).or_default();
            start.starting.push(all.len());
            for part in &block.except {
                let start = starts.entry(blocks::key(*part)).or_default();
                start.excepted.push(all.len());
            }
            all.push((position, block));
        }
    }
    if !starts.is_empty() {
        // The map stores IPv4 inside IPv6, but ::/0 must not match IPv4 addresses.
        starts
            .entry(blocks::key(blocks::everything()[0]))
            .or_default();
    }
    let lengths = BTreeSet::from_iter(starts.keys().map(|(bits, _)| bits.0));
    effort.spend(starts.len() * (lengths.len() + Effort::OF_ENTRY))?;
    let mut found = BTreeMap::new();
    for prefix in starts.keys() {
        let (Reverse(bits), address) = *prefix;
        let at = |bits| (Reverse(bits), address.masked(&Address::mask(bits)));
        let (mut around, mut excepted) = (Vec::<usize>::new(), Vec::<usize>::new());
        for outer in lengths
            .range(..=bits)
            .filter_map(|bits| starts.get(&at(*bits)))
        {
            effort.spend(outer.starting.len() + outer.excepted.len())?;
            around.extend(&outer.starting);
            excepted.extend(&outer.excepted);
        }
        excepted.sort_unstable();
        around.retain(|index| {
            all[*index].1.range.is_ipv4() == address.is_v4()
                && excepted.binary_search(index).is_err()
        });
        let mut positions = Vec::from_iter(around.into_iter().map(|index| all[index].0));
        positions.sort_unstable();
        positions.dedup();
        found.insert(*prefix, positions);
    }
    Some(found)
}

/// The first matches at each port among the rules at `positions`. The trie yields only the longest prefix, so each
/// includes the matches of the shorter ones. If `denies`, every rule counts as a denial.
fn by_port(
    rules: &[&Rule],
    positions: &[usize],
    denies: bool,
    effort: &mut Effort,
) -> Option<Vec<(PortPrefix, Value)>> {
    let first = |one: Value, other: Value| Value {
        admin: one.admin.min(other.admin),
        lower: one.lower.min(other.lower),
    };
    let mut own = BTreeMap::new();
    for &position in positions {
        let rule = rules[position];
        let action = match rule.action {
            _ if denies => tiers::DENY,
            RuleAction::Accept => tiers::ACCEPT,
            RuleAction::Deny => tiers::DENY,
            RuleAction::Pass => tiers::PASS,
        };
        let mut value = Value::NONE;
        let of_tier = match rule.tier {
            Tier::Admin => &mut value.admin,
            Tier::Namespace | Tier::Baseline => &mut value.lower,
        };
        *of_tier = Match::new(position as u32, action, identity_words(rule.id));
        let ports = rules::ports(rule);
        effort.spend(1 + ports.len())?;
        for (protocol, port, bits) in ports {
            let best = own.entry((protocol, port, bits - PolicyKey::PEER_BITS));
            best.and_modify(|best| *best = first(*best, value))
                .or_insert(value);
        }
    }
    let (mut all, mut around) = (Vec::new(), Vec::<(PortPrefix, Value)>::new());
    for (prefix, value) in own {
        while around
            .last()
            .is_some_and(|(outer, _)| !contains(*outer, prefix))
        {
            around.pop();
        }
        let outer = around.last().map_or(Value::NONE, |(_, value)| *value);
        let value = first(outer, value);
        if value != outer {
            around.push((prefix, value));
            all.push((prefix, value));
        }
    }
    Some(all)
}

fn contains(outer: PortPrefix, inner: PortPrefix) -> bool {
    let number = |(protocol, port, _): PortPrefix| u32::from(protocol) << 16 | u32::from(port);
    outer.2 <= inner.2 && (number(outer) ^ number(inner)) >> (24 - outer.2) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(range: &str, except: &[String]) -> Rule {
        let block = Block {
            range: range.parse().unwrap(),
            except: except.iter().map(|part| part.parse().unwrap()).collect(),
        };
        Rule {
            id: 1 << 32,
            policy: String::new(),
            tier: Tier::Namespace,
            action: RuleAction::Accept,
            is_egress: true,
            peers: Peers::Some {
                identities: Vec::new(),
                blocks: vec![block],
                names: Vec::new(),
            },
            ports: Vec::new(),
        }
    }

    #[test]
    fn exceptions_take_little_effort_and_nested_blocks_end_with_it() {
        let hosts = Vec::from_iter((0..250).map(|host| format!("10.0.0.{host}/32")));
        let (wide, holed) = (rule("10.0.0.0/8", &[]), rule("10.0.0.0/8", &hosts));
        let found = ranges(&[&holed], &mut Effort(3_500)).unwrap();
        assert_eq!(found.values().filter(|rules| !rules.is_empty()).count(), 1);
        assert!(ranges(&[&holed, &wide, &wide, &wide], &mut Effort(3_500)).is_none());
        assert!(by_port(&[&wide], &[0; 600], false, &mut Effort(1_000)).is_none());
    }

    #[test]
    fn every_entry_takes_effort() {
        let hosts = Vec::from_iter((0..250).map(|host| format!("10.0.0.{host}/32")));
        let of_pods = Rule {
            peers: Peers::Some {
                identities: Vec::from_iter(10..260),
                blocks: Vec::new(),
                names: Vec::new(),
            },
            ..rule("10.0.0.0/8", &[])
        };
        for large in [of_pods, rule("10.0.0.0/8", &hosts)] {
            let subject = Subject {
                isolates_ingress: false,
                isolates_egress: true,
                rules: vec![large],
                audited: None,
            };
            let inputs = Inputs {
                identity: 7,
                enforced: &subject,
                audited: None,
                seed: &[0; 2],
            };
            assert!(Table::of(inputs, 1_000, &mut Effort(1_000)).is_none());
            assert!(Table::of(inputs, 1_000, &mut Effort(10_000)).is_some());
        }
    }
}
