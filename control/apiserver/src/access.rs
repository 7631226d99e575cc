//! Identifies the sender of a request, and checks the sender's permissions.

mod action;
mod attachments;
mod claim_status;
mod external_ips;
mod hosts;
mod impersonation;
mod movers;
mod namespace_settings;
mod priority_classes;
mod senders;
mod signing_request;

use std::{sync::Arc, time::Instant};

use fairlead_access::{Action, Authorizer, Objects, User, check_grant, node, token::ISSUER};
use fairlead_api::{
    kinds::{
        BGP_PEER, CERTIFICATE_SIGNING_REQUEST, CLUSTER_LOG_PIPELINE, INGRESS, LOG_PIPELINE,
        NAMESPACE, NOTIFIER, RESOURCE_CLAIM, SERVICE, TRIGGER, UPGRADE, VOLUME_BACKUP,
    },
    resource::Resource,
    status::Status,
};
use fairlead_console::Secret;
use fairlead_registry::{Context, Decision, Effect, SnapshotState, Subject};
use fairlead_store::Snapshot;
use http::{HeaderMap, Method, header::AUTHORIZATION, request::Parts};
use serde_json::Value;

use self::impersonation::Impersonation;
pub(crate) use self::{action::on_path, movers::check_propagation};
use crate::{
    api::Api,
    audit::Trail,
    authenticator::Unaccepted,
    connections::ConnectionState,
    front_proxy::Sender,
    open_session,
    paths::{LINK_PATH, LIVE_PATH, SESSION_PATH},
    query::Query,
    request::Target,
    response,
};

/// The paths that need no credentials, for the probes of load balancers and supervisors.
const PUBLIC: &[&str] = &["/healthz", "/livez", "/readyz", "/version"];
/// The only other paths that a binding can open to clients without credentials. Those who verify tokens fetch them.
const OF_ISSUER: &[&str] = &["/.well-known/openid-configuration", "/openid/v1/jwks"];

/// Returns the user that a request acts as, or answers 401, 403 or 429. `peer` is the user of the connection's
/// certificate. A console's session takes precedence over it, and it takes precedence over a token.
pub(crate) async fn check_request(
    api: &Api,
    peer: Option<Arc<User>>,
    head: &Parts,
    target: Target<'_>,
    query: &Query,
) -> Result<Sender, Status> {
    let Parts {
        method, headers, ..
    } = head;
    let read_path = match target {
        Target::Path(path) if method == Method::GET => Some(path),
        Target::Path(_) | Target::Object(_) => None,
    };
    let is_public = read_path.is_some_and(|path| PUBLIC.contains(&path.trim_end_matches('/')));
    let is_open = || is_public || read_path.is_some_and(|path| is_opened(api, path));
    let mut checks = Checks { api, latest: None };
    let sender = match (open_session::secret(head), peer) {
        (Some(Ok(secret)), _) => Box::pin(checks.session(secret)).await.map(Sender::direct),
        (Some(Err(foreign_origin)), _) => Err(foreign_origin),
        (None, Some(peer)) => Ok(Sender::of(peer, headers)),
        (None, None) if headers.contains_key(AUTHORIZATION) => {
            checks.bearer(headers).await.map(Sender::direct)
        }
        (None, None) if is_open() && !Impersonation::is_requested(headers) => {
            Ok(Sender::direct(Arc::new(User::anonymous())))
        }
        (None, None) => Err(Status::unauthorized()),
    };
    let verb;
    let mut selector = None;
    let action = match target {
        Target::Path(path) => {
            verb = method.as_str().to_ascii_lowercase();
            on_path(&verb, path)
        }
        Target::Object(path) => {
            // The router refuses a malformed flag.
            let watch = path.is_watch(query).unwrap_or(false);
            selector = action::selector(&api.registry.catalog(), &path, query);
            let name = selector
                .as_ref()
                .and_then(|one| one.required_value("metadata.name"));
            action::on_objects(path, method, watch, name)
        }
    };
    let trail = Trail::of(&head.extensions);
    if let Some(trail) = trail {
        trail.identify(sender.as_ref().ok().map(|one| &one.user), &action, target);
    }
    let mut sender = sender?;
    if let Some(connection_state) = head.extensions.get::<ConnectionState>() {
        api.connections.admit(connection_state, &sender.user)?;
    }
    if Impersonation::is_requested(headers) {
        let impersonation = Impersonation::parse(headers)?;
        for objects in impersonation.targets() {
            let action = Action::Resource("impersonate", objects);
            checks.authorize(&sender.user, action, None).await?;
        }
        sender.user = Arc::new(impersonation.into_user());
        trail.inspect(|trail| trail.impersonates(&sender.user));
    }
    let mut decision = Ok(());
    if !is_public && !is_for_every_user(target) {
        let node = selector
            .as_ref()
            .and_then(|one| one.required_value("spec.nodeName"));
        decision = checks.authorize(&sender.user, action, node).await;
        if decision.as_ref().is_err_and(|it| it.code == 403)
            && !Impersonation::is_requested(headers)
        {
            api.refusals.note(&sender.user, action, Instant::now());
        }
    }
    trail.inspect(|trail| trail.authorized(decision.is_ok()));
    decision.map(|()| sender)
}

