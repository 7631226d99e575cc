//! Reads the file's `bgp` section into the message that a control plane would send, and checks them by the API's rules.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use fairlead_api::{
    address_pool::range_of,
    bgp::{self as api, BGPAdvertisementSpec, BGPPeerSpec, Broken, PASSWORD_BYTES_MAX, SecretKey},
};
use fairlead_proto::octets;
use fairlead_proto_node as proto;
use serde::Serialize;
use serde_saphyr::Location;

use crate::{
    field::Word,
    file::{
        File, Invalid,
        bgp::{Bgp, BgpAdvertisement, BgpPeer, GatewayFamily},
    },
};

/// The file's names for the fields that the API spells differently.
const KEYS: [(&str, &str); 11] = [
    ("defaultGateway", "default_gateway"),
    ("kernelTable", "kernel_table"),
    ("localASN", "local_asn"),
    ("peerASN", "peer_asn"),
    ("sourceAddress", "source_address"),
    ("routerID", "router_id"),
    ("password", "password_file"),
    ("holdTimeSeconds", "hold_time"),
    ("gracefulRestartSeconds", "graceful_restart_time"),
    ("bfd.intervalMilliseconds", "bfd.interval"),
    ("localPreference", "local_preference"),
];

/// Also reads the passwords' files.
pub(crate) fn compile(path: &Path, file: &File) -> Result<proto::Bgp, Invalid> {
    let Some(bgp) = &file.bgp else {
        return Ok(proto::Bgp::default());
    };
    let invalid = |item: String, at: Location, Broken { field, rule }| {
        let key = KEYS.iter().find(|(name, _)| *name == field);
        Invalid {
            path: path.to_owned(),
            line: at.line(),
            column: at.column(),
            field: format!("bgp.{item}.{}", key.map_or(&*field, |(_, key)| *key)),
            problem: rule,
        }
    };
    let mut wanted = proto::Bgp {
        cordoned: bgp.drain,
        ..proto::Bgp::default()
    };
    for (index, given) in bgp.peers.iter().enumerate() {
        let read = peer(&given.value, &wanted.peers);
        let read = read.map_err(|it| invalid(format!("peers[{index}]"), given.referenced, it))?;
        wanted.peers.push(read);
    }
    for (index, given) in bgp.advertisements.iter().enumerate() {
        let item = format!("advertisements[{index}]");
        check_advertisement(&given.value, bgp, file)
            .map_err(|it| invalid(item, given.referenced, it))?;
        wanted
            .advertisements
            .push(advertisement(&given.value, file));
    }
    if bgp.advertisements.is_empty() {
        let all = advertisement(&BgpAdvertisement::default(), file);
        wanted.advertisements.push(all);
    }
    Ok(wanted)
}

/// The passwords' files that exist. [`compile`] refuses the others.
pub(crate) fn password_files(file: &File) -> Vec<PathBuf> {
    let peers = file.bgp.iter().flat_map(|bgp| &bgp.peers);
    let paths = peers.filter_map(|peer| peer.value.password_file.clone());
    paths.filter(|path| path.is_file()).collect()
}

fn broken(field: &str, rule: impl Into<String>) -> Broken {
    let (field, rule) = (field.to_owned(), rule.into());
    Broken { field, rule }
}

fn peer(given: &BgpPeer, earlier: &[proto::BgpPeer]) -> Result<proto::BgpPeer, Broken> {
    if let Some(rule) = fairlead_api::names::dns_1123_label(&given.name) {
        return Err(broken("name", rule));
    }
    if earlier.iter().any(|it| it.name == given.name) {
        return Err(broken("name", "is that of an earlier peer"));
    }
    if given.graceful_restart == Some(false) && given.graceful_restart_time.is_some() {
        let rule = "has no effect while graceful_restart is false";
        return Err(broken("graceful_restart_time", rule));
    }
    if given.graceful_restart.is_some() && given.kernel_table.is_some() {
        let rule = "a kernel table has no session: leave it out";
        return Err(broken("graceful_restart", rule));
    }
    let spec = peer_spec(given);
    if let Some(first) = spec.broken_rules().into_iter().next() {
        return Err(first);
    }
    let password = given.password_file.as_deref().map(password).transpose()?;
    Ok(proto::BgpPeer {
        name: given.name.clone(),
        spec_json: json(&spec),
        password: password.unwrap_or_default(),
    })
}

