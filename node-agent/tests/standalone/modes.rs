//! Every forwarding mode on the wire: dr, tun by IP in IP and GUE over both families, and nat; TCP
//! and datagrams of both families.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use nix::sys::signal::Signal;
use testbed::{Deadline, NetNs};

use crate::client::{Conversation, Datagrams, Load};
use crate::server::Serving;
use crate::site::{BALANCER, CLIENT, Family, SERVERS, Site, TIMEOUT, skip};
use crate::tunnel::Tunnels;

/// A forwarding mode. Each has its own port on the VIPs.
#[derive(Clone, Copy, Debug)]
struct Mode {
    port: u16,
    forwarding: &'static str,
    tunnel: &'static str,
    /// Of the servers' addresses; nothing if they are the VIP's family's.
    servers: Option<Family>,
    keeps_client_address: bool,
}

/// Bytes of a line that takes many packets as large as they may be.
const LINE: usize = 100_000;

const MODES: [Mode; 6] = [
    mode(80, "dr", "ipip", None),
    mode(81, "tun", "ipip", Some(Family::V4)),
    mode(82, "tun", "gue", Some(Family::V4)),
    mode(83, "tun", "ipip", Some(Family::V6)),
    mode(84, "tun", "gue", Some(Family::V6)),
    mode(85, "nat", "ipip", None),
];

/// The NAT of IPVS.
const AS_GATEWAY: Mode = Mode {
    keeps_client_address: true,
    ..mode(86, "nat", "ipip", None)
};

const fn mode(
    port: u16,
    forwarding: &'static str,
    tunnel: &'static str,
    servers: Option<Family>,
) -> Mode {
    Mode {
        port,
        forwarding,
        tunnel,
        servers,
        keeps_client_address: false,
    }
}

impl Mode {
    fn is_nat(&self) -> bool {
        self.forwarding == "nat"
    }

    /// As which address the servers see the client.
    fn seen_as(&self, site: &Site, family: Family) -> IpAddr {
        match family {
            _ if !self.is_nat() || self.keeps_client_address => family.host(CLIENT),
            Family::V4 => family.host_on(site.segment, BALANCER),
            Family::V6 => family.host(BALANCER),
        }
    }

    /// The services of this mode: one for each protocol and family of VIPs.
    fn services(&self, segment: u8, weights: [u16; 2]) -> String {
        let mut text = String::new();
        for protocol in ["tcp", "udp"] {
            for family in Family::BOTH {
                let servers = self.servers.unwrap_or(family);
                text.push_str(&format!(
                    "- name: {protocol}-{family:?}-{}\n  vips: [\"{}\"]\n  ports: [{}]\n  protocol: \
                     {protocol}\n  forwarding: {}\n  tunnel: {}\n  keep_client_address: {}\n  \
                     announce: true\n  backends:\n",
                    self.port,
                    family.vip(),
                    self.port,
                    self.forwarding,
                    self.tunnel,
 self.keeps_client_address
                ));
                for (number, weight) in SERVERS.into_iter().zip(weights) {
                    let address = servers.host_on(segment, number);
                    text.push_str(&format!(
                        "  - {{address: \"{address}\", weight: {weight}}}\n"
                    ));
                }
            }
        }
        text
    }
}

/// Lets the servers serve every mode of `modes` over TCP and UDP.
fn serve(site: &Site, modes: &[Mode]) -> Vec<Serving> {
    let ports: Vec<u16> = modes.iter().map(|mode| mode.port).collect();
    let servings = site.servers.iter().flat_map(|server| {
        let targets: Vec<SocketAddr> = modes
            .iter()
            .flat_map(|mode| {
                Family::BOTH.map(|family| {
                    let at = if mode.is_nat() {
                        server.address(family)
                    } else {
                        family.vip()
                    };
                    (at, mode.port).into()
                })
            })
            .collect();
        [server.serve(&ports), server.reply_at(&targets)]
    });
    servings.collect()
}

fn all(modes: &[Mode], segment: u8, weights: [u16; 2]) -> String {
    modes
        .iter()
        .map(|mode| mode.services(segment, weights))
        .collect()
}

/// Asks until there is a reply, as a client does that has to learn the path MTU, or whose
/// neighbours are not known yet.
fn ask(site: &Site, to: SocketAddr, data: &[u8]) -> (String, IpAddr) {
    let flow = site.client.run(|| Datagrams::to(to)).unwrap().unwrap();
    let reply = Deadline::after(TIMEOUT).wait_for("an answer", || Ok(flow.ask(data).ok()));
    reply.unwrap_or_else(|error| {
        panic!(
            "{} bytes to {to}: {error:#}; {}; the log:\n{}",
            data.len(),
            site.view("drops"),
            site.log()
        )
    })
}

