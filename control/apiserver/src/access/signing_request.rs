//! The rules for CertificateSigningRequests that need their sender, the time, or cryptography.
//!
//! Source of the rules and messages: `k8s.io/kubernetes/plugin/pkg/admission/certificates`.

use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_access::{Action, Objects, Policy, User};
use fairlead_api::{
    conditions,
    kinds::{
        CERTIFICATE_SIGNING_REQUEST,
        certificate_signing_request::{CLIENT_SIGNER, NODE_SIGNER, condition},
    },
    metadata,
    status::{FieldError, Status},
};
use fairlead_pki::SigningRequest;
use fairlead_registry::Context;
use serde_json::{Value, json};

/// The signers whose certificates name nodes.
const NODE_SIGNERS: [&str; 2] = [NODE_SIGNER, "kubernetes.io/kubelet-serving"];

/// Writes the sender into the spec of a new request. Returns whether the spec claimed anything else.
pub(super) fn name_requester(user: &User, request: &mut Value) -> bool {
    let (user, spec) = (json!(user), metadata::member_mut(request, "spec"));
    let mut differs = false;
    for member in ["username", "uid", "groups", "extra"] {
        let claimed = match user.get(member) {
            Some(own) => spec.insert(member.to_owned(), own.clone()),
            None => spec.shift_remove(member),
        };
        differs |= claimed.is_some_and(|claimed| claimed != user[member]);
    }
    differs
}

/// Checks and completes the outcome of a write. `old` is null for a create.
pub(super) fn check_write(
    policy: &Policy,
    user: &User,
    context: &Context<'_>,
    old: &Value,
    new: &mut Value,
) -> Result<(), Status> {
    let (kind, name) = (&*CERTIFICATE_SIGNING_REQUEST, context.subject.name);
    let verb = match context.manager.subresource {
        _ if old.is_null() => return check_new(user, name, new),
        "approval" => "approve",
        "status" if old["status"] != new["status"] => "sign",
        _ => return Ok(()),
    };
    let signer = text(&old["spec"]["signerName"]);
    if !may(policy, user, verb, signer) {
        let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
        return Err(kind.forbidden_because(name, &why));
    }
    if verb == "sign" {
        check_status(old, new).map_err(|error| kind.invalid(name, vec![error]))?;
    }
    complete_conditions(old, new, verb == "sign", &metadata::timestamp(context.now));
    Ok(())
}

fn check_new(user: &User, name: &str, new: &mut Value) -> Result<(), Status> {
    let kind = &*CERTIFICATE_SIGNING_REQUEST;
    let refuse = |why: &str| Err(kind.forbidden_because(name, why));
    // A POST got its sender before admission. So this is an apply or a mutation, and validators have seen the
    // claimed sender.
    if name_requester(user, new) {
        return refuse("spec.username, spec.uid, spec.groups and spec.extra must be the sender's");
    }
    let spec = &new["spec"];
    let request = SigningRequest::parse(&bytes(&spec["request"])).map_err(|why| {
        let error = FieldError::invalid("spec.request", spec["request"].clone(), &why);
        kind.invalid(name, vec![error])
    })?;
    let (signer, identity) = (text(&spec["signerName"]), request.identity());
    let groups = identity.map_or(&[][..], |identity| &identity.groups);
    if signer == CLIENT_SIGNER && groups.iter().any(|group| group == "system:masters") {
        return refuse(&format!(
            "use of {signer} signer with system:masters group is not allowed"
        ));
    }
    if user.node_name().is_some()
        && NODE_SIGNERS.contains(&signer)
        && identity.is_none_or(|identity| identity.user != user.name)
    {
        return refuse(&format!("can only create a node CSR with CN={}", user.name));
    }
    Ok(())
}

/// A rule can name the signer, or `DOMAIN/*`.
fn may(policy: &Policy, user: &User, verb: &str, signer: &str) -> bool {
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    [signer, &domain].into_iter().any(|name| {
        let signers = Objects {
            group: &CERTIFICATE_SIGNING_REQUEST.group,
            resource: "signers",
            name,
            ..Objects::default()
        };
        policy.allows(user, &Action::Resource(verb, signers))
    })
}

/// A signer cannot approve, and writes only certificates.
fn check_status(old: &Value, new: &Value) -> Result<(), FieldError> {
    for kind in ["Approved", "Denied"] {
        if condition(old, kind).is_none() && condition(new, kind).is_some() {
            let why = format!("updates may not add a condition of type {kind:?}");
            return Err(FieldError::forbidden("status.conditions", &why));
        }
    }
    let certificate = bytes(&new["status"]["certificate"]);
    if certificate.is_empty() {
        return Ok(());
    }
    fairlead_pki::check_certificates(&certificate)
        .map_err(|why| FieldError::invalid("status.certificate", "<certificate data>", &why))
}

/// Fills in the times of conditions. With `keeps_decision`, an approval or a denial stays as it was.
fn complete_conditions(old: &Value, new: &mut Value, keeps_decision: bool, now: &str) {
    let conditions = new.pointer_mut("/status/conditions");
    for own in conditions
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let before = condition(old, text(&own["type"]));
        if keeps_decision
            && let Some(before) = before
            && matches!(text(&own["type"]), "Approved" | "Denied")
        {
            own.clone_from(before);
        }
        if own["lastUpdateTime"].is_null() {
            own["lastUpdateTime"] = now.into();
        }
        if own["lastTransitionTime"].is_null() {
            own["lastTransitionTime"] = now.into();
            conditions::keep_time(own, before);
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Decoding the object has refused what is not base64.
fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(text(value)).unwrap_or_default()
}
