//! An upstream's endpoints: their load and health, which all threads share, and the choice among them.

use std::{
    collections::{HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use fairlead_proto_proxy::{self as proto, EndpointTraffic, Timeouts, UpstreamTls};

use super::{Failure, Miss, clock::Limits};
use crate::{
    dial::Dialer,
    stream::{Socket, Stream},
    tls::{Connector, Keys},
};

/// So many failures in a row eject an endpoint. Once it is back, one more is enough.
const FAILURES_TO_EJECT: u32 = 3;
const EJECTION_MS: u64 = 10_000;
/// As long as a node holds a packet.
const WAKING_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Upstream {
    endpoints: Vec<Arc<Endpoint>>,
    /// Each endpoint's weight, up to 100. Empty unless one is in its slow start.
    percents: Vec<u32>,
    transport: Arc<Transport>,
    pub(crate) is_http2: bool,
    pub(crate) sends_proxy_protocol: bool,
    is_asleep: bool,
}

/// How endpoints are reached. While it stays the same, they keep their connections.
struct Transport {
    vpc: u32,
    tls: Option<(UpstreamTls, Connector)>,
}

pub(crate) struct Endpoint {
    /// The pod's name, or the address.
    pub(crate) name: String,
    /// Names it in affinity cookies. It is the same in every proxy.
    pub(crate) token: u64,
    /// Unique in this process.
    pub(crate) id: u64,
    address: Address,
    is_removed: AtomicBool,
    /// Whether its Service may sleep, which an unused connection would prevent.
    may_sleep: AtomicBool,
    active: AtomicU32,
    requests: AtomicU64,
    failures: AtomicU64,
    failures_in_a_row: AtomicU32,
    /// By [`now_ms`], or 0.
    ejected_until_ms: AtomicU64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Address {
    Pod(SocketAddr),
    External(String),
}

/// Counts a request or a stream as active at its endpoint.
pub(crate) struct Lease(pub(super) Arc<Endpoint>);

impl Upstream {
    /// Endpoints that `earlier` has too keep their counts, health and connections.
    pub(crate) fn new(spec: &proto::Upstream, earlier: Option<&Self>) -> Result<Self> {
        let earlier = earlier.filter(|earlier| {
            let Transport { vpc, tls } = &*earlier.transport;
            (*vpc, tls.as_ref().map(|(spec, _)| spec)) == (spec.vpc, spec.tls.as_ref())
        });
        let transport = match earlier {
            Some(earlier) => Arc::clone(&earlier.transport),
            None => {
                let connector = spec.tls.as_ref().map(Connector::new).transpose()?;
                let (vpc, tls) = (spec.vpc, spec.tls.clone().zip(connector));
                Arc::new(Transport { vpc, tls })
            }
        };
        let known: HashMap<_, _> = (earlier.iter().flat_map(|earlier| &earlier.endpoints))
            .map(|endpoint| ((&endpoint.name, &endpoint.address), endpoint))
            .collect();
        let endpoint = |name: &String, address: Address| match known.get(&(name, &address)) {
            Some(known) => Arc::clone(known),
            None => Arc::new(Endpoint::new(name, address)),
        };
        let mut endpoints = Vec::with_capacity(spec.endpoints.len());
        for pod in &spec.endpoints {
            let address =
                address_of(pod).with_context(|| format!("{} has no address", pod.name))?;
            endpoints.push(endpoint(&pod.name, Address::Pod(address)));
        }
        if !spec.external.is_empty() {
            let address = Address::External(spec.external.clone());
            endpoints.push(endpoint(&spec.external, address));
        }
        let percent = |pod: &proto::Endpoint| match pod.slow_start_percent {
            0 => 100,
            percent => percent.min(100),
        };
        let mut percents = Vec::new();
        if spec.endpoints.iter().any(|pod| percent(pod) < 100) {
            percents.extend(spec.endpoints.iter().map(percent));
            percents.resize(endpoints.len(), 100);
        }
        for endpoint in &endpoints {
            endpoint.may_sleep.store(!spec.sleeper.is_empty(), Relaxed);
        }
        Ok(Self {
            endpoints,
            percents,
            transport,
            is_http2: spec.http2,
            sends_proxy_protocol: spec.sends_proxy_protocol,
            is_asleep: spec.is_asleep,
        })
    }

    /// Marks the endpoints that `successor` lacks, so that pools close their connections.
    pub(crate) fn give_way_to(&self, successor: Option<&Self>) {
        let kept = successor.iter().flat_map(|successor| &successor.endpoints);
        let kept: HashSet<u64> = kept.map(|endpoint| endpoint.id).collect();
        for endpoint in &self.endpoints {
            (endpoint.is_removed).store(!kept.contains(&endpoint.id), Relaxed);
        }
    }

    /// The counts of the endpoints that have had a request. `key` is the upstream's.
    pub(crate) fn traffic(&self, key: &str) -> impl Iterator<Item = EndpointTraffic> {
        let all = self.endpoints.iter();
        let used = all.filter(|e| e.requests.load(Relaxed) > 0 || e.active.load(Relaxed) > 0);
        used.map(move |endpoint| EndpointTraffic {
            upstream: key.to_owned(),
            name: endpoint.name.clone(),
            requests: endpoint.requests.load(Relaxed),
            failures: endpoint.failures.load(Relaxed),
            active: endpoint.active.load(Relaxed),
            ejected: endpoint.is_ejected(),
        })
    }

    /// The limits of an attempt that begins now. A connection to a sleeping Service waits for its pod.
    pub(crate) fn limits(
        &self,
        timeouts: Timeouts,
        request_end: Option<tokio::time::Instant>,
    ) -> Limits {
        let mut limits = Limits::new(timeouts, request_end);
        if self.is_asleep {
            limits.connect = limits.connect.max(WAKING_MAX);
        }
        limits
    }

    pub(crate) fn has(&self, endpoint: &Endpoint) -> bool {
        self.endpoints.iter().any(|own| own.id == endpoint.id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.endpoints.is_empty()
    }

    /// The token of the endpoint for `hash`, by rendezvous hashing: only the hashes of an endpoint that comes or goes move.
    pub(crate) fn token_for(&self, hash: u64) -> Option<u64> {
        // The finaliser of SplitMix64. Proxies of different versions must agree, so it must never change.
        let score = |token: &u64| {
            let mixed = hash ^ token;
            let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ (mixed >> 31)
        };
        let fit = self
            .endpoints
            .iter()
            .filter(|endpoint| !endpoint.is_ejected());
        fit.map(|endpoint| endpoint.token).max_by_key(score)
    }

    /// The less busy of two random endpoints, by active requests. It is not among the ids in `tried`, and it is
    /// ejected only if all others are.
    pub(crate) fn choose(&self, preferred: Option<u64>, tried: &[u64]) -> Option<&Arc<Endpoint>> {
        let is_untried = |endpoint: &&Arc<Endpoint>| !tried.contains(&endpoint.id);
        let is_fit = |endpoint: &&Arc<Endpoint>| is_untried(endpoint) && !endpoint.is_ejected();
        let all = || self.endpoints.iter();
        let preferred = preferred.and_then(|token| all().find(|e| e.token == token));
        if let Some(preferred) = preferred.filter(is_fit) {
            return Some(preferred);
        }
        if !self.percents.is_empty()
            && let Some(chosen) = self.choose_by_percent(is_fit)
        {
            return Some(chosen);
        }
        let mut pair = two_of(&self.endpoints)?;
        if !pair.iter().all(is_fit) {
            let mut rest: Vec<_> = all().filter(is_fit).collect();
            if rest.is_empty() {
                rest.extend(all().filter(is_untried));
            }
            pair = two_of(&rest)?.map(|endpoint| *endpoint);
        }
        pair.into_iter().min_by_key(|e| e.active.load(Relaxed))
    }

    /// Draws a fit endpoint by weight. It yields to a less busy one that is at least as warm, but never to a colder
    /// one: a starting endpoint has few requests, and would win most comparisons.
    fn choose_by_percent(
        &self,
        is_fit: impl Fn(&&Arc<Endpoint>) -> bool,
    ) -> Option<&Arc<Endpoint>> {
        let all = self.endpoints.iter().zip(self.percents.iter().copied());
        let mut fit = Vec::from_iter(all.filter(|(endpoint, _)| is_fit(endpoint)));
        let total: u32 = fit.iter().map(|(_, percent)| percent).sum();
        let point = fastrand::u32(..total.max(1));
        let mut so_far = 0;
        let drawn = fit.iter().position(|(_, percent)| {
            so_far += percent;
            point < so_far
        })?;
        let (drawn, own) = fit.swap_remove(drawn);
        fit.retain(|(_, percent)| *percent >= own);
        let rival = fastrand::choice(fit).map(|(endpoint, _)| endpoint);
        let pair = [drawn].into_iter().chain(rival);
        pair.min_by_key(|e| e.active.load(Relaxed))
    }

    /// Also returns the address that answered.
    pub(crate) async fn dial(
        &self,
        dialer: &Dialer,
        endpoint: &Endpoint,
    ) -> Result<(Stream, IpAddr), Failure> {
        let vpc = self.transport.vpc;
        let dialled = match &endpoint.address {
            Address::Pod(to) => (dialer.connect(vpc, *to).await).map(|socket| (socket, *to)),
            Address::External(host) => (dialer.connect_external(vpc, host).await)
                .and_then(|socket| socket.peer_addr().map(|to| (socket, to))),
        };
        let (socket, to) = dialled.map_err(|error| {
            tracing::debug!(endpoint = endpoint.name, %error, "cannot connect");
            Failure::Connect
        })?;
        Ok((Stream::plain(Socket::connected(socket)), to.ip()))
    }

    /// Adds TLS if the upstream asks for it, and offers `protocol` there.
    pub(crate) async fn secure(
        &self,
        keys: &Keys,
        stream: Stream,
        address: IpAddr,
        protocol: Option<&[u8]>,
    ) -> Result<Stream, Failure> {
        let Some((_, connector)) = &self.transport.tls else {
            return Ok(stream);
        };
        let secured = Box::pin(connector.connect(stream, address, protocol, keys));
        secured.await.map_err(|error| {
            tracing::debug!(%address, %error, "the TLS handshake with an endpoint failed");
            Failure::of_handshake(&error)
        })
    }

    pub(crate) fn is_secure(&self) -> bool {
        self.transport.tls.is_some()
    }
}

impl Endpoint {
    fn new(name: &str, address: Address) -> Self {
        static IDS: AtomicU64 = AtomicU64::new(0);
        // FNV-1a. Cookies outlive the process, so the function must never change.
        let text = format!("{name} {address}");
        let token = (text.bytes()).fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        Self {
            name: name.to_owned(),
            token,
            id: IDS.fetch_add(1, Relaxed),
            address,
            is_removed: false.into(),
            may_sleep: false.into(),
            active: 0.into(),
            requests: 0.into(),
            failures: 0.into(),
            failures_in_a_row: 0.into(),
            ejected_until_ms: 0.into(),
        }
    }

    /// The host and port, for a request that names none.
    pub(crate) fn authority(&self) -> String {
        self.address.to_string()
    }

    pub(super) fn may_sleep(&self) -> bool {
        self.may_sleep.load(Relaxed)
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Relaxed)
    }

    /// Counts an attempt. No status and no slowness ejects an endpoint, because a client can provoke those.
    pub(crate) fn count(&self, miss: Option<Miss>) {
        self.requests.fetch_add(1, Relaxed);
        match miss {
            None if self.failures_in_a_row.load(Relaxed) > 0 => {
                self.failures_in_a_row.store(0, Relaxed);
                self.ejected_until_ms.store(0, Relaxed);
            }
            Some(Miss::Sent(Failure::TimedOut) | Miss::Unsent(Failure::TimedOut)) => {
                self.failures.fetch_add(1, Relaxed);
            }
            Some(Miss::Unsent(_) | Miss::Sent(Failure::Broken)) => {
                self.failures.fetch_add(1, Relaxed);
                if self.failures_in_a_row.fetch_add(1, Relaxed) >= FAILURES_TO_EJECT - 1 {
                    (self.ejected_until_ms).store(now_ms() + EJECTION_MS, Relaxed);
                }
            }
            None | Some(Miss::Returned | Miss::Stale | Miss::Sent(_)) => {}
        }
    }

    fn is_ejected(&self) -> bool {
        let until_ms = self.ejected_until_ms.load(Relaxed);
        until_ms != 0 && now_ms() < until_ms
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Pod(address) => address.fmt(formatter),
            Self::External(host) => host.fmt(formatter),
        }
    }
}

impl Lease {
    pub(crate) fn new(endpoint: &Arc<Endpoint>) -> Self {
        endpoint.active.fetch_add(1, Relaxed);
        Self(Arc::clone(endpoint))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.active.fetch_sub(1, Relaxed);
    }
}

/// They differ unless there is only one.
fn two_of<T>(all: &[T]) -> Option<[&T; 2]> {
    match all {
        [] => None,
        [only] => Some([only; 2]),
        _ => {
            let first = fastrand::usize(..all.len());
            let second = (first + fastrand::usize(1..all.len())) % all.len();
            Some([&all[first], &all[second]])
        }
    }
}

fn address_of(pod: &proto::Endpoint) -> Option<SocketAddr> {
    let v4 = <[u8; 4]>::try_from(&pod.address[..]).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(&pod.address[..]).map(IpAddr::from));
    Some(SocketAddr::new(address.ok()?, pod.port.try_into().ok()?))
}

/// Since the first call.
fn now_ms() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn upstream(names: &str, earlier: Option<&Upstream>) -> Upstream {
        let endpoint = |name: char| proto::Endpoint {
            address: vec![10, 0, 0, name as u8].into(),
            port: 80,
            name: name.into(),
            ..Default::default()
        };
        let spec = proto::Upstream {
            endpoints: names.chars().map(endpoint).collect(),
            ..Default::default()
        };
        Upstream::new(&spec, earlier).unwrap()
    }

    fn chosen(upstream: &Upstream, preferred: Option<u64>, tried: &[u64]) -> String {
        let choices = (0..200).filter_map(|_| upstream.choose(preferred, tried));
        let names: BTreeSet<&str> = choices.map(|endpoint| &*endpoint.name).collect();
        names.into_iter().collect()
    }

    #[test]
    fn choice_avoids_the_busiest_the_tried_and_the_ejected() {
        let upstream = upstream("abc", None);
        let [a, b, c] = &upstream.endpoints[..] else {
            unreachable!()
        };
        assert_eq!(chosen(&upstream, None, &[]), "abc");
        let busy = Lease::new(a);
        assert_eq!(chosen(&upstream, None, &[]), "bc");
        assert_eq!(chosen(&upstream, Some(a.token), &[]), "a");
        assert_eq!(chosen(&upstream, Some(b.token), &[b.id]), "c");
        assert_eq!(chosen(&upstream, None, &[a.id, b.id, c.id]), "");
        drop(busy);
        for _ in 0..FAILURES_TO_EJECT {
            assert_eq!(chosen(&upstream, None, &[]), "abc");
            b.count(Some(Miss::Unsent(Failure::Connect)));
            c.count(Some(Miss::Sent(Failure::TimedOut)));
        }
        assert_eq!(chosen(&upstream, Some(b.token), &[]), "ac");
        assert_eq!(chosen(&upstream, None, &[a.id, c.id]), "b");
        b.count(None);
        assert_eq!(chosen(&upstream, None, &[]), "abc");
    }

    #[test]
    fn starting_endpoint_gets_its_percentage_even_if_it_is_idle() {
        let mut upstream = upstream("abc", None);
        upstream.percents = vec![100, 100, 20];
        let [a, b, c] = &upstream.endpoints[..] else {
            unreachable!()
        };
        let of_c = |tried: &[u64]| {
            let choices = (0..22_000).filter_map(|_| upstream.choose(None, tried));
            choices.filter(|chosen| chosen.id == c.id).count()
        };
        assert!((1_700..2_300).contains(&of_c(&[])));
        let busy = [Lease::new(a), Lease::new(b)];
        assert!((1_700..2_300).contains(&of_c(&[])));
        assert_eq!(of_c(&[a.id, b.id]), 22_000);
        assert_eq!(chosen(&upstream, Some(c.token), &[]), "c");
        drop(busy);
        let _overloaded = Lease::new(c);
        assert_eq!(of_c(&[]), 0);
    }

    #[test]
    fn hashes_spread_evenly_and_only_those_of_a_lost_endpoint_move() {
        let (all, fewer) = (upstream("abc", None), upstream("ba", None));
        let lost = Some(all.endpoints[2].token);
        let moved = (0..3_000).filter(|hash| all.token_for(*hash) != fewer.token_for(*hash));
        let moved = Vec::from_iter(moved);
        assert!((850..1_150).contains(&moved.len()), "{}", moved.len());
        assert!(moved.iter().all(|hash| all.token_for(*hash) == lost));
    }

    #[test]
    fn update_keeps_the_endpoints_that_stay() {
        let earlier = upstream("ab", None);
        let later = upstream("bc", Some(&earlier));
        earlier.give_way_to(Some(&later));
        let fate = |endpoint: &Arc<Endpoint>| (later.has(endpoint), endpoint.is_removed());
        let fates: Vec<_> = earlier.endpoints.iter().map(fate).collect();
        assert_eq!(fates, [(false, true), (true, false)]);
    }
}
