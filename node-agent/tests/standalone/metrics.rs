//! The balancer's `/metrics`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use testbed::{Deadline, NetNs};

use crate::site::{TIMEOUT, skip};
use crate::{site, web};

const HEALTH: &str = "  health: {check: tcp, interval: 1s, timeout: 1s, rise: 1, fall: 1}\n";

/// The service, and `metrics` at `address`.
fn file(address: &str) -> String {
    format!("{}metrics: {address}\n", web([1, 1], HEALTH))
}

/// Asks on the host's own loopback.
fn get(host: &NetNs, port: u16, path: &str) -> io::Result<String> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = host.run(|| TcpStream::connect(address)).unwrap()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: lb\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Waits until a sample of the metric `name`, whose labels contain `label`, satisfies `holds`.
pub(crate) fn wait_for(host: &NetNs, name: &str, label: &str, holds: impl Fn(u64) -> bool) {
    let page = || get(host, 9646, "/metrics").unwrap();
    let is_wanted = |line: &str| {
        let value = line.rsplit(' ').next().and_then(|word| word.parse().ok());
        line.starts_with(name) && line.contains(label) && value.is_some_and(&holds)
    };
    let waited = Deadline::after(TIMEOUT).until(name, || page().lines().any(is_wanted));
    waited.unwrap_or_else(|error| panic!("{error:#}: {}", page()));
}

#[test]
fn page_shows_traffic_and_health_and_follows_the_file() {
    if skip() {
        return;
    }
    let mut site = site();
    let _first = site.servers[0].serve(&[80]);
    let second = site.servers[1].serve(&[80]);
    site.write(&file("127.0.0.1:9646"));
    site.start_and_wait();
    site.wait_for_response();
    let service = r#"{namespace="standalone",service="web",port="80"}"#;
    wait_for(
        &site.balancer,
        "fairlead_service_connections_total",
        service,
        |count| count > 0,
    );
    let (healthy, server) = ("fairlead_backend_healthy", r#"address="198.18.0.22:80""#);
    wait_for(&site.balancer, healthy, server, |value| value == 1);
    drop(second);
    wait_for(&site.balancer, healthy, server, |value| value == 0);
    assert!(
        get(&site.balancer, 9646, "/")
            .unwrap()
            .starts_with("HTTP/1.1 404")
    );

    let taken = site.balancer.run(|| TcpListener::bind("127.0.0.1:9647"));
    let taken = taken.unwrap().unwrap();
    site.write(&file("127.0.0.1:9647"));
    site.wait_for_log(" metrics: cannot listen at 127.0.0.1:9647", 0);
    assert!(
        get(&site.balancer, 9646, "/metrics").is_ok(),
        "the old port stays"
    );
    drop(taken);

    site.reload(&file("0.0.0.0:9646"));
    assert!(get(&site.balancer, 9646, "/metrics").is_ok());
    site.reload(&file("127.0.0.1:9648"));
    assert!(
        get(&site.balancer, 9648, "/metrics").is_ok()
            && get(&site.balancer, 9646, "/metrics").is_err()
    );
    site.reload(&web([1, 1], HEALTH));
    assert!(get(&site.balancer, 9648, "/metrics").is_err());
}
