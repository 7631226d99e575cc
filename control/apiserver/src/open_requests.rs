//! Bounds the requests that a sender keeps open, such as watches, and the responses that it has not read yet.

use std::{
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_api::status::Status;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header::RETRY_AFTER};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, SizeHint};

use crate::{
    budget::{Budget, Charge, Limits, Payer, SELECTOR_GROWTH},
    response::{self, Body, Content, Response},
};

/// In requests. A controller has a watch for each kind that it follows.
const REQUESTS: Limits = Limits {
    of_one: 8192,
    of_all: 32_768,
    assured: 512,
    describe: |requests| format!("{requests} open requests, such as watches"),
};
/// The limits on requests grow with the cluster, because a DaemonSet's pods have watches on every node.
const REQUESTS_PER_NODE: usize = 32;
/// A request counts once more for each such part of its query. A watch keeps its selectors, and tests each event with them.
const QUERY_BYTES_PER_REQUEST: usize = (32 << 10) / SELECTOR_GROWTH;
/// A request counts once more for each such part of its response's head.
const HEAD_BYTES_PER_REQUEST: usize = 16 << 10;
/// In bytes. A sender that is within its limit gets one more response of any size.
const UNREAD: Limits = Limits {
    of_one: 256 << 20,
    of_all: 1 << 30,
    assured: 16 << 20,
    describe: |bytes| format!("{} MiB of unread responses", bytes >> 20),
};
/// In bytes, for each address: the responses to requests that no user's limit has counted, such as refusals.
const UNCOUNTED: Limits = Limits {
    of_one: 32 << 20,
    of_all: 128 << 20,
    assured: 16 << 10,
    describe: UNREAD.describe,
};
/// An estimate, both for the task of a response and for its stream.
const OVERHEAD_BYTES: usize = 4 << 10;
/// The limit on requests bounds the responses up to this size.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;
/// Probes of health come as this user, and nobody must be able to crowd them out.
pub(crate) const ANONYMOUS: &str = "system:anonymous";

/// Reads, writes and watches count apart, so that a slow list stops neither a Lease's renewal nor a watch.
pub(crate) struct OpenRequests {
    requests: Budget,
    of_reads: Budget,
    of_writes: Budget,
    of_watches: Budget,
    of_addresses: Budget,
}

/// Counts until it is dropped, and until the connection has sent what it has queued of the response.
pub(crate) struct OpenRequest {
    payer: Payer,
    is_read: bool,
    unread: Unread,
    charge: Arc<Charge>,
}

enum Unread {
    Little,
    Whole(Arc<Charge>),
    /// Each large event is charged by itself.
    Events(Budget),
}

impl Default for OpenRequests {
    fn default() -> Self {
        Self {
            requests: Budget::new(REQUESTS),
            of_reads: Budget::new(UNREAD),
            of_writes: Budget::new(UNREAD),
            of_watches: Budget::new(UNREAD),
            of_addresses: Budget::new(UNCOUNTED),
        }
    }
}

impl OpenRequests {
    /// Counts a request, or answers 429. Returns `None` for a user without limits.
    pub(crate) fn admit(
        &self,
        user: &User,
        method: &Method,
        query: &str,
        count_nodes: impl FnOnce() -> usize,
    ) -> Result<Option<OpenRequest>, Status> {
        let Some(payer) = Payer::of(user).filter(|_| user.name != ANONYMOUS) else {
            return Ok(None);
        };
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        if !is_read {
            // A write cannot be refused once it has its response.
            self.of_writes.check(&payer)?;
        }
        let count = 1 + query.len() / QUERY_BYTES_PER_REQUEST;
        let charge = match self.requests.charge(payer.clone(), count) {
            Err(_) if user.node_name().is_none() => {
                let extra = count_nodes() * REQUESTS_PER_NODE;
                self.requests.charge_with_extra(payer.clone(), count, extra)
            }
            charged => charged,
        }?;
        Ok(Some(OpenRequest {
            payer,
            is_read,
            unread: Unread::Little,
            charge: Arc::new(charge),
        }))
    }

