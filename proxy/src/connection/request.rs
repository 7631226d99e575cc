//! A request between hyper and `serve`: the form that all versions of HTTP share, and its accounting.

use std::{
    convert::Infallible,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_proto_proxy::SiteMode;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{CONNECTION, COOKIE, HOST, UPGRADE},
};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};

use super::{download::Download, held, session::Session};
use crate::{
    body::{BodyError, length},
    client::{Client, Tls},
    hop,
    request_body::{Lingering, RequestBody},
    response_body::ResponseBody,
    serve,
    small_frames::Inbox,
    state::State,
};

/// A response's body, which keeps its request open.
pub(super) struct Reply {
    body: ResponseBody,
    open: Open,
    /// Whether the connection has no TLS, and goes on with another request after this response.
    may_splice: bool,
    is_http1: bool,
    /// For `Capacity::poll_bytes`.
    has_yielded: bool,
}

/// Counts a request in its session.
pub(super) struct Open {
    session: Rc<Session>,
    is_answered: bool,
    is_waiting: bool,
}

/// The request counts from this call on, even before its future is polled. Only HTTP/2 has an `inbox`.
pub(super) fn respond(
    session: &Rc<Session>,
    mut request: Request<Incoming>,
    inbox: Option<&Rc<Inbox>>,
) -> impl Future<Output = Result<Response<Reply>, Infallible>> + use<> {
    let mut open = Open::new(session);
    let connection = request.headers().get(CONNECTION);
    let is_last = connection.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
    let is_kept = request.version() == Version::HTTP_11
        && (request.headers().get_all(CONNECTION).iter())
            .all(|value| value.as_bytes().eq_ignore_ascii_case(b"keep-alive"));
    let may_splice = is_kept && session.client.tls.is_none() && request.body().is_end_stream();
    session.is_last.set(is_last);
    let normalised = normalise(&mut request);
    let version = request.version();
    let is_http1 = version < Version::HTTP_2;
    let is_head = request.method() == Method::HEAD;
    // The steps borrow them. Each one that owned them would enlarge this future, which hyper copies.
    let (mut head, body) = request.into_parts();
    let (mut body, arrival) = match inbox {
        _ if body.is_end_stream() => (RequestBody::Empty, None),
        None => (RequestBody::Http1(body), None),
        Some(inbox) => {
            let (body, arrival) = Lingering::new(inbox.receive(body));
            (RequestBody::Http2(body), arrival)
        }
    };
    async move {
        let session = &open.session;
        let client = &session.client;
        let state = client.worker.state_of(&client.port);
        let mut response = match normalised {
            Err(status) => refusal(status),
            Ok(()) if is_outdated(session, &state) => refusal(StatusCode::MISDIRECTED_REQUEST),
            Ok(()) => {
                let _hold = session.hold(state.serial);
                serve::serve(client, &state, &mut head, &mut body).await
            }
        };
        if is_http1 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            client.upgraded.take();
            if normalised.is_err() || session.should_end() {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
        }
        if !is_http1 {
            response.headers_mut().values_mut().for_each(detach);
        }
        // hyper leaves the body out only for HTTP/1.
        if is_head && !is_http1 {
            *response.body_mut() = ResponseBody::Empty;
        }
        if let Some(arrival) = arrival
            && response.status().is_success()
        {
            held::hold(response.body_mut(), arrival);
        }
        open.is_answered = true;
        let may_splice = may_splice && Download::suits(&response);
        if version < Version::HTTP_11 && response.body().size_hint().exact().is_none() {
            open.session.is_unframed.set(true);
        }
        Ok(response.map(|body| Reply {
            body,
            open,
            may_splice,
            is_http1,
            has_yielded: false,
        }))
    }
}

/// Establishes what the module `client` promises.
fn normalise(request: &mut Request<Incoming>) -> Result<(), StatusCode> {
    if request.method() == Method::CONNECT {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    }
    let version = request.version();
    if let Some(protocol) = hop::strip(request.headers_mut())
        && version == Version::HTTP_11
        && request.body().is_end_stream()
    {
        request.headers_mut().insert(UPGRADE, protocol);
    }
    let mut hosts = request.headers().get_all(HOST).iter();
    let host = match (request.uri().authority(), hosts.next(), hosts.next()) {
        (None, Some(_), None) => None,
        (None, None, _) if version == Version::HTTP_10 => Some(HeaderValue::from_static("")),
        // RFC 9112 §3.2.
        (None, None, _) | (_, _, Some(_)) => return Err(StatusCode::BAD_REQUEST),
        (Some(authority), ..) => {
            Some(HeaderValue::from_str(authority.as_str()).or(Err(StatusCode::BAD_REQUEST))?)
        }
    };
    if let Some(host) = host {
        request.headers_mut().insert(HOST, host);
    }
    if version == Version::HTTP_2 {
        join_cookies(request.headers_mut());
    }
    Ok(())
}

/// RFC 9113 §8.2.3.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(COOKIE);
    if cookies.iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> = cookies.iter().map(HeaderValue::as_bytes).collect();
        let joined = HeaderValue::from_maybe_shared(Bytes::from(cookies.join(&b"; "[..])));
        headers.insert(COOKIE, joined.expect("its parts are valid"));
    }
}

