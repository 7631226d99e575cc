//! `fairlead-control join`: adds a member to a cluster.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
};

use anyhow::{Context, ensure};
use fairlead_pki::JoinToken;
use fairlead_store::{MemberId, NamedMember};

use crate::{
    Join,
    certificates::Authorities,
    config::{API_PORT, Config, Layout, Member},
    enrollment::MemberBundle,
    init::new_member_id,
    membership::Joining,
    options::Options,
};

/// Follows the command that starts a member by hand.
pub(crate) const START_BY_SYSTEMD: &str =
    "If you installed the packages, run this instead:\n    systemctl enable --now fairlead-control";

pub(crate) async fn join(join: Join) -> anyhow::Result<()> {
    let options = Options::with_tls_san(join.tls_san)?;
    check_free(SocketAddr::new(join.member.advertise, API_PORT))?;
    let layout = Layout::new(&join.member.data_dir.data_dir);
    layout.create()?;
    let token: JoinToken = join.token.parse().context("--token")?;
    let response = fairlead_client::join(&join.server, &token, &join.member.name, "").await?;
    let bundle: MemberBundle = serde_json::from_slice(&response.member_bundle_json)
        .context("the response of the control plane cannot be read: is it of another version?")?;
    let authorities = Authorities::of(bundle.trust()?)?;
    let config = Config {
        cluster: bundle.cluster,
        member: Member {
            name: join.member.name,
            id: new_member_id(),
            advertise: join.member.advertise,
            join_through: Some(bundle.peer_endpoint),
        },
        options,
    };
    let joining = Joining {
        version: Joining::VERSION,
        replaces: replaced(&config.member, join.replace.as_deref(), &bundle.members)?,
        through: bundle
            .members
            .into_iter()
            .map(|named| named.member.endpoint)
            .collect(),
    };
    fairlead_config::save(&layout.joining(), &joining)?;
    authorities.write(&layout, &config)?;
    let server = format!("https://{}", config.member.listen(API_PORT));
    authorities.write_admin(&layout.admin_kubeconfig(), &server)?;
    layout.save_config(&config)?;
    eprintln!(
        "This host is a member of cluster {}. Start it:\n    fairlead-control run --data-dir {}\n{START_BY_SYSTEMD}",
        config.cluster.id,
        join.member.data_dir.data_dir.display(),
    );
    Ok(())
}

/// A member that still runs here would go on under its old id, and the new one would never start.
fn check_free(address: SocketAddr) -> anyhow::Result<()> {
    let is_taken = TcpListener::bind(address).is_err_and(|it| it.kind() == ErrorKind::AddrInUse);
    ensure!(
        !is_taken,
        "a program already listens at {address}: if it is this machine's former member, stop it first"
    );
    Ok(())
}

/// The member that `--replace` names. The new member may take a name only from a member that it replaces.
fn replaced(
    new: &Member,
    replace: Option<&str>,
    members: &[NamedMember],
) -> anyhow::Result<Option<MemberId>> {
    let old = replace.map(|name| NamedMember::find(members, name));
    let old = old
        .transpose()
        .context("--replace")?
        .map(|old| old.member.id);
    for NamedMember { name, member } in members {
        ensure!(
            *name != new.name || Some(member.id) == old || member.endpoint == new.peer_endpoint(),
            "--name {name}: the member at {} has this name; choose another, or add --replace {name}",
            member.endpoint
        );
    }
    Ok(old)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_member_is_noticed() {
        let member = TcpListener::bind("127.0.0.1:0").unwrap();
        let error = check_free(member.local_addr().unwrap()).unwrap_err();
        assert!(error.to_string().contains("stop it first"), "{error}");
        check_free("127.0.0.1:0".parse().unwrap()).unwrap();
    }

    #[test]
    fn name_of_a_member_is_only_for_its_replacement() {
        let members = [(1, "a"), (2, "b")].map(|(id, name)| NamedMember {
            name: name.to_owned(),
            member: fairlead_store::Member {
                id: MemberId(id),
                endpoint: format!("https://192.0.2.{id}:6445"),
                voter: true,
            },
        });
        for (name, host, replace, expected) in [
            ("c", 3, None, Ok(None)),
            ("b", 2, None, Ok(None)),
            ("b", 3, Some("b"), Ok(Some(MemberId(2)))),
            ("c", 3, Some("1"), Ok(Some(MemberId(1)))),
            ("b", 3, None, Err("add --replace b")),
            ("b", 3, Some("a"), Err("add --replace b")),
            ("c", 3, Some("x"), Err("--replace: no member is named")),
        ] {
            let new = Member {
                name: name.to_owned(),
                id: 9,
                advertise: [192, 0, 2, host].into(),
                join_through: None,
            };
            match (replaced(&new, replace, &members), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(error), Err(text)) => {
                    assert!(format!("{error:#}").contains(text), "{error:#}")
                }
                (found, _) => panic!("{name} at {host}, {replace:?}: {found:?}"),
            }
        }
    }
}
