//! Explains to people how the proxy would handle a request.

mod certificate;
mod words;

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
};

use fairlead_proto_proxy::{self as proto, Item, SiteMode, Update, item::Value};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use serde::{Deserialize, Serialize};

use crate::{
    Client, Filters, Found, Listener, Location, Login, Peer, Refusal, Request, Site, Stop, Table,
    peer::usual_port,
};

/// The key of the upstream that stands in for the missing backends of Ingresses.
const MISSING: &str = "upstream/missing";

/// A request to explain.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Question {
    /// With the scheme `http` or `https`.
    pub url: String,
    /// Empty for GET.
    pub method: String,
    /// Names and values. A `Host` among them replaces the URL's, which stays the TLS server name.
    pub headers: Vec<(String, String)>,
    /// The VIP that the client connects to. Without one, the listener that knows the host best is taken.
    pub address: Option<IpAddr>,
    /// The client's address. Without one, the guards' networks are listed but not checked.
    pub client: Option<IpAddr>,
    /// The present time. Without it, no certificate counts as expired.
    pub now_unix_seconds: Option<i64>,
}

/// The way of a request. A part that the request does not reach is absent or empty.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Explanation {
    /// The port that takes the connection.
    pub listener: Option<Step>,
    /// The host name that the request belongs to.
    pub site: Option<Step>,
    /// The certificate that the client sees.
    pub certificate: Option<Step>,
    /// The normalised path.
    pub path: String,
    /// The route, and the match that held.
    pub rule: Option<Step>,
    /// In the order in which they are checked.
    pub guards: Vec<String>,
    /// The route's own.
    pub filters: Vec<String>,
    /// Its time-outs, retries and affinity, as far as they differ from the defaults.
    pub delivery: Vec<String>,
    /// The targets whose weight is above 0.
    pub targets: Vec<TargetAccount>,
    /// The status, if the proxy answers the request itself.
    pub status: Option<u16>,
    /// How the request ends.
    pub outcome: String,
    /// Problems on the way, and how to learn more.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
}

/// An item on a request's way.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Step {
    /// Its key. The proxy's self-signed certificate has an empty one.
    pub key: String,
    /// What it is.
    pub text: String,
}

/// Where a share of the requests goes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetAccount {
    /// The upstream, with its protocol.
    pub upstream: Step,
    /// Its weight among the route's targets.
    pub weight: u32,
    /// Its own filters.
    pub filters: Vec<String>,
    /// The path with the query, as an endpoint gets it.
    pub path: String,
    /// Each endpoint's name, address and node.
    pub endpoints: Vec<String>,
    /// The status, if the proxy answers this share itself.
    pub status: Option<u16>,
}

/// A part of a [`Question`] that no client could send.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum QuestionError {
    /// The URL.
    #[error("{0:?} is not a URL like https://shop.example/cart")]
    Url(String),
    /// The method.
    #[error("{0:?} is not a valid method")]
    Method(String),
    /// The header with this name.
    #[error("the header {0:?} has an invalid name or value")]
    Header(String),
}

/// Explains `question` by the state `items`, with the code that serves requests. It compiles all routes, so it should not
/// run on a thread that serves others. It assumes that passwords, rate limits and authentication servers admit the request.
///
/// # Errors
/// The question is malformed.
pub fn explain<'a>(
    items: impl IntoIterator<Item = &'a Item>,
    question: &Question,
) -> Result<Explanation, QuestionError> {
    let asked = Asked::parse(question)?;
    let items = items.into_iter().cloned().collect();
    let update = Update {
        items,
        ..Update::default()
    };
    let mut table = Table::default();
    table.apply(&update);
    let items = update.items.iter();
    let mut trace = Trace {
        items: items
            .filter_map(|item| Some((&*item.key, item.value.as_ref()?)))
            .collect(),
        table: &table,
        question,
        account: Explanation::default(),
    };
    let (status, outcome) = match trace.follow(asked) {
        Ok(outcome) => (None, outcome),
        Err(LocalResponse(status, why)) => (Some(status.as_u16()), format!("{status}: {why}")),
    };
    Ok(Explanation {
        status,
        outcome,
        ..trace.account
    })
}