fn peer_spec(given: &BgpPeer) -> BGPPeerSpec {
    let text = |address: Option<IpAddr>| address.map(|it| it.to_string()).unwrap_or_default();
    let gateway = match given.default_gateway {
        Some(Word(GatewayFamily::Ipv4)) => "IPv4",
        Some(Word(GatewayFamily::Ipv6)) => "IPv6",
        None => "",
    };
    // A duration of the file is at most a day, so its milliseconds fit.
    let restart = given.graceful_restart_time.map(|it| it.0.cast_signed());
    BGPPeerSpec {
        node_selector: None,
        address: text(given.address),
        interface: given.interface.clone().unwrap_or_default(),
        default_gateway: gateway.to_owned(),
        kernel_table: given.kernel_table.map(i64::from),
        port: given.port.map(i32::from),
        local_asn: given.local_asn.map(i64::from),
        peer_asn: given.peer_asn.map(i64::from),
        source_address: text(given.source_address),
        router_id: text(given.router_id),
        password: given.password_file.as_ref().map(|_| SecretKey::default()),
        hold_time_seconds: given.hold_time.map(|it| it.0.cast_signed()),
        graceful_restart_seconds: restart.or((given.graceful_restart == Some(false)).then_some(0)),
        multihop: given.multihop,
        ttl_security: given.ttl_security,
        bfd: given.bfd.map(|bfd| api::Bfd {
            interval_milliseconds: bfd.interval.map(|it| it.0.cast_signed()),
            multiplier: bfd.multiplier.map(i32::from),
        }),
    }
}

