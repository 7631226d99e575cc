//! Features that users know from IPVS and keepalived: ranges, grouped ports, sorry servers, limits.

use std::net::{SocketAddr, TcpListener, TcpStream};

use testbed::Deadline;

use crate::site::{BALANCER, CLIENT, Family, Site, TIMEOUT, skip};
use crate::{serve, site, web};

#[test]
fn grouped_ports_keep_their_number_and_share_one_server() {
    if skip() {
        return;
    }
    // A single port, the edge of the range, and a port inside a block.
    const PORTS: [u16; 3] = [21, 30_000, 30_600];
    let mut site = site();
    let _serving = site.servers.each_ref().map(|server| server.serve(&PORTS));
    let vip = Family::V4.vip();
    let at = |port| SocketAddr::new(vip, port);
    let ftp = |name: &str, forwarding: &str, ports: &str| {
        format!(
            "- {{name: {name}, vips: [{vip}], ports: [{ports}], forwarding: {forwarding}, announce: true, \
             scheduler: rr, affinity: 10m, backends: [{{address: 198.18.0.21}}, {{address: 198.18.0.22}}]}}\n"
        )
    };
    let assert_one_server = |site: &Site| {
        let first = site.wait_for_response_at(at(21));
        for port in PORTS.repeat(2) {
            let mut conversation = site.connect_to(at(port)).unwrap();
            conversation.ask().unwrap();
            assert_eq!(conversation.server, first, "{port}");
        }
    };
    site.write(&ftp("direct", "dr", "21, 30000-31000"));
    site.start_and_wait();
    assert_one_server(&site);
    let services = site.view("services");
    let range = &services[0]["frontends"][1];
    assert_eq!(range["port"], 30_000, "{services}");
    assert_eq!(range["lastPort"], 31_000, "{services}");

    site.reload(&ftp("translated", "nat", "all"));
    assert_one_server(&site);
}

#[test]
fn sorry_server_serves_while_a_script_fails() {
    if skip() {
        return;
    }
    let mut site = site();
    let _serving = serve(&site);
    let marks = tempfile::tempdir().unwrap();
    site.write(&format!(
        "- name: web\n  vips: [{}]\n  ports: [80]\n  announce: true\n  affinity: 10m\n  \
         health: {{check: script, command: [/usr/bin/test, -e, \"{}/{{address}}\"], interval: 1s, \
         rise: 1, fall: 1}}\n  sorry: {{address: 198.18.0.22}}\n  backends: [{{address: 198.18.0.21}}]\n",
        Family::V4.vip(),
        marks.path().display()
    ));
    site.start();
    site.wait_for_log("a service has lost its quorum", 0);
    assert_eq!(site.wait_for_response(), "server 22");
    let mut kept = site.connect().unwrap();

    std::fs::write(marks.path().join("198.18.0.21"), "").unwrap();
    site.wait_for_log("a service has its quorum again", 0);
    assert_eq!(site.wait_for_response(), "server 21");
    kept.ask().unwrap();

    // With nat, the balancer itself can be a server, and sees the client.
    let (vip, own) = (Family::V4.vip(), Family::V4.host(BALANCER));
    let listen = || TcpListener::bind((own, 8080)).unwrap();
    let listener = site.balancer.run(listen).unwrap();
    site.reload(&format!(
        "- {{name: web, vips: [{vip}], ports: [80], announce: true, forwarding: nat, \
         sorry: {{address: {own}, port: 8080}}, backends: []}}\n\
         - {{name: own, vips: [{own}], ports: [80], forwarding: nat, \
         backends: [{{address: {own}, port: 8080}}]}}\n"
    ));
    for to in [vip, own] {
        let connect = || TcpStream::connect_timeout(&(to, 80).into(), TIMEOUT).unwrap();
        let _open = site.client.run(connect).unwrap();
        assert_eq!(listener.accept().unwrap().1.ip(), Family::V4.host(CLIENT));
    }
}

#[test]
fn full_server_gets_connections_again_after_some_end() {
    if skip() {
        return;
    }
    let mut site = site();
    let _serving = serve(&site);
    site.write(&web([1, 0], "").replace("weight: 1", "max_connections: 2"));
    site.start_and_wait();
    site.wait_for_response();
    // A sweep may miss a connection that opens meanwhile, so the exact count is the packet tests'.
    let mut kept = Vec::new();
    let is_full = || {
        kept.extend(site.connect());
        site.drops("ServersFull") > 0
    };
    Deadline::after(TIMEOUT)
        .until("the server is full", is_full)
        .unwrap();
    kept.iter_mut()
        .for_each(|conversation| conversation.ask().unwrap());
    drop(kept);
    assert_eq!(site.wait_for_response(), "server 21");
}
