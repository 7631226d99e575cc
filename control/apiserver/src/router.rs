//! Routes a request to its handler, by identity, authorisation, target and verb.

use std::{net::IpAddr, panic::AssertUnwindSafe, pin::pin, sync::Arc, time::Instant};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_admission::Notes;
use fairlead_api::{
    resource::{Proxied, Resource, Scope, Subresource},
    status::Status,
};
use fairlead_console::browser::{self, Visit};
use fairlead_registry::{Part, Subject};
use fairlead_store::Key;
use futures::FutureExt;
use http::{HeaderName, HeaderValue, Method};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;

use crate::{
    access,
    api::{Api, one_request},
    audit::Trail,
    budget::Payer,
    catalog,
    connections::ConnectionState,
    console,
    encoding::{self, Encoding},
    fairness, forecast,
    forecaster::DryRuns,
    forwarding::Passage,
    front_proxy::{self, Sender},
    handlers::{
        aggregated, authorities, bind, connect, create, delete, delete_collection, evict, findings,
        get, health, join, list, log, log_search, members, namespace_usage, namespace_views, nodes,
        patch, peer_review, proxy, review, root, scale, scrape, token, trigger, update, usage,
        watch,
    },
    live, metrics,
    open_requests::OpenRequest,
    open_session::{self, OpenSession},
    paths,
    query::Query,
    request::{ObjectPath, Request, Target},
    response::{self, Response},
    selection, whole_body,
};

/// Names one request in logs on both sides.
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// Answers one request of a peer whose certificate, if it showed one, was verified.
pub(crate) async fn respond(
    api: Arc<Api>,
    peer: Option<Arc<User>>,
    source: IpAddr,
    mut request: http::Request<Incoming>,
) -> Response {
    let begun = Instant::now();
    // `Uuid::new_v4` would make a system call.
    let audit_id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
    let mut text = [0; uuid::fmt::Hyphenated::LENGTH];
    let audit_id: &str = audit_id.hyphenated().encode_lower(&mut text);
    let (method, uri, holder) = (
        request.method().clone(),
        request.uri().clone(),
        peer.clone(),
    );
    let (path, user) = (uri.path(), holder.as_ref().map(|it| it.name.as_str()));

    let labels = metrics::describe(&api.registry.catalog(), &request);
    let inflight = api.metrics.begin(&method);
    let trail = Trail::begin(&api, &mut request, audit_id, source);
    let visit = Visit::take(&mut request);
    let mut session = None;
    if let Some(visit) = &visit {
        request.extensions_mut().insert(visit.clone());
        session = OpenSession::of(&api.authenticator, visit);
    }
    if let Some(session) = &session {
        request.extensions_mut().insert(session.clone());
    }
    let encoding = Encoding::of(&request);
    let connection_state = request.extensions().get::<ConnectionState>().cloned();
    let (mut open, mut is_exempt) = (None, false);
    let answered = {
        let answering = pin!(try_respond(
            &api,
            peer,
            source,
            path,
            request,
            &mut open,
            &mut is_exempt
        ));
        let answering = api
            .connections
            .await_response(connection_state, source, answering);
        AssertUnwindSafe(one_request(answering))
            .catch_unwind()
            .await
    };
    let mut response = match answered {
        Ok(Ok(response)) => match open.as_mut().map(|open| api.open.weigh(open, &response)) {
            Some(Err(status)) => response::failure(&status),
            Some(Ok(())) | None => response,
        },
        Ok(Err(status)) => response::failure(&status),
        Err(_panic) => {
            tracing::error!(%method, path, audit_id, "the request's handler panicked");
            trail.iter().for_each(|trail| trail.panicked());
            response::failure(&Status::internal("the request's handler panicked"))
        }
    };
    if let Some(visit) = visit
        && response.extensions().get::<console::OwnPage>().is_none()
    {
        visit.guard(&mut response);
    }
    if let Some(trail) = trail {
        response = trail.follow(response);
    }
    let sender = open.as_ref().map(OpenRequest::sender);
    let mut response = encoding.apply(response, sender).await;
    fairness::release(&mut response);
    if let Some(session) = session {
        response = session.limit(response);
    }
    let mut id = Bytes::copy_from_slice(audit_id.as_bytes());
    if let Some(open) = open {
        id = api.open.follow_head(&open, response.headers(), id);
        response = open.follow(response);
    } else if !is_exempt {
        response = api.open.follow_uncounted(source, path, response);
    }
    inflight.end(labels, response.status());
    tracing::debug!(
        %method,
        path,
        user,
        audit_id,
        code = response.status().as_u16(),
        ms = begun.elapsed().as_millis() as u64,
        "answered"
    );
    if let Ok(mut value) = HeaderValue::from_maybe_shared(id) {
        // HPACK's table would otherwise keep the value, and with it the request's charge.
        value.set_sensitive(true);
        response.headers_mut().insert(AUDIT_ID, value);
    }
    response
}

