//! The commands that make, configure and delete each kind of interface.

use std::net::IpAddr;

use super::interface::{Interface, Medium};
use super::layout::{Layout, address};
use super::network::{Action, Plan};
use super::network_layout::NetworkLayout;
use super::spec::Host;

/// The MTU that WireGuard chooses over Ethernet.
const VPN_MTU: u16 = 1420;

/// The name of a node's bond.
const BOND: &str = "bond0";

/// A private and a public key. Each host's device has a peer of its own, so all can have the same keys.
const KEYS_OF_HOSTS: (&str, &str) = (
    "CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICEE=",
    "wa+dIaPE39SbRnavKPTeroqhR7N6Qv63ahbVJVuESzc=",
);
const KEYS_OF_THE_SWITCH: (&str, &str) = (
    "EBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEEI=",
    "8XH8fSKkrNTMu0VWaOmIy0G+QY2FjsbThCAP4bn0dRg=",
);

/// Makes a segment's bridge in the switch.
pub(super) fn segment(number: u8) -> (Host, Action) {
    (Host::Switch, Action::Ip(bridge(&format!("br{number}"))))
}

fn bridge(name: &str) -> Vec<String> {
    vec![
        format!("link add {name} type bridge stp_state 0 forward_delay 0 mcast_snooping 0"),
        format!("link set {name} up"),
    ]
}

/// Makes an interface with its cable, and configures it.
pub(super) fn plug(interface: &Interface, layout: &Layout) -> Plan {
    let (host, name) = (interface.host, interface.name.as_str());
    let (port, mac) = (interface.port(), interface.mac());
    let netns = layout.netns(host);
    let cable = |far: Host, bridge: &str, card: &str| {
        let lines = vec![
            format!("link add {port} type veth peer name {card} address {mac} netns {netns}"),
            format!("link set {port} master {bridge} up"),
        ];
        vec![(far, Action::Ip(lines)), (far, Action::Wire(port.clone()))]
    };
    let tun = |device: &str| {
        Action::Ip(vec![
            format!("tuntap add dev {device} mode tun"),
            format!("link set {device} mtu {VPN_MTU} up"),
        ])
    };
    let switch = format!("br{}", interface.segment);
    let mut plan = match interface.medium {
        Medium::Card if host == Host::Client => {
            let outside = Interface {
                has_ipv4: interface.has_ipv4,
                ..Interface::card(Host::Router, "eth1", interface.segment)
            };
            let veth = format!("link add eth1 type veth peer name {name} netns {netns}");
            let mut plan = vec![(Host::Router, Action::Ip(vec![veth]))];
            plan.extend(configure(&outside));
            plan.push((Host::Router, Action::Wire(outside.name)));
            plan
        }
        Medium::Card => cable(Host::Switch, &switch, name),
        Medium::Bridge => {
            let mut lines = bridge(name);
            lines.push(format!("link set eth0 master {name} up"));
            let mut plan = cable(Host::Switch, &switch, "eth0");
            plan.push((host, Action::Ip(lines)));
            plan.push((host, Action::Wire("eth0".to_owned())));
            plan
        }
        Medium::Vpn => vec![(Host::Switch, tun(&port)), (host, tun(name))],
        Medium::WireGuard => wireguard(interface, &netns),
        Medium::BondedBridge => bonded_bridge(interface, &netns),
        Medium::Vlan => vlan(interface),
        Medium::Gateway => vec![(host, Action::Ip(bridge(name)))],
        Medium::Container => cable(Host::Node(1), "docker0", name),
    };
    plan.extend(configure(interface));
    if matches!(interface.medium, Medium::Card | Medium::Container) {
        plan.push((host, Action::Wire(name.to_owned())));
    }
    plan
}

/// Both cables carry frames, because both ends spread flows over them.
fn bonded_bridge(interface: &Interface, netns: &str) -> Plan {
    let (host, name, port) = (interface.host, &interface.name, interface.port());
    let bond = |name: &str| {
        format!("link add {name} type bond mode balance-xor xmit_hash_policy layer3+4 miimon 100")
    };
    let mut far = vec![bond(&port)];
    let mut near = vec![
        bond(BOND),
        format!("link set {BOND} address {}", interface.mac()),
    ];
    let mut wires = Plan::new();
    for (end, card) in interface.bonded_ports().into_iter().zip(["eth0", "eth1"]) {
        far.push(format!(
            "link add {end} type veth peer name {card} netns {netns}"
        ));
        far.push(format!("link set {end} master {port}"));
        near.push(format!("link set {card} master {BOND}"));
        wires.push((Host::Switch, Action::Wire(end)));
        wires.push((host, Action::Wire(card.to_owned())));
    }
    far.push(format!("link set {port} master br{} up", interface.segment));
    near.extend(bridge(name));
    near.push(format!("link set {BOND} master {name} up"));
    let mut plan = vec![(Host::Switch, Action::Ip(far)), (host, Action::Ip(near))];
    plan.extend(wires);
    plan
}

