//! Asks the members and the agents.

use std::{collections::BTreeMap, net::SocketAddr};

use fairlead_api::upgrade::UpgradeMachine;
use fairlead_outbound::{Nodes, ask_each};
use fairlead_store::{NamedMember, Reply as Survey, Store};
use fairlead_upgrade::relay::{self, Reply, Request};
use fairlead_views::vitals::Vitals;
use futures::future::join_all;
use serde_json::json;

use crate::facts::Member;

/// The entries of the log that a member may lack, because writes go on during the survey.
const LAG_MAX: u64 = 1000;

pub(crate) async fn members(store: &Store) -> Vec<Member> {
    let survey = store.survey().await;
    let leader = store.leadership().borrow().leader.as_ref().map(|it| it.id);
    let applied = survey.iter().filter_map(|(_, reply)| match reply {
        Survey::Described(description) => Some(description.applied),
        Survey::Silent => None,
    });
    let newest = applied.max().unwrap_or_default();
    let describe = |(NamedMember { name, member }, reply): (NamedMember, Survey)| {
        let description = match &reply {
            Survey::Described(description) => Some(description),
            Survey::Silent => None,
        };
        let trouble = match description {
            _ if !reply.is_serving() => Some("is down or cut off"),
            _ if !member.voter => Some("does not vote yet"),
            Some(it) if newest - it.applied > LAG_MAX => Some("is behind"),
            Some(_) | None => None,
        };
        let address = member.endpoint.trim_start_matches("https://");
        Member {
            name,
            address: address.parse::<SocketAddr>().ok().map(|it| it.ip()),
            is_leader: leader == Some(member.id),
            version: description.and_then(|it| it.version.parse().ok()),
            trouble,
        }
    };
    survey.into_iter().map(describe).collect()
}

/// The replies by the machines' names. Only agents are sent their requests, because a member reads its own from the store.
pub(crate) async fn replies(
    store: &Store,
    nodes: &dyn Nodes,
    requests: &[(&UpgradeMachine, Request)],
) -> BTreeMap<String, Reply> {
    let mut of_agents = Vec::new();
    let mut of_members = Vec::new();
    for (machine, request) in requests {
        match machine.member.is_empty() {
            true => of_agents.push((machine.name.clone(), json!(request))),
            false => of_members.push(of_member(store, &machine.member, &machine.name)),
        }
    }
    let mut replies = ask_each(nodes, of_agents, relay::STREAM).await;
    replies.extend(join_all(of_members).await.into_iter().flatten());
    replies
}

/// The replies of the members that are on none of `chosen`, by their names.
pub(crate) async fn unchosen(
    store: &Store,
    members: &[Member],
    chosen: &[UpgradeMachine],
) -> BTreeMap<String, Reply> {
    let names = members.iter().map(|it| &it.name);
    let others = names.filter(|name| !chosen.iter().any(|it| it.member == **name));
    let asked = Vec::from_iter(others.map(|name| of_member(store, name, name)));
    join_all(asked).await.into_iter().flatten().collect()
}

async fn of_member(store: &Store, member: &str, machine: &str) -> Option<(String, Reply)> {
    let members = store.named_members();
    let named = NamedMember::find(&members, member).ok()?;
    let vitals: Vitals = serde_json::from_slice(&store.vitals_of(&named.member).await?).ok()?;
    let reply = serde_json::from_value(vitals.machine).ok()?;
    Some((machine.to_owned(), reply))
}
