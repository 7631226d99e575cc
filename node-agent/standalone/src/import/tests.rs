use std::fs;

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    import: Import,
}

const PAIR: &str = r#"! Café
global_defs {
    router_id lb1
    smtp_server 192.0.2.25
}
vrrp_instance VI_1
{
    interface eth0
    virtual_router_id 51
@a  priority 150
@^a priority 100
    nopreempt
    authentication {
        auth_type PASS
        auth_pass 0123456789
    }
    virtual_ipaddress { 192.0.2.100/24 }
}
$SERVER= \
real_server 192.0.2.2${N} 80 { \
    weight $N \
    HTTP_GET { \
        url { \
            path "/up#now" \
        } \
    } \
}
virtual_server 192.0.2.100 80 {
    delay_loop 6
    lb_algo wrr# a comment
    lb_kind DR
    persistence_timeout 50
    persistence_granularity 255.255.255.0
    sorry_server 192.0.2.99 80
    ~SEQ(N, 1, 2) $SERVER
}
"#;

fn try_import(files: &[(&str, &[u8])], flags: &str) -> anyhow::Result<(String, Vec<String>)> {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let prefix = format!("{}/", folder.path().display());
    let main = format!("{prefix}{}", files[0].0);
    let fixed = "--address 192.0.2.11,2001:db8::11 --uplink eth0 --config-id a";
    let flags = fixed.split(' ').chain(flags.split_whitespace());
    let options = Flags::parse_from(["import", main.as_str()].into_iter().chain(flags)).import;
    let imported = import(&options, Seed([0xab; 16]))?;
    let notes = imported.notes.iter();
    let notes = notes.map(|note| note.to_string().replace(&prefix, ""));
    Ok((imported.yaml.unwrap_or_default(), notes.collect()))
}

/// The file, and the notes.
fn imported(text: &str, flags: &str) -> (String, Vec<String>) {
    try_import(&[("k", text.as_bytes())], flags).unwrap()
}

/// Asserts pieces of the file, and the beginnings of all notes.
#[track_caller]
fn check(text: &str, flags: &str, pieces: &[&str], starts: &[&str]) {
    let (yaml, notes) = imported(text, flags);
    for piece in pieces {
        assert!(yaml.contains(piece), "{piece}\n{yaml}\n{notes:#?}");
    }
    let fits = |(note, start): (&String, &&str)| note.starts_with(start);
    let is_same = notes.len() == starts.len() && notes.iter().zip(starts).all(fits);
    assert!(is_same, "{notes:#?}");
}