struct Asked {
    uri: Uri,
    server_name: String,
    method: Method,
    headers: HeaderMap,
    client: Client,
}

type Items<'a> = HashMap<&'a str, &'a Value>;

struct Trace<'a> {
    items: Items<'a>,
    table: &'a Table,
    question: &'a Question,
    account: Explanation,
}

/// A response of the proxy itself, and its reason.
struct LocalResponse(StatusCode, String);

impl From<Refusal> for LocalResponse {
    fn from(refusal: Refusal) -> Self {
        Self(refusal.status(), refusal.to_string())
    }
}

impl Asked {
    fn parse(question: &Question) -> Result<Self, QuestionError> {
        let bad_url = || QuestionError::Url(question.url.clone());
        let uri = Uri::try_from(&question.url).map_err(|_| bad_url())?;
        let (is_https, authority) = match (uri.scheme_str(), uri.authority()) {
            (Some("http" | "ws"), Some(authority)) => (false, authority),
            (Some("https" | "wss"), Some(authority)) => (true, authority),
            _ => return Err(bad_url()),
        };
        let method = match question.method.as_str() {
            "" => Method::GET,
            other => (other.try_into()).map_err(|_| QuestionError::Method(other.to_owned()))?,
        };
        let mut headers = HeaderMap::new();
        for (name, value) in &question.headers {
            let field = (HeaderName::try_from(name).ok()).zip(HeaderValue::try_from(value).ok());
            (field.and_then(|(name, value)| headers.try_append(name, value).ok()))
                .ok_or_else(|| QuestionError::Header(name.clone()))?;
        }
        let host = HeaderValue::try_from(authority.as_str()).map_err(|_| bad_url())?;
        headers.entry(header::HOST).or_insert(host);
        let client = Client {
            address: question.client.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            is_https,
            port: authority.port_u16().unwrap_or(usual_port(is_https)),
        };
        Ok(Self {
            server_name: authority.host().trim_end_matches('.').to_ascii_lowercase(),
            uri,
            method,
            headers,
            client,
        })
    }
}

