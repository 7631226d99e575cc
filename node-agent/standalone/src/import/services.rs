//! Translates virtual servers into services.

use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr},
};

use fairlead_api::balancing::{Choice, Forwarding, Scheduler, Tunnel};

use super::{
    checks,
    draft::{Item, commonest},
    frontends::{self, Frontend, Mark, NOT_NUMERIC, endpoint},
    server::{Method, Server},
    statement::Statement,
};

const METHOD: &str = "lb_kind|lvs_method";
/// keepalived's default for `persistence_timeout`.
const PERSISTENCE_SECONDS: u32 = 360;

/// The machine that gets the file.
pub(super) struct Balancer<'a> {
    /// Its own addresses.
    pub(super) addresses: &'a [IpAddr],
    /// The addresses of its virtual routers.
    pub(super) moved: Vec<IpAddr>,
}

pub(super) fn translate<'a>(
    root: &'a Statement,
    marks: &[Mark],
    balancer: &Balancer<'_>,
) -> Vec<Item<'a>> {
    let timeouts = root.global("lvs_timeouts").map(timeouts);
    let (mut services, mut names) = (Vec::new(), HashSet::new());
    for block in root.all("virtual_server") {
        let protocol = block.setting::<String>("protocol");
        let protocol = protocol.map_or("tcp".to_owned(), |(_, name)| name.to_lowercase());
        if !["tcp", "udp"].contains(&&*protocol) {
            block.lose("only TCP and UDP are balanced");
            continue;
        }
        for frontend in frontends::of(root, block, marks) {
            let protocol = frontend.protocol.unwrap_or(&protocol);
            let name = unique(&format!("{protocol}-{}", frontend.title), &mut names);
            let vips = frontend.vips.iter();
            let vips = vips.map(|(line, vip)| Item::address(line, *vip));
            let ports = frontend.ports.iter().map(|port| Item::plain(block, port));
            let mut service = Item::map(block)
                .with("name", Item::plain(block, name).essential())
                .with("vips", Item::list(block, vips).essential())
                .with("ports", Item::list(block, ports).essential())
                .with("protocol", Item::plain(block, protocol).essential())
                .with("scheduler", Item::plain(block, scheduler(block)));
            if frontend.ports.len() > 1 {
                service.set("group_ports", Item::plain(block, true));
            }
            if let Some(timeouts) = &timeouts {
                service.set("timeouts", timeouts.clone());
            }
            add_affinity(&mut service, block, frontend.is_ipv4());
            add_servers(&mut service, root, block, &frontend, balancer);
            services.push(service);
        }
    }
    services
}

fn unique(title: &str, names: &mut HashSet<String>) -> String {
    let is_odd = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '.');
    let stem = title.replace(is_odd, "_");
    let (mut name, mut count) = (stem.clone(), 1);
    while !names.insert(name.clone()) {
        count += 1;
        name = format!("{stem}-{count}");
    }
    name
}

fn timeouts(line: &Statement) -> Item<'_> {
    let mut timeouts = Item::map(line);
    for pair in line.arguments().chunks(2) {
        let seconds = pair.get(1).and_then(|word| word.parse::<u32>().ok());
        let (key, seconds) = match (&*pair[0], seconds) {
            // 0 keeps the kernel's value.
            (_, Some(0)) => continue,
            ("tcp", Some(seconds)) => ("established", seconds),
            ("tcpfin", Some(seconds)) => ("fin", seconds),
            ("udp", Some(seconds)) => ("udp", seconds),
            _ => {
                line.lose_part("one of its timeouts is malformed");
                continue;
            }
        };
        timeouts.set(key, Item::plain(line, format!("{seconds}s")));
    }
    timeouts
}

fn scheduler(block: &Statement) -> Scheduler {
    let Some((line, name)) = block.setting::<String>("lb_algo|lvs_sched") else {
        return Scheduler::WeightedLeastConnections;
    };
    if matches!(&*name, "sh" | "mh") {
        // Our hashes always skip an unhealthy server.
        block.all("sh-fallback|mh-fallback|flag-1");
        return match block.all("sh-port|mh-port|flag-2").is_empty() {
            true => Scheduler::SourceHash,
            false => Scheduler::Maglev,
        };
    }
    Scheduler::from_name(&name).unwrap_or_else(|| {
        line.change(&format!("there is no scheduler {name:?}; wlc replaces it"));
        Scheduler::WeightedLeastConnections
    })
}

