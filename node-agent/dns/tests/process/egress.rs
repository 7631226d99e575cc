//! The process with a real map: the addresses that it opens for the names in egress rules.

use std::{collections::BTreeMap, path::PathBuf, time::Instant};

use aya::maps::{HashMap, Map, MapData};
use fairlead_dataplane_common::{
    EndpointKey, identity_of,
    maps::POLICY_NAMES_MAX,
    named::{Patterns, SLOTS, ticks},
};
use fairlead_dns::NamePatterns;
use hickory_proto::rr::{RData, Record, rdata::CNAME};
use nix::time::ClockId;

use super::*;

const NO_PREALLOC: u32 = 1;
const POD: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 8);
const OTHER_POD: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
/// So many addresses fit a datagram of the upstream server.
const MANY_COUNT: u32 = 60;

/// A node with a pinned map and an upstream server.
struct Site {
    node: Node,
    pins: tempfile::TempDir,
    upstream: SocketAddr,
    grace_seconds: u32,
}

impl Site {
    /// `None` if the test is skipped.
    fn new() -> Option<Self> {
        if testbed::skip_without_root() {
            return None;
        }
        testbed::mounts::ensure_bpffs().unwrap();
        let mut folder = tempfile::Builder::new();
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let site = Self {
            node: Node::new(),
            pins: folder
                .prefix("fairlead-dns-")
                .tempdir_in("/sys/fs/bpf")
                .unwrap(),
            upstream: socket.local_addr().unwrap(),
            grace_seconds: 30,
        };
        std::thread::spawn(move || serve(&socket));
        site.pin_new_map();
        Some(site)
    }

    fn pin(&self) -> PathBuf {
        self.pins.path().join("policy_names")
    }

    fn pin_new_map(&self) {
        let map = HashMap::<_, EndpointKey, Patterns>::create(POLICY_NAMES_MAX, NO_PREALLOC);
        let _may_be_absent = std::fs::remove_file(self.pin());
        map.unwrap().pin(self.pin()).unwrap();
    }

    /// Starts an agent that has no state yet, and waits until the process has its configuration.
    async fn agent(&self) -> DnsHandle {
        let config = Config {
            upstreams: vec![self.upstream],
            hosts: [("db.example.com".to_owned(), vec![[192, 0, 2, 7].into()])].into(),
            names_map: self.pin(),
            grace_seconds: self.grace_seconds,
            ..self.node.config()
        };
        let handle = DnsHandle::start(PROGRAM.into(), config);
        wait_for_process(&handle).await;
        handle
    }

    /// The same with a state. Each pattern's id is its position, from 1.
    async fn agent_with(&self, patterns: &[&str]) -> DnsHandle {
        let handle = self.agent().await;
        let mut names = whole();
        let external = DnsName {
            addresses: vec![],
            external_name: "api.example.com".to_owned(),
            ..name("outside", [0; 4])
        };
        let key = (0, "shop".to_owned(), "outside".to_owned());
        names.names.insert(key, Some(external));
        handle.update(names).unwrap();
        tell(&handle, patterns).await;
        self.node.wait_for(WEB, 1, ResponseCode::NoError).await;
        handle
    }

    fn ask(&self, client: Ipv4Addr, name: &str) -> Message {
        self.node.try_udp(client, &query(name), TIMEOUT).unwrap()
    }

    /// The ids of each entry's patterns with the ticks that are left, by VPC and address: `0 192.0.2.1`.
    fn slots(&self) -> BTreeMap<String, BTreeMap<u64, u32>> {
        let map = Map::HashMap(MapData::from_pin(self.pin()).unwrap());
        let map = HashMap::<_, EndpointKey, Patterns>::try_from(map).unwrap();
        let now = Duration::from(ClockId::CLOCK_MONOTONIC.now().unwrap());
        let now = ticks(now.as_nanos().try_into().unwrap());
        let entries = map.iter().map(Result::unwrap).map(|(key, value)| {
            let used = value.slots.iter().take_while(|slot| slot.until != 0);
            let left = used.map(|slot| (identity_of(slot.pattern), slot.until.saturating_sub(now)));
            (format!("{} {}", key.vpc, key.address), left.collect())
        });
        entries.collect()
    }

