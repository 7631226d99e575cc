//! Opens the addresses of a response for the egress rules that allow its name, before the client gets the response.
//!
//! The pinned map holds each address with its patterns and their ends. It therefore needs neither this process nor
//! the agent, and a new process takes its entries over.

mod chain;
mod effort;
mod ledger;
mod map;
mod openings;
mod patterns;
mod shares;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fairlead_views::{dns::Counter, policies::LearnedName};
use hickory_proto::rr::{Name, Record};
use tokio::sync::Notify;

use self::{
    effort::Allowance,
    ledger::Key,
    openings::{Loss, Openings},
    patterns::{Patterns, spelling},
};
use crate::{
    Config, NamePatterns, cache::TTL_MAX, counters::Counters, map_source::MapSource,
    upstream::Upstream,
};

const SWEEP_PERIOD: Duration = Duration::from_secs(5);

/// The sender of a query.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    pub(crate) vpc: u32,
}

/// See the [module](self).
pub(crate) struct Egress {
    /// Without patterns, a query costs only a read of this flag.
    has_patterns: AtomicBool,
    state: Mutex<State>,
    /// Wakes [`Self::keep_swept`].
    used: Notify,
}

struct State {
    openings: Openings,
    source: MapSource,
    grace_seconds: u32,
    counters: Arc<Counters>,
    /// The last address that was refused or displaced, as a sentence, until the agent fetches it.
    shortage: Option<String>,
}

impl Egress {
    /// Must be called before the process gives up root.
    pub(crate) fn new(config: &Config, counters: Arc<Counters>) -> Self {
        Self {
            has_patterns: AtomicBool::new(false),
            state: Mutex::new(State {
                openings: Openings::default(),
                source: MapSource::open(config),
                grace_seconds: config.grace_seconds,
                counters,
                shortage: None,
            }),
            used: Notify::new(),
        }
    }

    /// Takes over an agent's settings. The map may be another one now, even at the same path.
    pub(crate) fn configure(&self, config: &Config) {
        let mut state = self.state();
        state.source.refresh();
        state.grace_seconds = config.grace_seconds;
        if state.openings.has_map() || !state.openings.patterns.is_empty() {
            state.attach();
        }
    }

    /// Replaces the patterns. A client may hold an address already, so the new ones also get the addresses of other
    /// patterns' names, and those in the cache. The cache does not know who asked, so those count in all `vpcs`.
    pub(crate) fn set_patterns(
        &self,
        NamePatterns { ids, owners }: &NamePatterns,
        vpcs: &BTreeSet<u32>,
        upstream: &Upstream,
    ) {
        let mut state = self.state();
        let mut new = ids.clone();
        new.retain(|_, id| !state.openings.patterns.has(*id));
        let new = Patterns::new(&new);
        state.openings.patterns = Patterns::new(ids);
        state.openings.owners.clone_from(owners);
        // A query fills the cache before it reads the flag, so either it or the search below finds its response.
        self.has_patterns.store(!ids.is_empty(), Ordering::SeqCst);
        if new.is_empty() {
            return;
        }
        if !state.openings.has_map() {
            state.attach();
        }
        let of_leases = state.extend_leases(&new, Allowance::new(owners));
        let of_cache = state.open_cached(&new, Allowance::new(owners), vpcs, upstream);
        if let Some(pattern) = of_leases.or(of_cache) {
            let text = new.texts().get(&pattern).map_or("", String::as_str);
            let shortage = format!(
                "the new pattern {text} matches too many earlier answers, so some of their addresses are denied until \
                 a pod resolves them again; use narrower wildcards"
            );
            state.report(Counter::NamesRefused, shortage);
        }
        self.used.notify_one();
    }

    /// Opens the addresses that `answers` give for `name`. If a pattern matches, TTLs are capped, so that no client
    /// keeps an address for longer than it is open.
    pub(crate) fn open(&self, client: Client, name: &Name, answers: &mut [Record]) {
        if !self.has_patterns.load(Ordering::SeqCst) || answers.is_empty() {
            return;
        }
        let text = spelling(name);
        let patterns = self.state().openings.patterns.matching(&text);
        if patterns.is_empty() {
            return;
        }
        for record in &mut *answers {
            record.ttl = record.ttl.min(TTL_MAX);
        }
        let mut state = self.state();
        let addresses = state.ends(answers, name, Duration::ZERO);
        let count = addresses.len().min(effort::addresses_max(patterns.len()));
        let (opened, denied) = addresses.split_at(count);
        let text: Arc<str> = text.into();
        state.open_all(client.vpc, Some(client.address), &text, &patterns, opened);
        if let Some((address, _)) = denied.first() {
            let shortage = format!(
                "connections to {address} of {text} are denied: {} patterns match the name, so an answer opens only \
                 {count} addresses; remove some of those patterns",
                patterns.len()
            );
            state.report(Counter::NamesRefused, shortage);
        }
    }

    /// Forgets expired addresses, for ever.
    pub(crate) async fn keep_swept(&self) {
        loop {
            self.used.notified().await;
            while self.sweep() {
                tokio::time::sleep(SWEEP_PERIOD).await;
            }
        }
    }

    /// Describes the last address that was refused or displaced since the previous call.
    pub(crate) fn take_shortage(&self) -> Option<String> {
        self.state().shortage.take()
    }

