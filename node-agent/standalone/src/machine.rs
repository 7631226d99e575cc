//! Finds the interfaces, programs and users that a file names and this machine lacks. They are no
//! part of the file's own rules, because a file may be checked or imported on another machine.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    env,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    path::Path,
};

use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::if_nametoindex,
    unistd::{AccessFlags, User, access},
};
use serde_saphyr::Location;

use crate::{
    check::is_translated,
    file::{File, Service},
};

/// The C library searches these folders if `PATH` is not set.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

/// Something that is not on this machine, and the field that names it.
pub(crate) struct Lack {
    pub(crate) field: String,
    pub(crate) location: Location,
    pub(crate) problem: String,
}

/// Whether an interface of this machine has `address`.
pub(crate) fn has_address(address: IpAddr) -> bool {
    interfaces().contains_key(&address)
}

/// The interface of each address of this machine.
fn interfaces() -> HashMap<IpAddr, String> {
    let read = |one: InterfaceAddress| {
        let socket = one.address?;
        let v4 = socket.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let address = v4.or_else(|| socket.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))?;
        // An address with a label is listed under that, as in `eth0:1`.
        Some((address, one.interface_name.split(':').next()?.to_owned()))
    };
    getifaddrs()
        .into_iter()
        .flatten()
        .filter_map(read)
        .collect()
}

/// The address that this machine would send from. No packet is sent.
fn source_towards(server: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match server {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((server, 0)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The interfaces on which replies of nat arrive although they are no uplinks, each with one of its
/// servers. `None` if this machine is not the file's own.
pub(crate) fn unheard_interfaces(file: &File) -> Option<BTreeMap<String, IpAddr>> {
    let (node, interfaces) = (&file.node.value, interfaces());
    interfaces.get(&node.address)?;
    let services = file.services.iter().filter(|one| is_translated(one));
    let servers = services.flat_map(Service::servers);
    let servers = BTreeSet::from_iter(servers.map(|(address, _)| address.value));
    // An uplink's programs also see the frames of its VLANs.
    let is_heard = |name: &str| {
        let parent = name.split('.').next();
        node.uplinks
            .iter()
            .any(|uplink| uplink == name || Some(uplink.as_str()) == parent)
    };
    let unheard = |server: IpAddr| {
        let name = interfaces.get(&source_towards(server)?)?;
        let is_lost = name != "lo" && !is_heard(name) && !interfaces.contains_key(&server);
        is_lost.then(|| (name.clone(), server))
    };
    Some(servers.into_iter().filter_map(unheard).collect())
}

/// Their servers pass the health checks, and answer no client.
pub(crate) fn unlisted_uplinks(file: &File) -> Vec<Lack> {
    let lack = |(name, server): (String, IpAddr)| Lack {
        field: "node.uplinks".to_owned(),
        location: file.node.referenced,
        problem: format!("lacks {name:?}, so nat misses the replies of {server}; add it"),
    };
    unheard_interfaces(file)
        .into_iter()
        .flatten()
        .map(lack)
        .collect()
}

/// The agent does not start without these.
pub(crate) fn missing_uplinks(file: &File) -> Vec<Lack> {
    let uplinks = file.node.value.uplinks.iter().enumerate();
    let lack = |(index, name): (usize, &String)| {
        interface(name, format!("node.uplinks[{index}]"), file.node.referenced)
    };
    uplinks.filter_map(lack).collect()
}

/// A router has a fault until these exist.
pub(crate) fn missing_router_interfaces(file: &File) -> Vec<Lack> {
    let routers = file.failover.iter().flat_map(|one| &one.value.routers);
    let mut lacks = Vec::new();
    for (index, router) in routers.enumerate() {
        let tracked = router.track.iter().map(|track| &track.value.interface);
        let names = tracked.chain([&router.interface]).flatten();
        let field = format!("failover.routers[{index}]");
        for name in BTreeSet::from_iter(names.chain(router.further_interfaces())) {
            lacks.extend(interface(name, field.clone(), router.id.referenced));
        }
    }
    lacks
}

/// The programs and users of the routers' scripts. The agent refuses a file while one is missing.
pub(crate) fn missing_scripts(file: &File) -> Vec<Lack> {
    let mut lacks = Vec::new();
    for script in file.failover.iter().flat_map(|one| one.value.scripts()) {
        let mut add = |key: &str, problem| {
            lacks.push(Lack {
                field: format!("{}.{key}", script.at),
                location: script.location,
                problem,
            });
        };
        if !is_program(script.program) {
            let problem = format!("there is no executable program {:?}", script.program);
            add(script.key, problem);
        }
        if let Some(user) = script.user
            && !matches!(User::from_name(user), Ok(Some(_)))
        {
            add("user", format!("there is no user {user:?}"));
        }
    }
    lacks
}

fn interface(name: &str, field: String, location: Location) -> Option<Lack> {
    if_nametoindex(name).is_err().then(|| Lack {
        field,
        location,
        problem: format!("there is no interface {name:?}; `ip link` lists the names"),
    })
}

fn is_program(name: &str) -> bool {
    let runs = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    let folders = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    // An absolute name replaces the folder.
    env::split_paths(&folders).any(|folder| runs(&folder.join(name)))
}
