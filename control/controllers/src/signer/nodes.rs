//! Approves requests for the client certificates of nodes.
//!
//! Source: `k8s.io/kubernetes/pkg/controller/certificates/approver`.

use fairlead_access::{Action, Objects, User};
use fairlead_api::kinds::{CERTIFICATE_SIGNING_REQUEST, certificate_signing_request::NODE_SIGNER};
use fairlead_pki::{Identity, SigningRequest};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Condition, Request, check_usages, condition};

/// Checks that a certificate would be a node's and nothing more.
pub(super) fn check(identity: Option<&Identity>, usages: &[String]) -> Result<(), String> {
    check_usages(usages)?;
    let is_node = identity.is_some_and(|Identity { user, groups }| {
        user.strip_prefix("system:node:")
            .is_some_and(|name| !name.is_empty())
            && *groups == ["system:nodes"]
    });
    is_node
        .then_some(())
        .ok_or_else(|| "the subject must be O=system:nodes, CN=system:node:NAME".to_owned())
}

/// Whether the request is open, and its sender may have a certificate for this node.
pub(super) fn deserves_approval(
    request: &Request,
    allows: impl Fn(&User, &Action<'_>) -> bool,
) -> bool {
    let spec = &request.spec;
    if spec.signer_name != NODE_SIGNER || is_settled(request) {
        return false;
    }
    let Ok(parsed) = SigningRequest::parse(&spec.request.0) else {
        return false;
    };
    let sender = User::new(
        spec.username.clone().unwrap_or_default(),
        spec.groups.clone().unwrap_or_default(),
    );
    let usages = spec.usages.as_deref().unwrap_or_default();
    let identity = parsed.identity();
    identity.is_some_and(|node| check(identity, usages).is_ok() && may_have(&sender, node, allows))
}

fn may_have(sender: &User, node: &Identity, allows: impl Fn(&User, &Action<'_>) -> bool) -> bool {
    let may_create = |subresource| {
        let objects = Objects {
            group: &CERTIFICATE_SIGNING_REQUEST.group,
            resource: &CERTIFICATE_SIGNING_REQUEST.plural,
            subresource,
            ..Objects::default()
        };
        allows(sender, &Action::Resource("create", objects))
    };
    (sender.name == node.user && may_create("selfnodeclient")) || may_create("nodeclient")
}

fn is_settled(request: &Request) -> bool {
    ["Approved", "Denied", "Failed"]
        .iter()
        .any(|kind| condition(request, kind).is_some())
}

pub(super) fn approve(request: &mut Request, now: Timestamp) {
    if is_settled(request) {
        return;
    }
    request
        .status
        .get_or_insert_default()
        .conditions
        .get_or_insert_default()
        .push(Condition {
            type_: "Approved".to_owned(),
            status: "True".to_owned(),
            reason: Some("AutoApproved".to_owned()),
            message: Some(
                "Auto approving kubelet client certificate after SubjectAccessReview.".to_owned(),
            ),
            last_update_time: Some(Time(now)),
            last_transition_time: Some(Time(now)),
        });
}

#[cfg(test)]
mod tests {
    use fairlead_access::Authorizer;

    use super::*;

    fn identity(user: &str, groups: &[&str]) -> Identity {
        Identity {
            user: user.to_owned(),
            groups: groups.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn by_default_a_node_may_renew_only_its_own_certificate() {
        for (user, group, expected) in [
            ("system:node:a", "system:nodes", true),
            ("system:node:b", "system:nodes", false),
            ("jane", "dev", false),
            ("admin", "system:masters", true),
        ] {
            let sender = User::new(user.to_owned(), vec![group.to_owned()]);
            let node = identity("system:node:a", &["system:nodes"]);
            assert_eq!(
                may_have(&sender, &node, Authorizer::allows_by_default),
                expected,
                "{user}"
            );
        }
    }

    #[test]
    fn certificate_names_a_node_and_nothing_more() {
        for (user, groups, usage, expected) in [
            ("system:node:a", &["system:nodes"][..], "client auth", true),
            (
                "system:node:a",
                &["system:nodes", "system:masters"],
                "client auth",
                false,
            ),
            ("system:node:", &["system:nodes"], "client auth", false),
            (
                "system:fairlead:front-proxy",
                &["system:nodes"],
                "client auth",
                false,
            ),
            ("system:node:a", &["system:nodes"], "server auth", false),
        ] {
            let checked = check(Some(&identity(user, groups)), &[usage.to_owned()]);
            assert_eq!(checked.is_ok(), expected, "{user} {groups:?} {usage}");
        }
    }
}