/// Whether a binding has opened this path, as far as this member knows. If so, the request is authorised like any other.
fn is_opened(api: &Api, path: &str) -> bool {
    OF_ISSUER.contains(&path.trim_end_matches('/'))
        && (api.authorizer.policy())
            .is_ok_and(|policy| policy.allows(&User::anonymous(), &Action::Path("get", path)))
}

/// Writes the sender into a new object whose kind records it, before admission reads the object.
pub(crate) fn name_creator(user: &User, resource: &Resource, object: &mut Value) {
    if *resource == *CERTIFICATE_SIGNING_REQUEST {
        signing_request::name_requester(user, object);
    }
}

/// Checks that a patch may create its object. The caller has just made a linearizable read.
pub(crate) fn check_create(api: &Api, user: &User, subject: Subject<'_>) -> Result<(), Status> {
    if user.is_administrator() {
        return Ok(());
    }
    let object = Objects {
        group: &subject.resource.group,
        resource: &subject.resource.plural,
        subresource: "",
        namespace: subject.namespace.unwrap_or_default(),
        name: subject.name,
    };
    let action = Action::Resource("create", object);
    api.authorizer
        .authorize(user, &action, None, &api.store.snapshot())
}

/// Checks that the user may delete the object that is stored now. A slow body can delay a request for a minute.
pub(crate) fn check_deletion(
    user: &User,
    subject: Subject<'_>,
    stored: &Value,
) -> Result<(), Status> {
    match user.node_name() {
        Some(name) if !user.is_administrator() => node::restrict_deletion(name, subject, stored),
        Some(_) | None => Ok(()),
    }
}