#[test]
fn pair_becomes_a_router_and_a_service() {
    let expected = r#"node:
  name: "lb1"
  address: 192.0.2.11
  other_address: "2001:db8::11"
  uplinks: ["eth0"]
  hash_seed: "abababababababababababababababab"
failover:
  routers:
    - id: 51
      name: "VI_1"
      vips: [192.0.2.100/24]
      interface: "eth0"
      priority: 150
      preempt: false
      version: 2
      interval: 1s
      password: "01234567"
services:
  - name: tcp-192.0.2.100-80
    vips: [192.0.2.100]
    ports: [80]
    protocol: tcp
    scheduler: wrr
    affinity: 50s
    affinity_prefix:
      ipv4: 24
    forwarding: dr
    health:
      check: http
      path: "/up#now"
      status: ["200-299"]
      interval: 6s
      timeout: 5s
      rise: 1
      fall: 2
    sorry:
      address: 192.0.2.99
    backends:
      - {address: 192.0.2.21, weight: 1}
      - {address: 192.0.2.22, weight: 2}
"#;
    let (yaml, notes) = imported(PAIR, "");
    assert_eq!(yaml, expected);
    let expected = [
        "k:4: smtp_server: left out: the agent sends no mail; alert on its metrics",
        "k:11: @^a: left out: --config-id is a",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn files_as_people_save_them_read_like_clean_ones() {
    for clean in [PAIR, RULES] {
        let windows = clean.replace('\n', "\r\n");
        let marked = format!("\u{feff}{windows}");
        let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let variants: [Vec<u8>; 10] = [
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
            utf_16(&windows, u16::to_le_bytes),
            clean.chars().map(|latin_1| latin_1 as u8).collect(),
            clean.replace('\n', "\r").into(),
            clean.replace('\n', " \t\n").into(),
            clean.replace(' ', "\t").into(),
            clean.replace(' ', "\u{a0}").into(),
            clean.trim_end().into(),
            marked.into(),
        ];
        let expected = imported(clean, "");
        for (index, bytes) in variants.iter().enumerate() {
            let found = try_import(&[("k", &bytes[..])], "").unwrap();
            assert_eq!(found, expected, "variant {index}");
        }
    }
}

const RULES: &str = "\
-A -u [2001:db8::1]:53 -s mh -b mh-port -p 30 -M 64 -o
-a -u [2001:db8::1]:53 -r [2001:db8::21]:53 -i -w 3 -x 100 -y 80 --tun-type ipip
-A -t web.example:http -s rr
-a -t web.example:http -r 192.0.2.21:http -g -w 1
-A -f 7 -s lblc
-a -f 7 -r 10.0.0.21:0 -m -w 0
-a -t 192.0.2.9:80 -r 192.0.2.21:80 -g
";

#[test]
fn rules_of_ipvsadm_become_services() {
    check(
        RULES,
        "--fwmark 7=192.0.2.7:21,30000-31000",
        &[
            "vips: [\"2001:db8::1\"]\n    ports: [53]\n    protocol: udp\n    scheduler: maglev",
            "affinity: 30s\n    affinity_prefix:\n      ipv6: 64\n    forwarding: tun",
            "{address: \"2001:db8::21\", weight: 3, max_connections: 100, resume_below: 80}",
            "ports: [21, 30000-31000]",
            "forwarding: nat\n    keep_client_address: true",
            "{address: 10.0.0.21, weight: 0}",
        ],
        &[
            "k:1: -o: left out",
            "k:3: -A: left out: it needs a numeric address",
            "k:4: -a: left out: see k:3",
            "k:5: -s: changed: there is no scheduler",
            "k:7: -a: left out: no earlier line",
        ],
    );
}

#[test]
fn service_that_loses_all_servers_is_named_with_the_remedy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = "-A -t [2001:db8::1]:80\n-a -t [2001:db8::1]:80 -r [2001:db8::21]:80 -i\n\
                 -A -t 192.0.2.1:80\n-a -t 192.0.2.1:80 -r 192.0.2.21:80 -g\n";
    fs::write(file.path(), rules).unwrap();
    let path = file.path().to_str().unwrap();
    let flags = ["import", path, "--address=192.0.2.11", "--uplink=eth0"];
    let imported = import(&Flags::parse_from(flags).import, Seed([0xab; 16])).unwrap();
    let notes: Vec<_> = imported.notes.iter().map(ToString::to_string).collect();
    assert_eq!(notes.len(), 1, "{notes:#?}");
    assert!(notes[0].ends_with("add one to --address"), "{notes:#?}");
    let hints = imported.hints.iter();
    let empty: Vec<_> = hints
        .filter_map(|hint| hint.split_once(" has no server"))
        .map(|(service, _)| service)
        .collect();
    assert_eq!(empty, ["the service tcp-2001_db8__1-80"]);
}

#[test]
fn group_becomes_one_service_for_each_port() {
    let text = "virtual_server_group g {\n192.0.2.1-2 80\n192.0.2.4/31 80\n192.0.2.1 0\nfwmark 1\n}
        virtual_server group g {\nlb_kind DR\nreal_server 192.0.2.21 8080 {\nTCP_CHECK{\n}\n}\n}";
    let pieces = [
        "vips: [192.0.2.1, 192.0.2.2, 192.0.2.4, 192.0.2.5]\n    ports: [80]",
        "name: tcp-g-all",
        "check: tcp\n      port: 8080",
        "- {address: 192.0.2.21}",
    ];
    check(text, "", &pieces, &["k:5: fwmark: left out: only the"]);
}

#[test]
fn values_that_the_agent_refuses_are_named() {
    let text = "virtual_server 192.0.2.1 80 {
        lb_kind DR
        sorry_server 127.0.0.1 80
        real_server 224.0.0.11 80
        real_server 192.0.2.21 80 {
            weight heavy
            lthreshold 5
            MISC_CHECK { misc_path /no/such/program }
        }
    }
    virtual_server 192.0.2.1 80 { lb_kind DR }
    }";
    let notes = [
        "k:3: sorry_server: left out: `address`",
        "k:4: real_server: changed: a service has one check",
        "k:4: real_server: left out: `address`",
        "k:6: weight: left out",
        "k:7: lthreshold: left out: `resume_below`",
        "k:8: MISC_CHECK: left out: `command`",
        "k:11: virtual_server: left out: `vips`",
        "k:12: }: left out",
    ];
    let rest = "dr\n    backends:\n      - {address: 192.0.2.21}\n";
    check(text, "", &[rest], &notes);
}

