//! The cost of a list of 100,000 prefixes and of a rate limit, for packets of 65,536 sources in turn, and of a SYN cookie.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result, anyhow};
use fairlead_dataplane_common::{SERVICE_COOKIES, SERVICE_GUARDED, hash, protocol};
use fairlead_plan::tables::guards::Image;
use fairlead_plan::tables::sources::Sources;
use fairlead_types::balancing::SynCookies;
use fairlead_types::floods::{Guard, Prefix, RATE_MAX};
use packet_tests::frame::{ACK, SYN};
use packet_tests::{Service, VIP, VIP_V6, World, dual};

use crate::cases::{Action, Case, DATA, FLOWS, Program, V4, V6};
use crate::features::BACKENDS;

const PREFIXES: u32 = 100_000;
/// The port of the first service; each has the next.
const FIRST_PORT: u16 = 7_500;
/// The byte after the 16 bits that vary, in sources that are in the list and in those that are not.
const LISTED: u8 = 7;
const UNLISTED: u8 = 9;

/// The port of the service with cookies.
const COOKIE_PORT: u16 = FIRST_PORT - 1;
/// The options of a SYN from Windows. Its SYN-ACK has the same length and end, so the frame can be put back.
const OPTIONS: [u8; 12] = [2, 4, 5, 180, 1, 3, 3, 7, 1, 1, 4, 2];

/// The cases, for whose sake services are added to `world`. It has the [`BACKENDS`] already.
pub(crate) fn all(world: &mut World) -> Result<Vec<Case>> {
    let none = Guard::default();
    let blocking = Guard {
        block_lists: vec!["long".to_owned()],
        ..Guard::default()
    };
    let limiting = Guard {
        packets_per_second: RATE_MAX,
        ..Guard::default()
    };
    let rows = [
        ("plain_sources", "floor", &none, UNLISTED, Action::Tx),
        ("list_unlisted", "floor", &blocking, UNLISTED, Action::Tx),
        ("list_listed", "floor", &blocking, LISTED, Action::Drop),
        (
            "rate_limit",
            "plain_sources",
            &limiting,
            UNLISTED,
            Action::Tx,
        ),
    ];
    let (mut cases, mut guards) = (Vec::new(), BTreeMap::new());
    for (port, (name, over, guard, third, action)) in (FIRST_PORT..).zip(rows) {
        for (family, vip) in [(V4, IpAddr::from(VIP)), (V6, VIP_V6.into())] {
            let service = Service {
                protocol: protocol::TCP,
                port,
                table: &BACKENDS,
                flags: if guard.drops() { SERVICE_GUARDED } else { 0 },
                ..Service::default()
            };
            let slot = world.add_service_at(vip, protocol::TCP, port, &[]);
            world.change(slot, &service);
            guards.insert(slot, guard);
            let client = SocketAddr::new(network(vip.is_ipv4(), 0, third), 40_000);
            let frame = dual::tcp(client, SocketAddr::new(vip, port), ACK, &DATA);
            cases.push(Case {
                program: Program::RestoredSources,
                flows: FLOWS,
                over: Some(over),
                ..Case::new(name, family, frame, action)
            });
        }
    }
    // The run that warms the caches exceeds this threshold.
    let flooded = Guard {
        syn_cookies: Some(SynCookies::Auto),
        syn_cookie_threshold: 1,
        ..Guard::default()
    };
    let slot = world.add(&Service {
        protocol: protocol::TCP,
        port: COOKIE_PORT,
        table: &BACKENDS,
        flags: SERVICE_COOKIES,
        ..Service::default()
    });
    guards.insert(slot, &flooded);
    for (family, vip) in [(V4, IpAddr::from(VIP)), (V6, VIP_V6.into())] {
        let client = SocketAddr::new(network(vip.is_ipv4(), 0xc612, UNLISTED), 40_000);
        let frame =
            dual::tcp_with_options(client, SocketAddr::new(vip, COOKIE_PORT), SYN, &OPTIONS);
        cases.push(Case {
            program: Program::PutBack,
            over: Some("floor_put_back"),
            ..Case::new("cookie", family, frame, Action::Tx)
        });
    }
    let list = list()?;
    let image = Image::new(
        &guards,
        &BTreeMap::from([("long", &list)]),
        &Sources::default(),
    );
    world
        .tables
        .guards
        .write(&image)
        .context("write the guards")?;
    Ok(cases)
}

/// The first address of a /24 or a /48.
fn network(is_v4: bool, varying: u16, third: u8) -> IpAddr {
    let [first, second] = varying.to_be_bytes();
    if is_v4 {
        Ipv4Addr::new(first, second, third, 0).into()
    } else {
        Ipv6Addr::new(0x2001, varying, third.into(), 0, 0, 0, 0, 0).into()
    }
}

/// For each family: a prefix for each listed source, and scattered ones that contain no source.
fn list() -> Result<Sources> {
    let listed = (0..=u16::MAX).map(|varying| (varying, LISTED));
    let scattered = (FLOWS..PREFIXES).map(|turn| {
        let random = hash::mix(hash::mix(turn.into()));
        (random as u16, (random >> 16) as u8 | 0x80)
    });
    let prefixes = listed.chain(scattered).flat_map(|(varying, third)| {
        [(true, 24), (false, 48)]
            .map(|(is_v4, length)| Prefix::new(network(is_v4, varying, third), length))
    });
    prefixes
        .collect::<Result<_, _>>()
        .map_err(|rule| anyhow!("a prefix {rule}"))
}
