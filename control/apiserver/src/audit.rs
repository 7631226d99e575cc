//! Collects the facts about a request for the audit log.
//!
//! A request's [`Trail`] travels in its extensions, then in its response's body. It records the last stage when it
//! is dropped, so a request whose client goes away is recorded too.

use std::{
    io, mem,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_access::{
    Action, User,
    audit::{self, AuditLog, Event, Level, ObjectReference, Stage},
};
use http::{Extensions, HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use jiff::Timestamp;

use crate::{
    api::Api,
    body,
    request::{LONG_RUNNING, Request, Target},
    response::{self, Response},
};

/// A longer response is left out of its event.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// A header's text is cut here.
const HEADER_BYTES_MAX: usize = 1024;

/// What is known about one request.
pub(crate) struct Trail {
    log: Arc<AuditLog>,
    event: Mutex<Event>,
}

impl Trail {
    /// Attaches a trail to a request, if there is an audit log.
    pub(crate) fn begin<B>(
        api: &Api,
        request: &mut http::Request<B>,
        id: &str,
        source: IpAddr,
    ) -> Option<Arc<Self>> {
        let log = Arc::clone(api.audit.as_ref()?);
        let (uri, headers) = (request.uri(), request.headers());
        let event = Event {
            id: id.to_owned(),
            uri: uri
                .path_and_query()
                .map(ToString::to_string)
                .unwrap_or_default(),
            source_ips: source_ips(headers, source),
            user_agent: text(headers, "user-agent").to_owned(),
            received_at: Timestamp::now(),
            ..Event::default()
        };
        let event = Mutex::new(event);
        let trail = Arc::new(Self { log, event });
        request.extensions_mut().insert(Arc::clone(&trail));
        Some(trail)
    }

    /// The trail that [`begin`](Self::begin) has attached.
    pub(crate) fn of(extensions: &Extensions) -> Option<&Self> {
        extensions.get::<Arc<Self>>().map(Arc::as_ref)
    }

    /// Asks the policy about the request. `user` is `None` if its credentials are not accepted.
    pub(crate) fn identify(
        &self,
        user: Option<&Arc<User>>,
        action: &Action<'_>,
        target: Target<'_>,
    ) {
        let mut event = self.event();
        event.verdict = self.log.policy().verdict(user.map(Arc::as_ref), action);
        event.user = user.cloned();
        let (Action::Resource(verb, _) | Action::Path(verb, _)) = *action;
        event.verb = verb.to_owned();
        if let Action::Resource(_, objects) = action {
            let version = match target {
                Target::Object(path) => path.version,
                Target::Path(_) if objects.resource == "triggers" => fairlead_api::network::VERSION,
                // Findings, usage and searches of logs count as requests for pods or Services.
                Target::Path(_) => "v1",
            };
            event.object = Some(ObjectReference {
                resource: objects.resource.to_owned(),
                namespace: objects.namespace.to_owned(),
                name: objects.name.to_owned(),
                api_group: objects.group.to_owned(),
                api_version: version.to_owned(),
                subresource: objects.subresource.to_owned(),
            });
        }
        self.record(&event, Stage::RequestReceived);
    }

    pub(crate) fn impersonates(&self, user: &Arc<User>) {
        self.event().impersonated_user = Some(Arc::clone(user));
    }

    pub(crate) fn authorized(&self, is_allowed: bool) {
        let decision = if is_allowed { "allow" } else { "forbid" };
        let key = "authorization.k8s.io/decision".to_owned();
        self.event().annotations.insert(key, decision.to_owned());
    }

    /// Takes the request's body and the annotations of admission.
    pub(crate) fn handled(&self, request: &Request) {
        let mut event = self.event();
        let mut annotations = request.notes.take_annotations();
        if event.verdict.level < Level::Request {
            // A webhook's patch can hold the values of a Secret.
            annotations.retain(|key, _| !key.starts_with("patch.webhook.admission.k8s.io/"));
        }
        event.annotations.extend(annotations);
        let is_unnamed = event.object.as_ref().is_some_and(|one| one.name.is_empty());
        let is_needed = event.verdict.level >= Level::Request || is_unnamed;
        if is_needed
            && event.object.is_some()
            && !is_long_running(&event)
            && !request.body.is_empty()
        {
            event.request_body = Some(audit::Body {
                media_type: body::media_type(request).to_owned(),
                chunks: vec![request.body.clone()],
            });
        }
    }

    /// Records the start of a watch that has no response of its own.
    pub(crate) fn started(&self, code: u16) {
        let mut event = self.event();
        event.code = Some(code);
        self.record(&event, Stage::ResponseStarted);
    }

    pub(crate) fn panicked(&self) {
        self.event().stage = Stage::Panic;
    }

    /// Returns the response with a body that keeps the trail until it is sent.
    pub(crate) fn follow(self: Arc<Self>, response: Response) -> Response {
        let mut event = self.event();
        let code = response.status();
        event.code = Some(code.as_u16());
        let is_long = is_long_running(&event) || code == StatusCode::SWITCHING_PROTOCOLS;
        if is_long {
            self.record(&event, Stage::ResponseStarted);
        }
        let is_wanted = event.verdict.level == Level::RequestResponse && event.object.is_some();
        let is_failure = code.as_u16() >= 400 && event.verdict.level > Level::None;
        let copy = (is_failure || (is_wanted && !is_long)).then(|| audit::Body {
            media_type: text(response.headers(), header::CONTENT_TYPE.as_str()).to_owned(),
            chunks: Vec::new(),
        });
        drop(event);
        response.map(|body| {
            let followed = Followed {
                body,
                copy,
                sent_bytes: 0,
                trail: self,
            };
            followed.boxed_unsync()
        })
    }

    fn record(&self, event: &Event, stage: Stage) {
        if event.verdict.records(stage) {
            self.log.record(Event {
                stage,
                stage_at: Timestamp::now(),
                ..event.clone()
            });
        }
    }

    fn event(&self) -> MutexGuard<'_, Event> {
        self.event.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        let mut event = mem::take(&mut *self.event());
        if event.stage != Stage::Panic {
            event.stage = Stage::ResponseComplete;
        }
        if event.verdict.records(event.stage) {
            event.stage_at = Timestamp::now();
            self.log.record(event);
        }
    }
}

/// A response's body on its way to the client.
struct Followed {
    body: response::Body,
    copy: Option<audit::Body>,
    sent_bytes: usize,
    trail: Arc<Trail>,
}

impl Body for Followed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(data) = frame
            .as_ref()
            .and_then(|frame| frame.as_ref().ok()?.data_ref())
        {
            self.sent_bytes = self.sent_bytes.saturating_add(data.len());
            if self.sent_bytes > RESPONSE_BYTES_MAX {
                self.copy = None;
            } else if let Some(copy) = &mut self.copy {
                copy.chunks.push(data.clone());
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.trail.event().response_body = self.copy.take();
    }
}

fn is_long_running(event: &Event) -> bool {
    let subresource = event.object.as_ref().map(|one| one.subresource.as_str());
    event.verb == "watch" || subresource.is_some_and(|name| LONG_RUNNING.contains(&name))
}

/// Only the last address can be trusted: any client can send the headers.
fn source_ips(headers: &HeaderMap, source: IpAddr) -> Vec<String> {
    let claimed = ["x-forwarded-for", "x-real-ip"].into_iter();
    let claimed = claimed.flat_map(|name| text(headers, name).split(','));
    let addresses = claimed.filter_map(|address| address.trim().parse().ok());
    let mut addresses: Vec<IpAddr> = addresses.chain([source]).collect();
    addresses.dedup();
    addresses.iter().map(ToString::to_string).collect()
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.map_or("", |text| &text[..text.len().min(HEADER_BYTES_MAX)])
}