    /// The view `policy-names`, sorted by pattern, VPC and address.
    pub(crate) fn view(&self) -> Vec<LearnedName> {
        let (state, now) = (self.state(), map::now());
        let texts = state.openings.patterns.texts();
        let mut rows = BTreeMap::<_, LearnedName>::new();
        let mut unused = texts.clone();
        for (key, lease) in state.openings.ledger.iter() {
            let Some(pattern) = texts.get(&key.pattern).filter(|_| lease.until > now) else {
                continue;
            };
            unused.remove(&key.pattern);
            let row = rows
                .entry((pattern.clone(), Some(key.location)))
                .or_default();
            let left = Some(map::seconds_until(lease.until));
            row.expires_in_seconds = row.expires_in_seconds.max(left);
            if let Some(name) = &lease.name {
                row.name = Some(name.to_string());
            }
            row.clients.extend(key.client);
        }
        for pattern in unused.into_values() {
            rows.insert((pattern, None), LearnedName::default());
        }
        let rows = rows
            .into_iter()
            .map(|((pattern, location), row)| LearnedName {
                pattern,
                vpc: location.map(|(vpc, _)| vpc),
                address: location.map(|(_, address)| address),
                ..row
            });
        rows.collect()
    }

    /// Returns whether another sweep is needed.
    fn sweep(&self) -> bool {
        let mut state = self.state();
        let has_patterns = !state.openings.patterns.is_empty();
        if has_patterns && !state.openings.has_map() {
            state.attach();
        }
        if let Err(error) = state.openings.sweep() {
            tracing::warn!(%error, "cannot remove the expired addresses of names");
        }
        has_patterns || !state.openings.is_idle()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn attach(&mut self) {
        if let Err(error) = self.openings.attach(self.source.newest()) {
            tracing::error!(%error, "names in egress rules may be denied");
        }
    }

    /// Gives the patterns `new` the addresses of the names that clients have asked for. Returns a pattern that
    /// has not got all of them.
    fn extend_leases(&mut self, new: &Patterns, mut allowance: Allowance<'_>) -> Option<u64> {
        let mut more = Vec::new();
        for (location, client, name, until) in self.openings.named() {
            if !effort::is_shallow(name) {
                continue;
            }
            let mut patterns = new.matching(name);
            patterns.retain(|pattern| allowance.take(*pattern, 1));
            for pattern in patterns {
                more.push((
                    Key {
                        location,
                        pattern,
                        client,
                    },
                    Arc::clone(name),
                    until,
                ));
            }
        }
        for (key, name, until) in more {
            self.open(key, &name, until);
        }
        allowance.refused
    }

    /// The same for the responses in the cache, the newest first.
    fn open_cached(
        &mut self,
        new: &Patterns,
        mut allowance: Allowance<'_>,
        vpcs: &BTreeSet<u32>,
        upstream: &Upstream,
    ) -> Option<u64> {
        let is_wanted = |name: &Name| {
            let text = spelling(name);
            effort::is_shallow(&text) && !new.matching(&text).is_empty()
        };
        let mut cached = upstream.cached_answers(is_wanted);
        cached.sort_by_key(|(_, _, age)| *age);
        for (name, answers, age) in cached {
            let text: Arc<str> = spelling(&name).into();
            let mut patterns = new.matching(&text);
            patterns.retain(|pattern| allowance.take(*pattern, answers.len() * vpcs.len()));
            if patterns.is_empty() {
                continue;
            }
            let addresses = self.ends(&answers, &name, age);
            for &vpc in vpcs {
                self.open_all(vpc, None, &text, &patterns, &addresses);
            }
        }
        allowance.refused
    }

    /// The addresses for `name` in a response that is `age` old, each with the tick at which it closes.
    fn ends(&self, answers: &[Record], name: &Name, age: Duration) -> Vec<(IpAddr, u32)> {
        let end = |ttl: u32| map::deadline(age, ttl.min(TTL_MAX) + self.grace_seconds);
        let addresses = chain::addresses(answers, name).into_iter();
        addresses
            .map(|(address, ttl)| (address, end(ttl)))
            .collect()
    }

    fn open_all(
        &mut self,
        vpc: u32,
        client: Option<IpAddr>,
        name: &Arc<str>,
        patterns: &[u64],
        addresses: &[(IpAddr, u32)],
    ) {
        for &(address, until) in addresses {
            let location = (vpc, address);
            for &pattern in patterns {
                self.open(
                    Key {
                        location,
                        pattern,
                        client,
                    },
                    name,
                    until,
                );
            }
        }
    }

    fn open(&mut self, key: Key, name: &Arc<str>, until: u32) {
        let (_, address) = key.location;
        let (counter, shortage) = match self.openings.open(key, name, until) {
            Ok(Some(Loss::Lease {
                client,
                address: lost,
            })) => (
                Counter::NamesDisplaced,
                format!(
                    "the client {client} has used up its share of addresses, and has lost {lost} for {address} of \
                     {name}; use narrower wildcards, or a shorter dns_grace_seconds"
                ),
            ),
            Ok(Some(Loss::Slot(pattern))) => {
                let texts = self.openings.patterns.texts();
                let lost = texts.get(&pattern).map_or("", String::as_str);
                let shortage = format!(
                    "the pattern {lost} has lost {address} to {name}, because its namespace or the cluster's policies \
                     held more than their share of the address's names; replace some of them by a wildcard"
                );
                (Counter::NamesDisplaced, shortage)
            }
            Ok(None) => return,
            Err(why) => (
                Counter::NamesRefused,
                format!("connections to {address} of {name} are denied: {why}"),
            ),
        };
        self.report(counter, shortage);
    }

    fn report(&mut self, counter: Counter, shortage: String) {
        self.counters.add(counter);
        self.shortage = Some(shortage);
    }
}
