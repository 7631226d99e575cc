//! Two balancers that share their VIPs by VRRP and copy their flows to each other.

mod keepalived;
mod own_servers;
mod partner;
mod plain;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use testbed::by_suite;

use self::partner::Partner;
use crate::client::Conversation;
use crate::metrics::wait_for;
use crate::site::{Family, SERVERS, Site, TIMEOUT, skip};
use crate::tunnel::Tunnels;

const FIRST: u8 = 12;
const SECOND: u8 = 13;
/// The last part of the shared addresses.
const SHARED: u8 = 9;
const MASTER: &str = "this machine is the master";
const BACKUP: &str = "this machine is a backup";
const IN_FORCE: &str = "the file is in force";

/// The services. The first has no flow entries, and the last keeps each client with its server.
const SERVICES: [(u16, Family, &str); 6] = [
    (80, Family::V4, "forwarding: dr"),
    (81, Family::V6, "forwarding: dr, scheduler: rr"),
    (82, Family::V4, "forwarding: tun, scheduler: wlc"),
    (83, Family::V4, "forwarding: nat, scheduler: rr"),
    (84, Family::V6, "forwarding: nat"),
    (85, Family::V4, "forwarding: dr, affinity: 10m"),
];

/// Writes a balancer's file. A later file gives the first server nearly all new connections, and
/// adds it to the service with affinity.
fn write(partner: &Partner, is_later: bool) {
    let (priority, peer) = match partner.number {
        FIRST => (150, SECOND),
        _ => (100, FIRST),
    };
    let [vip, other_vip] = Family::BOTH.map(Family::vip);
    let [shared, other_shared] = Family::BOTH.map(|family| family.host(SHARED));
    let shared = format!("{shared}, \"{other_shared}\"");
    let mut text = format!(
        "failover:\n  routers: [{{id: 51, priority: {priority}, vips: [{vip}], unlisted: \
         [\"{other_vip}\", {shared}]}}]\n  sync: {{peers: [{}], key: {}}}\nservices:\n",
        Family::V4.host(peer),
        "cd".repeat(16),
    );
    for (port, family, settings) in SERVICES {
        let [first, second] = SERVERS.map(|server| family.host(server));
        let first = match (is_later, port) {
            (true, _) => format!("{{address: \"{first}\", weight: 100}}, "),
            (false, 85) => String::new(),
            (false, _) => format!("{{address: \"{first}\"}}, "),
        };
        text += &format!(
            "- {{name: s{port}, vips: [\"{}\"], ports: [{port}], {settings}, backends: \
             [{first}{{address: \"{second}\"}}]}}\n",
            family.vip()
        );
    }
    text += "metrics: 127.0.0.1:9646\n";
    partner.write(&format!(", shared_addresses: [{shared}]"), &text);
}

/// Starts both balancers. The first is the master, and the client knows it.
fn pair(site: &Site) -> [Partner; 2] {
    let mut pair = [FIRST, SECOND].map(|number| Partner::new(site, number));
    for (partner, state) in pair.iter_mut().zip([MASTER, BACKUP]) {
        write(partner, false);
        partner.start_agent();
        partner.wait_for_log(state, 1);
    }
    pair[0].wait_until("an answer", || site.connect().is_ok());
    pair
}

/// Opens `count` connections to each service.
fn open(site: &Site, count: usize) -> Vec<(SocketAddr, Conversation)> {
    let targets = SERVICES.map(|(port, family, _)| SocketAddr::new(family.vip(), port));
    let targets = targets.into_iter().flat_map(|to| vec![to; count]);
    let open = |to| {
        (
            to,
            Conversation::open(to).unwrap_or_else(|error| panic!("{to}: {error}")),
        )
    };
    site.client.run(|| targets.map(open).collect()).unwrap()
}

fn assert_all_live(connections: &mut [(SocketAddr, Conversation)], master: &Partner) {
    for (to, conversation) in connections {
        if let Err(error) = conversation.ask() {
            panic!("{to}: {error}; the log:\n{}", master.log());
        }
    }
}