/// Copies a value out of the endpoint's read buffer. HPACK's table keeps the value, and would keep that whole buffer.
fn detach(value: &mut HeaderValue) {
    if let Ok(mut copy) = HeaderValue::from_bytes(value.as_bytes()) {
        copy.set_sensitive(value.is_sensitive());
        *value = copy;
    }
}

/// Whether the site has changed since the handshake, so that it would not admit this client now.
fn is_outdated(session: &Session, state: &State) -> bool {
    if let Some(tls) = &session.client.tls
        && session.checked_serial.replace(Some(state.serial)) != Some(state.serial)
        && !is_admitted(&session.client, tls, state)
    {
        session.is_outdated.set(true);
    }
    session.is_outdated.get()
}

fn is_admitted(client: &Client, tls: &Tls, state: &State) -> bool {
    let listener = state.table.listener(&client.port.listener);
    let Some(site) = listener.and_then(|l| state.table.site(l, &tls.server_name)) else {
        return true;
    };
    match (site.spec.mode(), state.keys.authority(site)) {
        (SiteMode::Http, Ok(None)) => true,
        (SiteMode::Http, Ok(Some(authority))) => {
            let earlier = tls.authority.replace(Some(Arc::downgrade(authority)));
            earlier.is_some_and(|earlier| earlier.ptr_eq(&Arc::downgrade(authority)))
                || authority.agrees_with(tls.certificate.as_deref())
        }
        (SiteMode::Passthrough | SiteMode::Stream, _) | (_, Err(_)) => false,
    }
}

fn refusal(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Empty);
    *response.status_mut() = status;
    response
}

impl Open {
    fn new(session: &Rc<Session>) -> Self {
        session.requests_begun.update(|count| count + 1);
        let mut open = Self::answered(session);
        open.is_answered = false;
        open
    }

    /// Continues the count of a request whose response hyper has begun.
    pub(super) fn answered(session: &Rc<Session>) -> Self {
        session.requests_open.update(|count| count + 1);
        session.has_moved.set(true);
        Self {
            session: Rc::clone(session),
            is_answered: true,
            is_waiting: false,
        }
    }

    pub(super) fn set_waiting(&mut self, is_waiting: bool) {
        let was_waiting = std::mem::replace(&mut self.is_waiting, is_waiting);
        let count = &self.session.responses_waiting;
        count.set(count.get() + u32::from(is_waiting) - u32::from(was_waiting));
        self.session.has_moved.set(true);
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.set_waiting(false);
        self.session.requests_open.update(|count| count - 1);
        self.session.is_flushed.set(false);
        if !self.is_answered {
            self.session.note_cancel();
        }
    }
}

impl Reply {
    /// Leaves the rest of the body to `http1`, if it can. Returns whether that has happened by now.
    fn hand_over(&mut self, cx: &Context<'_>) -> bool {
        let session = &self.open.session;
        if session.download.borrow().is_some() {
            return true;
        }
        let taking = || Download::take(&mut self.body);
        let Some(download) = session.has_no_input().then(taking).flatten() else {
            return false;
        };
        session.download.replace(Some(download));
        self.await_flush(cx);
        true
    }

    /// Fits the next read of a long response to the client's socket.
    fn poll_capacity(&mut self, cx: &Context<'_>) -> Poll<()> {
        let Some(source) = self.body.long_source() else {
            return Poll::Ready(());
        };
        let capacity = self
            .open
            .session
            .capacity
            .poll_bytes(cx, &mut self.has_yielded);
        source.limit_read(if let Poll::Ready(bytes) = capacity {
            bytes
        } else {
            0
        });
        if capacity.is_pending() && !self.open.is_waiting {
            self.open.set_waiting(true);
        }
        capacity.map(drop)
    }

    /// `http1` takes the stream from hyper once hyper has written all that it holds.
    fn await_flush(&mut self, cx: &Context<'_>) {
        self.open.session.is_flushed.set(false);
        // Nobody polls the body and its time-outs until the client has taken the head.
        self.open.set_waiting(true);
        // hyper may return without another flush, and no socket has this task's waker yet.
        cx.waker().wake_by_ref();
    }
}

impl hyper::body::Body for Reply {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.open.session.is_broken.get() {
            return Poll::Pending;
        }
        if self.may_splice && self.hand_over(cx) {
            return Poll::Pending;
        }
        ready!(self.poll_capacity(cx));
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame {
            self.open.session.capacity.note_read(length(frame) as usize);
        }
        // At an error, hyper would drop the head and the bytes that it has not yet written.
        if self.is_http1 && matches!(frame, Poll::Ready(Some(Err(_)))) {
            self.body = ResponseBody::Empty;
            self.open.session.is_broken.set(true);
            self.await_flush(cx);
            return Poll::Pending;
        }
        if frame.is_ready() || self.open.is_waiting {
            self.open.set_waiting(frame.is_ready());
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        let session = &self.open.session;
        self.body.is_end_stream() && session.download.borrow().is_none() && !session.is_broken.get()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
