use super::*;

const NODE: &str = "\
node:
  name: lb-1
  address: 192.0.2.11
  uplinks: [eth0]
services:
- name: web
  vips: [203.0.113.1]
  ports: [80]
";

/// What is said about the file: line, field, problem.
fn told(text: &str) -> String {
    let path = Path::new("services.yaml");
    let checked = File::parse(path, text).and_then(|file| check(path, &file));
    match checked {
        Ok(()) => "fine".to_owned(),
        Err(wrong) if wrong.field.is_empty() => format!("{}: {}", wrong.line, wrong.problem),
        Err(wrong) => format!("{}: {}: {}", wrong.line, wrong.field, wrong.problem),
    }
}

#[test]
fn every_mistake_is_told_with_its_line_and_field() {
    let cases = [
        ("  backends: [{address: 192.0.2.21}]\n", "fine"),
        ("  backends: []\n", "fine"),
        ("  backends:\n  # - address: 192.0.2.21\n", "fine"),
        (
            "  backends: [{address: 192.0.2.21, weight: \"2\"}]\n",
            "fine",
        ),
        ("  backends: []\nmetrics: \"[::]:9646\"\n", "fine"),
        (
            "  backends: []\nmetrics: 192.0.2.11\n",
            "10: metrics: invalid socket address syntax",
        ),
        (
            "  backends: []\nmetrics: 192.0.2.11:0\n",
            "10: metrics: needs a port from 1 to 65535",
        ),
        (
            "  backend: []\n",
            "9: services[0].backend: unknown field `backend`, expected one of name, vips, \
                 ports, group_ports, protocol, scheduler, forwarding, keep_client_address, tunnel, \
                 tracking, quic, affinity, affinity_prefix, timeouts, drain, source_ranges, floods, \
                 announce, health, quorum, hysteresis, sorry, backends",
        ),
        (
            "  backends:\n  - address: 192.0.2.256\n",
            "10: services[0].backends[0].address: invalid IP address syntax",
        ),
        (
            "  backends:\n  - address: 192.0.2.21\n  - address: 192.0.2.21\n",
            "11: services[0].backends[1].address: is given twice",
        ),
        (
            "  backends:\n  - address: 192.0.2.21\n    weight: -1\n",
            "11: services[0].backends[0].weight: has to be a whole number from 0 to 65535",
        ),
        (
            "  backends:\n  - address: 192.0.2.11\n",
            "10: services[0].backends[0].address: is this node itself, which needs \
                 `forwarding: nat`, `announce: true`, or a virtual router for each VIP",
        ),
        (
            "  announce: true\n  backends:\n  - address: 192.0.2.11\n",
            "fine",
        ),
        (
            "  keep_client_address: true\n  backends: []\n",
            "9: services[0].keep_client_address: needs `forwarding: nat`; dr and tun always keep \
                 the address",
        ),
        (
            "  forwarding: dr\n  backends:\n  - address: 192.0.2.21\n    port: 8080\n",
            "12: services[0].backends[0].port: is not the service's, and only nat translates \
                 ports",
        ),
        (
            "  forwarding: nat\n  backends:\n  - address: 2001:db8::1\n",
            "11: services[0].backends[0].address: nat cannot lead from 203.0.113.1 to another \
                 family",
        ),
        (
            "  backends:\n  - address: 2001:db8::1\n    port: 8080\n",
            "10: services[0].backends[0].address: nat cannot lead from 203.0.113.1 to another \
                 family",
        ),
        (
            "  forwarding: tun\n  backends:\n  - address: 2001:db8::1\n",
            "11: services[0].backends[0].address: is of a family that this node has no address \
                 of, see node.other_address",
        ),
        (
            "  source_ranges: [10.0.0.0/8, 10.0.0.1/8]\n  backends: []\n",
            "9: services[0].source_ranges[1]: 10.0.0.1/8 has host bits set",
        ),
        (
            "  health: {check: http, path: healthz}\n  backends: []\n",
            "9: services[0].health.path: \"healthz\" is not a slash and printable ASCII",
        ),
        (
            "  health:\n    check: ping\n    port: 80\n  backends: []\n",
            "11: services[0].health.port: ping has no port",
        ),
        (
            "  health:\n    check: tcp\n    fall: 0\n  backends: []\n",
            "11: services[0].health.fall: must be a whole number from 1 to 100",
        ),
        (
            "  health:\n    check: tcp\n    interval: 1s\n    timeout: 2s\n  backends: []\n",
            "10: services[0].health.timeout: must not be longer than the interval",
        ),
        (
            "  health: {check: tcp, interval: 500ms}\n  backends: []\n",
            "fine",
        ),
        (
            "  health:\n    check: tcp\n    interval: 20\n  backends: []\n",
            "11: services[0].health.interval: invalid type: integer `20`, expected a duration \
                 with its unit, such as 500ms, 30s, 15m or 1h",
        ),
        (
            "  scheduler: fastest\n  backends: []\n",
            "9: services[0].scheduler: `fastest` is none of maglev, rr, wrr, lc, wlc, sh, dh, sed, nq",
        ),
        (
            "  backends: []\n- name: web\n  vips: [203.0.113.2]\n  ports: [80]\n  backends: []\n",
            "10: services[1].name: another service is called \"web\" too",
        ),
        (
            "  backends: []\n- name: other\n  vips:\n  - 203.0.113.2\n  - 203.0.113.1\n  ports: \
                 [443, 80]\n  backends: []\n",
            "13: services[1].vips[1]: 203.0.113.1 port 80 is \"web\"'s already",
        ),
        (
            "  backends: []\n- name: other\n  vips: []\n  ports: [80]\n  backends: []\n",
            "10: services[1].vips: is empty",
        ),
        (
            "  backends: []\n- name: own\n  vips: [192.0.2.11]\n  ports: [80]\n  announce: true\n  \
                 backends: []\n",
            "11: services[1].vips[0]: 192.0.2.11 is the node's own: its kernel answers for it",
        ),
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.1/28]\n  ports: [81]\n  backends: []\n",
            "11: services[1].vips[0]: 203.0.113.1/28 has host bits set",
        ),
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.0/33]\n  ports: [81]\n  backends: []\n",
            "11: services[1].vips[0]: invalid address: 203.0.113.0/33",
        ),
        (
            "  backends: []\n- name: all\n  vips: [0.0.0.0/0]\n  ports: [81]\n  backends: []\n",
            "11: services[1].vips[0]: 0.0.0.0/0 is every address there is",
        ),
        (
            "  backends: []\n- name: all\n  vips: [128.0.0.0/1]\n  ports: [81]\n  backends: []\n",
            "11: services[1].vips[0]: 128.0.0.0/1 has addresses of 169.254.0.0/16, which are \
                 nobody's",
        ),
        (
            "  backends: []\n- name: all\n  vips: [\"fe80::/64\"]\n  ports: [81]\n  backends: []\n",
            "11: services[1].vips[0]: fe80::/64 has addresses of fe80::/10, which are nobody's",
        ),
        // One in another is fine, at the same port too.
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.0/28]\n  ports: [81, 80]\n  \
                 backends: []\n- name: some\n  vips: [203.0.113.8/29, 203.0.113.8]\n  ports: [80]\n  \
                 backends: []\n",
            "fine",
        ),
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.16/28]\n  ports: [80]\n  \
                 backends: []\n- name: some\n  vips:\n  - 203.0.113.24/29\n  - 203.0.113.16/28\n  \
                 ports: [81, 80]\n  backends: []\n",
            "17: services[2].vips[1]: 203.0.113.16/28 port 80 is \"all\"'s already",
        ),
        (
            "  backends: []\n- name: all\n  vips:\n  - 203.0.112.0/24\n  - 203.0.113.0/24\n  \
                 - 203.0.113.0/28\n  - 203.0.113.0/29\n  - 203.0.113.0/27\n  - 203.0.112.0/23\n  \
                 ports: [81]\n  backends: []\n",
            "17: services[1].vips[5]: 203.0.112.0/23 makes 5 prefixes, each in the one before; \
                 there can be 4",
        ),
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.16/28]\n  ports: [81]\n  \
                 backends:\n  - address: 203.0.113.20\n",
            "14: services[1].backends[0].address: is in 203.0.113.16/28, a VIP of the service \
                 itself",
        ),
        (
            "  backends: []\n- name: all\n  vips: [203.0.113.16/28]\n  ports: [81]\n  \
                 announce: true\n  backends: []\n",
            "11: services[1].vips[0]: 203.0.113.16/28 is a prefix: a router leads it here, \
                 nobody announces it",
        ),
    ];
    for (rest, expected) in cases {
        assert_eq!(told(&format!("{NODE}{rest}")), expected, "{rest}");
    }
}