/// Each request's future is as large as its largest step, and is copied a few times. All but a get's steps are
/// therefore boxed, here and below.
async fn try_respond(
    api: &Arc<Api>,
    peer: Option<Arc<User>>,
    source: IpAddr,
    raw_path: &str,
    request: http::Request<Incoming>,
    open: &mut Option<OpenRequest>,
    is_exempt: &mut bool,
) -> Result<Response, Status> {
    let (parts, incoming) = request.into_parts();
    if let Some(route) = console::Route::parse(&parts.method, raw_path) {
        return Box::pin(console::respond(api, peer, source, route, &parts, incoming)).await;
    }
    if raw_path == paths::LIVE_PATH {
        return Box::pin(live::open(api, peer, source, parts)).await;
    }
    if let Some(route) = paths::trigger::Route::of_hook(raw_path) {
        return Box::pin(trigger::hook(api, source, route, &parts, incoming)).await;
    }
    let path = percent_decode_str(raw_path).decode_utf8_lossy();
    let query = Query::parse(parts.uri.query());
    let target = Target::parse(&path);
    let Sender { user, passed_on } =
        access::check_request(api, peer.clone(), &parts, target, &query).await?;
    *is_exempt = user.is_administrator();
    let count_nodes = || {
        api.store
            .snapshot()
            .count(&Key::prefix("", "nodes", None), None)
    };
    let raw_query = parts.uri.query().unwrap_or_default();
    *open = api
        .open
        .admit(&user, &parts.method, raw_query, count_nodes)?;
    let payer = api.separated_payer(&user, target.namespace());
    let catalog = api.registry.catalog();
    let is_usage = matches!(target, Target::Object(object) if usage::serves(api, object.group, object.version));
    if (is_usage || target.needs_nodes(&catalog))
        && !passed_on
        && let Some(front_proxy) = api.outbound.front_proxy()
        && let Some(leader) = api.other_leader()
    {
        let (request, passage) = Passage::open(api, payer, parts, incoming)?;
        let (name, stopping) = (api.store.member_name(leader.id), api.stopping.clone());
        let forwarding =
            front_proxy::forward(front_proxy, &leader, &name, &user, request, stopping);
        return passage.follow(Box::pin(forwarding).await);
    }
    let watch = matches!(target, Target::Object(object) if object.is_watch(&query)?);
    let flow = fairness::classify(api, &user, &parts.method, target, watch);
    // A request that another server answers takes no seat: that server may call this one back.
    if let Some(remote) = api.aggregation.remote(&path) {
        let (request, passage) = Passage::open(api, payer, parts, incoming)?;
        let forwarding = Box::pin(aggregated::forward(api, &remote, &user, &path, request));
        return Ok(fairness::mark(&flow, passage.follow(forwarding.await)));
    }
    if let Target::Object(object) = target
        && let Some(name) = object.subresource
        && let Some(resource) = object.resource(&catalog)
        && let Some(Subresource::Proxy(proxied)) = resource.subresource(name)
    {
        if !matches!(proxied, Proxied::Node) && open_session::secret(&parts).is_some() {
            return Err(browser::forbidden(
                "a console's session cannot reach a pod's pages: use `kubectl proxy` or `kubectl port-forward`",
            ));
        }
        let (request, passage) = Passage::open(api, payer, parts, incoming)?;
        let forwarding = Box::pin(proxy::proxy(
            api, &user, request, resource, object, *proxied,
        ));
        return Ok(fairness::mark(&flow, passage.follow(forwarding.await)));
    }
    if payer.is_some() {
        selection::check_terms(&query)?;
    }
    let is_stream = watch || matches!(target, Target::Object(object) if object.is_long_running());
    let timeout = if is_stream { None } else { query.timeout()? };
    let passage = if target.needs_nodes(&catalog) {
        Passage::charge(api, payer)?
    } else {
        Passage::default()
    };
    let begun = Instant::now();
    let reading = whole_body::read_charged(&api.bodies, || Payer::of(&user), incoming, timeout);
    let (body, _charge) = reading.await?;
    // A client could otherwise hold its body back, and act after its rights have ended.
    if begun.elapsed().as_secs() > 0 {
        Box::pin(access::check_request(api, peer, &parts, target, &query)).await?;
    }
    let request = Request {
        user,
        method: parts.method,
        query,
        headers: parts.headers,
        body,
        upgrade: parts.extensions.get().cloned(),
        session: parts.extensions.get().cloned(),
        passage,
        notes: Notes::default(),
        dry_runs: DryRuns::default(),
    };
    let work = pin!(async {
        match target {
            Target::Object(object) if is_usage => {
                Box::pin(usage::respond(
                    api,
                    &request.method,
                    &request.query,
                    object,
                    watch,
                ))
                .await
            }
            Target::Object(object) => objects(api, &request, object, watch).await,
            Target::Path(path) => Box::pin(own_paths(api, &request, path)).await,
        }
    });
    let seated = pin!(fairness::seated(api, &flow, &request, target, work));
    let answered = match timeout {
        None => seated.await,
        Some(limit) => tokio::time::timeout(limit.saturating_sub(begun.elapsed()), seated)
            .await
            .unwrap_or_else(|_| {
                Err(Status::timeout(
                    "request did not complete within the allotted timeout",
                ))
            }),
    };
    if let Some(trail) = Trail::of(&parts.extensions) {
        trail.handled(&request);
    }
    // A refusal carries the warnings of admission too.
    let mut warnings = request.notes.take_warnings();
    let mut response = fairness::mark(&flow, answered);
    let writes = request.dry_runs.take();
    if !writes.is_empty() && response.status().is_success() {
        fairness::release(&mut response);
        let time_left = timeout.map(|limit| limit.saturating_sub(begun.elapsed()));
        warnings.extend(Box::pin(forecast::warnings(api, &request.user, writes, time_left)).await);
    }
    let passage = request.passage.clone();
    passage.follow(Ok(response::with_warnings(response, &warnings)))
}