/// Checks a mode in one family: TCP with more than fits any buffer, and a datagram of several fragments.
fn check(site: &Site, mode: &Mode, family: Family) {
    let to = (family.vip(), mode.port).into();
    site.wait_for_response_at(to);
    let mut answered = std::collections::BTreeSet::new();
    for attempt in 0..32 {
        let conversation = site.connect_to(to);
        let mut conversation =
            conversation.unwrap_or_else(|error| panic!("{mode:?}, {family:?}: {error}"));
        assert_eq!(conversation.seen_as, mode.seen_as(site, family), "{mode:?}");
        if attempt < 2 {
            let exchanged = conversation.exchange(LINE);
            exchanged.unwrap_or_else(|error| {
                panic!("{mode:?}, {family:?}: {error}; {}", site.view("drops"))
            });
        }
        answered.insert(conversation.server);
    }
    assert_eq!(answered.len(), 2, "{mode:?}, {family:?}");
    let data: Vec<u8> = (0..4_000_u32).map(|byte| (byte % 251) as u8 + 1).collect();
    for data in [&data[..5], &data] {
        let (server, seen_as) = ask(site, to, data);
        assert!(answered.contains(&server), "{server}");
        assert_eq!(seen_as, mode.seen_as(site, family), "{mode:?}");
    }
}

/// Ends the tunnels that lead to the servers, for as long as what is returned is kept.
fn end_tunnels(site: &Site) -> [Tunnels; 2] {
    site.servers
        .each_ref()
        .map(|server| Tunnels::end_at(&server.host))
}

