//! How this machine leaves its cluster.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use fairlead_client::Error;
use serde_json::json;

use crate::{
    api::{Api, MEMBERS, MemberRow, NODES, is_disowned},
    installed::{Installed, ip_of_url},
    wait,
};

/// How long a removal waits for a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(20);

pub(super) struct Departure {
    membership: Membership,
    /// With the administrator's credentials, which outlast their file.
    api: Option<Api>,
    /// The cluster's other nodes, as far as a member has named them.
    other_nodes: Vec<String>,
    /// A Node of this name, if there is one, may be another machine's.
    is_disowned: bool,
}

#[derive(Debug, PartialEq)]
enum Membership {
    NoMember,
    /// The cluster ends with this member.
    Last,
    /// The cluster goes on, and `through` is another member. `id` is `None` if this one is not listed any more.
    OneOfSeveral {
        id: Option<u64>,
        through: IpAddr,
    },
    /// No member answers, and there may be others.
    Unknown,
}

impl Membership {
    /// `members` is the list that any member has given.
    fn plan(installed: &Installed, members: Option<&[MemberRow]>) -> Self {
        let Some(own) = installed.member.as_ref().map(|member| &member.own) else {
            return Self::NoMember;
        };
        let Some(members) = members else {
            // The agent learns of all members. Without one, only a member that has never run is surely alone.
            let is_informed = installed.node.is_some() || !installed.has_store;
            let is_alone = installed.known_members == [own.advertise];
            return if is_informed && is_alone {
                Self::Last
            } else {
                Self::Unknown
            };
        };
        let others = members
            .iter()
            .filter(|row| row.id != own.id && row.role != "learner");
        let best = others.min_by_key(|row| row.state != "ready");
        match best.map(|row| ip_of_url(&row.endpoint)) {
            None => Self::Last,
            Some(None) => Self::Unknown,
            Some(Some(through)) => Self::OneOfSeveral {
                id: members.iter().any(|row| row.id == own.id).then_some(own.id),
                through,
            },
        }
    }
}

impl Departure {
    /// Fails if the member cannot tell whether others need it, unless `force` is set.
    pub(super) async fn survey(installed: &Installed, force: bool) -> Result<Self> {
        let api = installed.member.as_ref();
        let api = api.and_then(|_| Api::as_admin(&installed.known_members).ok());
        let members = match &api {
            Some(api) => api.members().await.ok(),
            None => None,
        };
        let membership = Membership::plan(installed, members.as_deref());
        if membership == Membership::Unknown && !force {
            bail!(
                "no member answers, so this one cannot leave its cluster, and nothing was changed. Start it with \
                 `systemctl start fairlead-control`. If the cluster is gone or has no other member, add --force"
            );
        }
        let mut other_nodes = Vec::new();
        if let (Membership::Last, Some(api)) = (&membership, &api) {
            let nodes = api.get(NODES).await.unwrap_or_default();
            let nodes = nodes["items"].as_array().into_iter().flatten();
            let names = nodes.filter_map(|node| node["metadata"]["name"].as_str());
            other_nodes.extend(
                names
                    .filter(|name| Some(*name) != installed.name())
                    .map(str::to_owned),
            );
        }
        Ok(Self {
            membership,
            api,
            other_nodes,
            is_disowned: is_disowned(installed).await,
        })
    }

    /// Each completes the sentence "This will …".
    pub(super) fn consequences(&self) -> Vec<String> {
        let of_member = match self.membership {
            Membership::NoMember => None,
            Membership::Last => {
                Some("END THE CLUSTER and delete all its objects, because this is its only member")
            }
            Membership::OneOfSeveral { .. } => Some(
                "remove this member and its Node from the cluster, which goes on with the other members",
            ),
            Membership::Unknown => Some(
                "drop this member without telling the others. If there are none, that ENDS THE CLUSTER. Otherwise, run \
                 `fairlead-control member remove` on one of them",
            ),
        };
        let of_nodes = (!self.other_nodes.is_empty()).then(|| {
            format!(
                "leave these nodes without a control plane: {}",
                self.other_nodes.join(", ")
            )
        });
        Vec::from_iter(of_member.map(str::to_owned).into_iter().chain(of_nodes))
    }

