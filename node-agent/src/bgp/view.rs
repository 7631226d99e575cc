//! Shows the speaker's status to netctl, Prometheus and the doctor.

use fairlead_api::bgp::Community;
use fairlead_metrics::{
    Page,
    Type::{self, Counter, Gauge},
};
use fairlead_proto::from_octets;
use fairlead_proto_bgp::{self as bgp, BfdState, State};
use fairlead_views::{
    bgp::{ESTABLISHED, Peer, Route, WRITTEN},
    vitals::BgpSession,
};

use super::wanted;

/// The leader reads at most 16 KiB of a node's vitals.
const SESSIONS_MAX: usize = 64;
const ERRORS_MAX: usize = 8;
const ERROR_CHARS_MAX: usize = 300;

type Metric = (&'static str, Type, &'static str, fn(&Peer) -> Option<u64>);

const METRICS: [Metric; 5] = [
    (
        "fairlead_bgp_session_up",
        Gauge,
        "Whether the session is established, or the kernel table is written.",
        |peer| Some(peer.is_up().into()),
    ),
    (
        "fairlead_bgp_announced_routes",
        Gauge,
        "Routes that the peer has been sent.",
        |peer| Some(peer.routes.len() as u64),
    ),
    (
        "fairlead_bgp_established_total",
        Counter,
        "Times that the session was established.",
        |peer| Some(peer.times_established),
    ),
    (
        "fairlead_bgp_sent_updates_total",
        Counter,
        "UPDATE messages sent.",
        |peer| Some(peer.updates_sent),
    ),
    (
        "fairlead_bgp_bfd_up",
        Gauge,
        "Whether the BFD session is up.",
        |peer| peer.bfd.as_ref().map(|state| (state == "Up").into()),
    ),
];

/// `status` is the speaker's response, or why it gives none. `now` is in seconds since 1970.
pub(super) fn peer(wanted: &wanted::Peer, status: &Result<bgp::Status, String>, now: u64) -> Peer {
    let known = status.as_ref().map(|status| match wanted.table() {
        Some(id) => status.tables.iter().find(|it| it.id == id).map(table),
        None => {
            let own = status.peers.iter().find(|it| it.name == wanted.name);
            own.map(|own| session(own, now))
        }
    });
    let unknown = || Peer {
        state: "Idle".to_owned(),
        last_error: status.as_ref().err().cloned(),
        ..Peer::default()
    };
    Peer {
        name: wanted.name.clone(),
        ..known.ok().flatten().unwrap_or_else(unknown)
    }
}

fn session(status: &bgp::PeerStatus, now: u64) -> Peer {
    let address = |octets: &[u8]| from_octets(octets).map(|it| it.to_string());
    let age = |since: u64| (since != 0).then(|| now.saturating_sub(since));
    let state = match status.state() {
        State::Idle => "Idle",
        State::Connect => "Connect",
        State::OpenSent => "OpenSent",
        State::OpenConfirm => "OpenConfirm",
        State::Established => ESTABLISHED,
    };
    let bfd = match status.bfd() {
        BfdState::Off => None,
        BfdState::Down => Some("Down"),
        BfdState::Init => Some("Init"),
        BfdState::Up => Some("Up"),
    };
    let is_up = state == ESTABLISHED;
    Peer {
        name: status.name.clone(),
        router: address(&status.address),
        local_address: address(&status.local_address),
        state: state.to_owned(),
        age_seconds: age(status.since),
        peer_asn: is_up.then_some(status.peer_as),
        hold_seconds: is_up.then_some(status.hold_seconds),
        graceful_restart: status.graceful_restart,
        bfd: bfd.map(str::to_owned),
        times_established: status.times_established,
        updates_sent: status.updates_sent,
        routes: status.announced.iter().map(route).collect(),
        withheld: sentence(&status.withheld).into_iter().collect(),
        last_error: sentence(&status.last_error),
        last_error_age_seconds: age(status.last_error_at),
    }
}

fn table(status: &bgp::TableStatus) -> Peer {
    let routes = status.prefixes.iter().map(|it| Route {
        prefix: prefix(it),
        ..Route::default()
    });
    let state = if status.error.is_empty() {
        WRITTEN
    } else {
        "Failing"
    };
    Peer {
        router: Some(format!("table {}", status.id)),
        state: state.to_owned(),
        routes: routes.collect(),
        last_error: sentence(&status.error),
        ..Peer::default()
    }
}

pub(super) fn route(route: &bgp::Route) -> Route {
    let standard = route.communities.iter().map(|it| Community::Standard(*it));
    let large = route.large_communities.iter();
    let large = large.map(|it| Community::Large([it.global, it.first, it.second]));
    let leaving = route
        .graceful_shutdown
        .then(|| "graceful-shutdown".to_owned());
    let communities = standard.chain(large).map(|it| it.to_string());
    Route {
        prefix: route.prefix.as_ref().map(prefix).unwrap_or_default(),
        weight: (route.weight != 0).then_some(route.weight),
        communities: communities.chain(leaving).collect(),
        local_preference: route.local_preference,
        med: route.med,
    }
}

fn prefix(prefix: &bgp::Prefix) -> String {
    let address = from_octets(&prefix.address);
    address.map_or_else(String::new, |address| {
        format!("{address}/{}", prefix.length)
    })
}

fn sentence(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub(super) fn metrics(peers: &[Peer]) -> String {
    let mut page = Page::default();
    for (name, kind, help, read) in METRICS {
        let samples = Vec::from_iter(peers.iter().filter_map(|it| Some((&it.name, read(it)?))));
        if !samples.is_empty() {
            let mut family = page.family(name, kind, help);
            for (peer, value) in samples {
                family.sample(&[("peer", peer.as_str())], value);
            }
        }
    }
    page.finish()
}

pub(super) fn vitals(peers: Vec<Peer>) -> Vec<BgpSession> {
    let mut down = 0;
    let sessions = peers.into_iter().take(SESSIONS_MAX).map(|peer| {
        let is_up = peer.is_up();
        down += usize::from(!is_up);
        let error = peer.last_error.filter(|_| !is_up && down <= ERRORS_MAX);
        BgpSession {
            peer: peer.name,
            is_up,
            error: error
                .unwrap_or_default()
                .chars()
                .take(ERROR_CHARS_MAX)
                .collect(),
        }
    });
    sessions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_counts_only_while_the_session_is_down() {
        let wanted = wanted::Peer {
            name: "tor".to_owned(),
            spec: Default::default(),
            password: Default::default(),
        };
        let status = |state: State| {
            let own = bgp::PeerStatus {
                name: "tor".to_owned(),
                state: state.into(),
                last_error: "refused".to_owned(),
                ..bgp::PeerStatus::default()
            };
            Ok(bgp::Status {
                peers: vec![own],
                ..bgp::Status::default()
            })
        };
        for (status, up, error) in [
            (status(State::Established), 1, ""),
            (status(State::Connect), 0, "refused"),
            (Err("no speaker".to_owned()), 0, "no speaker"),
        ] {
            let peers = vec![peer(&wanted, &status, 0)];
            let page = metrics(&peers);
            assert!(
                page.contains(&format!("session_up{{peer=\"tor\"}} {up}")),
                "{page}"
            );
            assert!(!page.contains("bfd"), "{page}");
            assert_eq!(vitals(peers)[0].error, error);
        }
    }
}
