//! Signs the approved certificate requests of users and nodes, and removes old requests of all signers.

mod nodes;

use std::time::Duration;

use fairlead_access::Authorizer;
use fairlead_api::{
    error_chain,
    kinds::{
        CERTIFICATE_SIGNING_REQUEST,
        api_service::AGGREGATOR_USER,
        certificate_signing_request::{CLIENT_SIGNER, NODE_SIGNER},
    },
};
use fairlead_objects::{Cache, Change, Object, ObjectName};
use fairlead_pki::{Authority, Identity, SigningRequest};
use fairlead_writer::{Grace, WriteError};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    ByteString,
    api::certificates::v1::{
        CertificateSigningRequest as Request, CertificateSigningRequestCondition as Condition,
        CertificateSigningRequestSpec as Spec,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};

use crate::controller::{Context, Controller, Outcome};

/// How long a request stays after it was issued, denied or has failed.
const SETTLED_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
/// How long any other request stays.
const OPEN_LIFETIME: SignedDuration = SignedDuration::from_hours(24);
/// How the names of members and nodes begin. Servers trust these names without a group.
const RESERVED_USERS: [&str; 3] = ["system:fairlead:", "system:node:", AGGREGATOR_USER];

pub(crate) struct Signer(pub(crate) Authorizer);

impl Controller for Signer {
    const NAME: &'static str = "certificate";

    fn affected(&self, change: &Change, _: &Cache) -> Vec<ObjectName> {
        Vec::from_iter(change.resource.is::<Request>().then(|| change.name.clone()))
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let writer = &context.writer;
        let mut outcome = Outcome::default();
        let Some(request) = writer.get::<Request>(name)? else {
            return Ok(outcome);
        };
        let (uid, now) = (Some(request.uid()), Timestamp::now());
        let Ok(left) = Duration::try_from(expiry(&request).duration_since(now)) else {
            let kind = &CERTIFICATE_SIGNING_REQUEST;
            outcome.wrote(writer.delete(kind, name, uid, Grace::Immediate).await?);
            return Ok(outcome);
        };
        outcome.again_after(left);
        let policy = self.0.policy()?;
        if nodes::deserves_approval(&request, |user, action| policy.allows(user, action)) {
            outcome.wrote(
                writer
                    .update_uncounted(name, uid, |stored| nodes::approve(stored, now))
                    .await?,
            );
        }
        if let Some(authority) = &context.config.client_authority
            && is_due(&request)
        {
            let signed = sign(authority, &request.spec);
            let respond = |stored: &mut Request| {
                if is_due(stored) {
                    record(stored, &signed, now);
                }
            };
            outcome.wrote(writer.update_uncounted(name, uid, respond).await?);
        }
        Ok(outcome)
    }
}

fn condition<'a>(request: &'a Request, kind: &str) -> Option<&'a Condition> {
    let conditions = request.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

fn is_issued(request: &Request) -> bool {
    let certificate = request
        .status
        .as_ref()
        .and_then(|status| status.certificate.as_ref());
    certificate.is_some_and(|certificate| !certificate.0.is_empty())
}

fn is_due(request: &Request) -> bool {
    [CLIENT_SIGNER, NODE_SIGNER].contains(&request.spec.signer_name.as_str())
        && condition(request, "Approved").is_some()
        && condition(request, "Failed").is_none()
        && !is_issued(request)
}

fn expiry(request: &Request) -> Timestamp {
    let since = |kind| condition(request, kind)?.last_update_time.as_ref();
    let issued = since("Approved").filter(|_| is_issued(request));
    let (start, lifetime) = match since("Denied").or(since("Failed")).or(issued) {
        Some(settled) => (Some(settled), SETTLED_LIFETIME),
        None => (since("Approved"), OPEN_LIFETIME),
    };
    // Clients write the times of conditions.
    let start = start.max(request.metadata.creation_timestamp.as_ref());
    let end = start.and_then(|start| start.0.checked_add(lifetime).ok());
    end.unwrap_or(Timestamp::MAX)
}

