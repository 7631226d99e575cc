//! The request and response handling that this server's proxies share: to the leader, to pods and Services, and to
//! aggregated servers.

use std::{io, sync::Arc};

use fairlead_access::User;
use fairlead_api::status::Status;
use fairlead_console::browser::remove_set_cookies;
use fairlead_credentials::{Claim, Claimed, Inbox};
use fairlead_outbound::{REMOTE_GROUP, REMOTE_USER, Target};
use futures::StreamExt;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::{Body, Frame, Incoming},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::copy_bidirectional;
use tokio_util::sync::CancellationToken;

use crate::{
    api::Api,
    budget::{Charge, Limits, Payer},
    open_session::OpenSession,
    response::Response,
};

const REMOTE_UID: &str = "x-remote-uid";
/// The key follows, percent-encoded.
const REMOTE_EXTRA: &str = "x-remote-extra-";

/// Headers that apply to one connection only (RFC 9110 §7.6.1).
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// The prefixes of the headers that identify the client.
const CREDENTIALS: [&str; 3] = ["authorization", "impersonate-", "x-remote-"];
/// Browsers cannot set `Authorization` on a WebSocket, and send the token as a subprotocol.
const BEARER_SUBPROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";
/// The characters that must be escaped when the key of a user's extra becomes a header's name.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// In requests. Each may hold a connection of its own, and so one of the descriptors that the member's ports leave.
/// One whose response is not read also holds a tunnel's window and queues, up to 2 MiB.
pub(crate) const LIMITS: Limits = Limits {
    of_one: 1024,
    of_all: 2048,
    assured: 32,
    describe: |requests| format!("{requests} open requests that this member passes on"),
};

/// In bytes. What is assured is enough for a message or a page of any size.
pub(crate) const BUFFERS: Limits = Limits {
    of_one: 512 << 20,
    of_all: 1 << 30,
    assured: 80 << 20,
    describe: |bytes| {
        format!(
            "{} MiB of buffers for pods' streams, pages and logs",
            bytes >> 20
        )
    },
};

/// The unread small frames of an HTTP/2 body that is passed on.
const UNREAD_FRAMES_MAX: usize = 256;
/// The read buffer that such a frame may keep alive.
const FRAME_BYTES: usize = 16 << 10;

/// The limit and the charge for those frames. [`body_to_pass_on`] takes it from a request's extensions.
#[derive(Clone)]
struct Unread(Arc<Claim>, Option<Arc<Charge>>);

/// The charge for a request that another server or a node answers. It lasts as long as the response, or the upgraded
/// connection.
#[derive(Clone, Default)]
pub(crate) struct Passage(Option<Arc<Charge>>);

impl Passage {
    /// Answers 429 if the [payer](Api::separated_payer) has no capacity left.
    pub(crate) fn charge(api: &Api, payer: Option<Payer>) -> Result<Self, Status> {
        let charge = payer.map(|payer| api.passed_on.charge(payer, 1));
        Ok(Self(charge.transpose()?.map(Arc::new)))
    }

    /// Puts a request together that is about to be passed on, or answers 429.
    pub(crate) fn open(
        api: &Api,
        payer: Option<Payer>,
        mut head: Parts,
        body: Incoming,
    ) -> Result<(Request<Incoming>, Self), Status> {
        let passage = Self::charge(api, payer.clone())?;
        head.extensions.insert(passage.clone());
        if let Some(inbox) = head.extensions.remove::<Inbox>() {
            let declared = body.size_hint().upper().unwrap_or(u64::MAX);
            let bytes = declared.min(UNREAD_FRAMES_MAX as u64) as usize * FRAME_BYTES;
            let charge = payer.map(|payer| api.buffers.charge(payer, bytes));
            let charge = charge.transpose()?.map(Arc::new);
            head.extensions
                .insert(Unread(inbox.claim(UNREAD_FRAMES_MAX), charge));
        }
        Ok((Request::from_parts(head, body), passage))
    }