fn add_affinity<'a>(service: &mut Item<'a>, block: &'a Statement, is_ipv4: bool) {
    let timeout = block
        .last("persistence_timeout")
        .and_then(|line| match line.arguments() {
            [] => Some((line, PERSISTENCE_SECONDS)),
            _ => line.value(),
        });
    let Some((line, seconds)) = timeout.filter(|(_, seconds)| *seconds > 0) else {
        return;
    };
    if seconds > 86_400 {
        line.change("affinity lasts at most a day");
    }
    let seconds = format!("{}s", seconds.min(86_400));
    service.set("affinity", Item::plain(line, seconds));
    let Some((line, mask)) = block.setting::<String>("persistence_granularity") else {
        return;
    };
    let of_netmask = |mask: Ipv4Addr| ipnetwork::ipv4_mask_to_prefix(mask).ok();
    let length = (mask.parse().ok()).or_else(|| mask.parse().ok().and_then(of_netmask));
    let Some(length) = length else {
        return line.lose("it is neither a netmask nor a prefix length");
    };
    let family = if is_ipv4 { "ipv4" } else { "ipv6" };
    let prefix = Item::map(line).with(family, Item::plain(line, length).essential());
    service.set("affinity_prefix", prefix);
}

fn add_servers<'a>(
    service: &mut Item<'a>,
    root: &'a Statement,
    block: &'a Statement,
    frontend: &Frontend<'a>,
    balancer: &Balancer<'_>,
) {
    let default = method(block.last(METHOD)).unwrap_or((Forwarding::Nat, Tunnel::Ipip));
    let read = |line: &'a Statement, own: Option<&Statement>| {
        server(line, method(own).unwrap_or(default), frontend.port())
    };
    let servers = block.all("real_server").into_iter();
    let servers: Vec<_> = servers
        .filter_map(|line| read(line, line.last(METHOD)))
        .collect();
    let sorry = block.last("sorry_server");
    let sorry = sorry.and_then(|line| read(line, block.last("sorry_server_lvs_method")));

    let methods: Vec<_> = servers.iter().chain(&sorry).map(|one| one.method).collect();
    let (mut forwarding, tunnel) = commonest(&methods).copied().unwrap_or(default);
    if methods.iter().any(|one| *one != (forwarding, tunnel)) {
        block.change("a service has one forwarding method, so `auto` chooses for each server");
        forwarding = Forwarding::Auto;
    }
    let is_masqueraded = forwarding == Forwarding::Nat;
    let is_own =
        |one: &&Server<'_>| balancer.addresses.contains(&one.address) && one.port.is_some();
    let is_moved = frontend
        .vips
        .iter()
        .all(|(_, vip)| balancer.moved.contains(vip));
    if !is_masqueraded
        && !is_moved
        && let Some(server) = servers.iter().chain(&sorry).find(is_own)
    {
        server.line.change(
            "it is this machine, and no VRRP instance has the VIP, so the service uses nat: its \
             servers must listen at their own addresses, and the others see this machine as the client",
        );
        forwarding = Forwarding::Nat;
    }
    service.set("forwarding", Item::plain(block, forwarding));
    let is_beside_vip = |one: &&Server<'_>| {
        let mut vips = frontend.vips.iter();
        !is_own(one) && vips.any(|(_, vip)| share_network(*vip, one.address))
    };
    match servers.iter().chain(&sorry).find(is_beside_vip) {
        _ if !is_masqueraded => {}
        Some(server) => server.line.change(
            "it is in the VIP's network, whose clients it would answer directly, so it sees this machine as the \
             client. If all clients are elsewhere and this machine is its gateway, add `keep_client_address: true`",
        ),
        None => service.set("keep_client_address", Item::plain(block, true)),
    }
    if tunnel != Tunnel::Ipip {
        service.set("tunnel", Item::plain(block, tunnel));
    }
    if let Some(health) = checks::translate(root, block, &servers) {
        service.set("health", health);
    }
    add_quorum(service, block, sorry.is_some());
    if let Some(sorry) = &sorry {
        service.set("sorry", address_and_port(sorry, frontend));
    }
    let backends = servers.iter().map(|server| backend(server, frontend));
    service.set("backends", Item::list(block, backends));
}

