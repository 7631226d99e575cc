//! Flows for tests.

use std::sync::Arc;

use fairlead_views::NameOrNumber;
use fairlead_views::history::{Counts, Direction, Flow, Peer, Record, Verdict};
use jiff::Timestamp;

/// One packet each way.
pub(crate) const EXCHANGE: Counts = Counts {
    packets: 1,
    bytes: 60,
    reply_packets: 1,
    reply_bytes: 90,
};

/// The time `seconds` after a midnight.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(20_000 * 86_400 + seconds).unwrap()
}

/// An outside address, or else a Deployment in `shop`.
fn peer(name: &str) -> Arc<Peer> {
    Arc::new(match name.parse() {
        Ok(address) => Peer::outside(address),
        Err(_) => Peer {
            namespace: Some("shop".to_owned()),
            name: format!("deployment/{name}"),
            labels: [("app".to_owned(), name.to_owned())].into(),
            ..Peer::default()
        },
    })
}

/// An allowed TCP flow, as its server saw it.
pub(crate) fn flow(from: &str, to: &str, port: u16) -> Flow {
    Flow {
        direction: Direction::Ingress,
        from: peer(from),
        to: peer(to),
        protocol: Some(NameOrNumber::Name("TCP".to_owned())),
        port: Some(port),
        verdict: Verdict::Allowed,
        policies: vec!["shop/db".to_owned()],
    }
}

/// An [`EXCHANGE`] in the first minute.
pub(crate) fn record(flow: Flow) -> Record {
    Record {
        since: at(0),
        time: at(60),
        flow,
        counts: EXCHANGE,
    }
}