#[test]
fn nat_replaces_the_client_for_a_server_that_would_answer_it_directly() {
    let text = "virtual_server 192.0.2.1 80 {\nlb_kind NAT\nreal_server 192.0.2.21 80\n}";
    let changed = "k:3: real_server: changed: it is in the VIP's network";
    check(text, "", &["forwarding: nat\n    backends:"], &[changed]);
}

#[test]
fn balancer_that_is_its_own_server_keeps_dr_only_for_a_vip_of_vrrp() {
    let own = "virtual_server 192.0.2.1 80 {\nlb_kind DR\nreal_server 192.0.2.11 80\n";
    let pieces = ["forwarding: nat\n    backends:\n      - {address: 192.0.2.11}"];
    let changed = "k:3: real_server: changed: it is this machine";
    check(&format!("{own}}}"), "", &pieces, &[changed]);
    let instance = "vrrp_instance a {\nvirtual_router_id 1\nvirtual_ipaddress { 192.0.2.1 }\n}";
    let pieces = ["forwarding: dr\n    backends:\n      - {address: 192.0.2.11}"];
    check(&format!("{own}}}\n{instance}"), "", &pieces, &[]);
}

#[test]
fn commonest_check_serves_all_servers() {
    let text = r#"virtual_server 192.0.2.1 53 {
        lb_kind DR
        real_server 192.0.2.20 53 { PING_CHECK }
        ~LST(N, 21, 22) real_server 192.0.2.${N} 53 { MISC_CHECK { misc_path "/bin/sh 'a b' 192.0.2.${N} 53" } }
    }
    virtual_server 192.0.2.1 54 {
        lb_kind DR
        real_server 192.0.2.21 54 {
            UDP_CHECK {
                payload Ab12f 3
                require_reply 01xx2x
            }
        }
    }"#;
    let pieces = [
        r#"command: ["/bin/sh", "a b", "{address}", "{port}"]"#,
        r#"send_hex: "ab 12 0f 03""#,
        r#"body: "(?s-u)^\\x01.[\\x20-\\x2f]""#,
    ];
    check(text, "", &pieces, &["k:3: PING_CHECK: left out: a service"]);
}

#[test]
fn instance_without_a_service_becomes_a_router() {
    let text = r#"global_defs { script_user nobody }
    vrrp_script alive {
        script "killall -0 'ha proxy'"
        interval 2
        weight -30
        fall 3
    }
    vrrp_track_process named {
        process named
        delay 1.5
    }
    vrrp_instance front {
        interface eth0
        virtual_router_id 9
        virtual_ipaddress {
            192.0.2.100 dev eth0
            198.51.100.1/24 dev eth1 label eth1:1
            2001:db8::100/64
        }
        track_interface {
            eth0
            eth2
            eth3 weight 5 reverse
        }
        track_script { alive }
        track_process { named weight 7 }
        notify_master "/etc/role.sh up"
        notify /etc/any.sh
    }"#;
    let expected = r#"node:
  address: 192.0.2.11
  other_address: "2001:db8::11"
  uplinks: ["eth0"]
failover:
  routers:
    - id: 9
      name: "front"
      vips:
        - 192.0.2.100/32
        - {address: 198.51.100.1/24, interface: "eth1", label: "eth1:1"}
      unlisted: ["2001:db8::100/64"]
      interface: "eth0"
      version: 2
      interval: 1s
      track:
        - "eth2"
        - {interface: "eth3", weight: -5, invert: true}
        - script: ["killall", "-0", "ha proxy"]
          interval: 2s
          fall: 3
          user: "nobody"
          weight: -30
        - {process: "named", rise: 3, fall: 3, weight: 7}
      notify:
        master: ["/etc/role.sh", "up"]
        any: ["/etc/any.sh"]
        user: "nobody"
"#;
    assert_eq!(imported(text, ""), (expected.to_owned(), Vec::new()));
}