async fn own_paths(api: &Api, request: &Request, path: &str) -> Result<Response, Status> {
    let segments: Vec<&str> = path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .collect();
    if request.method == Method::POST && path == fairlead_outbound::relay::PATH {
        return connect::relay(api, request).await;
    }
    if request.method == Method::POST && path == token::ROTATION_PATH {
        return token::rotate_key(api, request).await;
    }
    if request.method == Method::POST && path == members::REMOVAL_PATH {
        return members::remove(api, request).await;
    }
    if request.method == Method::POST && path == members::HAND_OVER_PATH {
        return members::hand_over(api, request).await;
    }
    if request.method == Method::POST && path == fairlead_api::peer_review::PATH {
        return peer_review::respond(api, request).await;
    }
    if request.method == Method::POST && path == join::PATH {
        return join::command(api, request).await;
    }
    if request.method == Method::POST && path == forecast::PATH {
        return Box::pin(forecast::respond(api, request)).await;
    }
    if let Some(route) = paths::trigger::Route::of_run(path) {
        return Box::pin(trigger::run(api, request, route)).await;
    }
    if path == authorities::AUTHORITIES_PATH {
        return authorities::respond(api, request).await;
    }
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return Err(Status::method_not_allowed());
    }
    if let Some(namespace) = paths::namespace_of_findings(path) {
        return findings::list(api, Some(namespace));
    }
    if let Some(route) = paths::log_search::Route::parse(path) {
        return Box::pin(log_search::search(api, request, route)).await;
    }
    if let Some(route) = paths::namespace_usage::Route::parse(path) {
        return Box::pin(namespace_usage::respond(api, &request.query, route)).await;
    }
    if let Some(route) = paths::namespace_views::Route::parse(path) {
        return Box::pin(namespace_views::respond(api, &request.query, route)).await;
    }
    match segments.as_slice() {
        [] => Ok(root::index(api)),
        [endpoint @ ("healthz" | "livez" | "readyz"), check @ ..] if check.len() <= 1 => {
            health::respond(api, &request.query, endpoint, check.first().copied()).await
        }
        ["metrics"] => Ok(scrape::member(api)),
        ["metrics", "state"] => scrape::state(api).await,
        ["metrics", "targets"] => scrape::targets(api),
        ["fairlead", "v1", "findings"] => findings::list(api, None),
        ["fairlead", "v1", "members"] => Ok(members::list(api).await),
        ["fairlead", "v1", "status"] => nodes::status(api).await,
        ["fairlead", "v1", "nodes", node, view] => nodes::view(api, request, node, view).await,
        [".well-known", "openid-configuration"] => Ok(token::openid_configuration()),
        ["apis", group, version] if usage::serves(api, group, version) => {
            Ok(usage::discovery(version))
        }
        ["openid", "v1", "jwks"] => token::key_set(api).await,
        other => catalog::document(api, request, other).await,
    }
}

async fn objects(
    api: &Api,
    request: &Request,
    path: ObjectPath<'_>,
    watch: bool,
) -> Result<Response, Status> {
    let catalog = catalog::for_objects(api, request, path).await?;
    let resource = path.resource(&catalog).filter(|_| !path.has_tail);
    let resource = resource.ok_or_else(Status::unknown_path)?;
    let outcome = of_resource(api, request, resource, path, watch).await;
    let Some(warning) = &resource.deprecation else {
        return outcome;
    };
    let response = outcome.unwrap_or_else(|status| response::failure(&status));
    Ok(response::with_warnings(
        response,
        std::slice::from_ref(warning),
    ))
}