/// Checks that the outcome of a write grants no more than the user holds, and is one that this user may cause.
pub(crate) fn check_write(
    api: &Api,
    user: &User,
    context: &Context<'_>,
    decision: &mut Decision,
) -> Result<(), Status> {
    if *context.subject.resource == *SERVICE && decision.effect == Effect::Put {
        external_ips::check_write(api, user, context, &decision.object)?;
    }
    let resource = context.subject.resource;
    if (*resource == *INGRESS || hosts::is_route(resource)) && decision.effect == Effect::Put {
        hosts::check_write(api, user, context, decision)?;
    }
    if decision.effect == Effect::Put {
        movers::check_write(context, &decision.object)?;
    }
    let is_signing_request = *context.subject.resource == *CERTIFICATE_SIGNING_REQUEST;
    let is_checked = match decision.effect {
        Effect::Put => true,
        // An update removes a deleted object by taking its last finalizer, which a node may not do.
        Effect::Remove => user.node_name().is_some(),
        Effect::Unchanged => false,
    };
    if (user.is_administrator() && !is_signing_request) || !is_checked {
        return Ok(());
    }
    let policy = api.authorizer.policy()?;
    let cluster = (&*api.registry.catalog(), context.snapshot);
    fairlead_admission::check_parameter_access(
        &policy,
        user,
        cluster,
        context.subject,
        &decision.object,
    )?;
    let stored = context
        .snapshot
        .get(&context.subject.key())
        .map(|entry| &*entry.value);
    let old = || {
        let mut old = stored.map_or(Ok(Value::Null), response::decode)?;
        context.spell_as_go(&mut old);
        Ok::<_, Status>(old)
    };
    if let Some(name) = user.node_name() {
        let (subject, snapshot) = (context.subject, context.snapshot);
        // A client can write `managedFields` too, so they count towards the size.
        let mut new = decision.object.clone();
        new["metadata"]["managedFields"] =
            decision.whole_object(context)["metadata"]["managedFields"].clone();
        node::restrict_write(
            name,
            subject,
            &old()?,
            &new,
            snapshot,
            api.store.quota_bytes(),
        )?;
    }
    if is_signing_request {
        return signing_request::check_write(&policy, user, context, &old()?, &mut decision.object);
    }
    let resource = context.subject.resource;
    let may = |action: &Action<'_>| policy.allows(user, action);
    let state = SnapshotState(context.snapshot);
    priority_classes::check_write(may, &state, context.subject, old, &decision.object)?;
    if *resource == *LOG_PIPELINE || *resource == *CLUSTER_LOG_PIPELINE {
        senders::check_pipeline(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *BGP_PEER {
        senders::check_peer(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *NOTIFIER {
        senders::check_notifier(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *TRIGGER {
        senders::check_trigger(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *VOLUME_BACKUP {
        senders::check_backup(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *RESOURCE_CLAIM && context.manager.subresource == "status" {
        claim_status::check_write(&policy, user, context.subject, &old()?, &decision.object)?;
    } else if *resource == *UPGRADE {
        check_upgrade(may, context.subject)?;
    } else if attachments::is_definition(resource) {
        attachments::check_write(may, context.subject, &old()?, &decision.object)?;
    } else if *resource == *NAMESPACE {
        namespace_settings::check_write(may, context.subject, &old()?, &decision.object)?;
    }
    check_grant(
        &policy,
        user,
        context.subject,
        stored,
        &decision.as_stored(),
    )
}

/// An Upgrade restarts every machine, evicts any pod, and its checks read any object. Its status gives the orders.
fn check_upgrade(may: impl Fn(&Action<'_>) -> bool, subject: Subject<'_>) -> Result<(), Status> {
    let everything = Objects {
        group: "*",
        resource: "*",
        ..Objects::default()
    };
    if may(&Action::Resource("*", everything)) {
        return Ok(());
    }
    let why = "only an administrator may write an Upgrade: ask for the ClusterRole cluster-admin";
    Err(subject.resource.forbidden_because(subject.name, why))
}

/// The checks of one request. They share one linearizable read, so a revocation holds on every member as soon
/// as it is acknowledged.
struct Checks<'a> {
    api: &'a Api,
    latest: Option<Snapshot>,
}

impl Checks<'_> {
    async fn session(&mut self, secret: &Secret) -> Result<Arc<User>, Status> {
        let snapshot = self.latest.insert(self.api.latest().await?);
        self.api
            .authenticator
            .user_of_session(secret, snapshot)
            .await
    }

    async fn bearer(&mut self, headers: &HeaderMap) -> Result<Arc<User>, Status> {
        let token = bearer_token(headers).ok_or_else(Status::unauthorized)?;
        let snapshot = self.latest.insert(self.api.latest().await?);
        match self
            .api
            .authenticator
            .identify(token, &[ISSUER], snapshot)
            .await
        {
            Ok((user, _)) => Ok(user),
            // kubectl prints the message. The console's sign-in tells anybody as much.
            Err(Unaccepted::IdToken(why)) => Err(Status {
                message: format!("Unauthorized: {why}"),
                ..Status::unauthorized()
            }),
            Err(Unaccepted::Token(rejection)) => {
                tracing::debug!(%rejection, "a bearer token was rejected");
                Err(Status::unauthorized())
            }
        }
    }

    /// `selected_node` is the `spec.nodeName` that the request's field selector requires.
    async fn authorize(
        &mut self,
        user: &User,
        action: Action<'_>,
        selected_node: Option<&str>,
    ) -> Result<(), Status> {
        if user.is_administrator() {
            return Ok(());
        }
        let authorizer = &self.api.authorizer;
        let snapshot = match &mut self.latest {
            Some(snapshot) => snapshot,
            // Discovery must work without a leader.
            None if Authorizer::allows_by_default(user, &action)
                && authorizer.policy()?.allows(user, &action) =>
            {
                return Ok(());
            }
            unread => unread.insert(self.api.latest().await?),
        };
        authorizer.authorize(user, &action, selected_node, snapshot)
    }
}

/// Whether every user may use this path. It concerns only the user's own sessions, or checks each list by itself.
fn is_for_every_user(target: Target<'_>) -> bool {
    matches!(target, Target::Path(SESSION_PATH | LINK_PATH | LIVE_PATH))
}

/// RFC 6750 §2.1.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
