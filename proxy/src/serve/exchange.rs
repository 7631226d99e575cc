//! The steps of one request.

use std::{mem, net::IpAddr, rc::Rc, sync::atomic::Ordering::Relaxed, time::Instant};

use fairlead_proto_proxy::{Mishap, Rebuff, is_public};
use fairlead_routing::{
    self as routing, Derived, Filters, Found, Guards, Location, LocationChange, Peer, Permit,
    Refusal, Route, Stop, Table, Target,
};
use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, Version, header, request::Parts,
    uri::PathAndQuery,
};
use hyper::body::Body as _;

use super::{
    authentication, client_certificate, collected, compression, cross_origin,
    error_page::ErrorPage,
    limited::Limited,
    mirror, mishaps,
    own_response::{self, OwnResponse},
};
use crate::{
    access_log::{CLIENT_LEFT, Entry},
    client::Client,
    forward::{Forward, Outcome},
    rebuffs::Attempt,
    request_body::RequestBody,
    response_body::{ResponseBody, Watched},
    upstream::Failure,
    worker::Common,
};

/// Behind a balancer that ends TLS, the redirect to HTTPS leads back to itself.
const UNTRUSTED_SCHEME: &str =
    "X-Forwarded-Proto is not believed; if this client is a proxy, list it in trustedNetworks";

const NO_GRPC: &str =
    "the pod got gRPC over HTTP/1; set backend-protocol: GRPC, or scheme: h2c in an IngressRoute";

