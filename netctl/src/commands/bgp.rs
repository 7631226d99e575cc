//! `netctl bgp`: the nodes' BGP sessions and their routes.

use std::fmt::Write;

use anyhow::ensure;
use fairlead_views::{
    bgp::{Peer, Route},
    merge::OnNode,
    query,
};
use serde::Serialize;

use crate::{
    output::{self, Output},
    source::Source,
    table::{Column, cell, column, print_rows, table, wide},
};

const SESSIONS: &[Column<Session>] = &[
    column("PEER", |row| cell(&row.peer.name)),
    column("NODE", |row| cell(&row.node)),
    column("ROUTER", |row| cell(&row.peer.router)),
    column("STATE", |row| cell(&row.peer.state)),
    column("FOR", |row| cell(&row.peer.age_seconds.map(age))),
    column("BFD", |row| cell(&row.peer.bfd)),
    column("ROUTES", |row| cell(&row.peer.routes.len())),
    wide("AS", |row| cell(&row.peer.peer_asn)),
    wide("FROM", |row| cell(&row.peer.local_address)),
    column("ERROR", |row| {
        cell(&row.peer.last_error.as_ref().filter(|_| !row.peer.is_up()))
    }),
];

const ROUTES: &[Column<Route>] = &[
    column("PREFIX", |route| cell(&route.prefix)),
    column("WEIGHT", |route| cell(&route.weight)),
    column("COMMUNITIES", |route| cell(&route.communities)),
    column("PREFERENCE", |route| cell(&route.local_preference)),
    column("MED", |route| cell(&route.med)),
];

const NOTHING_SELECTED: &str = ": no advertisement selects a VIP for this peer and node; \
    check `kubectl get bgpadvertisements`, or a standalone balancer's file";

/// One peer of one node.
#[derive(Serialize)]
struct Session {
    #[serde(flatten)]
    peer: Peer,
    node: String,
}

/// Lists every node's session with each of its peers.
pub(crate) async fn list(source: &Source, output: Output) -> anyhow::Result<()> {
    let empty = "No node has a BGP peer: `kubectl get bgppeers` shows those of a cluster.";
    print_rows(output, SESSIONS, &sessions(source).await?, empty)
}

/// Shows the sessions with one peer, and their routes.
pub(crate) async fn show(source: &Source, name: &str, output: Output) -> anyhow::Result<()> {
    let mut sessions = sessions(source).await?;
    sessions.retain(|session| session.peer.name == name);
    ensure!(
        !sessions.is_empty(),
        "no node has a peer {name:?}: `netctl bgp ls` lists the peers. If the BGPPeer exists, \
         `kubectl describe bgppeer {name}` shows the reason, such as a missing Secret"
    );
    if !output.is_for_people() {
        return output::document(output, &sessions);
    }
    output::write(&Vec::from_iter(sessions.iter().map(describe)).join("\n"))
}

async fn sessions(source: &Source) -> anyhow::Result<Vec<Session>> {
    let mut sessions = Vec::new();
    for OnNode { body, node } in source.view(&query::Bgp {}).await? {
        sessions.extend(body.into_iter().map(|peer| Session {
            peer,
            node: node.clone(),
        }));
    }
    sessions.sort_by(|one, other| one.peer.name.cmp(&other.peer.name));
    Ok(sessions)
}

fn describe(Session { peer, node }: &Session) -> String {
    let lasting = peer.age_seconds.map(|it| format!(" for {}", age(it)));
    let restart = if peer.graceful_restart { "on" } else { "off" };
    let agreed = peer
        .peer_asn
        .zip(peer.hold_seconds)
        .map(|(asn, hold)| format!("AS {asn}, hold time {hold}s, graceful restart {restart}"));
    let error = peer
        .last_error
        .as_ref()
        .map(|error| match peer.last_error_age_seconds {
            Some(seconds) => format!("{} ago: {error}", age(seconds)),
            None => error.clone(),
        });
    let lines = [
        (
            "state",
            Some(format!("{}{}", peer.state, lasting.unwrap_or_default())),
        ),
        ("router", peer.router.clone()),
        ("from", peer.local_address.clone()),
        ("session", agreed),
        ("BFD", peer.bfd.clone()),
        ("last error", error),
    ];
    let withheld = peer
        .withheld
        .iter()
        .map(|why| ("withheld", Some(why.clone())));
    let mut text = format!("{} on {node}\n", peer.name);
    for (label, value) in lines.into_iter().chain(withheld) {
        if let Some(value) = value {
            let _infallible = writeln!(text, "  {label:<12}{value}");
        }
    }
    if peer.routes.is_empty() {
        let is_unexplained = peer.is_up() && peer.withheld.is_empty();
        let hint = if is_unexplained { NOTHING_SELECTED } else { "" };
        return format!("{text}  routes      none{hint}\n");
    }
    for line in table(ROUTES, &peer.routes, false).lines() {
        let _infallible = writeln!(text, "    {line}");
    }
    text
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_views::bgp::ESTABLISHED;

    use super::*;

    #[test]
    fn lack_of_routes_has_a_hint_unless_it_has_a_reason() {
        for (state, withheld, has_hint) in [
            (ESTABLISHED, None, true),
            (ESTABLISHED, Some("192.0.2.1: the node is drained"), false),
            ("Connect", None, false),
        ] {
            let peer = Peer {
                state: state.to_owned(),
                withheld: Vec::from_iter(withheld.map(str::to_owned)),
                ..Peer::default()
            };
            let node = "node-1".to_owned();
            let text = describe(&Session { peer, node });
            assert_eq!(text.contains("none: no advertisement"), has_hint, "{text}");
        }
    }
}