/// Returns the certificate, or why the request has failed.
fn sign(authority: &Authority, spec: &Spec) -> Result<String, String> {
    let usages = spec.usages.as_deref().unwrap_or_default();
    let request = SigningRequest::parse(&spec.request.0)?;
    if spec.signer_name == NODE_SIGNER {
        nodes::check(request.identity(), usages)?;
    } else {
        check(request.identity(), usages)?;
    }
    let seconds = spec
        .expiration_seconds
        .and_then(|seconds| seconds.try_into().ok());
    let lifetime = seconds.map_or(Duration::MAX, Duration::from_secs);
    let may_encipher_keys = usages.iter().any(|usage| usage == "key encipherment");
    let signed = authority.sign_client(&request, lifetime, may_encipher_keys);
    signed.map_err(|error| error_chain(&error))
}

fn check_usages(usages: &[String]) -> Result<(), String> {
    let allowed = ["client auth", "digital signature", "key encipherment"];
    if let Some(usage) = usages
        .iter()
        .find(|usage| !allowed.contains(&usage.as_str()))
    {
        return Err(format!("invalid usage for client certificate: {usage}"));
    }
    if !usages.iter().any(|usage| usage == "client auth") {
        return Err("missing required usage for client certificate: client auth".to_owned());
    }
    Ok(())
}

fn check(identity: Option<&Identity>, usages: &[String]) -> Result<(), String> {
    check_usages(usages)?;
    let Identity { user, groups } =
        identity.ok_or("the subject needs exactly one common name, and text in UTF-8")?;
    if groups.iter().any(|group| group == "system:masters") {
        return Err("the group system:masters is not allowed".to_owned());
    }
    if RESERVED_USERS.iter().any(|prefix| user.starts_with(prefix)) {
        return Err(format!("the user {user} is reserved for members and nodes"));
    }
    Ok(())
}

fn record(request: &mut Request, signed: &Result<String, String>, now: Timestamp) {
    let status = request.status.get_or_insert_default();
    match signed {
        Ok(certificate) => status.certificate = Some(ByteString(certificate.clone().into())),
        Err(why) => status.conditions.get_or_insert_default().push(Condition {
            type_: "Failed".to_owned(),
            status: "True".to_owned(),
            reason: Some("SignerValidationFailure".to_owned()),
            message: Some(why.clone()),
            last_update_time: Some(Time(now)),
            last_transition_time: Some(Time(now)),
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_client_certificates_of_ordinary_users_are_signed() {
        for (user, group, usage, expected) in [
            ("jane", "dev", "client auth", ""),
            ("jane", "dev", "server auth", "invalid usage"),
            ("jane", "dev", "digital signature", "missing required usage"),
            ("jane", "system:masters", "client auth", "the group"),
            (
                "system:fairlead:front-proxy",
                "dev",
                "client auth",
                "the user",
            ),
            (AGGREGATOR_USER, "dev", "client auth", "the user"),
            ("system:node:a", "dev", "client auth", "the user"),
        ] {
            let identity = Identity {
                user: user.to_owned(),
                groups: vec!["all".to_owned(), group.to_owned()],
            };
            let refusal = check(Some(&identity), &[usage.to_owned()]).err();
            assert_eq!(refusal.is_none(), expected.is_empty(), "{user} {usage}");
            assert!(refusal.unwrap_or_default().starts_with(expected));
        }
        assert!(check(None, &["client auth".to_owned()]).is_err());
    }

    #[test]
    fn settled_request_stays_an_hour_and_any_other_a_day() {
        for (kind, certificate, expected) in [
            ("Other", "", "2026-01-02T00:00:00Z"),
            ("Approved", "", "2026-01-02T05:00:00Z"),
            ("Approved", "AA==", "2026-01-01T06:00:00Z"),
            ("Denied", "", "2026-01-01T06:00:00Z"),
        ] {
            let condition =
                json!({"type": kind, "status": "True", "lastUpdateTime": "2026-01-01T05:00:00Z"});
            let request = json!({
                "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"},
                "status": {"conditions": [condition], "certificate": certificate},
            });
            let request = serde_json::from_value(request).unwrap();
            assert_eq!(expiry(&request).to_string(), expected, "{kind}");
        }
    }
}