async fn of_resource(
    api: &Api,
    request: &Request,
    resource: &Resource,
    path: ObjectPath<'_>,
    watch: bool,
) -> Result<Response, Status> {
    encoding::check(request, resource, watch)?;
    if path.has_watch_prefix && !matches!(request.method, Method::GET | Method::HEAD) {
        return Err(Status::method_not_allowed());
    }
    if let Some(kind) = resource.review {
        return Box::pin(review::review(api, request, resource, kind, path)).await;
    }
    if resource.read_only && (watch || !matches!(request.method, Method::GET | Method::HEAD)) {
        return Err(Status::method_not_allowed());
    }
    if resource.scope == Scope::Cluster && path.namespace.is_some() {
        return Err(Status::unknown_path());
    }
    let Some(name) = path.name else {
        return Box::pin(collection(api, request, resource, path.namespace, watch)).await;
    };
    if resource.scope == Scope::Namespaced && path.namespace.is_none() {
        return Err(Status::unknown_path());
    }
    let subject = Subject {
        resource,
        namespace: path.namespace,
        name,
    };
    match path.subresource {
        None => object(api, request, subject, watch).await,
        Some(name) => {
            let verb = path.verb(&request.method, false);
            Box::pin(subresource(api, request, subject, name, verb)).await
        }
    }
}

async fn collection(
    api: &Api,
    request: &Request,
    resource: &Resource,
    namespace: Option<&str>,
    watch: bool,
) -> Result<Response, Status> {
    let across = resource.scope == Scope::Namespaced && namespace.is_none();
    match request.method {
        Method::GET | Method::HEAD if watch => {
            watch::watch(api, request, resource, namespace, None).await
        }
        Method::GET | Method::HEAD => list::list(api, request, resource, namespace).await,
        // Nothing can be created across all namespaces, and nothing should be deleted that way.
        Method::POST | Method::DELETE if across => Err(Status::method_not_allowed()),
        Method::POST => create::create(api, request, resource, namespace).await,
        Method::DELETE => {
            delete_collection::delete_collection(api, request, resource, namespace).await
        }
        _ => Err(Status::method_not_allowed()),
    }
}

async fn object(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
    watch: bool,
) -> Result<Response, Status> {
    match request.method {
        Method::GET | Method::HEAD if watch => {
            let (resource, namespace) = (subject.resource, subject.namespace);
            Box::pin(watch::watch(
                api,
                request,
                resource,
                namespace,
                Some(subject.name),
            ))
            .await
        }
        Method::GET | Method::HEAD => get::get(api, request, subject).await,
        Method::PUT => Box::pin(update::update(api, request, subject, Part::Main)).await,
        Method::PATCH => Box::pin(patch::patch(api, request, subject, Part::Main)).await,
        Method::DELETE => Box::pin(delete::delete(api, request, subject)).await,
        _ => Err(Status::method_not_allowed()),
    }
}

/// A subresource of one object.
async fn subresource(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
    name: &str,
    verb: &str,
) -> Result<Response, Status> {
    let subresource = subject
        .resource
        .subresource(name)
        .ok_or_else(Status::unknown_path)?;
    if !subresource.verbs().contains(&verb) {
        return Err(Status::method_not_allowed());
    }
    match subresource {
        Subresource::Status => part(api, request, subject, Part::Status).await,
        Subresource::Scale(paths) => scale::scale(api, request, subject, paths).await,
        Subresource::Approval => part(api, request, subject, Part::Approval).await,
        Subresource::Section(section) => part(api, request, subject, Part::Section(*section)).await,
        Subresource::Finalize => update::update(api, request, subject, Part::Finalize).await,
        Subresource::Binding => bind::bind(api, request, subject).await,
        Subresource::Token => token::create(api, request, subject).await,
        Subresource::Eviction => evict::evict(api, request, subject).await,
        Subresource::Log => log::log(api, request, subject).await,
        Subresource::Exec => connect::exec(api, request, subject).await,
        Subresource::Attach => connect::attach(api, request, subject).await,
        Subresource::PortForward => connect::forward_ports(api, request, subject).await,
        Subresource::Proxy(_) => Err(Status::internal("a proxy's request was not passed on")),
    }
}

/// A subresource that reads the whole object and writes one part of it.
async fn part(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
    part: Part,
) -> Result<Response, Status> {
    match request.method {
        Method::PUT => update::update(api, request, subject, part).await,
        Method::PATCH => patch::patch(api, request, subject, part).await,
        _ => get::get(api, request, subject).await,
    }
}
