//! An agent of another schema version takes over a node under traffic.

mod flow_growth;
mod history;
mod sizes;

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Instant;

use aya::maps::{Map, MapData};
use fairlead_dataplane_common::flow_table::Home;
use fairlead_dataplane_common::flow_table::spill::Spill;
use fairlead_dataplane_common::{FlowEntry, FlowKey, Tail, TrackEntry};
use fairlead_plan::entries::range_of;
use fairlead_proto_node::{BackendState, Protocol};

use super::flows::count_packets;
use super::*;
use crate::hooks::links::{self, Attachment, Hook, Links};
use crate::kernel::sys;

const OLD: u32 = maps::SCHEMA_VERSION;
const NEW: u32 = OLD + 1;

type Attachments = BTreeMap<String, Attachment>;

/// The maximum number of datagrams in flight.
const IN_FLIGHT: usize = 16;

/// The VIP in front of the pod.
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 18, 100, 1));

/// The timeout for a reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The number of replies that proves that a version is serving.
const ENOUGH: usize = 500;

/// A TCP service and a UDP service, both backed by the one pod. The UDP flows are tracked.
fn one_pod() -> DataplaneState {
    let mut state = state();
    // In these tests the peer is a client, not a node.
    state.nodes.truncate(1);
    state.routes.truncate(1);
    let over_tcp = &mut state.services[0];
    over_tcp.backends.truncate(1);
    let mut over_udp = over_tcp.clone();
    over_udp.id = 2;
    over_udp.name = "echo".to_owned();
    over_udp.protocol = Protocol::Udp.into();
    over_udp.tracking = "always".to_owned();
    over_udp.backends[0].id = 21;
    state.services[1] = over_udp;
    state
}

/// A node whose pod answers a client across the wire.
struct Served {
    fixture: Fixture,
    /// The number of UDP replies so far.
    replies: AtomicUsize,
}

impl Served {
    /// Sets the node up with an agent of version [`OLD`], which attaches by `tc` and then exits.
    fn new(tc: Tc) -> Option<Self> {
        Self::by(OLD, Capacities::SMALL, tc)
    }

    /// The same with an agent of `version` that creates maps of these `capacities`.
    fn by(version: u32, capacities: Capacities, tc: Tc) -> Option<Self> {
        let mut fixture = Fixture::new()?;
        fixture.config.tc = tc;
        let usual = std::mem::replace(&mut fixture.config.capacities, capacities);
        let peer = &fixture.peer;
        peer.ip("route add 198.18.100.0/24 via 198.18.0.101")
            .unwrap();
        peer.take_xdp_frames("eth0").unwrap();
        let netns = fixture.pod_netns();
        life(&fixture, version, async |dataplane| {
            let ranges = vec!["10.244.1.0/24".parse().unwrap()];
            dataplane.set_pod_cidrs(ranges).await.unwrap();
            dataplane.attach_pod("uid-a", &netns).await.unwrap();
            let applied = dataplane.apply(whole(&one_pod()), Generation(5)).await;
            applied.unwrap();
        });
        fixture.config.capacities = usual;
        reply(&NetNsHandle::open(&netns).unwrap());
        Some(Self {
            fixture,
            replies: AtomicUsize::new(0),
        })
    }

