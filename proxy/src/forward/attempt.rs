//! One attempt: a request on a connection to one endpoint, until the response's head.

use std::{cell::Cell, future::poll_fn, mem, pin::pin, rc::Rc, sync::Arc, time::Duration};

use http::{
    Request, Response, StatusCode, Uri, Version,
    header::{CONTENT_LENGTH, HOST, UPGRADE},
    request::Parts,
    uri::{Authority, PathAndQuery, Scheme},
};
use tokio::time::timeout_at;

use super::is_listed;
use crate::{
    alarm::Alarm,
    client::Client,
    hop,
    response_body::ResponseBody,
    tls,
    upstream::{
        Clock, Endpoint, Exchange, Failure, Feed, Lease, Limits, Miss, Source, Tunnel, Upload,
        Upstream, http1, http2,
    },
};

pub(super) struct Attempt<'a> {
    pub(super) client: &'a Client,
    /// The upstream's.
    pub(super) key: &'a str,
    pub(super) upstream: &'a Upstream,
    pub(super) endpoint: &'a Arc<Endpoint>,
    pub(super) limits: Limits,
    pub(super) wants_http2: bool,
    pub(super) pooled_idle_max: Duration,
}

enum Link {
    Http1(Box<http1::Connection>),
    Http2(http2::Slot),
}

/// The head of a response, and the rest of its exchange.
type HeadResult = Result<(Response<()>, Feed, Clock), Miss>;