    /// Charges a response before it is encoded. A large response to a read may become a 429.
    pub(crate) fn weigh(
        &self,
        request: &mut OpenRequest,
        response: &Response,
    ) -> Result<(), Status> {
        request.unread = match response.extensions().get::<Content>() {
            Some(Content::Json(json)) if json.len() > SMALL_BYTES_MAX => {
                let budget = if request.is_read {
                    self.of_reads.check(&request.payer)?;
                    &self.of_reads
                } else {
                    &self.of_writes
                };
                Unread::Whole(Arc::new(budget.force(request.payer.clone(), json.len())))
            }
            Some(Content::Events) => Unread::Events(self.of_watches.clone()),
            Some(Content::Json(_)) | None => Unread::Little,
        };
        Ok(())
    }

    /// Makes `value`, which must become one of the response's headers, keep the request open until the head is sent. A
    /// large `head`, such as a pod's behind a proxy, counts as further requests.
    pub(crate) fn follow_head(
        &self,
        request: &OpenRequest,
        head: &HeaderMap,
        value: Bytes,
    ) -> Bytes {
        let value = Arc::clone(&request.charge).attach(value);
        let fields = head
            .iter()
            .map(|(name, text)| name.as_str().len() + text.len());
        match fields.sum::<usize>() / HEAD_BYTES_PER_REQUEST {
            0 => value,
            count => Arc::new(self.requests.force(request.payer.clone(), count)).attach(value),
        }
    }

    /// Charges a response to its address, if [`admit`](Self::admit) has not counted the request. Beyond the limit, the
    /// response is a 429 without a body, but a probe keeps its code.
    pub(crate) fn follow_uncounted(
        &self,
        source: IpAddr,
        path: &str,
        response: Response,
    ) -> Response {
        if response.body().is_end_stream() {
            return response;
        }
        let (budget, payer) = (&self.of_addresses, Payer::Address(source));
        if budget.check(&payer).is_err() {
            let mut bare = Response::new(response::full(Bytes::new()));
            if matches!(path, "/healthz" | "/livez" | "/readyz") {
                *bare.status_mut() = response.status();
            } else {
                *bare.status_mut() = StatusCode::TOO_MANY_REQUESTS;
                bare.headers_mut()
                    .insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            return bare;
        }
        let bytes = response.body().size_hint().lower() as usize + OVERHEAD_BYTES;
        let request = OpenRequest {
            unread: Unread::Whole(Arc::new(budget.force(payer.clone(), bytes))),
            charge: Arc::new(budget.force(payer.clone(), OVERHEAD_BYTES)),
            is_read: true,
            payer,
        };
        request.follow(response)
    }

    /// Charges the objects that a request keeps while it works through them, or answers 429.
    pub(crate) fn keep_for_read(
        &self,
        user: &User,
        bytes: usize,
    ) -> Result<Option<Charge>, Status> {
        let Some(payer) = Payer::of(user).filter(|_| bytes > SMALL_BYTES_MAX) else {
            return Ok(None);
        };
        self.of_reads.check(&payer)?;
        Ok(Some(self.of_reads.force(payer, bytes)))
    }
}

impl OpenRequest {
    /// The user, or the namespace of a service account.
    pub(crate) fn sender(&self) -> &str {
        match &self.payer {
            Payer::User(name) | Payer::Namespace(name) => name,
            Payer::Address(_) => "",
        }
    }

    /// Keeps the charges until the response is sent, or the client has left.
    pub(crate) fn follow(self, response: Response) -> Response {
        response.map(|body| {
            Followed {
                body,
                request: self,
            }
            .boxed_unsync()
        })
    }

    /// The connection queues a piece after the body has given it up, so the piece itself carries the charge.
    fn charge(&self, bytes: Bytes) -> io::Result<Bytes> {
        let charge = match &self.unread {
            Unread::Whole(charge) => Arc::clone(charge),
            Unread::Events(budget) if bytes.len() > SMALL_BYTES_MAX => {
                let checked = budget.check(&self.payer);
                checked.map_err(|status| io::Error::other(status.message))?;
                Arc::new(budget.force(self.payer.clone(), bytes.len()))
            }
            Unread::Events(_) | Unread::Little => Arc::clone(&self.charge),
        };
        Ok(charge.attach(bytes))
    }
}

struct Followed {
    body: Body,
    request: OpenRequest,
}

impl hyper::body::Body for Followed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| match frame?.into_data() {
            Ok(bytes) => self.request.charge(bytes).map(Frame::data),
            Err(trailers) => Ok(trailers),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    fn watch(open: &OpenRequests, user: &User, event: &Bytes) -> Result<Response, Status> {
        let mut request = open.admit(user, &Method::GET, "", || 2)?.unwrap();
        let response = response::events(stream::iter([Ok(event.clone())]));
        open.weigh(&mut request, &response)?;
        Ok(request.follow(response))
    }

