//! The process on real sockets: what it answers, what its end and the agent's end change.

mod egress;

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket},
    path::Path,
    time::Duration,
};

use fairlead_dns::{Changes, Config, DnsHandle, Listen};
use fairlead_proto_node::{
    ClusterDns, DataplaneState, Delta, DnsEndpoint, DnsEndpoints, DnsKey, DnsName, Parameters,
};
use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use testbed::Deadline;

const PROGRAM: &str = env!("CARGO_BIN_EXE_fairlead-dns-process");
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a query waits if the process may not listen yet.
const ATTEMPT: Duration = Duration::from_millis(500);

fn deadline() -> Deadline {
    Deadline::after(TIMEOUT).every_ms(20)
}

struct Node {
    folder: tempfile::TempDir,
    address: SocketAddr,
}

impl Node {
    fn new() -> Self {
        // The process binds the port later, and for TCP too. At 127.0.0.1 another test's connection
        // might hold it, so each test process has its own address. Process ids have 22 bits.
        let own = Ipv4Addr::from_bits(0x7f40_0000 | std::process::id());
        let socket = UdpSocket::bind((own, 0)).unwrap();
        Self {
            folder: tempfile::tempdir().unwrap(),
            address: socket.local_addr().unwrap(),
        }
    }

    fn config(&self) -> Config {
        Config {
            socket: self.folder.path().join("dns.sock"),
            state: self.folder.path().join("dns.bin"),
            listen: vec![Listen {
                vpc: 0,
                address: self.address,
            }],
            node: vec![],
            upstreams: vec![],
            resolv_conf: self.folder.path().join("resolv.conf"),
            stub_domains: [].into(),
            hosts: [].into(),
            names_map: self.folder.path().join("pins/policy_names"),
            grace_seconds: 30,
        }
    }

    fn handle(&self) -> DnsHandle {
        DnsHandle::start(PROGRAM.into(), self.config())
    }

    fn pid(&self) -> Option<Pid> {
        let socket = std::os::unix::net::UnixStream::connect(self.config().socket).ok()?;
        let peer =
            nix::sys::socket::getsockopt(&socket, nix::sys::socket::sockopt::PeerCredentials);
        Some(Pid::from_raw(peer.ok()?.pid()))
    }

    /// Asks a process that is known to listen.
    fn exchange_udp(&self, message: &Message) -> Message {
        let response = self.try_udp(Ipv4Addr::LOCALHOST, message, TIMEOUT);
        response.expect("an answer")
    }

    fn try_udp(&self, client: Ipv4Addr, message: &Message, wait: Duration) -> Option<Message> {
        let socket = UdpSocket::bind((client, 0)).unwrap();
        socket.set_read_timeout(Some(wait)).unwrap();
        socket
            .send_to(&message.to_vec().unwrap(), self.address)
            .unwrap();
        let mut buffer = [0; 4_096];
        let size = socket.recv(&mut buffer).ok()?;
        Message::from_vec(&buffer[..size]).ok()
    }

    fn exchange_tcp(&self, messages: &[Message]) -> Vec<Message> {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        for message in messages {
            let bytes = message.to_vec().unwrap();
            stream
                .write_all(&u16::try_from(bytes.len()).unwrap().to_be_bytes())
                .unwrap();
            stream.write_all(&bytes).unwrap();
        }
        let read = |_: &Message| {
            let mut size = [0; 2];
            stream.read_exact(&mut size).unwrap();
            let mut bytes = vec![0; usize::from(u16::from_be_bytes(size))];
            stream.read_exact(&mut bytes).unwrap();
            Message::from_vec(&bytes).unwrap()
        };
        messages.iter().map(read).collect()
    }

    /// Lets go of the process and ends it.
    async fn end(&self, handle: DnsHandle) {
        drop(handle);
        DnsHandle::stop(&self.config().socket).await.unwrap();
        // Its way in may be closed a moment after the connection.
        let has_ended = async || self.pid().is_none();
        deadline().until_async("its end", has_ended).await.unwrap();
    }