    /// Keeps the charge until the response's body is dropped.
    pub(crate) fn follow(self, answered: Result<Response, Status>) -> Result<Response, Status> {
        let Some(charge) = self.0 else {
            return answered;
        };
        // Unlike `map_frame`, this keeps the body's length.
        let holding = move |error: io::Error| {
            let _held = &charge;
            error
        };
        Ok(answered?.map(|body| body.map_err(holding).boxed_unsync()))
    }
}

/// A client's pending upgrade.
pub(crate) struct Upgrade {
    connection: OnUpgrade,
    /// The upgraded connection ends with this session.
    session: Option<OpenSession>,
    passage: Option<Passage>,
}

/// Sends a client's request to `target`, without the client's credentials and with the headers `added`.
pub(crate) async fn send(
    api: &Api,
    target: &Target,
    mut request: Request<Incoming>,
    added: HeaderMap,
) -> Result<Response, Status> {
    let upgrade = take_upgrade(&mut request);
    let (mut parts, body) = request.into_parts();
    let mut headers = without_credentials(&parts.headers, upgrade.is_some());
    headers.extend(added);
    announce_body(&mut headers, &body);
    let mut request = Request::new(body_to_pass_on(&mut parts, body));
    *request.method_mut() = parts.method;
    *request.headers_mut() = headers;
    let unreachable =
        |why: String| Status::unavailable(format!("error trying to reach service: {why}"));
    let sending = Box::pin(api.outbound.send(target, request));
    let response = api.stopping.run_until_cancelled(sending).await;
    let response = response.ok_or_else(|| unreachable("this member is stopping".to_owned()))?;
    let response = response.map_err(|cause| unreachable(cause.to_string()))?;
    pass_back(response, upgrade, api.stopping.clone())
        .ok_or_else(|| unreachable("it switched protocols unasked".to_owned()))
}

/// A request's body, with what [`Passage::open`] has charged for it.
pub(crate) fn body_to_pass_on(head: &mut Parts, body: Incoming) -> crate::response::Body {
    let (claim, charge) = match head.extensions.remove::<Unread>() {
        Some(Unread(claim, charge)) => (Some(claim), charge),
        None => (None, None),
    };
    // A server may answer before it has read the body.
    let passage = head.extensions.remove::<Passage>();
    let holding = move |error: hyper::Error| {
        let _held = (&charge, &passage);
        io::Error::other(error)
    };
    Claimed::new(body, claim).map_err(holding).boxed_unsync()
}

/// Takes the client's pending upgrade, if the request asks for one (RFC 9110 §7.8).
pub(crate) fn take_upgrade(request: &mut Request<Incoming>) -> Option<Upgrade> {
    let connection = request.extensions_mut().remove::<OnUpgrade>()?;
    let session = request.extensions_mut().remove::<OpenSession>();
    let passage = request.extensions().get::<Passage>().cloned();
    is_upgrade(request.headers()).then_some(Upgrade {
        connection,
        session,
        passage,
    })
}

/// Whether a request asks for an upgrade.
pub(crate) fn is_upgrade(headers: &HeaderMap) -> bool {
    tokens(headers, header::CONNECTION).any(|option| option.eq_ignore_ascii_case("upgrade"))
}

/// Without one of these headers, hyper drops the body of a GET.
pub(crate) fn announce_body(headers: &mut HeaderMap, body: &Incoming) {
    if !body.is_end_stream() {
        match body.size_hint().exact() {
            Some(length) => headers.insert(header::CONTENT_LENGTH, length.into()),
            None => headers.insert(
                header::TRANSFER_ENCODING,
                HeaderValue::from_static("chunked"),
            ),
        };
    }
}