    #[test]
    fn accounts_of_a_namespace_share_a_limit_that_grows_with_the_nodes() {
        let (open, event) = (OpenRequests::default(), Bytes::new());
        let watch = |namespace: &str, number: usize| {
            let user = User::service_account(namespace, &format!("r{number}"));
            watch(&open, &user, &event)
        };
        let mut watches = Vec::from_iter((0..9000).map_while(|it| watch("shop", it).ok()));
        assert_eq!(watches.len(), 8192 + 64);
        let refusal = watch("shop", 0).unwrap_err();
        assert!(refusal.code == 429 && refusal.message.contains("8256 open requests"));
        assert!(watch("bank", 0).is_ok());
        watches.pop();
        assert!(watch("shop", 0).is_ok());
    }

    #[tokio::test]
    async fn watch_is_cut_while_its_sender_has_too_many_unread_events() {
        let (open, event) = (OpenRequests::default(), Bytes::from(vec![0; 3 << 20]));
        let next = async |namespace: &str| {
            let response = watch(&open, &User::service_account(namespace, "r"), &event);
            response.unwrap().into_body().frame().await.unwrap()
        };
        let mut unread = Vec::new();
        for _ in 0..86 {
            unread.push(next("shop").await.unwrap());
        }
        assert!(next("shop").await.is_err());
        assert!(next("bank").await.is_ok());
        unread.pop();
        assert!(next("shop").await.is_ok());
    }

    #[test]
    fn address_with_many_unread_refusals_gets_no_bodies_and_its_probes_still_pass() {
        let (open, body) = (OpenRequests::default(), Bytes::from(vec![0; 1 << 20]));
        let respond = |host: u8, path: &str| {
            let response = Response::new(response::full(body.clone()));
            open.follow_uncounted(IpAddr::from([192, 0, 2, host]), path, response)
        };
        let seen = |it: Response| (it.status().as_u16(), it.body().is_end_stream());
        let mut unread = Vec::from_iter((0..32).map(|_| respond(1, "/version")));
        assert_eq!(seen(respond(1, "/version")), (429, true));
        assert_eq!(seen(respond(1, "/readyz")), (200, true));
        assert_eq!(seen(respond(2, "/version")), (200, false));
        unread.pop();
        assert_eq!(seen(respond(1, "/version")), (200, false));
    }

    #[tokio::test]
    async fn request_counts_while_its_connection_queues_the_response() {
        let (open, user) = (OpenRequests::default(), User::service_account("shop", "r"));
        let admit = || open.admit(&user, &Method::GET, "", || 0).ok().flatten();
        let _others = open.requests.force(Payer::of(&user).unwrap(), 8190);
        let capacity = || Vec::from_iter(std::iter::from_fn(admit)).len();

        let response = Response::new(response::full(Bytes::from_static(b"small")));
        let mut body = admit().unwrap().follow(response).into_body();
        let queued = body.frame().await;
        drop(body);
        assert_eq!(capacity(), 1);
        drop(queued);

        for (bytes, expected) in [(10, 1), (20_000, 0)] {
            let text = HeaderValue::try_from("a".repeat(bytes)).unwrap();
            let head = HeaderMap::from_iter([(http::header::WARNING, text)]);
            let id = open.follow_head(&admit().unwrap(), &head, Bytes::from_static(b"id"));
            let _queued = HeaderValue::from_maybe_shared(id).unwrap();
            assert_eq!(capacity(), expected);
        }
        assert_eq!(capacity(), 2);
    }

    #[test]
    fn long_selectors_leave_capacity_for_fewer_requests() {
        let (open, query) = (OpenRequests::default(), "!a,".repeat(20_000));
        let user = User::service_account("shop", "r");
        let admit = |_| open.admit(&user, &Method::GET, &query, || 0).ok();
        assert_eq!(Vec::from_iter((0..100).map_while(admit)).len(), 34);
    }
}