    /// Asks until the response has so many addresses, or none and `code`.
    async fn wait_for(&self, name: &str, count: usize, code: ResponseCode) -> Message {
        let ask = async || self.try_udp(Ipv4Addr::LOCALHOST, &query(name), ATTEMPT);
        let fits =
            |response: &Message| (response.answers.len(), response.response_code) == (count, code);
        let deadline = deadline();
        let response =
            deadline.until_seen(name, ask, |response| response.as_ref().is_some_and(fits));
        response.await.unwrap().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(pid) = self.pid() {
            // Gone already is as well.
            let _ = kill(pid, Signal::SIGKILL);
        }
    }
}

fn query(name: &str) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message
}

fn name(name: &str, address: [u8; 4]) -> DnsName {
    DnsName {
        namespace: "shop".to_owned(),
        name: name.to_owned(),
        addresses: vec![address.to_vec().into()],
        ..DnsName::default()
    }
}

fn many(count: u32) -> DnsName {
    let endpoint = |last: u32| DnsEndpoint {
        address: (0x0af4_0000 + last).to_be_bytes().to_vec().into(),
        hostname: String::new(),
    };
    DnsName {
        addresses: vec![],
        endpoints: vec![DnsEndpoints {
            endpoints: (1..=count).map(endpoint).collect(),
            ports: vec![],
        }],
        ..name("many", [0; 4])
    }
}

fn whole() -> Changes {
    Changes::whole(&mut DataplaneState {
        parameters: Some(Parameters {
            cluster_cidrs: vec!["127.0.0.0/8".to_owned()],
            dns: Some(ClusterDns {
                domain: "cluster.local".to_owned(),
                addresses: vec![vec![10, 96, 0, 10].into()],
                service_cidrs: vec!["10.96.0.0/12".to_owned()],
            }),
            ..Parameters::default()
        }),
        dns_names: vec![name("web", [10, 96, 0, 7]), many(300)],
        ..DataplaneState::default()
    })
}

async fn wait_until_kept(path: &Path) {
    let (what, exists) = (path.display().to_string(), async || path.exists());
    deadline().until_async(&what, exists).await.unwrap();
}

const WEB: &str = "web.shop.svc.cluster.local.";
const API: &str = "api.shop.svc.cluster.local.";
const MANY: &str = "many.shop.svc.cluster.local.";

