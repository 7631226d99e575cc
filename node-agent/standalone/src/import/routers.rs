//! Translates VRRP instances and their sync groups into virtual routers.

use std::{collections::HashSet, net::IpAddr};

use super::{
    draft::Item,
    statement::{Statement, Timer},
};

type Addresses<'a> = Vec<(&'a Statement, IpAddr)>;

/// An instance that has a service's VIP.
struct Instance<'a> {
    block: &'a Statement,
    vips: Addresses<'a>,
    unlisted: Addresses<'a>,
    track: Vec<(&'a Statement, &'a str)>,
}

/// The interfaces that the instances use, each once.
pub(super) fn interfaces(root: &Statement) -> Vec<String> {
    let mut names = Vec::new();
    for block in root.named("vrrp_instance") {
        names.extend(block.named("interface").last().map(|line| line.word(1)));
        let lists = block.named("virtual_ipaddress|virtual_ipaddress_excluded");
        for line in lists.into_iter().flat_map(|list| &list.children) {
            let device = line.words.iter().skip_while(|word| *word != "dev").nth(1);
            names.extend(device.map(String::as_str));
        }
    }
    let mut seen = HashSet::from([""]);
    names.retain(|name| seen.insert(*name));
    names.into_iter().map(str::to_owned).collect()
}

/// `served` are the services' VIPs, and `own` this machine's addresses.
pub(super) fn translate<'a>(
    root: &'a Statement,
    served: &HashSet<IpAddr>,
    own: &[IpAddr],
) -> Vec<Item<'a>> {
    let blocks = root.all("vrrp_instance").into_iter();
    let mut instances: Vec<_> = blocks
        .filter_map(|block| Instance::read(block, served))
        .collect();
    for group in root.all("vrrp_sync_group") {
        join(group, &mut instances);
    }
    let routers = instances.iter().filter_map(|one| one.draft(root, own));
    routers.collect()
}

/// Moves the addresses of a group's instances to the first of them.
fn join<'a>(group: &'a Statement, instances: &mut Vec<Instance<'a>>) {
    let lists = group.all("group").into_iter();
    let mut lines: Vec<_> = lists.flat_map(|list| &list.children).collect();
    // Early versions list the names without `group`.
    let is_instance = |name: &str| instances.iter().any(|one| one.block.word(1) == name);
    lines.extend(group.children.iter().filter(|one| is_instance(one.word(0))));
    let mut members = Vec::new();
    for line in lines {
        for name in &line.used().words {
            match instances.iter().position(|one| one.block.word(1) == name) {
                Some(index) => members.push(instances.remove(index)),
                None => line.lose_part("this instance is missing, or was left out"),
            }
        }
    }
    let mut members = members.into_iter();
    let Some(mut first) = members.next() else {
        return group.lose("none of its instances is carried over");
    };
    first.track.extend(tracked(group));
    for other in members {
        let name = first.block.word(1);
        other.block.change(&format!(
            "its addresses move with {name}, as `unlisted`, and its own advertisements end"
        ));
        first.unlisted.extend(other.vips);
        first.unlisted.extend(other.unlisted);
        first.track.extend(other.track);
        let interface = other.block.last("interface");
        (first.track).extend(interface.map(|line| (line, line.word(1))));
        for line in &other.block.children {
            if !line.is_used() {
                line.lose(&format!("the settings of {name} apply"));
            }
        }
    }
    instances.push(first);
}

impl<'a> Instance<'a> {
    fn read(block: &'a Statement, served: &HashSet<IpAddr>) -> Option<Self> {
        let mut vips = addresses(block, "virtual_ipaddress", served);
        let mut unlisted = addresses(block, "virtual_ipaddress_excluded", served);
        if vips.is_empty() {
            vips.append(&mut unlisted);
        }
        let Some(&(_, first)) = vips.first() else {
            block.lose("the agent moves only VIPs of services, and this instance has none");
            return None;
        };
        unlisted.extend(vips.extract_if(.., |(_, vip)| vip.is_ipv4() != first.is_ipv4()));
        Some(Self {
            block,
            vips,
            unlisted,
            track: tracked(block),
        })
    }

    fn draft(&self, root: &'a Statement, own: &[IpAddr]) -> Option<Item<'a>> {
        let block = self.block;
        let Some((line, id)) = block.setting::<u8>("virtual_router_id") else {
            block.lose("it needs a virtual_router_id from 1 to 255");
            return None;
        };
        let list = |addresses: &Addresses<'a>| {
            let items = addresses
                .iter()
                .map(|(line, one)| Item::address(line, *one));
            Item::list(block, items)
        };
        let mut router = Item::map(block)
            .with("id", Item::plain(line, id).essential())
            .with("vips", list(&self.vips).essential());
        if !self.unlisted.is_empty() {
            router.set("unlisted", list(&self.unlisted));
        }
        let mut seen = HashSet::new();
        if let Some(line) = block.last("interface") {
            seen.insert(line.word(1));
            router.set("interface", Item::text(line, line.word(1)));
        }
        let track = self.track.iter().filter(|(_, name)| seen.insert(*name));
        let track: Vec<_> = track.map(|(line, name)| Item::text(line, name)).collect();
        if !track.is_empty() {
            router.set("track", Item::list(block, track));
        }
        let peers = peers(block, own);
        if !peers.is_empty() {
            router.set("peers", list(&peers));
        }
        add_election(&mut router, block);
        self.add_protocol(&mut router, root);
        Some(router)
    }