fn password(path: &Path) -> Result<Bytes, Broken> {
    let refusal = |why: String| broken("password", format!("{}: {why}", path.display()));
    let content = fs::read(path).map_err(|error| refusal(error.to_string()))?;
    let password = content.trim_ascii_end();
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(refusal(format!(
            "must hold 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(Bytes::copy_from_slice(password))
}

fn check_advertisement(given: &BgpAdvertisement, bgp: &Bgp, file: &File) -> Result<(), Broken> {
    let is_peer = |name: &&String| bgp.peers.iter().any(|it| it.value.name == **name);
    if let Some(name) = given.peers.iter().find(|name| !is_peer(name)) {
        return Err(broken("peers", format!("the file has no peer {name:?}")));
    }
    let is_service = |name: &&String| file.services.iter().any(|it| it.name.value == **name);
    if let Some(name) = given.services.iter().find(|name| !is_service(name)) {
        return Err(broken(
            "services",
            format!("the file has no service {name:?}"),
        ));
    }
    let broken = advertisement_spec(given).broken_rules();
    broken.into_iter().next().map_or(Ok(()), Err)
}

fn advertisement(given: &BgpAdvertisement, file: &File) -> proto::BgpAdvertisement {
    let services = file.services.iter();
    let services =
        services.filter(|it| given.services.is_empty() || given.services.contains(&it.name.value));
    let vips = services.flat_map(|service| &service.vips.value);
    let ranges = vips
        .map(|vip| range_of(vip.value))
        .map(|range| proto::AddressRange {
            first: octets(*range.start()),
            last: octets(*range.end()),
        });
    proto::BgpAdvertisement {
        spec_json: json(&advertisement_spec(given)),
        vips: ranges.collect(),
        ..proto::BgpAdvertisement::default()
    }
}

fn advertisement_spec(given: &BgpAdvertisement) -> BGPAdvertisementSpec {
    BGPAdvertisementSpec {
        peers: given.peers.clone(),
        aggregation: given.aggregation.map(|lengths| api::Aggregation {
            ipv4: lengths.ipv4.map(i32::from),
            ipv6: lengths.ipv6.map(i32::from),
        }),
        communities: given.communities.clone(),
        local_preference: given.local_preference.map(i64::from),
        med: given.med.map(i64::from),
        ..BGPAdvertisementSpec::default()
    }
}

fn json(spec: &impl Serialize) -> Bytes {
    serde_json::to_vec(spec)
        .expect("a spec has only strings as keys")
        .into()
}

#[cfg(test)]
mod tests {
    use fairlead_proto::from_octets;

    use super::*;

    const TOR: &str = "name: tor, address: 192.0.2.1, local_asn: 64513";

    fn read(peer: &str, advertisements: &str) -> Result<proto::Bgp, Invalid> {
        let text = format!(
            "node: {{name: lb, address: 192.0.2.11, uplinks: [eth0]}}\n\
             services:\n\
             - {{name: web, vips: [203.0.113.1], ports: [80], backends: []}}\n\
             - {{name: dns, vips: [203.0.113.16/28], ports: [53], backends: []}}\n\
             bgp:\n  peers:\n  - {{{peer}}}\n  advertisements: [{advertisements}]\n"
        );
        let path = Path::new("services.yaml");
        compile(path, &File::parse(path, &text)?)
    }

    #[test]
    fn peers_get_all_vips_unless_an_advertisement_chooses() {
        let vips = |given| {
            let sent = read(TOR, given).unwrap();
            let address = |bytes: &Bytes| from_octets(bytes).unwrap();
            let ranges = sent.advertisements[0].vips.iter();
            let ranges = ranges.map(|it| address(&it.first)..=address(&it.last));
            format!("{:?}", Vec::from_iter(ranges))
        };
        assert_eq!(
            vips(""),
            "[203.0.113.1..=203.0.113.1, 203.0.113.16..=203.0.113.31]"
        );
        assert_eq!(vips("{services: [web]}"), "[203.0.113.1..=203.0.113.1]");
    }

    #[test]
    fn password_is_read_without_its_newline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "word\n").unwrap();
        let peer = format!("{TOR}, password_file: {}", file.path().display());
        assert_eq!(read(&peer, "").unwrap().peers[0].password, "word");
    }

    #[test]
    fn settings_that_are_zero_or_empty_reach_the_agent() {
        let sent = read(&format!("{TOR}, graceful_restart: false, bfd: {{}}"), "").unwrap();
        let spec: BGPPeerSpec = serde_json::from_slice(&sent.peers[0].spec_json).unwrap();
        assert_eq!(spec.graceful_restart_seconds, Some(0));
        assert_eq!(spec.bfd, Some(api::Bfd::default()));
    }

    #[test]
    fn errors_name_the_line_and_the_files_own_key() {
        let with = |more: &str| format!("{TOR}, {more}");
        #[rustfmt::skip]
        let cases = [
            ("name: tor, address: 192.0.2.1".to_owned(), "", 7, "peers[0].local_asn"),
            (with("default_gateway: IPv4"), "", 7, "peers[0].default_gateway"),
            (with("hold_time: 2s"), "", 7, "peers[0].hold_time"),
            (with("bfd: {interval: 1ms}"), "", 7, "peers[0].bfd.interval"),
            (with("password_file: /dev/null"), "", 7, "peers[0].password_file"),
            (TOR.to_owned(), "{peers: [spine]}", 8, "advertisements[0].peers"),
            (TOR.to_owned(), "{}, {services: [mail]}", 8, "advertisements[1].services"),
            (TOR.to_owned(), "{communities: [none]}", 8, "advertisements[0].communities"),
        ];
        for (peer, advertisements, line, field) in cases {
            let invalid = read(&peer, advertisements).err().unwrap();
            assert_eq!(
                (invalid.line, invalid.field),
                (line, format!("bgp.{field}"))
            );
        }
    }
}