impl<'a> Trace<'a> {
    /// Returns the outcome of a request that gets no response from the proxy itself.
    fn follow(&mut self, mut asked: Asked) -> Result<String, LocalResponse> {
        let table = self.table;
        let Some(listener) = self.listener(&asked) else {
            let (scheme, port) = (asked.client.scheme(), asked.client.port);
            let outcome = format!("no listener takes {scheme} at port {port}");
            return Ok(match self.question.address {
                Some(address) => format!("{outcome} of {address}"),
                None => outcome,
            });
        };
        self.account.listener = Some(words::listener(listener));
        let greeted = table.site(listener, &asked.server_name);
        if listener.spec.tls && greeted.is_none_or(|s| s.spec.mode() != SiteMode::Passthrough) {
            let sites = [greeted, table.site(listener, "")];
            let mut keys = sites.iter().flatten().map(|site| &site.spec.certificates);
            let keys = keys.find(|keys| !keys.is_empty()).map_or(&[][..], |k| k);
            let now = self.question.now_unix_seconds;
            let served = certificate::served(&self.items, keys, &asked.server_name, now);
            self.account.certificate = Some(served);
        }
        if let Some(site) = greeted.filter(|site| site.spec.mode() != SiteMode::Http) {
            return Ok(self.follow_stream(listener, site, &asked));
        }

        let authority = asked.headers[header::HOST].clone();
        let peer = Peer::new(asked.client);
        let (trusted, drops_chain) = (
            table.trusted_networks(),
            listener.spec.drops_forwarded_chain,
        );
        let client = peer.introduce(trusted, drops_chain, &authority, &mut asked.headers);
        let location = Location::of(&authority, &asked.uri)?;
        let request = location.request(&asked.method, &asked.headers);
        self.account.path = request.path.to_owned();
        if table.challenge(listener, &request).is_some() {
            let why = "the proxy responds to a pending ACME challenge";
            return Err(LocalResponse(StatusCode::OK, why.into()));
        }
        let site = table.site_of_request(listener, &asked.server_name, request.host)?;
        self.account.site = site.map(|site| words::site(site));
        let found = table.find(listener, site.map(|site| &**site), &request)?;
        self.describe(found);
        let lacks_certificate = greeted.is_none_or(|site| site.spec.certificates.is_empty());
        if listener.spec.tls && lacks_certificate && found.route.origin.kind == "Ingress" {
            let what = "the host has no certificate of its own: its Secret is not named, missing or rejected";
            self.account.hints.push(words::ask_why(found.route, what));
        }
        self.pass_guards(found, &client, &request)?;
        if let Some(filters) = &found.route.filters {
            redirect(filters, found, &client, &request)?;
        }
        let door = (listener, site.map(|site| &**site));
        let path = table.path_for_pod(door, found.route, &request, asked.uri.path());
        for (account, target) in self.account.targets.iter_mut().zip(&found.route.targets) {
            account.path = Request { path, ..request }.target();
            for filters in [&found.route.filters, &target.filters]
                .into_iter()
                .flatten()
            {
                if let Some(path) = filters.rewrite(found.matched(), &client, &request)? {
                    account.path = path;
                }
                if let Some((status, _)) =
                    filters.redirection(found.matched(), &client, &request)?
                {
                    account.status = Some(status.as_u16());
                }
            }
        }
        let mut statuses = self.account.targets.iter().map(|target| target.status);
        match statuses.next() {
            None => {
                let why = "the rule has no backend with a weight above 0";
                Err(LocalResponse(StatusCode::INTERNAL_SERVER_ERROR, why.into()))
            }
            Some(Some(first)) if statuses.all(|other| other == Some(first)) => {
                let status = StatusCode::from_u16(first).unwrap_or_default();
                Err(LocalResponse(
                    status,
                    "no target has an endpoint for it".into(),
                ))
            }
            Some(_) => Ok("the request goes to an endpoint".into()),
        }
    }

