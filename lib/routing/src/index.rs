//! Finds the best rule for a request, in a time that does not grow with the number of hosts and paths.
//!
//! Each rule has a stem: text that all its paths begin with, in either case. Rules lie in buckets by their host name and
//! the hash of their stem. A search hashes the path once, and opens a bucket at each length that some stem has.

use std::{cmp::Ordering, sync::Arc};

use smallvec::SmallVec;

use crate::{Few, Map, Request, Route, effort::Effort, fnv, names::Names, rule::Rule};

#[derive(Clone, Default)]
pub(crate) struct Index {
    /// By the site's key and the attachment's host name. A site with any rule has a group for the empty name.
    groups: Names<Group>,
    /// By the group's id and the stem's hash. The best entry is first. Stems may collide: a rule checks its own path.
    buckets: Map<(u64, u64), Few<Entry>>,
    last_id: u64,
}

/// The rules for one host name of a site.
#[derive(Clone)]
struct Group {
    id: u64,
    /// Ascending.
    stems: Few<Stems>,
    /// Only for the empty name: the site's rules for other names.
    named_rules: usize,
}

/// Counts the rules whose stems have one length.
#[derive(Clone)]
struct Stems {
    length: usize,
    rules: usize,
    /// Those whose stem may end inside a segment.
    open_rules: usize,
}

/// All that a search needs of a site's only group. The site holds it, which spares a request several cache misses.
#[derive(Debug, PartialEq)]
pub(crate) struct Outline {
    id: u64,
    lengths: SmallVec<Length, 6>,
}

/// A length of stems, and whether one of them may end inside a segment.
type Length = (u32, bool);

#[derive(Clone)]
struct Entry {
    route: Arc<Route>,
    rule_index: usize,
}

impl Index {
    pub(crate) fn insert(&mut self, route: &Arc<Route>) {
        for (site, hostname) in &route.site_hosts {
            for (rule_index, rule) in route.rules.iter().enumerate() {
                self.group(site, "").named_rules += usize::from(!hostname.is_empty());
                let group = self.group(site, hostname);
                group.add(rule);
                let key = (group.id, fnv::hash(fnv::START, rule.stem()));
                let bucket = self.buckets.entry(key).or_default();
                let route = route.clone();
                let entry = Entry { route, rule_index };
                let at = bucket.partition_point(|other| other.precedence(&entry).is_lt());
                bucket.insert(at, entry);
            }
        }
    }

    /// Undoes the [`Self::insert`] of `route`.
    pub(crate) fn remove(&mut self, route: &Arc<Route>) {
        for (site, hostname) in &route.site_hosts {
            for (rule_index, rule) in route.rules.iter().enumerate() {
                let group = self.group(site, hostname);
                group.subtract(rule);
                let key = (group.id, fnv::hash(fnv::START, rule.stem()));
                self.group(site, "").named_rules -= usize::from(!hostname.is_empty());
                for name in [hostname, ""] {
                    if self.groups.get(site, name).is_some_and(Group::is_unused) {
                        self.groups.remove(site, name);
                    }
                }
                let bucket = self.buckets.get_mut(&key).expect("the rule was inserted");
                let route = route.clone();
                let entry = Entry { route, rule_index };
                let at = bucket.partition_point(|other| other.precedence(&entry).is_lt());
                bucket.remove(at);
                if bucket.is_empty() {
                    self.buckets.remove(&key);
                }
            }
        }
    }

    /// `None` unless the site has exactly one group. It changes with [`Self::insert`] and [`Self::remove`].
    pub(crate) fn outline(&self, site: &str) -> Option<Outline> {
        let group = self.groups.get(site, "")?;
        (group.named_rules == 0).then(|| Outline {
            id: group.id,
            lengths: group.lengths().collect(),
        })
    }

    /// `outline` is the present [`Self::outline`] of the site with the key `site`.
    pub(crate) fn find(
        &self,
        site: &str,
        outline: Option<&Outline>,
        single_label: bool,
        request: &Request<'_>,
        effort: &mut Effort,
    ) -> Option<(&Arc<Route>, &Rule)> {
        let entry = match outline {
            Some(Outline { id, lengths }) => {
                self.best_of(*id, lengths.iter().copied(), request, effort)
            }
            None => (self.groups.covering(site, request.host, single_label))
                .find_map(|group| self.best_of(group.id, group.lengths(), request, effort)),
        }?;
        Some((&entry.route, entry.rule()))
    }

    fn group(&mut self, site: &str, hostname: &str) -> &mut Group {
        self.groups.get_or_insert(site, hostname, || {
            self.last_id += 1;
            Group {
                id: self.last_id,
                stems: Few::new(),
                named_rules: 0,
            }
        })
    }

    fn best_of(
        &self,
        group: u64,
        lengths: impl Iterator<Item = Length>,
        request: &Request<'_>,
        effort: &mut Effort,
    ) -> Option<&Entry> {
        let path = request.path.as_bytes();
        let (mut state, mut hashed) = (fnv::START, 0);
        let mut best: Option<&Entry> = None;
        let lengths = lengths.map(|(length, is_open)| (length as usize, is_open));
        for (length, is_open) in lengths.take_while(|(length, _)| *length <= path.len()) {
            let ends_segment = path.get(length).is_none_or(|&byte| byte == b'/');
            if !ends_segment && !is_open {
                continue;
            }
            state = fnv::hash(state, &path[hashed..length]);
            hashed = length;
            let Some(bucket) = self.buckets.get(&(group, state)) else {
                continue;
            };
            let better = bucket
                .iter()
                .take_while(|entry| best.is_none_or(|best| entry.precedence(best).is_lt()))
                .find(|entry| {
                    effort.is_generous = effort.favours_guards && entry.route.is_restricted();
                    entry.rule().holds(request, effort)
                });
            best = better.or(best);
        }
        best
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.buckets.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn largest_bucket(&self) -> usize {
        self.buckets.values().map(|b| b.len()).max().unwrap_or(0)
    }
}

impl Group {
    fn is_unused(&self) -> bool {
        self.stems.is_empty() && self.named_rules == 0
    }

    fn lengths(&self) -> impl Iterator<Item = Length> {
        (self.stems.iter()).map(|stems| (stems.length as u32, stems.open_rules > 0))
    }

    fn add(&mut self, rule: &Rule) {
        let length = rule.stem().len();
        let at = self.stems.partition_point(|stems| stems.length < length);
        if self.stems.get(at).is_none_or(|s| s.length != length) {
            let none = Stems {
                length,
                rules: 0,
                open_rules: 0,
            };
            self.stems.insert(at, none);
        }
        self.stems[at].rules += 1;
        self.stems[at].open_rules += usize::from(rule.is_open());
    }

    fn subtract(&mut self, rule: &Rule) {
        let at = self.stems.partition_point(|s| s.length < rule.stem().len());
        self.stems[at].rules -= 1;
        self.stems[at].open_rules -= usize::from(rule.is_open());
        if self.stems[at].rules == 0 {
            self.stems.remove(at);
        }
    }
}

impl Entry {
    fn rule(&self) -> &Rule {
        &self.route.rules[self.rule_index]
    }

    /// `Less` if `self` wins. No two entries tie, so the order of updates does not matter.
    fn precedence(&self, other: &Self) -> Ordering {
        (other.rule().specificity.cmp(&self.rule().specificity))
            .then_with(|| self.route.seniority().cmp(&other.route.seniority()))
            .then(self.rule_index.cmp(&other.rule_index))
    }
}