/// Whether two addresses are in one network of the usual size. The file does not give the real one.
fn share_network(one: IpAddr, other: IpAddr) -> bool {
    let length = if one.is_ipv4() { 24 } else { 64 };
    ipnetwork::IpNetwork::new(one, length).is_ok_and(|network| network.contains(other))
}

fn method(line: Option<&Statement>) -> Option<Method> {
    let line = line?;
    let options: Vec<_> = line.words.iter().skip(2).map(String::as_str).collect();
    let forwarding = match &*line.word(1).to_uppercase() {
        "NAT" => Forwarding::Nat,
        "DR" => Forwarding::Dr,
        "TUN" => Forwarding::Tun,
        _ => {
            line.lose("it is none of NAT, DR and TUN");
            return None;
        }
    };
    let tunnel = match options.strip_suffix(&["nocsum"]).unwrap_or(&options) {
        [] | ["type", "ipip"] => Tunnel::Ipip,
        ["type", "gue", ..] => {
            line.change("GUE is sent as variant 1, to port 6080 and without checksum options");
            Tunnel::Gue
        }
        _ => {
            line.change("only ipip and gue exist; ipip replaces this tunnel");
            Tunnel::Ipip
        }
    };
    Some((forwarding, tunnel))
}

fn server(line: &Statement, method: Method, service_port: Option<u16>) -> Option<Server<'_>> {
    let Some((address, written_port)) = endpoint(line.word(1), line.word(2)) else {
        line.lose(NOT_NUMERIC);
        return None;
    };
    // IPVS ignores the port of a server that it reaches without translation.
    let is_translated = method.0 == Forwarding::Nat && written_port != 0;
    Some(Server {
        line,
        address,
        written_port,
        port: is_translated.then_some(written_port).or(service_port),
        method,
    })
}

fn address_and_port<'a>(server: &Server<'a>, frontend: &Frontend<'a>) -> Item<'a> {
    let line = server.line;
    let mut item = Item::map(line).with("address", Item::address(line, server.address).essential());
    if let Some(port) = server.port.filter(|_| server.port != frontend.port()) {
        item.set("port", Item::plain(line, port).essential());
    }
    item
}

fn backend<'a>(server: &Server<'a>, frontend: &Frontend<'a>) -> Item<'a> {
    let mut backend = address_and_port(server, frontend);
    if let Some((line, weight)) = server.line.setting::<u32>("weight") {
        if weight > u32::from(u16::MAX) {
            line.change("the highest weight is 65535");
        }
        backend.set("weight", Item::plain(line, weight.min(u16::MAX.into())));
    }
    for (keyword, key) in [
        ("uthreshold", "max_connections"),
        ("lthreshold", "resume_below"),
    ] {
        if let Some((line, count @ 1..)) = server.line.setting::<u32>(keyword) {
            backend.set(key, Item::plain(line, count));
        }
    }
    backend
}

fn add_quorum<'a>(service: &mut Item<'a>, block: &'a Statement, has_sorry: bool) {
    let hysteresis = block.setting::<u32>("hysteresis");
    let implied = hysteresis.map(|(line, _)| (line, 1));
    if let Some((line, quorum)) = block.setting::<u32>("quorum").or(implied) {
        if quorum > 1 && !has_sorry {
            line.change("below the quorum, new connections are refused; add `sorry` or remove it");
        }
        service.set("quorum", Item::plain(line, quorum));
    }
    if let Some((line, margin)) = hysteresis {
        service.set("hysteresis", Item::plain(line, margin));
    }
}