#[tokio::test(flavor = "multi_thread")]
async fn names_that_come_and_go_are_answered_for() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    let response = node.wait_for(WEB, 1, ResponseCode::NoError).await;
    assert!(response.authoritative && response.recursion_available);
    let mut delta = Delta {
        dns_names: vec![name("api", [10, 96, 0, 8])],
        removed_dns_names: vec![DnsKey {
            vpc: 0,
            namespace: "shop".to_owned(),
            name: "web".to_owned(),
        }],
        ..Delta::default()
    };
    handle.update(Changes::take_from(&mut delta)).unwrap();
    node.wait_for(API, 1, ResponseCode::NoError).await;
    node.wait_for(WEB, 0, ResponseCode::NXDomain).await;
    let mut spoiled = Delta {
        dns_names: vec![name("No", [10, 96, 0, 8])],
        ..Delta::default()
    };
    let error = handle.update(Changes::take_from(&mut spoiled)).unwrap_err();
    assert_eq!(error.field, "dns_names[shop/No].name");
    let cluster = handle.cluster().unwrap();
    assert_eq!(cluster.addresses, [IpAddr::from([10, 96, 0, 10])]);
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_of_another_vpc_is_told_the_names_there() {
    let node = Node::new();
    let handle = node.handle();
    let tenant = Ipv4Addr::new(127, 0, 0, 9);
    let other = DnsName {
        vpc: 7,
        ..name("web", [10, 96, 0, 77])
    };
    let known = async |clients: &[Ipv4Addr], expected: [u8; 4]| {
        let clients = clients.iter().map(|client| (IpAddr::from(*client), 7));
        handle.set_clients(clients.collect());
        let expected = format!("{WEB} 5 IN A {}", Ipv4Addr::from(expected));
        let ask = async || {
            let response = node.try_udp(tenant, &query(WEB), ATTEMPT)?;
            response.answers.first().map(ToString::to_string)
        };
        let is_expected = |first: &Option<String>| first.as_ref() == Some(&expected);
        let answered = deadline().until_seen(&expected, ask, is_expected).await;
        answered.unwrap();
    };
    handle.set_clients([(tenant.into(), 7)].into());
    // All names are told anew with each session of the agent; who is where is not.
    let mut names = whole();
    names
        .names
        .insert((7, "shop".to_owned(), "web".to_owned()), Some(other));
    handle.update(names).unwrap();
    known(&[tenant], [10, 96, 0, 77]).await;
    kill(node.pid().unwrap(), Signal::SIGKILL).unwrap();
    known(&[tenant], [10, 96, 0, 77]).await;
    let own = node.wait_for(WEB, 1, ResponseCode::NoError).await;
    assert!(own.answers[0].to_string().ends_with("10.96.0.7"));
    known(&[], [10, 96, 0, 7]).await;
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn response_too_large_for_a_datagram_is_whole_over_tcp() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    let mut large = query(MANY);
    large.edns = Some(Edns::new());
    let cut = node.exchange_udp(&large);
    assert!(cut.truncation && cut.edns.is_some());
    let responses = node.exchange_tcp(&[large, query(WEB)]);
    let counts: Vec<_> = responses
        .iter()
        .map(|response| response.answers.len())
        .collect();
    assert_eq!(counts, [300, 1]);
    let view = handle.view(&json!({})).await.unwrap();
    assert_eq!(view["counters"]["truncated"], 1);
    assert_eq!(view["counters"]["queries_tcp"], 2);
    assert_eq!(
        view["zones"],
        json!([{"vpc": 0, "namespaces": 0, "services": 2}])
    );
    let view = handle.view(&json!({"name": WEB})).await.unwrap();
    assert_eq!(view["answers"], json!([format!("{WEB} 5 IN A 10.96.0.7")]));
    let error = handle
        .view(&json!({"name": WEB, "type": "NONE7"}))
        .await
        .unwrap_err();
    assert!(error.contains("no type of records"), "{error}");
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_outlive_the_agent() {
    let node = Node::new();
    let first = node.handle();
    first.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    // The node has no upstream server.
    node.exchange_tcp(&[query(API), query("example.org.")]);
    drop(first);
    let second = node.handle();
    let scrape = async || second.metrics().await;
    let is_up = |page: &String| page.contains("\nfairlead_dns_up 1\n");
    let page = deadline().until_seen("the process", scrape, is_up).await;
    let page = page.unwrap();
    for line in [
        r#"fairlead_dns_queries_total{protocol="tcp"} 2"#,
        r#"fairlead_dns_responses_total{type="A",rcode="NXDOMAIN"} 1"#,
        "fairlead_dns_forward_duration_seconds_count 1",
    ] {
        assert!(page.lines().any(|one| one == line), "{line}: {page}");
    }
    node.end(second).await;
}

#[tokio::test(start_paused = true)]
async fn scrape_does_not_wait_for_a_process_that_cannot_start() {
    let node = Node::new();
    let program = node.folder.path().join("absent");
    let handle = DnsHandle::start(program.into(), node.config());
    assert!(handle.metrics().await.ends_with("\nfairlead_dns_up 0\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_responses_have_all_addresses_in_turn() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    let mut told = BTreeSet::new();
    let ask = async || {
        let cut = node.exchange_udp(&query(MANY));
        // 512 bytes: the header, the question and 16 for each.
        assert!(cut.truncation && cut.answers.len() == 29, "{cut:?}");
        told.extend(cut.answers.iter().map(ToString::to_string));
        told.len()
    };
    let deadline = deadline().every_ms(0);
    let all = deadline.until_seen("all addresses", ask, |told| *told >= 300);
    all.await.unwrap();
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_process_is_started_again_and_knows_its_names() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    let before = node.pid().unwrap();
    kill(before, Signal::SIGKILL).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    assert_ne!(node.pid(), Some(before));
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_outlives_its_agent_and_is_adopted_by_the_next() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    wait_until_kept(&node.config().state).await;
    let pid = node.pid();
    drop(handle);
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    let next = node.handle();
    // What it has not been told yet it has found.
    assert_eq!(next.cluster().unwrap().domain, "cluster.local");
    let responds = async || next.view(&json!({})).await.is_ok();
    deadline().until_async("a view", responds).await.unwrap();
    assert_eq!(node.pid(), pid);
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    node.end(next).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_of_another_program_is_replaced_by_one_of_this() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    wait_until_kept(&node.config().state).await;
    let former = node.pid().unwrap();
    drop(handle);
    let upgraded = node.folder.path().join("upgraded");
    std::fs::copy(env!("CARGO_BIN_EXE_fairlead-dns-process"), &upgraded).unwrap();
    let handle = DnsHandle::start(upgraded.into(), node.config());
    // Somebody always answers, and at last it is the new one alone.
    let has_ended = async || {
        let has_ended = kill(former, None).is_err();
        node.wait_for(WEB, 1, ResponseCode::NoError).await;
        has_ended
    };
    let deadline = deadline().every_ms(0);
    let ended = deadline.until_async("the former's end", has_ended);
    ended.await.unwrap();
    assert_ne!(node.pid(), Some(former));
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_answered_at_the_nodes_new_address() {
    let mut node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    wait_until_kept(&node.config().state).await;
    drop(handle);
    let new = Ipv4Addr::from_bits(0x7f80_0000 | std::process::id());
    node.address.set_ip(new.into());
    let handle = node.handle();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_that_starts_alone_answers_from_what_was_kept() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    wait_until_kept(&node.config().state).await;
    drop(handle);
    kill(node.pid().unwrap(), Signal::SIGKILL).unwrap();
    let next = node.handle();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    node.end(next).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_process_takes_the_new_agents_hosts() {
    let node = Node::new();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    node.wait_for("db.example.", 0, ResponseCode::ServFail)
        .await;
    let pid = node.pid();
    drop(handle);
    let config = Config {
        hosts: [("db.example".to_owned(), vec![[192, 0, 2, 7].into()])].into(),
        ..node.config()
    };
    let handle = DnsHandle::start(PROGRAM.into(), config);
    node.wait_for("db.example.", 1, ResponseCode::NoError).await;
    assert_eq!(node.pid(), pid);
    node.end(handle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_answers_without_root_and_shares_its_port_with_roots() {
    use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrStorage, sockopt};
    if testbed::skip_without_root() {
        return;
    }
    let node = Node::new();
    // A predecessor's socket, which it has made as root.
    let flags = SockFlag::SOCK_CLOEXEC;
    let former = socket::socket(AddressFamily::Inet, SockType::Stream, flags, None).unwrap();
    socket::setsockopt(&former, sockopt::ReusePort, &true).unwrap();
    let number = std::os::fd::AsRawFd::as_raw_fd(&former);
    socket::bind(number, &SockaddrStorage::from(node.address)).unwrap();
    socket::listen(&former, socket::Backlog::MAXCONN).unwrap();
    let handle = node.handle();
    handle.update(whole()).unwrap();
    node.wait_for(WEB, 1, ResponseCode::NoError).await;
    let process = testbed::ProcessId::of(node.pid().unwrap().as_raw()).unwrap();
    let expected = "user 65520, files 65520, capabilities 0x0";
    assert_eq!(process.rights().unwrap(), expected);
    node.end(handle).await;
}