/// The headers in which a front proxy names a user.
pub(crate) fn identity(user: &User) -> Result<HeaderMap, Status> {
    let refused = || {
        Status::bad_request(
            "a user or group whose name is not text, or has spaces around it, cannot be passed on",
        )
    };
    let value = |text: &str| {
        // HTTP drops the spaces around a value, which would make it another name.
        let value = HeaderValue::from_bytes(text.as_bytes()).ok();
        value.filter(|_| text == text.trim()).ok_or_else(refused)
    };
    let mut headers = HeaderMap::new();
    headers.insert(REMOTE_USER, value(&user.name)?);
    if !user.uid.is_empty() {
        headers.insert(REMOTE_UID, value(&user.uid)?);
    }
    for group in &user.groups {
        headers.append(REMOTE_GROUP, value(group)?);
    }
    for (key, values) in &user.extra {
        let name = format!("{REMOTE_EXTRA}{}", utf8_percent_encode(key, ESCAPED));
        let name = HeaderName::try_from(name).map_err(|_| refused())?;
        for text in values {
            headers.append(&name, value(text)?);
        }
    }
    Ok(headers)
}

/// The inverse of [`identity`]. `None` if the headers name no user.
pub(crate) fn named_user(headers: &HeaderMap) -> Option<User> {
    let text = |value: &HeaderValue| String::from_utf8(value.as_bytes().to_vec()).ok();
    let name = headers
        .get(REMOTE_USER)
        .and_then(text)
        .filter(|name| !name.is_empty())?;
    let groups = headers.get_all(REMOTE_GROUP).iter().filter_map(text);
    let mut user = User::new(name, groups.collect());
    user.uid = headers.get(REMOTE_UID).and_then(text).unwrap_or_default();
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(REMOTE_EXTRA) {
            let key = percent_encoding::percent_decode_str(key)
                .decode_utf8_lossy()
                .into_owned();
            user.extra.entry(key).or_default().extend(text(value));
        }
    }
    Some(user)
}

/// Turns another server's response into the client's. The response, or the upgraded connection, lasts until
/// either end closes it, or until `stopping`. `None` if the server switched protocols unasked.
pub(crate) fn pass_back(
    mut response: http::Response<Incoming>,
    upgrade: Option<Upgrade>,
    stopping: CancellationToken,
) -> Option<Response> {
    remove_set_cookies(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let Upgrade {
            connection,
            session,
            passage,
        } = upgrade?;
        let copying = copy_upgraded(connection, hyper::upgrade::on(&mut response));
        let copying = OpenSession::serve(session, copying);
        tokio::spawn(async move {
            let _passage = passage;
            if let Some(Err(error)) = stopping.run_until_cancelled(copying).await {
                tracing::debug!(%error, "an upgraded connection ended early");
            }
        });
        return Some(response.map(|_| Default::default()));
    }
    let (mut parts, body) = response.into_parts();
    remove_hop_by_hop(&mut parts.headers);
    // The other server's version says nothing about the client's connection.
    parts.version = http::Version::default();
    let frames = body
        .into_data_stream()
        .map(|piece| piece.map(Frame::data).map_err(io::Error::other))
        .take_until(stopping.cancelled_owned());
    Some(Response::from_parts(
        parts,
        StreamBody::new(frames).boxed_unsync(),
    ))
}

/// Copies bytes both ways until both directions have ended. A half-close is passed on.
async fn copy_upgraded(client: OnUpgrade, server: OnUpgrade) -> io::Result<()> {
    let (client, server) = tokio::try_join!(client, server).map_err(io::Error::other)?;
    copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await?;
    Ok(())
}

