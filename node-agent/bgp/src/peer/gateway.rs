//! Finds the default gateway in the kernel's lists of routes (proc_net(5)).

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use crate::{config::is_link_local, sys};

/// A default route's metric, gateway and interface.
type Candidate<'a> = (u32, IpAddr, &'a str);

pub(super) fn find(is_ipv6: bool, port: u16) -> io::Result<SocketAddr> {
    let list = fs::read_to_string(if is_ipv6 {
        "/proc/net/ipv6_route"
    } else {
        "/proc/net/route"
    })?;
    let missing = || io::Error::other("this node has no default gateway of that family");
    let (_, address, interface) = best(&list).ok_or_else(missing)?;
    sys::scoped(address, port, is_link_local(address).then_some(interface))
}

fn best(list: &str) -> Option<Candidate<'_>> {
    let defaults = list.lines().filter_map(default_route);
    defaults
        .filter(|(_, gateway, _)| !gateway.is_unspecified())
        .min()
}

fn default_route(line: &str) -> Option<Candidate<'_>> {
    match Vec::from_iter(line.split_whitespace())[..] {
        [
            interface,
            "00000000",
            gateway,
            _,
            _,
            _,
            metric,
            "00000000",
            _,
            _,
            _,
        ] => {
            let gateway = Ipv4Addr::from(u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes());
            Some((metric.parse().ok()?, gateway.into(), interface))
        }
        [_, "00", _, "00", gateway, metric, _, _, _, interface] => {
            let gateway = Ipv6Addr::from(u128::from_str_radix(gateway, 16).ok()?);
            Some((
                u32::from_str_radix(metric, 16).ok()?,
                gateway.into(),
                interface,
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_route_with_the_lowest_metric_wins() {
        let ipv4 = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
            eth0 00000000 0A00000A 0003 0 0 200 00000000 0 0 0
            eth1 00000000 0B00000B 0003 0 0 100 00000000 0 0 0
            eth2 00000000 0C00000C 0003 0 0 0 00000080 0 0 0
            tun0 00000000 00000000 0001 0 0 0 00000000 0 0 0";
        assert_eq!(
            best(ipv4),
            Some((100, "11.0.0.11".parse().unwrap(), "eth1"))
        );
        let none = "0".repeat(32);
        let ipv6 = format!(
            "{none} 00 {none} 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003 eth0
             {none} 00 {none} 00 {none} ffffffff 00000001 00000000 00200200 lo"
        );
        assert_eq!(
            best(&ipv6),
            Some((1_024, "fe80::1".parse().unwrap(), "eth0"))
        );
    }
}
