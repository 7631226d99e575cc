//! The VIPs and ports of a virtual server: its own, those of its group, or those of a firewall mark.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnetwork::IpNetwork;

use super::statement::Statement;
use crate::field::Interval;

/// The most addresses that one line of a group may stand for.
const RANGE_MAX: u128 = 1024;
pub(super) const NOT_NUMERIC: &str =
    "it needs a numeric address and port, as `ipvsadm-save -n` prints them";

/// The value of `--fwmark`. The marks themselves are set by the firewall, which is not read.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    number: u32,
    vip: IpAddr,
    ports: Vec<String>,
    protocol: Option<&'static str>,
}

/// The VIPs and ports of one of our services.
pub(super) struct Frontend<'a> {
    /// Names the service.
    pub(super) title: String,
    /// All are of one family.
    pub(super) vips: Vec<(&'a Statement, IpAddr)>,
    pub(super) ports: Vec<String>,
    /// Overrides the virtual server's protocol.
    pub(super) protocol: Option<&'static str>,
}

impl Frontend<'_> {
    /// The port, if there is only one.
    pub(super) fn port(&self) -> Option<u16> {
        match &self.ports[..] {
            [port] => port.parse().ok(),
            _ => None,
        }
    }

    pub(super) fn is_ipv4(&self) -> bool {
        self.vips[0].1.is_ipv4()
    }
}

/// One frontend for each family and set of ports. If there is none, `server` is lost.
pub(super) fn of<'a>(
    root: &'a Statement,
    server: &'a Statement,
    marks: &[Mark],
) -> Vec<Frontend<'a>> {
    if server.word(1) != "group" {
        let is_ipv4 = server.last("ip_family").map(|one| one.word(1) != "inet6");
        return merged(entry(server, server.arguments(), marks, is_ipv4));
    }
    let name = server.word(2);
    let groups = root.named("virtual_server_group").into_iter();
    let lines = groups
        .filter(|group| group.word(1) == name)
        .flat_map(|group| &group.used().children);
    let entries = lines.flat_map(|line| entry(line.used(), &line.words, marks, None));
    let mut frontends = merged(entries.collect());
    if frontends.is_empty() {
        server.lose("its group is missing, or has no usable line");
    }
    for frontend in &mut frontends {
        frontend.title = format!("{name}-{}", frontend.ports[0]);
    }
    frontends
}

/// Reads an address and its port. A missing port is 0.
pub(super) fn endpoint(address: &str, port: &str) -> Option<(IpAddr, u16)> {
    Some((address.parse().ok()?, parse_port(port)?))
}

/// Splits `192.0.2.1:80` or `[2001:db8::1]:80`. The port may be missing.
pub(super) fn split_port(text: &str) -> (&str, &str) {
    match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => (address, port.trim_start_matches(':')),
        None if text.parse::<IpAddr>().is_ok() => (text, ""),
        None => text.split_once(':').unwrap_or((text, "")),
    }
}

fn parse_port(text: &str) -> Option<u16> {
    match text {
        "" => Some(0),
        _ => text.parse().ok(),
    }
}

/// One frontend for each address that `words` stand for.
fn entry<'a>(
    line: &'a Statement,
    words: &[String],
    marks: &[Mark],
    is_ipv4: Option<bool>,
) -> Vec<Frontend<'a>> {
    let word = |index: usize| words.get(index).map_or("", String::as_str);
    if word(0) == "fwmark" {
        let number = word(1);
        let found: Vec<_> = marks
            .iter()
            .filter(|mark| number.parse() == Ok(mark.number))
            .filter(|mark| is_ipv4.is_none_or(|is_ipv4| is_ipv4 == mark.vip.is_ipv4()))
            .map(|mark| Frontend {
                title: format!("fwmark-{}", mark.number),
                vips: vec![(line, mark.vip)],
                ports: mark.ports.clone(),
                protocol: mark.protocol,
            })
            .collect();
        if found.is_empty() {
            line.lose(&format!(
                "only the firewall knows this mark's packets; add --fwmark {number}=VIP:PORTS"
            ));
        }
        return found;
    }
    let (Some((first, last, is_ipv4)), Some(port)) = (range(word(0)), parse_port(word(1))) else {
        line.lose(NOT_NUMERIC);
        return Vec::new();
    };
    if last - first >= RANGE_MAX {
        line.lose("it has too many addresses; add them to `vips` as a prefix");
        return Vec::new();
    }
    let port = match port {
        0 => "all".to_owned(),
        _ => port.to_string(),
    };
    let frontend = |bits: u128| {
        let vip: IpAddr = match is_ipv4 {
            true => Ipv4Addr::from_bits(bits as u32).into(),
            false => Ipv6Addr::from_bits(bits).into(),
        };
        Frontend {
            title: format!("{vip}-{port}"),
            vips: vec![(line, vip)],
            ports: vec![port.clone()],
            protocol: None,
        }
    };
    (first..=last).map(frontend).collect()
}

/// The first and last address of `A`, `A/LENGTH`, `A-B` or `A-LAST_PART`, and whether they are IPv4.
fn range(text: &str) -> Option<(u128, u128, bool)> {
    let bits = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    let (start, end) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (IpAddr, IpAddr) = if text.contains('/') {
        let network: IpNetwork = text.parse().ok()?;
        (network.network(), network.broadcast())
    } else {
        let stem = &start[..=start.rfind(['.', ':'])?];
        let last = end
            .parse::<IpAddr>()
            .or_else(|_| format!("{stem}{end}").parse());
        (start.parse().ok()?, last.ok()?)
    };
    let is_rising = first.is_ipv4() == last.is_ipv4() && first <= last;
    is_rising.then(|| (bits(first), bits(last), first.is_ipv4()))
}

fn merged(entries: Vec<Frontend<'_>>) -> Vec<Frontend<'_>> {
    let mut frontends: Vec<Frontend<'_>> = Vec::new();
    for entry in entries {
        let same = frontends.iter_mut().find(|one| {
            (&one.ports, one.protocol, one.is_ipv4())
                == (&entry.ports, entry.protocol, entry.is_ipv4())
        });
        match same {
            Some(same) => same.vips.extend(entry.vips),
            None => frontends.push(entry),
        }
    }
    frontends
}

impl FromStr for Mark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (number, rest) = text.split_once('=')?;
            let (rest, protocol) = match rest.split_once('/') {
                None => (rest, None),
                Some((rest, "tcp")) => (rest, Some("tcp")),
                Some((rest, "udp")) => (rest, Some("udp")),
                Some(_) => return None,
            };
            let (vip, ports) = split_port(rest);
            let is_port = |port| Interval::parse(port).is_some_and(|one| one.first > 0);
            (ports == "all" || ports.split(',').all(is_port)).then_some(Self {
                number: number.parse().ok()?,
                vip: vip.parse().ok()?,
                ports: ports.split(',').map(|port| port.replace(' ', "")).collect(),
                protocol,
            })
        };
        parse().ok_or("write it as 1=192.0.2.1:80,443 or 2=[2001:db8::1]:all/udp")
    }
}