/// The headers of an HTTP/1.1 request, from those of a client's request of any version.
fn without_credentials(client: &HeaderMap, is_upgrade: bool) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in client {
        // Some servers read `_` in a name as `-`.
        let spelled = name.as_str().replace('_', "-");
        if !CREDENTIALS.iter().any(|start| spelled.starts_with(start)) {
            headers.append(name, value.clone());
        }
    }
    remove_hop_by_hop(&mut headers);
    headers.remove(header::HOST);
    headers.remove(header::EXPECT);
    let subprotocols = tokens(client, header::SEC_WEBSOCKET_PROTOCOL)
        .filter(|name| !name.starts_with(BEARER_SUBPROTOCOL))
        .map(str::as_bytes);
    // HTTP/2 may split cookies, and HTTP/1.1 must not (RFC 9113 §8.2.3).
    let cookies = client
        .get_all(header::COOKIE)
        .iter()
        .map(HeaderValue::as_bytes);
    for (name, joined) in [
        (
            header::SEC_WEBSOCKET_PROTOCOL,
            Vec::from_iter(subprotocols).join(&b", "[..]),
        ),
        (header::COOKIE, Vec::from_iter(cookies).join(&b"; "[..])),
    ] {
        match HeaderValue::try_from(joined) {
            Ok(value) if !value.is_empty() => headers.insert(name, value),
            Ok(_) | Err(_) => headers.remove(name),
        };
    }
    if let Some(protocol) = client.get(header::UPGRADE).filter(|_| is_upgrade) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol.clone());
    }
    headers
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<_> = tokens(headers, header::CONNECTION)
        .map(str::to_owned)
        .collect();
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
}

fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(headers: &HeaderMap) -> Vec<String> {
        let line = |(name, value): (&HeaderName, &HeaderValue)| {
            format!("{name}={}", value.to_str().unwrap())
        };
        let mut lines: Vec<_> = headers.iter().map(line).collect();
        lines.sort();
        lines
    }

    #[test]
    fn credentials_and_connection_headers_stay_behind() {
        let client: HeaderMap = [
            ("authorization", "Bearer t"),
            ("impersonate-user", "a"),
            ("x-remote-extra-scopes", "a"),
            ("x_remote_user", "a"),
            ("connection", "upgrade, X-Private"),
            ("x-private", "a"),
            ("upgrade", "websocket"),
            (
                "sec-websocket-protocol",
                "base64url.bearer.authorization.k8s.io.dA, chat",
            ),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("x-kept", "a"),
        ]
        .into_iter()
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
        .collect();
        let kept = ["cookie=a=1; b=2", "sec-websocket-protocol=chat", "x-kept=a"];
        assert_eq!(lines(&without_credentials(&client, false)), kept);
        assert_eq!(without_credentials(&client, true)["upgrade"], "websocket");
    }

    #[test]
    fn keys_of_extras_are_escaped() {
        let user = User {
            name: "jane".to_owned(),
            uid: "7".to_owned(),
            groups: vec!["a".to_owned()],
            extra: [("a.io/pod-name".to_owned(), vec!["p".to_owned()])].into(),
        };
        let expected = [
            "x-remote-extra-a.io%2fpod-name=p",
            "x-remote-group=a",
            "x-remote-uid=7",
            "x-remote-user=jane",
        ];
        assert_eq!(lines(&identity(&user).unwrap()), expected);
    }

    #[test]
    fn forwarded_user_arrives_whole() {
        let mut user = User::new("jane".to_owned(), vec!["dev".to_owned()]);
        user.uid = "7".to_owned();
        user.extra.insert(
            "example.com/pod-name".to_owned(),
            vec!["a".to_owned(), "b".to_owned()],
        );
        assert_eq!(named_user(&identity(&user).unwrap()), Some(user));
    }

    #[test]
    fn passage_is_charged_until_its_response_is_dropped() {
        let budget = crate::budget::Budget::new(Limits {
            of_one: 1,
            ..LIMITS
        });
        let charge = || budget.charge(Payer::User("jane".to_owned()), 1);
        let passage = Passage(Some(Arc::new(charge().unwrap())));
        let response = passage.follow(Ok(Response::default()));
        assert_eq!(charge().err().map(|status| status.code), Some(429));
        drop(response);
        assert!(charge().is_ok());
    }
}