    fn listener(&mut self, asked: &Asked) -> Option<&'a Listener> {
        let table = self.table;
        let literal = asked.server_name.trim_matches(['[', ']']).parse().ok();
        let address: Option<IpAddr> = self.question.address.or(literal);
        let has_address = |listener: &Listener| {
            let mut own = listener.spec.addresses.iter();
            address.is_none_or(|address| own.any(|text| text.parse() == Ok(address)))
        };
        let authority = &asked.headers[header::HOST];
        let location = Location::of(authority, &asked.uri).ok();
        let knowledge = |listener: &Listener| {
            let site = table.site(listener, &asked.server_name);
            let has_rule = location.as_ref().is_some_and(|location| {
                let request = location.request(&asked.method, &asked.headers);
                let found = table.find(listener, site.map(|site| &**site), &request);
                found.is_ok_and(|found| found.rule.is_some())
            });
            let name = site.map(|site| &site.spec.hostname);
            (has_rule, name.map(|n| (*n == asked.server_name, n.len())))
        };
        let Client { is_https, port, .. } = asked.client;
        let mut serving: Vec<&'a Listener> = (table.listeners().map(|listener| &**listener))
            .filter(|l| l.spec.tls == is_https && l.public_port() == port && has_address(l))
            .collect();
        let best = (serving.iter().copied())
            .max_by(|a, b| knowledge(a).cmp(&knowledge(b)).then(b.key.cmp(&a.key)));
        serving.retain(|l| knowledge(l).0);
        if address.is_none() && serving.len() > 1 {
            self.account.hints.push(words::rivals(&serving));
        }
        best
    }

    fn follow_stream(&mut self, listener: &Listener, site: &Site, asked: &Asked) -> String {
        self.account.site = Some(words::site(site));
        let table = self.table;
        let Some(route) = table.stream_route(listener, site, &asked.server_name) else {
            return "the connection is closed: no route matches its server name".into();
        };
        let rule = route.rules.first();
        self.describe(Found { route, rule });
        if self.question.client.is_some_and(|c| !route.admits(c)) {
            "the connection is closed: the client's address is not admitted".into()
        } else if self.account.targets.iter().all(|t| t.status.is_some()) {
            "the connection is closed: no target has an endpoint for it".into()
        } else {
            "the connection goes to an endpoint".into()
        }
    }

    fn describe(&mut self, found: Found<'_>) {
        let Some(Value::Route(spec)) = self.items.get(&*found.route.key) else {
            return;
        };
        let matched = found.rule.map(|rule| spec.matches.get(rule.position));
        let items = &self.items;
        let weighted = spec.targets.iter().filter(|target| target.weight > 0);
        let guards = spec.guards.as_ref();
        self.account.rule = Some(words::rule(found.route, matched));
        self.account.guards = guards.map(|g| words::guards(items, g)).unwrap_or_default();
        self.account.filters = words::filters(items, spec.filters.as_ref());
        self.account.delivery = words::delivery(spec);
        self.account.targets = weighted.map(|t| words::target(items, spec, t)).collect();
        let redirects = spec.filters.as_ref().is_some_and(|f| f.redirect.is_some());
        let is_missing = |t: &TargetAccount| t.status == Some(500) || t.upstream.key == MISSING;
        if !redirects && self.account.targets.iter().any(is_missing) {
            let what = "a backend's Service or port does not exist, or may not be used";
            self.account.hints.push(words::ask_why(found.route, what));
        }
    }

    fn pass_guards(
        &self,
        found: Found<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<(), LocalResponse> {
        let route = found.route;
        if let Some(status) = route.status {
            let fault = self.table.faults().find(|fault| *fault.key == *route.key);
            let why = fault.map_or_else(|| words::unserved(route, status.as_u16()), |f| f.reason);
            return Err(LocalResponse(status, why));
        }
        let guards = route.guards.as_deref();
        match guards.map(|guards| guards.screen(client, request)) {
            Some(Err(Stop::NeedsHttps(url))) => {
                let why = format!("the client is sent to {url}");
                return Err(LocalResponse(StatusCode::PERMANENT_REDIRECT, why));
            }
            Some(Err(Stop::Forbidden)) if self.question.client.is_some() => {
                let why = format!("{} is not in an admitted network", client.address);
                return Err(LocalResponse(StatusCode::FORBIDDEN, why));
            }
            Some(Err(Stop::Forbidden) | Ok(())) | None => {}
        }
        let cors = route.filters.as_ref().and_then(|f| f.cors.as_ref());
        if let Some(headers) = cors.and_then(|cors| cors.preflight(request)) {
            let why = match headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN) {
                true => "the CORS preflight allows the origin",
                false => "the CORS preflight does not allow the origin",
            };
            return Err(LocalResponse(StatusCode::NO_CONTENT, why.into()));
        }
        // Checking the password would let anyone who may trace guess passwords.
        let users = guards.and_then(|guards| guards.users.as_ref());
        if users.is_some_and(|users| matches!(users.login(request.headers), Login::Refused)) {
            let why = "the request has no name and password";
            return Err(LocalResponse(StatusCode::UNAUTHORIZED, why.into()));
        }
        Ok(())
    }
}

fn redirect(
    filters: &Filters,
    found: Found<'_>,
    client: &Client,
    request: &Request<'_>,
) -> Result<(), LocalResponse> {
    match filters.redirection(found.matched(), client, request)? {
        Some((status, url)) => Err(LocalResponse(
            status,
            format!("the client is sent to {url}"),
        )),
        None => Ok(()),
    }
}

fn upstream<'a>(items: &Items<'a>, key: &str) -> Option<&'a proto::Upstream> {
    match items.get(key)? {
        Value::Upstream(upstream) => Some(upstream),
        _ => None,
    }
}