    /// Each entry as `VPC ADDRESS [IDS]`.
    fn open(&self) -> Vec<String> {
        let entries = self.slots().into_iter();
        entries
            .map(|(location, slots)| format!("{location} {:?}", slots.keys()))
            .collect()
    }
}

/// A pattern's last label stands for its namespace.
async fn tell(handle: &DnsHandle, patterns: &[&str]) {
    let mut told = NamePatterns::default();
    for (text, id) in patterns.iter().zip(1..) {
        let (_, owner) = text.rsplit_once('.').unwrap();
        told.ids.insert((*text).to_owned(), id);
        told.owners.insert(id, [owner.to_owned()].into());
    }
    handle.set_patterns(told).await;
    // On a busy machine, `set_patterns` may have stopped waiting.
    wait_for_process(handle).await;
}

async fn wait_for_process(handle: &DnsHandle) {
    let ask = async || handle.policy_names().await;
    let answered = deadline().until_seen("an answer", ask, Result::is_ok).await;
    answered.unwrap().unwrap();
}

/// Answers until the test's process ends. Each response for a name that begins with `many` has new addresses.
fn serve(socket: &UdpSocket) {
    let (mut buffer, mut next) = ([0; 512], 0x0a00_0000);
    while let Ok((size, client)) = socket.recv_from(&mut buffer) {
        let mut message = Message::from_vec(&buffer[..size]).unwrap();
        message.metadata.message_type = MessageType::Response;
        let asked = message.queries[0].clone();
        let own = asked.name().to_ascii().to_lowercase();
        let record =
            |name: &str, ttl, data| Record::from_rdata(Name::from_ascii(name).unwrap(), ttl, data);
        let address = |last| RData::A(Ipv4Addr::new(192, 0, 2, last).into());
        message.answers = match (own.as_str(), asked.query_type()) {
            (_, RecordType::AAAA) => {
                vec![record(
                    &own,
                    60,
                    RData::AAAA("2001:db8::1".parse().unwrap()),
                )]
            }
            ("www.example.com.", _) => {
                let target = CNAME(Name::from_ascii("cdn.example.net.").unwrap());
                vec![
                    record(&own, 600, RData::CNAME(target)),
                    record("cdn.example.net.", 600, address(2)),
                    record("stray.example.com.", 600, address(99)),
                ]
            }
            ("lasting.example.com.", _) => vec![record(&own, 1_000_000, address(3))],
            ("short.example.com.", _) => vec![record(&own, 1, address(4))],
            (many, _) if many.starts_with("many") => {
                next += MANY_COUNT;
                let addresses = (next - MANY_COUNT..next).map(Ipv4Addr::from_bits);
                addresses
                    .map(|one| record(many, 0, RData::A(one.into())))
                    .collect()
            }
            _ => vec![record(&own, 60, address(1))],
        };
        socket.send_to(&message.to_vec().unwrap(), client).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_open_when_the_response_arrives() {
    let Some(site) = Site::new() else { return };
    let patterns = ["api.example.com", "*.example.com", "cdn.example.net"];
    let handle = site.agent_with(&patterns).await;
    site.ask(POD, "example.com.");
    handle
        .view(&json!({"name": "www.example.com"}))
        .await
        .unwrap();
    assert_eq!(site.open(), [""; 0]);

    let mut expected = vec![];
    // The first response comes from the cache. Its alias and its stray record open nothing.
    for (name, opened) in [
        ("WWW.Example.COM.", "0 192.0.2.2 [2]"),
        ("lasting.example.com.", "0 192.0.2.3 [2]"),
        ("db.example.com.", "0 192.0.2.7 [2]"),
        ("outside.shop.svc.cluster.local.", "0 192.0.2.1 [1, 2]"),
    ] {
        let response = site.ask(POD, name);
        assert!(response.answers.iter().all(|record| record.ttl <= 3_600));
        expected.push(opened);
        expected.sort_unstable();
        assert_eq!(site.open(), expected, "{name}");
    }
    let mut six = query("api.example.com.");
    six.queries[0].set_query_type(RecordType::AAAA);
    site.node.exchange_tcp(&[six]);
    expected.push("0 2001:db8::1 [1, 2]");
    assert_eq!(site.open(), expected);
    // An hour and 30 s of grace are 3,381 ticks.
    assert!((3_350..=3_382).contains(&site.slots()["0 192.0.2.3"][&2]));

    handle.set_clients([(OTHER_POD.into(), 7)].into());
    wait_for_process(&handle).await;
    site.ask(OTHER_POD, "api.example.com.");
    expected.push("7 192.0.2.1 [1, 2]");
    assert_eq!(site.open(), expected);

    let view = handle.policy_names().await.unwrap();
    let first = &view[0];
    assert_eq!(
        json!([
            first["pattern"],
            first["name"],
            first["address"],
            first["clients"]
        ]),
        json!(["*.example.com", "api.example.com", "192.0.2.1", [POD]])
    );
    let last = view.as_array().unwrap().last().unwrap();
    assert_eq!(
        json!([last["pattern"], last["address"]]),
        json!(["cdn.example.net", null])
    );
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_pattern_covers_the_responses_that_clients_hold() {
    let Some(site) = Site::new() else { return };
    let handle = site.agent_with(&[]).await;
    site.ask(POD, "www.example.com.");
    site.ask(POD, "other.example.org.");
    assert_eq!(site.open(), [""; 0]);
    tell(&handle, &["www.example.com", "db.example.com"]).await;
    assert_eq!(site.open(), ["0 192.0.2.2 [1]"]);
    // The cache does not hold this response, but its lease has the name.
    site.ask(POD, "db.example.com.");
    tell(
        &handle,
        &["www.example.com", "db.example.com", "*.example.com"],
    )
    .await;
    assert_eq!(site.open(), ["0 192.0.2.2 [1, 3]", "0 192.0.2.7 [2, 3]"]);
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_pattern_gets_an_expired_response_as_expired() {
    let Some(mut site) = Site::new() else { return };
    site.grace_seconds = 0;
    let handle = site.agent_with(&["many.example.org"]).await;
    site.ask(POD, "short.example.com.");
    let asked = Instant::now();
    let deadline = Deadline::after(TIMEOUT);
    let has_expired = || asked.elapsed() > Duration::from_millis(2_100);
    deadline.until("the TTL and one tick", has_expired).unwrap();
    tell(&handle, &["many.example.org", "*.example.com"]).await;
    assert_eq!(site.slots()["0 192.0.2.4"], [(2, 0)].into());
    assert_eq!(
        handle.policy_names().await.unwrap()[0]["address"],
        json!(null)
    );
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_outlive_the_agent_the_process_and_the_map() {
    let Some(site) = Site::new() else { return };
    drop(site.agent_with(&["a.example.com", "b.example.com"]).await);
    site.ask(POD, "a.example.com.");
    assert_eq!(site.open(), ["0 192.0.2.1 [1]"]);

    let is_kept = || {
        let kept = std::fs::read(site.node.config().state).unwrap_or_default();
        kept.windows(9).any(|part| part == b"b.example")
    };
    let deadline = Deadline::after(TIMEOUT);
    deadline.until("the patterns on disk", is_kept).unwrap();
    kill(site.node.pid().unwrap(), Signal::SIGKILL).unwrap();
    let handle = site.agent().await;
    site.node
        .wait_for("b.example.com.", 1, ResponseCode::NoError)
        .await;
    assert_eq!(site.open(), ["0 192.0.2.1 [1, 2]"]);

    drop(handle);
    site.pin_new_map();
    let handle = site.agent().await;
    assert_eq!(site.open(), ["0 192.0.2.1 [1, 2]"]);
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flood_of_responses_displaces_only_the_flooders_addresses() {
    let Some(site) = Site::new() else { return };
    let handle = site
        .agent_with(&["many.example.com", "*.example.org"])
        .await;
    site.ask(POD, "many.example.com.");
    site.ask(POD, "many.example.com.");
    let before = site.open();
    assert_eq!(before.len(), 2 * MANY_COUNT as usize);
    assert_eq!(handle.shortage().await, None);
    for _ in 0..150 {
        site.ask(OTHER_POD, "many.example.org.");
    }
    let after = site.open();
    assert!(before.iter().all(|entry| after.contains(entry)));
    assert!(after.len() <= before.len() + 8_192, "{}", after.len());
    let shortage = handle.shortage().await.unwrap();
    assert!(
        shortage.starts_with("the client 127.0.0.9 has used up"),
        "{shortage}"
    );
    assert_eq!(handle.shortage().await, None);
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn address_with_too_many_names_keeps_the_first_and_reports() {
    let Some(site) = Site::new() else { return };
    let names = Vec::from_iter((0..=SLOTS).map(|number| format!("n{number}.example.com")));
    let handle = site
        .agent_with(&Vec::from_iter(names.iter().map(String::as_str)))
        .await;
    for name in &names {
        assert_eq!(site.ask(POD, &format!("{name}.")).answers.len(), 1);
    }
    assert!(
        site.slots()["0 192.0.2.1"]
            .keys()
            .copied()
            .eq(1..=SLOTS as u64)
    );
    let shortage = handle.shortage().await.unwrap();
    let expected = format!("192.0.2.1 of n{SLOTS}.example.com are denied: the address already");
    assert!(shortage.contains(&expected), "{shortage}");
    let line = "fairlead_dns_policy_addresses_lost_total{reason=\"refused\"} 1\n";
    assert!(handle.metrics().await.contains(line));
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn name_with_many_patterns_opens_fewer_addresses() {
    let Some(site) = Site::new() else { return };
    let nested = Vec::from_iter((0..40).map(|depth| format!("*.{}org", "a.".repeat(depth))));
    let handle = site
        .agent_with(&Vec::from_iter(nested.iter().map(String::as_str)))
        .await;
    site.ask(POD, &format!("many.{}org.", "a.".repeat(39)));
    assert_eq!(site.open().len(), 51);
    let shortage = handle.shortage().await.unwrap();
    assert!(shortage.contains("40 patterns match"), "{shortage}");
    site.ask(POD, "many.a.org.");
    assert_eq!(site.open().len(), 51 + MANY_COUNT as usize);
    site.node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_with_all_slots_yields_half_to_another() {
    let Some(site) = Site::new() else { return };
    let of = |owner: &str| Vec::from_iter((0..SLOTS).map(|at| format!("n{at}.example.{owner}")));
    let (first, second) = (of("com"), of("org"));
    let all = Vec::from_iter(first.iter().chain(&second).map(String::as_str));
    let handle = site.agent_with(&all).await;
    let ask = |client: Ipv4Addr, names: &[String]| {
        for name in names {
            site.ask(client, &format!("{name}."));
        }
        Vec::from_iter(site.slots()["0 192.0.2.1"].keys().copied())
    };
    assert_eq!(ask(POD, &first), Vec::from_iter(1..=16_u64));
    assert_eq!(ask(OTHER_POD, &second[..1])[14..], [15, 17]);
    let shortage = handle.shortage().await.unwrap();
    let expected = "the pattern n15.example.com has lost 192.0.2.1 to n0.example.org";
    assert!(shortage.starts_with(expected), "{shortage}");
    let halves = Vec::from_iter((1..=8_u64).chain(17..=24));
    assert_eq!(ask(OTHER_POD, &second), halves);
    assert_eq!(ask(POD, &first), halves);
    let view = handle.policy_names().await.unwrap();
    let rows = view.as_array().unwrap().iter();
    assert_eq!(rows.filter(|row| !row["address"].is_null()).count(), SLOTS);
    site.node.end(handle).await;
}