#[test]
fn simple_virtual_routes_are_carried_over() {
    let text = "vrrp_instance a {
        virtual_router_id 1
        virtual_ipaddress { 192.0.2.1 }
        virtual_routes {
            src 192.0.2.1 to 10.0.0.0/8 via 192.0.2.9 dev eth1
            default gw 2001:db8::9
            blackhole 10.1.0.0/16
            10.2.0.0/16 via 192.0.2.9 table 7
        }
    }";
    let routes = r#"routes:
        - {to: "10.0.0.0/8", via: 192.0.2.9, source: 192.0.2.1, interface: "eth1"}
        - {to: "::/0", via: "2001:db8::9"}
      version"#;
    check(
        text,
        "",
        &[routes],
        &["k:7: blackhole: left out", "k:8: 10.2.0.0/16: left out"],
    );
}

#[test]
fn command_line_gets_a_shell_only_if_it_needs_one() {
    let text = r#"global_defs { script_user root }
    vrrp_instance a {
        virtual_router_id 1
        notify_master "awk '{print $1; exit}' /etc/hosts"
        notify_backup "pidof a || pidof \"b c\""
        notify_fault /bin/true ; /bin/false
        notify_stop /bin/true nobody
        notify "cd /etc && ./role"
    }"#;
    let pieces = [
        r#"master: ["awk", "{print $1; exit}", "/etc/hosts"]"#,
        r#"backup: ["bash", "-c", "pidof a || pidof \"b c\""]"#,
        r#"any: ["bash", "-c", "cd /etc && ./role \"$@\"", "notify"]"#,
    ];
    let notes = [
        "k:5: notify_backup: changed",
        "k:6: notify_fault: left out: keepalived expects",
        "k:7: notify_stop: left out: the scripts of one",
        "k:8: notify: changed",
    ];
    check(text, "", &pieces, &notes);
}

#[test]
fn sync_group_keeps_its_instances_and_keepaliveds_rules_for_weights() {
    let text = "vrrp_sync_group g {
        group { a b gone }
        track_script { s weight -9 }
        notify_stop /bin/true root
    }
    vrrp_script s { script /bin/true }
    vrrp_instance a {
        virtual_router_id 1
        authentication { auth_type AH }
        virtual_ipaddress { 192.0.2.1 }
        track_script { s weight 2 }
        track_interface { eth1 weight 2 }
    }
    vrrp_instance b {
        virtual_router_id 2
        priority 255
        virtual_ipaddress { 192.0.2.2 }
    }";
    let pieces = [
        "track:\n        - \"eth1\"\n        - script: [\"/bin/true\"]\n",
        "weight: -9\n    - id: 2",
        "priority: 255\n      version: 2\n      interval: 1s\n  groups:",
        "routers: [\"a\", \"b\"]\n      notify:\n        stop: [\"/bin/true\"]\n",
    ];
    let notes = [
        "k:2: a: left out: there is no instance \"gone\"",
        "k:3: s: left out: it has a weight, so keepalived ignores it too at",
        "k:9: authentication { ... }: left out",
        "k:11: s: left out: it has a weight, so keepalived ignores it too in",
        "k:12: eth1: changed",
    ];
    check(text, "", &pieces, &notes);
}

#[test]
fn notes_name_the_included_file() {
    let files: [(&str, &[u8]); 4] = [
        ("k", b"include d/*.{conf,cfg}\ninclude none.conf"),
        ("d/a.conf", b"virtual_server 192.0.2.1 80 {\ninclude b\n}"),
        ("d/b", b"lb_kind DR\nalpha"),
        ("d/.hidden.conf", b"hidden"),
    ];
    let (yaml, notes) = try_import(&files, "").unwrap();
    assert!(yaml.contains("forwarding: dr"), "{yaml}");
    let expected = [
        "d/b:2: alpha: left out: servers start out healthy",
        "k:2: include: left out: no file matches none.conf",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn endless_or_foreign_input_is_refused() {
    for (text, expected) in [
        ("include k", "k:1: the expansion does not end"),
        ("$A=${A}x\n$A", "k:2: the expansion does not end"),
        ("~SEQ(A, 1, 0, 2) x", "is malformed"),
        ("a {\n".repeat(40).as_str(), "k:33: too many blocks"),
        ("IP Virtual Server version 1.2.1", "ipvsadm-save -n"),
    ] {
        let error = try_import(&[("k", text.as_bytes())], "").unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