#[test]
fn every_mode_carries_connections_and_datagrams_of_both_families() {
    if skip() {
        return;
    }
    let mut site = crate::site();
    let _tunnels = end_tunnels(&site);
    let _serving = serve(&site, &MODES);
    site.write(&all(&MODES, 0, [1, 1]));
    site.start_and_wait();
    for mode in &MODES {
        for family in Family::BOTH {
            check(&site, mode, family);
        }
    }
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn flows_of_every_mode_outlive_reloads_and_restarts() {
    if skip() {
        return;
    }
    let mut site = crate::site();
    let _tunnels = end_tunnels(&site);
    let modes = [MODES[0], MODES[1], MODES[4], MODES[5]];
    let _serving = serve(&site, &modes);
    site.write(&all(&modes, 0, [1, 1]));
    site.start_and_wait();
    let targets = modes.iter().flat_map(|mode| {
        Family::BOTH.map(|family| -> SocketAddr { (family.vip(), mode.port).into() })
    });
    let targets: Vec<SocketAddr> = targets.collect();
    for target in &targets {
        site.wait_for_response_at(*target);
        ask(&site, *target, b"hello");
    }
    let load = Load::start(&site, targets.clone(), targets);
    for weights in [[3, 1], [1, 3], [1, 0], [1, 1]] {
        site.reload(&all(&modes, 0, weights));
    }
    site.stop(Signal::SIGKILL);
    site.start_and_wait();
    assert!(load.finish(&site) > 5);
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn servers_behind_another_interface_are_reached_by_nat() {
    if skip() {
        return;
    }
    let mut site = Site::with_servers_behind();
    let modes = [MODES[5], AS_GATEWAY];
    let serving = serve(&site, &modes);
    site.write(&all(&modes, 1, [1, 1]));
    site.start_and_wait();
    site.route_servers(Family::V6.host(BALANCER), BALANCER);
    for family in Family::BOTH {
        check(&site, &modes[0], family);
        site.route_servers(family.host(CLIENT), BALANCER);
        check(&site, &AS_GATEWAY, family);
    }
    drop(serving);
    site.reload(&AS_GATEWAY.services(1, [1, 0]));
    check_errors(&site, &AS_GATEWAY);
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn servers_whose_gateway_has_one_leg_see_their_clients() {
    if skip() {
        return;
    }
    let mut site = Site::new();
    let serving = serve(&site, &[AS_GATEWAY]);
    site.write(&AS_GATEWAY.services(0, [1, 1]));
    site.start_and_wait();
    for family in Family::BOTH {
        site.route_servers(family.host(CLIENT), BALANCER);
        check(&site, &AS_GATEWAY, family);
    }
    drop(serving);

    // A client uses one port for two ports of the VIP, which lead to the same port of a server.
    let (vip, server) = (Family::V4.vip(), &site.servers[0]);
    let target: SocketAddr = (server.address(Family::V4), 53).into();
    site.reload(&format!(
        "{}- {{name: dns, vips: [{vip}], ports: [53, 54], protocol: udp, forwarding: nat, \
         keep_client_address: true, backends: [{{address: {}, port: 53}}]}}\n",
        AS_GATEWAY.services(0, [1, 0]),
        target.ip()
    ));
    let bind = |host: &NetNs, target: SocketAddr| {
        let socket = host.run(|| UdpSocket::bind(target)).unwrap().unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    };
    let own: SocketAddr = (Family::V4.host(CLIENT), 5353).into();
    let (client, socket) = (bind(&site.client, own), bind(&server.host, target));
    for port in [53, 54, 53, 54] {
        client.send_to(b"?", (vip, port)).unwrap();
        let (_, seen_as) = socket.recv_from(&mut [0; 9]).unwrap();
        assert_eq!(seen_as.ip(), own.ip());
        assert_eq!(seen_as.port() == own.port(), port == 53, "{seen_as}");
        socket.send_to(b"!", seen_as).unwrap();
        let (_, from) = client.recv_from(&mut [0; 9]).unwrap();
        assert_eq!(from, SocketAddr::new(vip, port));
    }
    check_errors(&site, &AS_GATEWAY);
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn server_may_be_a_client_of_itself_by_nat() {
    if skip() {
        return;
    }
    let mut site = Site::new();
    let mode = MODES[5];
    let _serving = serve(&site, &[mode]);
    site.write(&mode.services(0, [1, 0]));
    site.start_and_wait();
    for family in Family::BOTH {
        let to = (family.vip(), mode.port).into();
        site.wait_for_response_at(to);
        let server = &site.servers[0];
        let own = server.host.run(|| {
            let mut own = Conversation::open(to)?;
            own.exchange(LINE)?;
            Ok::<_, std::io::Error>((own.server, own.seen_as))
        });
        let name = format!("server {}", SERVERS[0]);
        assert_eq!(own.unwrap().unwrap(), (name, mode.seen_as(&site, family)));
    }
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn errors_reach_clients_and_servers_through_nat() {
    if skip() {
        return;
    }
    let mut site = Site::new();
    let mode = MODES[5];
    site.write(&mode.services(0, [1, 0]));
    site.start_and_wait();
    check_errors(&site, &mode);
}

/// Only the first server may take flows, and it must not listen.
fn check_errors(site: &Site, mode: &Mode) {
    for family in Family::BOTH {
        let to: SocketAddr = (family.vip(), mode.port).into();
        // Nobody listens: the server's kernel says so, and the client hears it of the VIP.
        let flow = site.client.run(|| Datagrams::to(to)).unwrap().unwrap();
        let refused = Deadline::after(TIMEOUT).until("a refusal", || {
            let asked = flow.ask(b"anybody?");
            asked.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        });
        refused.unwrap_or_else(|error| panic!("{family:?}: {error:#}; {}", site.view("drops")));

        // And the other way round: the client has gone before the server answers.
        let server = &site.servers[0];
        let target = (server.address(family), mode.port);
        let socket = server
            .host
            .run(|| UdpSocket::bind(target))
            .unwrap()
            .unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        flow.ask(b"x").expect_err("the socket does not answer");
        drop(flow);
        let (_, client) = socket.recv_from(&mut [0; 100]).unwrap();
        assert_eq!(client.ip(), mode.seen_as(site, family));
        socket.connect(client).unwrap();
        socket.send(b"too late").unwrap();
        let heard = socket.recv(&mut [0; 100]).unwrap_err();
        assert_eq!(heard.kind(), ErrorKind::ConnectionRefused, "{family:?}");
    }
}

#[test]
#[ignore = "cargo xtask test --long failover"]
fn flow_that_finds_no_port_is_refused_and_counted_and_those_that_have_one_go_on() {
    if skip() {
        return;
    }
    let mut site = Site::new();
    let mode = MODES[5];
    let _serving = serve(&site, &[mode]);
    site.write(&mode.services(0, [1, 0]));
    site.start_and_wait();
    let to: SocketAddr = (Family::V4.vip(), mode.port).into();
    ask(&site, to, b"hello");
    let kept = site.client.run(|| Datagrams::lossless(to));
    let kept = kept.unwrap().unwrap();
    kept.ask(b"hello").unwrap();
    // More than there are ports of the node.
    let sent = site.client.run(|| {
        for port in 1_024..32_000 {
            let socket = UdpSocket::bind(("0.0.0.0", port))?;
            socket.send_to(b"one of many", to)?;
        }
        Ok::<_, std::io::Error>(())
    });
    sent.unwrap().unwrap();
    let deadline = Deadline::after(TIMEOUT);
    let refused = deadline.until("refusals", || site.drops("NatExhausted") > 0);
    refused.unwrap_or_else(|error| panic!("{error:#}; {}", site.view("drops")));
    kept.ask(b"still there?").unwrap();
    // Of TCP there are as many again, and none is taken.
    site.connect_to(to).unwrap();
}