fn vlan(interface: &Interface) -> Plan {
    let (host, port, tag) = (interface.host, interface.port(), interface.segment);
    let add = |name: &str, bond: &str| format!("link add {name} link {bond} type vlan id {tag}");
    let far = vec![
        add(&port, &host.to_string()),
        format!("link set {port} master br{tag} up"),
    ];
    let near = vec![add(&interface.name, BOND)];
    vec![(Host::Switch, Action::Ip(far)), (host, Action::Ip(near))]
}

/// A node's encrypted packets leave by its card, to an address of the switch. Other hosts have no card. Their devices
/// are made in the switch, so their sockets stay there.
fn wireguard(interface: &Interface, netns: &str) -> Plan {
    let (host, name, port) = (interface.host, &interface.name, interface.port());
    let add = |device: &str| format!("link add {device} type wireguard");
    let number = address(host).expect("the switch has no interface").octets()[3];
    let listens = 51_000 + u16::from(number);
    let mut far = vec![add(&port), format!("link set {port} up")];
    let mut plan = Plan::new();
    let mut cards = NetworkLayout::WireGuard.interfaces(host).into_iter();
    let hub = if let Some(card) = cards.find(|card| card.medium.is_wired()) {
        let hub = format!("198.18.{}.254", card.segment);
        far.push(format!("addr replace {hub}/24 dev br{}", card.segment));
        plan.push((host, Action::Ip(vec![add(name)])));
        hub
    } else {
        far.extend([add(name), format!("link set {name} netns {netns}")]);
        "127.0.0.1".to_owned()
    };
    let (own, hubs) = (KEYS_OF_HOSTS, KEYS_OF_THE_SWITCH);
    let of_switch = format!(
        "[Interface]\nPrivateKey={}\nListenPort={listens}\n[Peer]\nPublicKey={}\nAllowedIPs=0.0.0.0/0,::/0",
        hubs.0, own.1
    );
    // Pods keep their IPv6 addresses towards all but other pods and the nodes' own addresses.
    let of_host = format!(
        "[Interface]\nPrivateKey={}\n[Peer]\nPublicKey={}\nAllowedIPs=198.18.0.0/24,2001:db8::/64,2001:db8:a::/48\n\
         Endpoint={hub}:{listens}\nPersistentKeepalive=1",
        own.0, hubs.1
    );
    plan.extend([
        (Host::Switch, Action::Ip(far)),
        (Host::Switch, Action::WireGuard(port, of_switch)),
        (host, Action::WireGuard(name.clone(), of_host)),
    ]);
    plan
}

/// Deletes an interface and its cables.
pub(super) fn unplug(interface: &Interface) -> Plan {
    let (mut near, mut far) = (vec![interface.name.clone()], vec![interface.port()]);
    match interface.medium {
        // The other end of a veth goes with it.
        Medium::Card | Medium::Container | Medium::Gateway => far.clear(),
        Medium::BondedBridge => {
            near.push(BOND.to_owned());
            far.extend(interface.bonded_ports());
        }
        Medium::Bridge | Medium::Vlan | Medium::Vpn | Medium::WireGuard => {}
    }
    let delete = |devices: Vec<String>| {
        let lines = devices.iter().map(|device| format!("link delete {device}"));
        Action::Ip(lines.collect())
    };
    vec![(interface.host, delete(near)), (Host::Switch, delete(far))]
}

/// Takes the carrier from an interface that leads to the switch, or gives it back.
pub(super) fn set_carrier(interface: &Interface, is_on: bool) -> Plan {
    let (host, devices, [off, on]) = match interface.medium {
        Medium::Vpn => (
            interface.host,
            vec![interface.name.clone()],
            ["carrier off", "carrier on"],
        ),
        // A VLAN has its bond's carrier, and WireGuard has none.
        Medium::Vlan | Medium::WireGuard => return Plan::new(),
        Medium::BondedBridge => (
            Host::Switch,
            interface.bonded_ports().to_vec(),
            ["down", "up"],
        ),
        _ => (Host::Switch, vec![interface.port()], ["down", "up"]),
    };
    let state = if is_on { on } else { off };
    // The kernel acts on a lost carrier up to a second later, or when it is asked for the link.
    let lines = devices.iter().flat_map(|device| {
        [
            format!("link set {device} {state}"),
            format!("link show {device}"),
        ]
    });
    vec![(host, Action::Ip(lines.collect()))]
}

/// Brings an interface up, with its addresses and routes. Nobody waits to learn whether an address is a duplicate.
pub(super) fn configure(interface: &Interface) -> Plan {
    let name = &interface.name;
    let mut lines = Vec::new();
    for prefix in interface.prefixes() {
        let at_once = if prefix.contains(':') { " nodad" } else { "" };
        lines.push(format!("addr replace {prefix} dev {name}{at_once}"));
    }
    lines.push(format!("link set {name} up"));
    if interface.has_default_route {
        let route = |gateway: IpAddr| format!("route replace default via {gateway}");
        lines.extend(interface.gateways().into_iter().map(route));
    }
    let mut plan = vec![(interface.host, Action::Ip(lines))];
    if interface.medium.is_vpn() {
        let route = |own: IpAddr| format!("route replace {own} dev {}", interface.port());
        let lines = interface.addresses().into_iter().map(route).collect();
        plan.push((Host::Switch, Action::Ip(lines)));
    }
    plan
}