impl Attempt<'_> {
    pub(super) async fn run(
        &self,
        head: &Parts,
        source: &Source,
    ) -> Result<Response<ResponseBody>, Miss> {
        let lease = Lease::new(self.endpoint);
        let is_upgrade = || head.headers.contains_key(UPGRADE);
        let is_http2 = self.wants_http2 && !is_upgrade();
        let (link, is_kept) = match self.kept(is_http2) {
            Some(link) => (link, true),
            None => (Box::pin(self.connect_in_time(is_http2)).await?, false),
        };
        let answered = match link {
            Link::Http1(connection) => self.by_http1(connection, is_kept, head, source).await,
            Link::Http2(slot) => Box::pin(self.by_http2(slot, is_kept, head, source)).await,
        };
        let (mut response, feed, mut clock) =
            answered.map_err(|miss| source.failure().map_or(miss, Miss::Sent))?;
        *response.version_mut() = Version::HTTP_11;
        let agreed = hop::strip(response.headers_mut());
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            clock.note_head(&self.limits);
            return Ok(response.map(|()| Exchange { feed, clock, lease }.into()));
        }
        let (Some(protocol), Feed::Http1(connection, _), true) = (agreed, feed, is_upgrade())
        else {
            return Err(Miss::Sent(Failure::Broken));
        };
        hop::set_upgrade(response.headers_mut(), protocol);
        let tunnel = Tunnel::new(connection.upgrade(), self.limits.idle_after_head, lease);
        self.client.upgraded.set(Some(Box::new(tunnel)));
        Ok(response.map(|()| ResponseBody::Empty))
    }

    async fn by_http1(
        &self,
        mut connection: Box<http1::Connection>,
        is_kept: bool,
        head: &Parts,
        source: &Source,
    ) -> HeadResult {
        let mut clock = Clock::new(&self.limits, source, mem::take(&mut connection.alarm));
        connection.begin(head, source);
        let worker = &self.client.worker;
        let mut should_defer = worker.outbox.is_busy();
        let _wait = worker.outbox.begin_wait();
        let answered = poll_fn(|cx| {
            if mem::take(&mut should_defer) {
                worker.outbox.defer(cx, connection.socket());
            }
            clock.limit(cx, |cx| connection.poll_head(cx))
        })
        .await;
        let response = answered
            .ok_or_else(|| timed_out(source))?
            .map_err(|error| {
                tracing::debug!(endpoint = self.endpoint.name, ?error, "no response");
                match error {
                    http1::Error::Closed(_) if is_kept => Miss::Stale,
                    http1::Error::Closed(_) | http1::Error::Malformed(_) => {
                        Miss::Sent(Failure::Broken)
                    }
                    http1::Error::Upload => Miss::Sent(Failure::BadRequest),
                }
            })?;
        let pool = Rc::clone(&worker.pool);
        Ok((response, Feed::Http1(connection, pool), clock))
    }

    async fn by_http2(
        &self,
        mut slot: http2::Slot,
        is_kept: bool,
        head: &Parts,
        source: &Source,
    ) -> HeadResult {
        let request = self.http2_request(head, source);
        let request = request.ok_or(Miss::Sent(Failure::BadRequest))?;
        let request = request.map(|body| slot.inbox().pace.clone().wrap(body));
        let mut clock = Clock::new(&self.limits, source, Alarm::default());
        let mut responding = pin!(slot.sender.try_send_request(request));
        match poll_fn(|cx| clock.limit(cx, |cx| responding.as_mut().poll(cx))).await {
            Some(Ok(response)) => {
                let (head, body) = response.into_parts();
                let body = slot.inbox().receive(body);
                let feed = Feed::Http2 { body, _slot: slot };
                Ok((Response::from_parts(head, ()), feed, clock))
            }
            Some(Err(error)) => {
                let is_unsent = error.message().is_some();
                Err(self.http2_miss(&slot, &error.into_error(), is_unsent, is_kept))
            }
            None => {
                if !source.is_waiting_for_client() {
                    // The whole connection may be dead, without a reset to say so.
                    slot.retire();
                }
                Err(timed_out(source))
            }
        }
    }

    fn kept(&self, is_http2: bool) -> Option<Link> {
        let pool = &self.client.worker.pool;
        if is_http2 {
            return pool.http2_slot(self.endpoint).map(Link::Http2);
        }
        let connection = pool.take_http1(self.endpoint, self.limits.began, self.pooled_idle_max)?;
        Some(Link::Http1(connection))
    }

    async fn connect_in_time(&self, is_http2: bool) -> Result<Link, Miss> {
        let connect_end = self.limits.began + self.limits.connect;
        let sooner_end = self.limits.end.filter(|end| *end < connect_end);
        let stalled = Cell::new(Failure::Connect);
        let connecting = self.connect(is_http2, &stalled);
        let connected = timeout_at(sooner_end.unwrap_or(connect_end), connecting).await;
        let failure = sooner_end.map_or(stalled.get(), |_| Failure::TimedOut);
        let link = connected.unwrap_or(Err(failure)).map_err(Miss::Unsent)?;
        let is_listed = is_listed(self.client, self.key, self.endpoint);
        is_listed.then_some(link).ok_or(Miss::Returned)
    }

    /// Keeps in `stalled` the failure that a time-out would mean at the present step.
    async fn connect(&self, is_http2: bool, stalled: &Cell<Failure>) -> Result<Link, Failure> {
        let (worker, upstream) = (&self.client.worker, self.upstream);
        let (pool, limits) = (&worker.pool, worker.state().limits);
        let open = async |protocol| {
            let (stream, address) = upstream.dial(&worker.common.dialer, self.endpoint).await?;
            if upstream.is_secure() {
                // A pod without TLS may never answer the hello, because it waits for the end of a line.
                stalled.set(Failure::Tls);
            }
            let state = worker.state();
            (upstream.secure(&state.keys, stream, address, Some(protocol))).await
        };
        if !is_http2 {
            let connection = http1::Connection::new(open(tls::HTTP1).await?, &limits);
            return Ok(Link::Http1(connection));
        }
        let dialling = pool.http2_dialling(self.endpoint);
        let _turn = dialling.lock().await;
        if let Some(slot) = pool.http2_slot(self.endpoint) {
            return Ok(Link::Http2(slot));
        }
        let stream = open(tls::H2).await?;
        let connection = http2::Connection::new(stream, &limits, worker.inboxes.add()).await?;
        let slot = connection.slot();
        pool.put_http2(self.endpoint, connection);
        Ok(Link::Http2(slot))
    }

    fn http2_request(&self, head: &Parts, source: &Source) -> Option<Request<Upload>> {
        // The head is copied, because hyper does not return one that it has sent.
        let mut request = Request::new(source.upload());
        *request.method_mut() = head.method.clone();
        *request.headers_mut() = head.headers.clone();
        if source.is_empty()
            && (head.headers.get(CONTENT_LENGTH)).is_some_and(|length| length != "0")
        {
            request.headers_mut().remove(CONTENT_LENGTH);
        }
        let host = request.headers_mut().remove(HOST).filter(|h| !h.is_empty());
        let mut uri = http::uri::Parts::default();
        uri.authority = Some(match host {
            Some(host) => Authority::try_from(host.as_bytes()).ok()?,
            None => self.endpoint.authority().parse().ok()?,
        });
        uri.scheme = Some(match self.upstream.is_secure() {
            true => Scheme::HTTPS,
            false => Scheme::HTTP,
        });
        let given = head.uri.path_and_query().cloned();
        uri.path_and_query = Some(given.unwrap_or_else(|| PathAndQuery::from_static("/")));
        *request.uri_mut() = Uri::from_parts(uri).ok()?;
        *request.version_mut() = Version::HTTP_2;
        Some(request)
    }

    fn http2_miss(
        &self,
        slot: &http2::Slot,
        error: &hyper::Error,
        is_unsent: bool,
        is_kept: bool,
    ) -> Miss {
        tracing::debug!(endpoint = self.endpoint.name, ?error, "no response");
        let is_refused = http2::is_refusal(error);
        if is_refused || is_unsent {
            slot.retire();
        }
        match (is_unsent, is_kept) {
            _ if is_refused => Miss::Returned,
            (true, true) => Miss::Returned,
            (true, false) => Miss::Unsent(Failure::Broken),
            (false, true) if !error.is_parse() => Miss::Stale,
            (false, _) => Miss::Sent(Failure::Broken),
        }
    }
}

fn timed_out(source: &Source) -> Miss {
    Miss::Sent(match source.is_waiting_for_client() {
        true => Failure::SlowClient,
        false => Failure::TimedOut,
    })
}