#[test]
fn text_that_is_no_yaml_is_refused_by_its_line() {
    let told = told("node:\n  name: \"lb\nservices: []\n");
    assert_eq!(told, "2: node: unclosed quote");
}

#[test]
fn mistake_between_the_top_fields_names_no_field() {
    let text = "node:\n  name: lb\n  address: 192.0.2.1\n  uplinks: [eth0]\n services: []\n";
    let expected = "5: while parsing a block mapping, did not find expected key";
    assert_eq!(told(text), expected);
}

#[test]
fn ranges_thresholds_and_checks_are_refused_by_their_field() {
    // The keys of a second service at the same VIP, and the fault.
    let cases = [
        ("ports: [all]", ""),
        ("ports: [81-90, 91]", ""),
        (
            "ports: [70-90]",
            "vips[0]: 203.0.113.1 port 80 is \"web\"'s already",
        ),
        (
            "ports: [81-90, 90-99]",
            "vips[0]: 203.0.113.1 port 90 is \"b\"'s already",
        ),
        ("ports: [all, 81]", "ports[0]: `all` must be the only entry"),
        (
            "ports: [0]",
            "ports[0]: 0 is no port; for every port, write `all`",
        ),
        (
            "ports: [81, https]",
            "ports[1]: has to be a port up to 65535",
        ),
        ("ports: [90-81]", "ports[0]: has to be a port up to 65535"),
        (
            "ports: [all], group_ports: false",
            "group_ports: cannot be false",
        ),
        (
            "ports: [all], health: {check: tcp}",
            "health.port: is missing",
        ),
        ("ports: [all], health: {check: ping}", ""),
        (
            "ports: [all], forwarding: dr, sorry: {address: 192.0.2.9, port: 81}",
            "sorry.port: is not the service's",
        ),
        (
            "ports: [81], sorry: {address: 192.0.2.21}",
            "sorry.address: is given twice",
        ),
        (
            "ports: [81], affinity_prefix: {ipv4: 24}",
            "affinity_prefix: needs `affinity`",
        ),
        (
            "ports: [81], affinity: 1m, affinity_prefix: {ipv4: 64}",
            "affinity_prefix.ipv4: must be from 1 to 32",
        ),
        ("ports: [81], hysteresis: 1", "hysteresis: needs `quorum`"),
        ("ports: [81], quorum: 0", "quorum: must be at least 1"),
        (
            "ports: [81], health: {check: https, status: [200-299, 401], body: ok}",
            "",
        ),
        (
            "ports: [81], health: {check: tcp, body: ok}",
            "health.body: tcp has no body",
        ),
        (
            "ports: [81], health: {check: http, status: [20]}",
            "health.status: must be from 100",
        ),
        (
            "ports: [81], health: {check: http, body: \"(\"}",
            "health.body: is no regular expression",
        ),
        (
            "ports: [81], health: {check: http, host: a b}",
            "health.host: must be printable",
        ),
        (
            "ports: [81], health: {check: udp, send_hex: abc}",
            "health.send_hex: must be pairs",
        ),
        (
            "ports: [81], health: {check: dns, record: S-OA}",
            "health.record: \"S-OA\" is no record",
        ),
        (
            "ports: [81], health: {check: script}",
            "health.command: is missing",
        ),
        (
            "ports: [81], health: {check: script, command: [sh]}",
            "health.command: \"sh\" is not the absolute",
        ),
        (
            "ports: [81], health: {check: script, command: [/no/such]}",
            "health.command: \"/no/such\" is not a file",
        ),
        (
            "ports: [81], health: {check: script, command: [/etc/passwd]}",
            "health.command: \"/etc/passwd\" is not executable",
        ),
    ];
    for (keys, fault) in cases {
        let told = told(&format!(
            "{NODE}  backends: []\n\
             - {{name: b, vips: [203.0.113.1], {keys}, backends: [{{address: 192.0.2.21}}]}}\n"
        ));
        let expected = match fault {
            "" => "fine".to_owned(),
            fault => format!("10: services[1].{fault}"),
        };
        assert!(told.starts_with(&expected), "{keys}: {told}");
    }
    let limit = "  backends: [{address: 192.0.2.21, max_connections: 5, resume_below: 6}]\n";
    assert_eq!(
        told(&format!("{NODE}{limit}")),
        "9: services[0].backends[0].resume_below: must be from 1 to `max_connections`"
    );
}

