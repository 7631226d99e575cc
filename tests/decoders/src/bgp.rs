//! A router's side of BGP and BFD.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use fairlead_bgp::{
    Config,
    bfd::{Bfd, Packet, State, Timers},
    session::Session,
};
use fairlead_proto::octets;
use fairlead_proto_bgp::{Peer, Prefix, Route};

use crate::{Outcome, Refusal};

/// The input is what a router sends on a connection.
///
/// # Errors
/// It ends the session.
pub fn bgp(input: &[u8]) -> Outcome {
    let (outcome, output) = converse(input, input.len().max(1));
    assert_eq!((outcome.clone(), output.clone()), converse(input, 7));
    let mut rest = output.as_slice();
    while !rest.is_empty() {
        let length = usize::from(u16::from_be_bytes([rest[16], rest[17]]));
        assert!(rest[..16] == [0xff; 16] && (19..=4_096).contains(&length));
        rest = &rest[length..];
    }
    outcome.map_err(Refusal)
}

/// The input is a router's packets, of 24 bytes each.
///
/// # Errors
/// One is discarded.
pub fn bfd(input: &[u8]) -> Outcome {
    let interval = Duration::from_millis(300);
    let (mut session, mut now) = (
        Bfd::new(
            Timers {
                interval,
                multiplier: 3,
            },
            1,
        ),
        Instant::now(),
    );
    for datagram in input.chunks(24) {
        let packet = Packet::decode(datagram).ok_or_else(|| Refusal::new("discarded"))?;
        assert_eq!(Packet::decode(&packet.encode()), Some(packet));
        now += interval;
        let _may_fail = session.receive(&packet, now);
        let replies = Vec::from_iter(std::iter::from_fn(|| session.transmit(now, 0)).take(3));
        assert!(replies.len() <= 2);
        for reply in replies {
            assert_eq!(Packet::decode(&reply.encode()), Some(reply));
        }
    }
    // The longest detection time is 255 intervals of 72 minutes.
    let _may_fail = session.tick(now + Duration::from_secs(255 * 72 * 60));
    assert_eq!(session.state(), State::Down);
    Ok(())
}

/// Passes the input to a session in pieces, and returns the outcome with all that the session sends.
fn converse(input: &[u8], piece_bytes: usize) -> (Result<(), String>, Vec<u8>) {
    let route = |address: &str, length| Route {
        prefix: Some(Prefix {
            address: octets(address.parse().unwrap()),
            length,
        }),
        ..Route::default()
    };
    let peer = Peer {
        address: octets("2001:db8::1".parse().unwrap()),
        local_as: 4_200_000_000,
        restart_seconds: 120,
        routes: vec![route("203.0.113.1", 32), route("2001:db8:1::", 48)],
        ..Peer::default()
    };
    let config = Config::new(&peer, &[octets(Ipv4Addr::new(192, 0, 2, 2).into())]).unwrap();
    let now = Instant::now();
    let mut session = Session::new(&config, "2001:db8::2".parse().unwrap(), false, now);
    let outcome = input
        .chunks(piece_bytes)
        .try_for_each(|piece| session.receive(piece, now));
    let mut output = session.pending().to_vec();
    session.wrote(output.len());
    output.extend_from_slice(session.pending());
    (outcome, output)
}