#[test]
fn connections_of_every_mode_survive_takeovers() {
    if skip() {
        return;
    }
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).unwrap();
    let site = crate::site();
    let servers = site.servers.each_ref();
    let _tunnels = servers.map(|server| Tunnels::end_at(&server.host));
    let _serving = servers.map(|server| server.serve(&SERVICES.map(|(port, ..)| port)));
    let [mut first, mut second] = pair(&site);
    let (count, vip) = (by_suite(30, 1_000), Family::V4.vip());
    let mut connections = open(&site, count);
    for partner in [&first, &second] {
        write(partner, true);
        partner.wait_for_log(IN_FORCE, 2);
    }
    let tracked = |partner: &Partner| partner.view("flows?limit=10000").as_array().unwrap().len();
    let expected = tracked(&first);
    assert!(expected >= 4 * count, "{expected}");
    second.wait_until("the copies", || tracked(&second) >= expected);

    // The master dies.
    let died = Instant::now();
    site.set_port(FIRST, "down");
    second.wait_until_chosen(&site.client, vip);
    let took = died.elapsed();
    println!("the takeover took {took:?}");
    assert!(took < by_suite(TIMEOUT, Duration::from_secs(1)), "{took:?}");
    assert_all_live(&mut connections, &second);
    let persistent = site.connect_to((vip, 85).into()).unwrap();
    assert_eq!(persistent.server, "server 22");

    // It returns, fetches the flows that it has missed, and preempts.
    connections.extend(open(&site, 10));
    site.set_port(FIRST, "up");
    first.wait_until_chosen(&site.client, vip);
    assert_all_live(&mut connections, &first);

    // It is stopped, and hands over even the newest flows.
    connections.extend(open(&site, 10));
    first.stop();
    second.wait_until_chosen(&site.client, vip);
    assert_all_live(&mut connections, &second);

    // The last balancer keeps its VIPs.
    second.stop();
    site.client.ip("neighbour flush all").unwrap();
    assert_all_live(&mut connections, &second);
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn winner_of_a_split_announces_the_vip_again() {
    if skip() {
        return;
    }
    let site = crate::site();
    let _serving = crate::serve(&site);
    let [first, second] = pair(&site);
    site.set_port(FIRST, "nomaster");
    second.wait_until_chosen(&site.client, Family::V4.vip());
    let backups = second.log().matches(BACKUP).count();
    site.set_port(FIRST, "master br0");
    second.wait_for_log(BACKUP, backups + 1);
    first.wait_until_chosen(&site.client, Family::V4.vip());
    assert_eq!(first.log().matches(MASTER).count(), 1, "it never yielded");
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn metrics_show_roles_faults_and_unfit_partners() {
    if skip() {
        return;
    }
    let site = crate::site();
    let _serving = crate::serve(&site);
    let [first, second] = pair(&site);
    let wait = |partner: &Partner, name: &str, holds: fn(u64) -> bool| {
        let labels = r#"{interface="eth0",family="IPv4",router="51"}"#;
        let name = format!("fairlead_vrrp_{name}");
        wait_for(&partner.host, &name, labels, holds);
    };
    wait(&first, "master", |value| value == 1);
    wait(&second, "master", |value| value == 0);
    let role = |partner: &Partner| {
        let status = partner.view("status");
        let routers = status["vrrp"].as_array().unwrap();
        let router = routers.iter().find(|it| it["family"] == "IPv4").unwrap();
        assert_eq!(router["router"], 51);
        router["role"].as_str().unwrap().to_owned()
    };
    assert_eq!([role(&first), role(&second)], ["master", "backup"]);
    let peer = format!("peer=\"{}\"", Family::V4.host(FIRST));
    wait_for(&second.host, "fairlead_flow_sync_current", &peer, |value| {
        value == 1
    });

    site.set_port(FIRST, "down");
    wait(&first, "fault", |value| value == 1);
    wait(&first, "master", |value| value == 0);
    assert_eq!(role(&first), "fault");
    wait(&second, "takeovers_total", |count| count > 0);

    site.set_port(FIRST, "up");
    wait(&first, "fault", |value| value == 0);
    wait(&second, "ignored_advertisements_total", |count| count == 0);
    second.edit("id: 51,", "id: 51, version: 2,");
    wait(&second, "ignored_advertisements_total", |count| count > 0);
    second.wait_for_log("does not fit", 1);
}