    fn add_protocol(&self, router: &mut Item<'a>, root: &'a Statement) {
        let block = self.block;
        let default = root.global("vrrp_version").and_then(Statement::value::<u8>);
        let (line, version) = match block.setting::<u8>("version") {
            Some(given) => given,
            None if self.vips[0].1.is_ipv6() => (block, 3),
            None => default.unwrap_or((block, 2)),
        };
        router.set("version", Item::plain(line, version));
        let (line, interval) = block.setting("advert_int").unwrap_or((block, Timer(1000)));
        router.set("interval", Item::plain(line, interval));
        let Some(authentication) = block.last("authentication") else {
            return;
        };
        let kind = authentication.setting::<String>("auth_type");
        if version != 2 {
            authentication.lose("version 3 has no authentication");
        } else if kind.is_none_or(|(_, kind)| kind != "PASS") {
            authentication.lose("only PASS exists; remove this block from keepalived too");
        } else if let Some((line, password)) = authentication.setting::<String>("auth_pass") {
            // keepalived sends only the first 8 bytes.
            match password.get(..password.len().min(8)) {
                Some(sent) => router.set("password", Item::text(line, sent)),
                None => line.lose("its first 8 bytes end within a character"),
            }
        }
    }
}

fn add_election<'a>(router: &mut Item<'a>, block: &'a Statement) {
    let state = block.setting::<String>("state");
    let is_master = state.is_some_and(|(_, state)| state == "MASTER");
    // Without a priority, keepalived makes a MASTER the addresses' owner.
    let implied = is_master.then_some((block, u8::MAX));
    if let Some((line, priority)) = block.setting::<u8>("priority").or(implied) {
        if priority == u8::MAX {
            line.change("the highest priority is 254");
        }
        router.set("priority", Item::plain(line, priority.min(254)));
    }
    let no_preempt = block.last("nopreempt|preempt");
    let no_preempt = no_preempt.filter(|line| line.word(0) == "nopreempt");
    let delay = block.setting::<Timer>("preempt_delay");
    let delay = delay.filter(|(_, delay)| delay.0 > 0);
    if is_master {
        for line in no_preempt.into_iter().chain(delay.map(|(line, _)| line)) {
            line.lose("keepalived ignores it with `state MASTER`");
        }
        return;
    }
    if let Some(line) = no_preempt {
        router.set("preempt", Item::plain(line, false));
    }
    if let Some((line, delay)) = delay {
        router.set("preempt_delay", Item::plain(line, delay));
    }
}

fn addresses<'a>(block: &'a Statement, keyword: &str, served: &HashSet<IpAddr>) -> Addresses<'a> {
    let mut addresses = Addresses::new();
    let lists = block.all(keyword).into_iter();
    for line in lists.flat_map(|list| &list.children) {
        let address = line.word(0).split('/').next().unwrap_or_default();
        match address.parse::<IpAddr>() {
            Err(_) => line.lose("it is no address"),
            Ok(address) if !served.contains(&address) => line.lose(
                "the agent moves only VIPs of services; remove it from keepalived too, which \
                 ignores advertisements with another list",
            ),
            Ok(address) => {
                if !line.arguments().is_empty() {
                    line.change("the VIP is announced on the uplinks, and added to no interface");
                }
                addresses.push((line.used(), address));
            }
        }
    }
    addresses
}

fn tracked(block: &Statement) -> Vec<(&Statement, &str)> {
    let mut interfaces = Vec::new();
    let lists = block.all("track_interface").into_iter();
    for line in lists.flat_map(|list| &list.children) {
        if line.arguments().is_empty() || line.arguments() == ["weight", "0"] {
            interfaces.push((line.used(), line.word(0)));
        } else {
            line.lose("an interface cannot change the priority");
        }
    }
    interfaces
}

fn peers<'a>(block: &'a Statement, own: &[IpAddr]) -> Addresses<'a> {
    let source = block.setting::<IpAddr>("unicast_src_ip|mcast_src_ip");
    if let Some((line, _)) = source.filter(|(_, source)| !own.contains(source)) {
        line.lose("advertisements come from --address, or from the interface's address");
    }
    let mut peers = Addresses::new();
    let lists = block.all("unicast_peer").into_iter();
    for line in lists.flat_map(|list| &list.children) {
        let Ok(peer) = line.word(0).parse() else {
            line.lose("it is no address");
            continue;
        };
        if !line.arguments().is_empty() {
            line.change("only the address counts");
        }
        peers.push((line.used(), peer));
    }
    peers
}