    /// Runs `work` under client traffic. Asserts that every datagram gets a reply, that an existing
    /// connection survives, and that new connections succeed.
    fn under_traffic(&self, work: impl FnOnce()) {
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _ending = Ending(&is_over);
            let kept = self.connect();
            let datagrams = scope.spawn(|| self.exchange_datagrams(&is_over));
            let kept = scope.spawn(|| self.exchange_lines(kept, &is_over));
            let new = scope.spawn(|| self.connect_anew(&is_over));
            work();
            is_over.store(true, Ordering::Relaxed);
            let lost = datagrams.join().unwrap();
            assert!(lost.is_empty(), "lost: {lost:?}");
            kept.join().unwrap();
            new.join().unwrap();
        });
    }

    fn connect(&self) -> BufReader<TcpStream> {
        let connected = self.fixture.peer.run(|| {
            let begun = Instant::now();
            let stream = TcpStream::connect_timeout(&(VIP, 80).into(), TIMEOUT).unwrap();
            // TCP retransmits a lost SYN after 1 s, but a busy machine can also take that long.
            if begun.elapsed() >= Duration::from_secs(1) {
                assert_eq!(retransmitted_syns(), 0, "a SYN was lost");
            }
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            BufReader::new(stream)
        });
        connected.unwrap()
    }

    /// Sends requests on one connection until `is_over` is set.
    fn exchange_lines(&self, mut stream: BufReader<TcpStream>, is_over: &AtomicBool) {
        let mut line = String::new();
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            writeln!(stream.get_mut(), "{number}").unwrap();
            line.clear();
            stream.read_line(&mut line).unwrap();
            assert_eq!(line, format!("{number}\n"));
        }
    }

    /// Opens one connection after another, with one request on each.
    fn connect_anew(&self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let mut stream = self.connect();
            writeln!(stream.get_mut(), "once").unwrap();
            let mut line = String::new();
            stream.read_line(&mut line).unwrap();
            assert_eq!(line, "once\n");
        }
    }

    /// Sends numbered datagrams, and returns the numbers that got no reply.
    fn exchange_datagrams(&self, is_over: &AtomicBool) -> BTreeSet<u64> {
        let bound = self.fixture.peer.run(|| UdpSocket::bind("0.0.0.0:0"));
        let socket = bound.unwrap().unwrap();
        socket.connect((VIP, 80)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut in_flight = BTreeSet::new();
        let mut numbers = 0_u64..;
        loop {
            while in_flight.len() < IN_FLIGHT && !is_over.load(Ordering::Relaxed) {
                let number = numbers.next().unwrap();
                socket.send(&number.to_be_bytes()).unwrap();
                in_flight.insert(number);
            }
            let mut number = [0; 8];
            if in_flight.is_empty() || socket.recv(&mut number).is_err() {
                return in_flight;
            }
            in_flight.remove(&u64::from_be_bytes(number));
            self.replies.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for more than [`ENOUGH`] further replies.
    async fn is_served(&self) {
        let before = self.replies.load(Ordering::Relaxed);
        until("requests are answered", async || {
            self.replies.load(Ordering::Relaxed) > before + ENOUGH
        })
        .await;
    }

    /// Runs an agent of `version` that takes over from version `serving`.
    fn succeed(&self, version: u32, serving: u32, generation: u64) {
        let before = self.attachments(serving);
        life(&self.fixture, version, async |dataplane| {
            assert_eq!(dataplane.state().loaded.served_by(), Some(serving));
            assert_eq!(
                dataplane.view("status", &json!({})).unwrap()["servedByVersion"],
                serving
            );
            assert_eq!(dataplane.state().loaded.attachments().unwrap(), before);
            self.is_served().await;
            let applied = dataplane
                .apply(whole(&one_pod()), Generation(generation))
                .await;
            applied.unwrap();
            self.is_succeeded(&dataplane, &before);
            dataplane.settle().await.unwrap();
            self.is_served().await;
        });
        assert_eq!(self.versions(), [version]);
    }

    /// Asserts that every link in `before` still exists and runs a new program, and that the uplink
    /// has no duplicate programs.
    fn is_succeeded(&self, dataplane: &Dataplane, before: &Attachments) {
        let loaded = &dataplane.state().loaded;
        assert_eq!(loaded.served_by(), None);
        let after = loaded.attachments().unwrap();
        assert!(before.keys().eq(after.keys()), "{before:?} {after:?}");
        let old: BTreeSet<u32> = before.values().map(|hook| hook.program).collect();
        for (hook, is) in &after {
            assert_eq!(is.link, before[hook].link, "{hook} was detached");
            assert!(!old.contains(&is.program), "{hook} has its old program");
        }
        self.has_one_program_at_each_hook();
    }

    /// Asserts that each TC hook of the uplink has one program, counting links and filters. Call it
    /// in the node's namespace.
    fn has_one_program_at_each_hook(&self) {
        let ifindex = links::interface_index("eth0").unwrap();
        for hook in [Hook::Ingress { ifindex }, Hook::Egress { ifindex }] {
            let attached = links::programs_at(&hook).unwrap();
            assert_eq!(attached.len(), 1, "one program of ours at {hook:?}");
        }
    }

    fn folder(&self, version: u32) -> PathBuf {
        self.fixture.config.bpffs.join(format!("v{version}"))
    }

    fn attachments(&self, version: u32) -> Attachments {
        let links = Links::new(self.folder(version).join("links"), self.fixture.config.tc);
        let attachments = self.fixture.host.run(|| links.attachments().unwrap());
        attachments.unwrap()
    }

    /// The number of arrays of tails that are pinned for `version`.
    fn arrays_of_tails(&self, version: u32) -> usize {
        let pins = fs::read_dir(self.folder(version).join("programs")).unwrap();
        let names = pins.map(|pin| pin.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with(Tail::MAP)).count()
    }

    /// The versions that have something pinned.
    fn versions(&self) -> Vec<u32> {
        [OLD, NEW]
            .into_iter()
            .filter(|version| self.folder(*version).exists())
            .collect()
    }

    /// Runs an agent of version [`NEW`] that exits midway through taking over from [`OLD`], with
    /// only some links moved to its folder.
    fn end_half_way(&self) {
        let [first, .., last] = &self.links_as_listed()[..] else {
            panic!("a node has links");
        };
        life(&self.fixture, NEW, async |dataplane| {
            let in_the_way = self.folder(NEW).join("links").join(last);
            fs::create_dir(&in_the_way).unwrap();
            let applied = dataplane.apply(whole(&one_pod()), Generation(6)).await;
            assert!(matches!(applied, Err(Error::Programs(_))), "{applied:?}");
            fs::remove_dir(&in_the_way).unwrap();
        });
        assert!(self.attachments(NEW).contains_key(first));
        assert!(self.attachments(OLD).contains_key(last));
    }

    /// The names of the old version's links, in the order in which a takeover moves them.
    fn links_as_listed(&self) -> Vec<String> {
        fs::read_dir(self.folder(OLD).join("links"))
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }
}

/// The number of SYNs that TCP has retransmitted in the calling thread's network namespace.
fn retransmitted_syns() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/net/netstat").unwrap();
    let mut lines = text.lines().filter(|line| line.starts_with("TcpExt:"));
    let (names, counts) = (lines.next().unwrap(), lines.next().unwrap());
    let mut counters = names.split(' ').zip(counts.split(' '));
    let (_, count) = counters.find(|(name, _)| *name == "TCPSynRetrans").unwrap();
    count.parse().unwrap()
}

/// Sets the flag when dropped, even if the test panics.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Does `work` as an agent of `version`.
fn life<T: Send>(
    fixture: &Fixture,
    version: u32,
    work: impl AsyncFnOnce(Dataplane) -> T + Send,
) -> T {
    fixture.agent(async |config| {
        let location = Location {
            version,
            ..config.location()
        };
        work(Dataplane::open_at(config, location).await.unwrap()).await
    })
}

/// Echoes TCP and UDP in a pod until the test ends.
fn reply(pod: &NetNsHandle) {
    let (listener, socket) = pod
        .run(|| {
            let any = "0.0.0.0:8080";
            (
                TcpListener::bind(any).unwrap(),
                UdpSocket::bind(any).unwrap(),
            )
        })
        .unwrap();
    thread::spawn(move || {
        let mut datagram = [0; 64];
        while let Ok((length, client)) = socket.recv_from(&mut datagram) {
            let _ = socket.send_to(&datagram[..length], client);
        }
    });
    thread::spawn(move || {
        while let Ok((stream, _)) = listener.accept() {
            thread::spawn(move || {
                // The client may have disconnected.
                let _ = std::io::copy(&mut &stream, &mut &stream);
            });
        }
    });
}

#[test]
fn node_goes_over_to_a_newer_version_and_back_without_a_packet_lost() {
    for tc in [Tc::Links, Tc::Filters] {
        let Some(served) = Served::new(tc) else {
            return;
        };
        served.under_traffic(|| {
            served.succeed(NEW, OLD, 6);
            served.succeed(OLD, NEW, 6);
        });
    }
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn filters_take_the_place_of_links_and_links_of_filters() {
    let Some(mut served) = Served::new(Tc::Links) else {
        return;
    };
    for tc in [Tc::Filters, Tc::Links] {
        served.fixture.config.tc = tc;
        life(&served.fixture, OLD, async |dataplane| {
            served.has_one_program_at_each_hook();
            let mut attached = dataplane.state().loaded.attachments().unwrap();
            attached.retain(|name, _| !name.starts_with("sock_") && !name.starts_with("xdp-"));
            assert_eq!(
                attached.len(),
                4,
                "the uplink's and the pod's: {attached:?}"
            );
            for attachment in attached.values() {
                assert_eq!(attachment.link.is_some(), tc == Tc::Links, "{attached:?}");
            }
        });
        let mut stream = served.connect();
        writeln!(stream.get_mut(), "once").unwrap();
        let mut line = String::new();
        stream.read_line(&mut line).unwrap();
        assert_eq!(line, "once\n");
    }
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn agent_that_is_told_nothing_leaves_the_node_to_the_version_before() {
    let Some(served) = Served::new(Tc::of_kernel()) else {
        return;
    };
    let before = served.attachments(OLD);
    served.under_traffic(|| {
        for _ in 0..2 {
            life(&served.fixture, NEW, async |dataplane| {
                assert_eq!(dataplane.generation(), Generation(5), "what is in force");
                served.is_served().await;
            });
            assert_eq!(served.attachments(OLD), before);
        }
        life(&served.fixture, OLD, async |dataplane| {
            served.is_succeeded(&dataplane, &before);
            served.is_served().await;
        });
        assert_eq!(served.versions(), [OLD]);
    });
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn takeover_cut_short_is_finished_by_the_next_agent_of_either_version() {
    for next in [NEW, OLD] {
        let Some(served) = Served::new(Tc::of_kernel()) else {
            return;
        };
        let before = served.attachments(OLD);
        served.under_traffic(|| {
            served.end_half_way();
            life(&served.fixture, next, async |dataplane| {
                served.is_succeeded(&dataplane, &before);
                served.is_served().await;
                let applied = dataplane.apply(whole(&one_pod()), Generation(7)).await;
                applied.unwrap();
                served.is_served().await;
            });
            assert_eq!(served.versions(), [next]);
        });
    }
}

/// The tracked datagrams need a tail call, and the kernel empties an array of tails that lost its pin.
#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn programs_whose_links_have_moved_keep_their_tails() {
    let Some(served) = Served::new(Tc::of_kernel()) else {
        return;
    };
    served.under_traffic(|| {
        served.fixture.agent(async |config| {
            // The takeover opens the cgroup after it has moved the links, and before it replaces a
            // program.
            let location = Location {
                version: NEW,
                cgroup: served.folder(NEW).join("absent"),
                ..config.location()
            };
            let mut loaded = Loaded::open(&location).unwrap();
            loaded.take_over().unwrap_err();
        });
        assert_eq!(served.attachments(OLD), Attachments::new());
        // This agent discards the pins of its own version, whose programs still serve.
        served.succeed(OLD, NEW, 6);
    });
    assert_eq!(served.arrays_of_tails(OLD), 1);
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn restarted_agent_replaces_the_tails_without_a_packet_lost() {
    let Some(served) = Served::new(Tc::of_kernel()) else {
        return;
    };
    served.under_traffic(|| {
        life(&served.fixture, OLD, async |_| served.is_served().await);
    });
    assert_eq!(served.arrays_of_tails(OLD), 1);
}

#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn maps_of_another_layout_begin_empty_and_backends_keep_their_slots() {
    /// The key of a flow entry.
    const KEY: u64 = 7;
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let flow = FlowKey {
        protocol: 17,
        ..FlowKey::default()
    };
    let second_only = || {
        let mut state = state();
        state.services.remove(0);
        whole(&state)
    };
    let slot = life(&fixture, OLD, async |dataplane| {
        // The periodic sweep would remove the entries, which have never seen a packet.
        dataplane.sweep.abort();
        let applied = dataplane.apply(whole(&state()), Generation(5)).await;
        applied.unwrap();
        let applied = dataplane.apply(second_only(), Generation(6)).await;
        applied.unwrap();
        dataplane.settle().await.unwrap();
        let mut state = dataplane.state();
        let slot = state.observed.backend_ids[&21];
        let tracked = TrackEntry {
            backend: 21,
            backend_slot: slot,
            ..TrackEntry::default()
        };
        let tables = &mut state.loaded.tables;
        tables.flows.insert(KEY, tracked).unwrap();
        tables
            .replies
            .insert(&flow, &FlowEntry::default(), 0)
            .unwrap();
        slot
    });
    let folder = |version: u32| fixture.config.bpffs.join(format!("v{version}/maps"));
    let give_another_layout = |version: u32, name: &str, of: &str| {
        let other = sys::pinned(&folder(version).join(of)).unwrap().unwrap();
        fs::remove_file(folder(version).join(name)).unwrap();
        sys::pin(other.as_fd(), &folder(version).join(name)).unwrap();
    };
    let is_held = |dataplane: &Dataplane| {
        let tables = &dataplane.state().loaded.tables;
        let (tracked, answered) = (tables.flows.get(KEY).unwrap(), tables.replies.get(&flow, 0));
        (tracked.is_some(), answered.is_ok())
    };

    give_another_layout(OLD, maps::BACKENDS, maps::NODES);
    life(&fixture, NEW, async |dataplane| {
        dataplane.sweep.abort();
        assert_eq!(is_held(&dataplane), (true, true));
        let applied = dataplane.apply(second_only(), Generation(7)).await;
        applied.unwrap();
        let state = dataplane.state();
        assert_eq!(state.observed.backend_ids[&21], slot);
        let backend = state.loaded.tables.backends.get(slot).unwrap();
        assert_eq!(backend.address, Ipv4Addr::new(10, 244, 1, 2).into());
    });

    give_another_layout(NEW, maps::BACKEND_IDS, maps::AFFINITY);
    life(&fixture, OLD, async |dataplane| {
        assert_eq!(
            is_held(&dataplane),
            (false, true),
            "a slot is another backend's"
        );
        let applied = dataplane.apply(second_only(), Generation(8)).await;
        applied.unwrap();
        assert_eq!(dataplane.state().loaded.served_by(), None);
    });
}

/// The old programs still serve, and add entries, while the next version starts.
#[test]
#[ignore = "cargo xtask test --long takeovers"]
fn moving_tables_and_late_flows_are_taken_over() {
    const KEY: u64 = 7;
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let mut draining = state();
    draining.services[0].backends[0].state = BackendState::Draining.into();
    let tables_of = |dataplane: &Dataplane| {
        let state = dataplane.state();
        let (_, entry) = state
            .observed
            .service(fairlead_types::ServiceId(1))
            .unwrap();
        assert!(entry.base_length > 0, "slots are moving");
        state.loaded.tables.read_table(range_of(&entry)).unwrap()
    };
    let elements = life(&fixture, OLD, async |dataplane| {
        dataplane
            .apply(whole(&state()), Generation(5))
            .await
            .unwrap();
        count_packets(&mut dataplane.state(), 11, 1);
        dataplane
            .apply(whole(&draining), Generation(6))
            .await
            .unwrap();
        tables_of(&dataplane)
    });

    let pins = fixture.config.bpffs.join(format!("v{OLD}/maps"));
    // The next version then has marks of its own, which the old programs do not set.
    fs::remove_file(pins.join("flow_spills")).unwrap();
    let flows = Map::HashMap(MapData::from_pin(pins.join("flows")).unwrap());
    let mut flows = aya::maps::HashMap::try_from(flows).unwrap();

    life(&fixture, NEW, async |dataplane| {
        assert_eq!(dataplane.state().loaded.served_by(), Some(OLD));
        let late = TrackEntry {
            backend: 11,
            seen_jiffies: dataplane.jiffies.before(0),
            ..TrackEntry::default()
        };
        flows.insert(&KEY, &late, 0).unwrap();
        dataplane
            .apply(whole(&draining), Generation(7))
            .await
            .unwrap();
        assert_eq!(tables_of(&dataplane), elements);
        let loaded = &dataplane.state().loaded;
        assert_eq!(loaded.served_by(), None);
        assert_eq!(loaded.tables.flows.get(KEY).unwrap(), Some(late));
        let own = format!("v{NEW}/maps/flow_spills");
        let spills = Map::Array(MapData::from_pin(fixture.config.bpffs.join(own)).unwrap());
        let spills = aya::maps::Array::<_, u64>::try_from(spills).unwrap();
        let spill = Spill::of(Home::of(KEY, loaded.tables.flows.capacity()));
        let word = spills.get(&spill.index, 0).unwrap();
        assert!(spill.is_in(word), "programs look for the entry");
    });
}