    /// Asks another member for the removal, because this one exits as soon as it is removed.
    pub(super) async fn leave(&self, force: bool) -> Result<()> {
        let (
            Membership::OneOfSeveral {
                id: Some(id),
                through,
            },
            Some(api),
        ) = (&self.membership, &self.api)
        else {
            return Ok(());
        };
        eprintln!("Leaving the cluster");
        let (client, began) = (api.client(*through)?, Instant::now());
        let (path, body) = (
            format!("{MEMBERS}/remove"),
            json!({"member": id.to_string()}),
        );
        let removed = loop {
            match client.post(&path, &body).await {
                Err(Error::Refused { code, .. })
                    if code == 503 && began.elapsed() < ELECTION_WAIT =>
                {
                    tokio::time::sleep(wait::PAUSE).await;
                }
                response => break response.map(drop).map_err(anyhow::Error::new),
            }
        };
        match removed {
            Err(error) if force => {
                eprintln!(
                    "warning: {error:#}. On another member, run `fairlead-control member remove {id}`."
                );
                Ok(())
            }
            removed => removed.context(
                "this member cannot leave, so nothing was deleted. Start the other members, or add --force",
            ),
        }
    }

    /// Returns the Node's name if it is left for an administrator to delete. A node may not delete itself.
    pub(super) async fn delete_node<'a>(&self, installed: &'a Installed) -> Option<&'a str> {
        let name = installed.node.as_ref()?.name.as_str();
        match (&self.membership, &self.api) {
            _ if self.is_disowned => None,
            (Membership::Last, _) => None,
            (Membership::OneOfSeveral { through, .. }, Some(api)) => {
                let Ok(client) = api.client(*through) else {
                    return Some(name);
                };
                match client.delete(&format!("{NODES}/{name}")).await {
                    Ok(_) => None,
                    Err(Error::Refused { code, .. }) if code == 404 => None,
                    Err(_) => Some(name),
                }
            }
            (Membership::NoMember | Membership::Unknown | Membership::OneOfSeveral { .. }, _) => {
                Some(name)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goal::tests::installed;

    #[test]
    fn member_leaves_through_another_or_ends_the_cluster() {
        let ip = |id: u8| IpAddr::from([10, 0, 0, 4 + id]);
        let row = |id: u8, role: &str, state: &str| MemberRow {
            id: id.into(),
            endpoint: format!("https://{}:6445", ip(id)),
            role: role.to_owned(),
            state: state.to_owned(),
        };
        let several = |id, through| Membership::OneOfSeveral {
            id,
            through: ip(through),
        };
        let own = || row(1, "leader", "ready");
        for (parts, known, members, expected) in [
            ("node", 1, None, Membership::NoMember),
            ("member", 1, None, Membership::Last),
            ("member store", 1, None, Membership::Unknown),
            ("member store node", 1, None, Membership::Last),
            ("member store node", 2, None, Membership::Unknown),
            ("member store", 2, Some(vec![own()]), Membership::Last),
            (
                "member store",
                1,
                Some(vec![own(), row(2, "learner", "ready")]),
                Membership::Last,
            ),
            (
                "member store",
                1,
                Some(vec![
                    own(),
                    row(2, "follower", "silent"),
                    row(3, "follower", "ready"),
                ]),
                several(Some(1), 3),
            ),
            (
                "member store",
                2,
                Some(vec![row(2, "leader", "ready")]),
                several(None, 2),
            ),
        ] {
            let mut installed = installed(parts);
            installed.known_members = (1..=known).map(ip).collect();
            let found = Membership::plan(&installed, members.as_deref());
            assert_eq!(found, expected, "{parts}, {known} known, {members:?}");
        }
    }
}