/// The facts about a request that its response needs.
pub(super) struct Exchange<'a> {
    connection: &'a Rc<Client>,
    table: &'a Table,
    started: Instant,
    /// The connection's peer, or whom a trusted one speaks for.
    address: IpAddr,
    /// Absent again once the request is counted.
    found: Option<Found<'a>>,
    target: Option<&'a Target>,
    /// The key of the target's upstream, or of a spare one.
    upstream: &'a str,
    /// The token of the endpoint that the affinity cookie names.
    preferred: Option<u64>,
    is_https: bool,
    /// Whether a logged request came in plain, but says that it began as HTTPS.
    claims_https: bool,
    /// Whether the pod gets another path than the client has sent.
    is_rewritten: bool,
    is_grpc: bool,
    is_head: bool,
    accepts_gzip: bool,
    is_preflight: bool,
    /// The request's `Origin`, if its route has filters.
    origin: Option<HeaderValue>,
    /// For `Set-Cookie`.
    cookies: Vec<HeaderValue>,
    /// For the response.
    derived: Derived,
    location_change: Option<Box<LocationChange>>,
    error_page: Option<ErrorPage<'a>>,
    permit: Option<Permit>,
    entry: Option<Box<Entry>>,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(connection: &'a Rc<Client>, table: &'a Table, request: &Parts) -> Self {
        let (settings, started) = (table.settings(), Instant::now());
        let lines = (connection.worker.lines.as_ref()).filter(|_| settings.logs_requests);
        Self {
            connection,
            table,
            started,
            address: connection.peer.ip(),
            found: None,
            target: None,
            upstream: "",
            preferred: None,
            is_https: false,
            claims_https: lines.is_some()
                && connection.tls.is_none()
                && Peer::claims_https(&request.headers),
            is_rewritten: false,
            is_grpc: own_response::is_grpc(&request.headers),
            is_head: request.method == Method::HEAD,
            accepts_gzip: settings.compresses && compression::is_accepted(request),
            is_preflight: false,
            origin: None,
            cookies: Vec::new(),
            derived: Derived::default(),
            location_change: None,
            error_page: None,
            permit: None,
            entry: lines.map(|lines| Entry::begin(lines, started, request)),
        }
    }

    /// Routes, checks and changes the request, and says where to send it.
    pub(super) async fn prepare(
        &mut self,
        head: &mut Parts,
        body: &mut RequestBody,
    ) -> Result<Forward<'a>, OwnResponse> {
        let authority = head.headers.get(header::HOST).cloned();
        let authority = authority.ok_or(Refusal::BadHost)?;
        let listener = self.table.listener(&self.connection.port.listener);
        let listener = listener.ok_or(Refusal::Misdirected)?;
        let (trusted, peer) = (self.table.trusted_networks(), self.peer(listener));
        let drops_chain = listener.spec.drops_forwarded_chain;
        let client = peer.introduce(trusted, drops_chain, &authority, &mut head.headers);
        (self.is_https, self.address) = (client.is_https, client.address);
        if let Some(entry) = &mut self.entry {
            entry.client(&client);
        }
        let location = Location::of(&authority, &head.uri)?;

        let request = location.request(&head.method, &head.headers);
        if let Some(proof) = self.table.challenge(listener, &request) {
            let response = own_response::text(StatusCode::OK, proof.to_owned());
            return Err(OwnResponse::Whole(Box::new(response)));
        }
        let tls = self.connection.tls.as_ref();
        let server_name = tls.map_or("", |tls| &tls.server_name);
        let site = (self.table).site_of_request(listener, server_name, request.host)?;
        let site = site.map(|site| &**site);
        if let Some(asked) = site.and_then(|site| site.spec.client_authentication.as_ref()) {
            client_certificate::introduce(
                asked,
                tls,
                &mut head.headers,
                self.entry.as_deref_mut(),
            )?;
        }

        let request = location.request(&head.method, &head.headers);
        let found = self.find(listener, site, &request)?;
        let route = found.route;
        let mut hash = None;
        if let Some(filters) = &route.filters {
            self.accepts_gzip |= filters.compresses && compression::is_accepted(head);
            if filters.adds_request_id {
                add_request_id(&mut head.headers);
            }
            let request = location.request(&head.method, &head.headers);
            self.derived = filters.derive_for_response(found.matched(), &client, &request)?;
            self.location_change = filters.location_change(found.matched(), &client, &request);
            let pages = filters
                .error_pages
                .as_deref()
                .filter(|_| !(self.is_grpc || route.grpc));
            self.error_page = pages.map(|pages| ErrorPage::new(pages, &client, &request));
            hash = filters.hash(found.matched(), &client, &request);
        }

        let request = location.request(&head.method, &head.headers);
        if let Some(guards) = &route.guards {
            *body = self.screen(guards, &client, &request, mem::take(body))?;
        }
        self.preflight(&route.filters, &request)?;
        if let Some(guards) = &route.guards
            && (guards.users.is_some() || guards.forward.is_some())
        {
            let asked = authentication::Asked {
                connection: self.connection,
                found,
                client: &client,
                location: &location,
                method: &head.method,
            };
            let checked = asked.authenticate(guards, &mut head.headers, &mut self.cookies);
            Box::pin(checked).await?;
        }

        let request = location.request(&head.method, &head.headers);
        redirect(&route.filters, found, &client, &request)?;
        let pinned = (route.affinity.as_ref()).and_then(|a| a.read(&route.targets, &request));
        let target = (pinned.map(|pinned| pinned.0))
            .or_else(|| route.target(|| fastrand::u64(..)))
            .ok_or_else(|| OwnResponse::internal("the route has no backend"))?;
        self.target = Some(target);
        self.preflight(&target.filters, &request)?;
        redirect(&target.filters, found, &client, &request)?;
        let filters = route.filters.as_deref();
        let derived = filters.map(|all| {
            all.request_headers
                .derive(found.matched(), &client, &request)
        });
        let derived = derived.transpose()?;
        let path = (self.table).path_for_pod((listener, site), route, &request, head.uri.path());
        let respelled = (path != head.uri.path()).then(|| request.target());
        if let Some(uri) = self.new_uri(found, &client, &request, respelled)? {
            self.is_rewritten = uri != head.uri;
            head.uri = uri;
        }
        if filters.is_some_and(|all| all.collects_body)
            && !(self.is_grpc || route.grpc)
            && collected::lacks_length(&head.headers, body)
        {
            let (spool, headers) = (&self.common().spool, &mut head.headers);
            *body = Box::pin(collected::collect(spool, route, headers, mem::take(body))).await?;
        }
        self.change(route, derived, head, body);
        self.preferred = pinned.map(|pinned| pinned.1);
        let mut forward = Forward {
            upstream: &target.upstream,
            routed_by: None,
            timeouts: route.timeouts,
            retry: route.retry.as_ref(),
            is_grpc: route.grpc,
            preferred: self.preferred,
        };
        let hash = hash.filter(|_| route.affinity.is_none());
        self.steer(&mut forward, filters, hash, &mut head.headers);
        Ok(forward)
    }

    /// Takes the result of sending the prepared request.
    pub(super) fn receive(
        &mut self,
        outcome: Outcome,
    ) -> Result<Response<ResponseBody>, OwnResponse> {
        let chosen = self.found.zip(self.target);
        let (Found { route, .. }, target) = chosen.expect("`prepare` has chosen both");
        if let Some(entry) = &mut self.entry {
            let endpoint = outcome.endpoint.as_ref().map(|endpoint| &*endpoint.name);
            entry.outcome(self.upstream, endpoint, outcome.attempts);
        }
        let mut response = outcome.response?;
        if self.is_grpc
            && response.version() != Version::HTTP_2
            && !own_response::is_grpc(response.headers())
        {
            route.counters.note(Mishap::GrpcAsHttp1);
            if let Some(entry) = &mut self.entry {
                entry.text("error", NO_GRPC.as_bytes());
            }
        }
        if let Some(change) = &self.location_change {
            change.apply(response.headers_mut());
        }
        if let (Some(affinity), Some(endpoint)) = (&route.affinity, &outcome.endpoint)
            && self.preferred != Some(endpoint.token)
        {
            let cookie = affinity.cookie(target, endpoint.token, self.is_https);
            self.cookies.push(cookie);
        }
        Ok(response)
    }

    /// Counts what is wrong with a response that is no success.
    pub(super) fn note_mishap(
        &self,
        head: &Parts,
        response: &Result<Response<ResponseBody>, OwnResponse>,
    ) {
        let mishap = match response {
            Ok(response) => self.redirect_loop(head, response, Mishap::PodLoop),
            Err(OwnResponse::Whole(response)) => {
                self.redirect_loop(head, response, Mishap::RouteLoop)
            }
            Err(OwnResponse::Error(error)) => match error.mishap {
                Some(Mishap::Unreadable) if self.is_grpc => Some(Mishap::GrpcAsHttp1),
                other => other,
            },
        };
        if let Some((found, mishap)) = self.found.zip(mishap) {
            found.route.counters.note(mishap);
        }
        if let Ok(response) = response
            && response.status().is_redirection()
            && let Some(authority) = mishaps::inner_authority(head, response.headers())
        {
            self.note_rebuff(Rebuff::InnerRedirect, "", "", &authority);
        }
    }

    /// A route stands for its URLs, so `host` and `path` are only for a request without one.
    fn note_rebuff(&self, kind: Rebuff, host: &str, path: &str, detail: &str) {
        let attempt = Attempt {
            client: self.address,
            host,
            path,
            route: self.found.map(|it| &it.route.origin),
        };
        (self.common().rebuffs).note(kind, attempt, detail, self.started);
    }

    /// `plain` is the mishap if the redirect leads to the very same URL.
    fn redirect_loop(
        &self,
        head: &Parts,
        response: &Response<ResponseBody>,
        plain: Mishap,
    ) -> Option<Mishap> {
        if !response.status().is_redirection() || self.is_rewritten {
            return None;
        }
        let back = mishaps::way_back(head, response.headers())?;
        if back.is_https.is_some_and(|it| it != self.is_https) {
            return (self.claims_https && !self.is_https).then_some(Mishap::SchemeLoop);
        }
        let guards = self.found?.route.guards.as_ref();
        let signs_in = plain == Mishap::RouteLoop && guards.is_some_and(|it| it.forward.is_some());
        match signs_in {
            true => Some(Mishap::SignInLoop),
            false => back.has_query.then_some(plain),
        }
    }

    /// The page that replaces `response`, if the route has one.
    pub(super) fn error_page_for(
        &mut self,
        response: &Result<Response<ResponseBody>, OwnResponse>,
    ) -> Option<ErrorPage<'a>> {
        let page = self.error_page.take_if(|page| page.replaces(response))?;
        if let (Some(entry), Err(OwnResponse::Error(error))) = (&mut self.entry, response) {
            entry.text("error", error.reason.as_bytes());
        }
        Some(page)
    }

    /// Changes, counts and logs the response.
    pub(super) fn finish(
        mut self,
        head: &Parts,
        response: Result<Response<ResponseBody>, OwnResponse>,
    ) -> Response<ResponseBody> {
        // Counters and logs show the status of an error, although a gRPC client gets it inside a 200.
        let (status, mut response) = match response {
            Ok(response) => (response.status(), response),
            Err(own) => {
                if let (Some(entry), OwnResponse::Error(error)) = (&mut self.entry, &own) {
                    entry.text("error", error.reason.as_bytes());
                }
                (own.status(), own.into_response(self.is_grpc))
            }
        };
        for cookie in self.cookies.drain(..) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        for filters in self.filters() {
            if let Some(cors) = filters.cors.as_ref().filter(|_| !self.is_preflight) {
                cors.mark(self.origin.as_ref(), response.headers_mut());
            }
            filters.response_headers.apply(response.headers_mut());
        }
        mem::take(&mut self.derived).apply(response.headers_mut());
        if let Some((kind, detail)) = cross_origin::refusal(head, status, response.headers()) {
            self.note_rebuff(kind, "", "", &detail);
        }
        if self.table.settings().compresses || self.filters().any(|all| all.compresses) {
            let compressors = &self.common().allowances.compressors;
            response = compression::compress(compressors, response, self.accepts_gzip);
        }
        self.count(status);
        let (mut permit, mut entry) = (self.permit.take(), self.entry.take());
        if status == StatusCode::SWITCHING_PROTOCOLS {
            self.connection.serving.upgrade_permit.set(permit.take());
        }
        if let Some(entry) = &mut entry {
            entry.status = status.as_u16();
        }
        if permit.is_none() && entry.is_none() {
            return response;
        }
        let is_due = !self.is_head && !matches!(status.as_u16(), 204 | 304);
        response.map(|body| Watched::wrap(body, is_due, entry, permit))
    }

    fn peer(&self, listener: &routing::Listener) -> &'a Peer {
        self.connection.serving.peer.get_or_init(|| {
            let proxied = Some(self.connection.proxied_port)
                .filter(|&port| port != 0 && listener.spec.heeds_proxied_port);
            Peer::new(routing::Client {
                address: self.connection.peer.ip(),
                // A balancer that ends TLS and does not read HTTP has no other way to say so.
                is_https: self.connection.tls.is_some() || proxied == Some(443),
                port: proxied.unwrap_or_else(|| listener.public_port()),
            })
        })
    }

    fn find(
        &mut self,
        listener: &routing::Listener,
        site: Option<&routing::Site>,
        request: &routing::Request<'_>,
    ) -> Result<Found<'a>, OwnResponse> {
        let found = self
            .table
            .find(listener, site, request)
            .inspect_err(|refusal| {
                if *refusal == Refusal::NoRoute {
                    self.common().unmatched.fetch_add(1, Relaxed);
                    self.note_rebuff(Rebuff::NoRoute, request.host, request.path, "");
                }
            })?;
        let route = found.route;
        self.found = Some(found);
        if route.filters.is_some() || route.targets.iter().any(|t| t.filters.is_some()) {
            self.origin = request.headers.get(header::ORIGIN).cloned();
        }
        if let Some(entry) = &mut self.entry {
            entry.route(&route.origin);
        }
        match route.status {
            Some(status @ StatusCode::FORBIDDEN) => {
                Err(OwnResponse::error(status, "this path is closed"))
            }
            Some(status) => Err(OwnResponse::error(status, "the route is not served")),
            None => Ok(found),
        }
    }

    /// The guards that need no waiting. Returns the body to pass on.
    fn screen(
        &mut self,
        guards: &Guards,
        client: &routing::Client,
        request: &routing::Request<'_>,
        body: RequestBody,
    ) -> Result<RequestBody, OwnResponse> {
        guards.screen(client, request).map_err(|stop| match stop {
            Stop::NeedsHttps(url) => {
                if let (true, Some(entry)) = (self.claims_https, &mut self.entry) {
                    entry.text("error", UNTRUSTED_SCHEME.as_bytes());
                }
                OwnResponse::redirect(StatusCode::PERMANENT_REDIRECT, url)
            }
            Stop::Forbidden => {
                self.note_rebuff(Rebuff::NotAdmitted, "", "", &client.address.to_string());
                let mishap = (!is_public(client.address)).then_some(Mishap::NotAdmitted);
                OwnResponse::error(StatusCode::FORBIDDEN, "your address is not admitted")
                    .because(mishap)
            }
        })?;
        if let Some(limit) = &guards.rate_limit {
            let allowances = &self.common().allowances;
            let now = self.started.duration_since(allowances.started);
            let admitted = allowances.limiter.admit(limit, client.address, now);
            self.permit = admitted.map_err(|wait| {
                let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
                OwnResponse::error(
                    StatusCode::TOO_MANY_REQUESTS,
                    "your address is over its limit",
                )
                .with(header::RETRY_AFTER, seconds.into())
            })?;
        }
        match (guards.body_bytes_max, body.size_hint()) {
            (Some(max), size) if size.lower() > max => Err(Failure::TooLarge.into()),
            (Some(max), size) if size.exact().is_none() => Ok(Limited::wrap(body, max)),
            _ => Ok(body),
        }
    }

    fn preflight(
        &mut self,
        filters: &Option<Box<Filters>>,
        request: &routing::Request<'_>,
    ) -> Result<(), OwnResponse> {
        let cors = filters.as_ref().and_then(|filters| filters.cors.as_ref());
        let Some(headers) = cors.and_then(|cors| cors.preflight(request)) else {
            return Ok(());
        };
        self.is_preflight = true;
        let mut response = Response::new(ResponseBody::Empty);
        *response.status_mut() = StatusCode::NO_CONTENT;
        *response.headers_mut() = headers;
        Err(OwnResponse::Whole(Box::new(response)))
    }

    /// The new URI, if a filter changes the path, or if the normalisation has given it another `target`.
    fn new_uri(
        &self,
        found: Found<'_>,
        client: &routing::Client,
        request: &routing::Request<'_>,
        mut target: Option<String>,
    ) -> Result<Option<Uri>, Refusal> {
        for filters in self.filters() {
            target = filters
                .rewrite(found.matched(), client, request)?
                .or(target);
        }
        let uri = target.map(PathAndQuery::try_from).transpose();
        Ok(uri.map_err(|_| Refusal::BadPath)?.map(Uri::from))
    }

    /// Changes the headers, and starts the mirrors.
    fn change(
        &self,
        route: &Route,
        derived: Option<Derived>,
        head: &mut Parts,
        body: &mut RequestBody,
    ) {
        for filters in self.filters() {
            filters.request_headers.apply(&mut head.headers);
        }
        if let Some(derived) = derived {
            derived.apply(&mut head.headers);
        }
        for mirror in self.filters().flat_map(|filters| &filters.mirrors) {
            if mirror.takes(fastrand::u64(..)) {
                *body = mirror::copy(self.connection, route, mirror, head, mem::take(body));
            }
        }
    }

    /// Leaves an upstream without endpoints for the target's spare one, and then for that of the route's `filters`.
    fn steer(
        &mut self,
        forward: &mut Forward<'a>,
        filters: Option<&'a Filters>,
        hash: Option<u64>,
        headers: &mut HeaderMap,
    ) {
        if let Some(own) = self.target.and_then(|target| target.filters.as_deref()) {
            forward.steer(self.connection, own.spare_upstream.as_deref(), None);
        }
        if let Some(filters) = filters
            && forward.steer(self.connection, filters.spare_upstream.as_deref(), hash)
        {
            name_outage(headers);
        }
        self.upstream = forward.upstream;
    }

    /// The route's, and then the target's.
    fn filters(&self) -> impl Iterator<Item = &'a Filters> + use<'a> {
        let of_route = self.found.and_then(|found| found.route.filters.as_deref());
        let of_target = self.target.and_then(|target| target.filters.as_deref());
        of_route.into_iter().chain(of_target)
    }

    fn common(&self) -> &'a Common {
        &self.connection.worker.common
    }

    fn count(&mut self, status: StatusCode) {
        if let Some(found) = self.found.take() {
            found.route.counters.record(status, self.started.elapsed());
        }
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        if let Ok(status) = StatusCode::from_u16(CLIENT_LEFT) {
            self.count(status);
        }
    }
}

fn redirect(
    filters: &Option<Box<Filters>>,
    found: Found<'_>,
    client: &routing::Client,
    request: &routing::Request<'_>,
) -> Result<(), OwnResponse> {
    let Some(filters) = filters else {
        return Ok(());
    };
    match filters.redirection(found.matched(), client, request)? {
        Some((status, url)) => Err(OwnResponse::redirect(status, url)),
        None => Ok(()),
    }
}

/// A server of error pages answers 404 to a request without `X-Code`.
fn name_outage(headers: &mut HeaderMap) {
    headers.insert("x-code", HeaderValue::from_static("503"));
    if let Some(formats) = headers.get(header::ACCEPT).cloned() {
        headers.insert("x-format", formats);
    }
}

fn add_request_id(headers: &mut HeaderMap) {
    const NAME: &str = "x-request-id";
    if headers.get(NAME).is_none_or(HeaderValue::is_empty) {
        // Each draw has only 64 bits of state behind it, which is enough to tell requests apart.
        let id = format!("{:032x}", fastrand::u128(..));
        headers.insert(NAME, id.try_into().expect("digits are printable"));
    }
}