#[test]
fn quic_needs_udp_and_an_id_of_its_own_for_each_server() {
    let quic = "protocol: udp\n  quic: quic-lb config0=1";
    let first = "9: services[0].quic: ";
    let second = "13: services[0].backends[1].quic_server_id: ";
    for (settings, id, start, rest) in [
        (quic, ", quic_server_id: 0xff", "fine", ""),
        (quic, "", second, "is missing"),
        (quic, ", quic_server_id: 0", second, "must be from 1 to 255"),
        (
            quic,
            ", quic_server_id: 256",
            second,
            "must be from 1 to 255",
        ),
        (quic, ", quic_server_id: 1", second, "192.0.2.21 has 1 too"),
        ("quic: katran", "", first, "needs `protocol: udp`"),
        (
            "quic: plain\n  protocol: udp",
            "",
            first,
            "must be `katran`",
        ),
        (
            "quic: katran\n  protocol: udp\n  affinity: 1m",
            "",
            first,
            "cannot be combined",
        ),
        (
            "protocol: udp",
            "",
            "11: services[0].backends[0].",
            "quic_server_id: needs `quic`",
        ),
    ] {
        let text = format!(
            "{NODE}  {settings}\n  backends:\n  - {{address: 192.0.2.21, quic_server_id: 1}}\n  \
             - {{address: 192.0.2.22{id}}}\n"
        );
        let told = told(&text);
        assert!(told.starts_with(&format!("{start}{rest}")), "{told}");
    }
}
