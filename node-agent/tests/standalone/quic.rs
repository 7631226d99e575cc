//! Real QUIC connections, by aioquic, whose client moves to other addresses and ports.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use testbed::{NetNs, Workspace};

use crate::server::Server;
use crate::site::{CLIENT, Family, SERVERS, skip};

const OTHER_CLIENT: u8 = CLIENT + 1;

/// `quic.py` on a host.
fn python(host: &NetNs) -> Command {
    let mut python = host.command("python3").unwrap();
    python
        .env("PYTHONPATH", Workspace::locate().unwrap().python_packages())
        .args(["-c", include_str!("quic.py")]);
    python
}

/// A server at port 443 of `address`. It ends when its standard input is closed.
fn serve(server: &Server, name: u8, prefix: &str, address: &str) -> Child {
    let mut python = python(&server.host);
    python.args(["server", &name.to_string(), prefix, "443", address]);
    python.stdin(Stdio::piped()).stdout(Stdio::piped());
    python.spawn().unwrap()
}

#[test]
fn quic_connection_keeps_its_server_when_the_client_moves() {
    if skip() {
        return;
    }
    let mut site = crate::site();
    // The start of a connection id, up to the last byte of its server id.
    let cases = [
        (Family::V4, "dr", "katran", "800000"),
        (Family::V6, "nat", "quic-lb config1=2", "2800"),
    ];
    let (mut services, mut servers) = (String::new(), Vec::new());
    for (family, forwarding, format, prefix) in cases {
        let vip = family.vip();
        services += &format!(
            "- name: {forwarding}\n  vips: [\"{vip}\"]\n  ports: [443]\n  protocol: udp\n  \
             forwarding: {forwarding}\n  quic: {format}\n  announce: true\n  backends:\n"
        );
        for (server, id) in site.servers.iter().zip(SERVERS) {
            let own = server.address(family);
            services += &format!("  - {{address: \"{own}\", quic_server_id: {id}}}\n");
            let address = if forwarding == "nat" { own } else { vip };
            servers.push(serve(
                server,
                id,
                &format!("{prefix}{id:02x}"),
                &address.to_string(),
            ));
        }
        let other = family.host(OTHER_CLIENT);
        site.client
            .ip(&format!("address add {other} dev eth0 nodad"))
            .unwrap();
    }
    site.write(&services);
    site.start_and_wait();
    for server in &mut servers {
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        assert!(
            lines.next().is_some(),
            "no server: `cargo xtask setup` installs aioquic"
        );
    }

    for family in Family::BOTH {
        let sources = [CLIENT, OTHER_CLIENT].map(|number| family.host(number).to_string());
        let mut client = python(&site.client);
        client
            .args(["client", &family.vip().to_string(), "443"])
            .args(sources);
        let output = client.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}{}", site.view("drops"));
    }
    for mut server in servers {
        assert!(server.wait().unwrap().success());
    }
}
