//! Posts a message to a URL.

use std::{mem, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use fairlead_outbound::{Cause, Outbound, Target, Trust};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use jiff::{SignedDuration, Timestamp, fmt::rfc2822};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    format::Format,
    message::{Blame, Complaint, Failure, Message, Outcome},
    server::{Login, Server, explain},
};

const ALERTS_PATH: &str = "/api/v2/alerts";
/// The alerts of one request, as in Prometheus.
const BATCH: usize = 64;
/// The responses that are often about the message. A web firewall answers 403 to a text that looks like an attack.
const REFUSALS: [StatusCode; 4] = [
    StatusCode::BAD_REQUEST,
    StatusCode::FORBIDDEN,
    StatusCode::PAYLOAD_TOO_LARGE,
    StatusCode::UNPROCESSABLE_ENTITY,
];
/// For the body of a 2xx. A longer or a later one counts as a success.
const VERDICT_BYTES_MAX: usize = 64 << 10;
const VERDICT_WAIT: Duration = Duration::from_secs(2);

pub(crate) struct Webhook {
    target: Target,
    headers: HeaderMap,
    format: Format,
}

impl Webhook {
    pub(crate) fn new(
        url: &str,
        format: Format,
        trust: Trust,
        login: Option<Login>,
        token: Option<String>,
    ) -> Result<Self, String> {
        let malformed = || {
            "spec.webhook: the URL must be like https://host.example/path, without a user or a password".to_owned()
        };
        let url: Uri = url.trim().parse().map_err(|_| malformed())?;
        let authority = url.authority().filter(|it| {
            let has_port = it.as_str() != it.host();
            !it.as_str().contains('@') && has_port == it.port_u16().is_some()
        });
        let authority = authority.ok_or_else(malformed)?;
        let (is_tls, port) = match url.scheme_str() {
            Some("https") => (true, 443),
            Some("http") if trust == Trust::System => (false, 80),
            Some("http") => {
                return Err("spec.ca: has no effect with an http URL: use https".to_owned());
            }
            Some(_) | None => return Err(malformed()),
        };
        let server = Server::new(
            authority.host(),
            authority.port_u16().unwrap_or(port),
            trust,
        );
        let mut path = url.path().to_owned();
        if format == Format::Alertmanager {
            let base = path.trim_end_matches('/').trim_end_matches(ALERTS_PATH);
            path = format!("{base}{ALERTS_PATH}");
        }
        path.extend(url.query().map(|query| format!("?{query}")));
        // Otherwise Discord reports success for a message that it has not saved.
        if format == Format::Discord && !url.query().is_some_and(|it| it.contains("wait=")) {
            path.push_str(if url.query().is_some() {
                "&wait=true"
            } else {
                "?wait=true"
            });
        }

        let host = HeaderValue::try_from(authority.as_str()).map_err(|_| malformed())?;
        let mut headers = HeaderMap::from_iter([
            (header::HOST, host),
            (
                header::CONTENT_TYPE,
                HeaderValue::from_static("application/json"),
            ),
            (
                header::USER_AGENT,
                HeaderValue::from_static("fairlead-notifier"),
            ),
            // Messages are rare, and a connection that a firewall has forgotten would count as a failure.
            (header::CONNECTION, HeaderValue::from_static("close")),
        ]);
        let basic = login.map(|(user, password)| {
            format!(
                "Basic {}",
                BASE64_STANDARD.encode(format!("{user}:{password}"))
            )
        });
        if let Some(credentials) = basic.or(token.map(|token| format!("Bearer {token}"))) {
            let value = HeaderValue::try_from(credentials);
            let value =
                value.map_err(|_| "spec.bearerToken: the token must be one line".to_owned())?;
            headers.insert(header::AUTHORIZATION, value);
        }
        let target = Target {
            destination: server.destination,
            tls: is_tls.then_some(server.tls),
            path,
        };
        Ok(Self {
            target,
            headers,
            format,
        })
    }

    pub(crate) fn is_alertmanager(&self) -> bool {
        self.format == Format::Alertmanager
    }

    pub(crate) async fn send(&self, outbound: &Outbound, message: &Message) -> Outcome {
        match self.format.body(message) {
            Value::Array(alerts) => self.post_alerts(outbound, &alerts).await,
            body => self.post(outbound, &body).await.map(|()| None),
        }
    }

    /// Each message repeats all open alerts, so a narrower one is no way out of a refusal. Instead, the alerts of a
    /// refused batch go one by one.
    async fn post_alerts(&self, outbound: &Outbound, alerts: &[Value]) -> Outcome {
        let mut parts = Vec::from_iter(alerts.chunks(BATCH).rev());
        let (mut refused, mut unclear) = (0, Vec::new());
        let (mut taken, mut error) = (None, String::new());
        while let Some(part) = parts.pop() {
            match self.post(outbound, &json!(part)).await {
                Ok(()) => taken = part.first(),
                Err(failure) if is_busy(&failure) => {
                    let blame = Blame::Receiver;
                    return Err(Failure { blame, ..failure });
                }
                Err(_) if part.len() > 1 => parts.extend(part.chunks(1).rev()),
                Err(failure) => {
                    unclear.extend(part.iter().filter(|_| failure.blame == Blame::Unclear));
                    (refused, error) = (refused + 1, failure.error);
                }
            }
            if taken.is_none() && refused > BATCH {
                break;
            }
        }
        if let Some(taken) = taken {
            let retried = self.try_again(outbound, unclear, taken).await;
            refused -= retried.map_err(|failure| failure.error)?;
        }
        match refused {
            0 => Ok(None),
            _ if taken.is_some() => Ok(Some(Complaint {
                error: format!("{error} to {refused} of {} alerts", alerts.len()),
                is_final: true,
                postponed: Vec::new(),
            })),
            _ => Err(error.into()),
        }
    }

    /// Returns how many of the `failed` alerts pass after all. They take turns with one that was `taken`, whose failure
    /// shows an outage. The runs grow, so that no rotation of good and bad servers fits.
    async fn try_again(
        &self,
        outbound: &Outbound,
        mut failed: Vec<&Value>,
        taken: &Value,
    ) -> Result<usize, Failure> {
        let count = failed.len();
        for run in 2..=5 {
            for _ in 0..run {
                for alert in mem::take(&mut failed) {
                    match self.post(outbound, &json!([alert])).await {
                        Ok(()) => {}
                        Err(failure) if is_busy(&failure) => return Err(failure),
                        Err(_) => failed.push(alert),
                    }
                }
            }
            if failed.is_empty() {
                break;
            }
            self.post(outbound, &json!([taken])).await?;
        }
        Ok(count - failed.len())
    }

    /// No error quotes the response's body, which may quote the request.
    async fn post(&self, outbound: &Outbound, body: &Value) -> Result<(), Failure> {
        let body = Full::new(Bytes::from(body.to_string()));
        let mut request = Request::new(body.map_err(|never| match never {}).boxed_unsync());
        *request.method_mut() = Method::POST;
        *request.headers_mut() = self.headers.clone();
        match outbound.send(&self.target, request).await {
            Ok(response) if response.status().is_success() => {
                let status = response.status();
                let body = Limited::new(response.into_body(), VERDICT_BYTES_MAX).collect();
                let Ok(Ok(body)) = timeout(VERDICT_WAIT, body).await else {
                    return Ok(());
                };
                let body = body.to_bytes();
                if let Some(inner) = wrapped_status(&body) {
                    let error = format!(
                        "the receiver responded with {status}, but its body says that Teams responded with {inner}"
                    );
                    return Err(Failure {
                        blame: blame(inner, None),
                        ..error.into()
                    });
                }
                refusal_in(&body).map_or(Ok(()), |sign| Err(Failure {
                    blame: Blame::Message,
                    ..format!("the receiver responded with {status}, but its body refuses the message with {sign}: use the URL of an incoming webhook, and check spec.webhook.format").into()
                }))
            }
            Ok(response) => {
                let (status, wait) = (
                    response.status(),
                    retry_after(response.headers(), Timestamp::now()),
                );
                Err(Failure {
                    error: format!("the receiver responded with {status}"),
                    retry_after: wait.unwrap_or_default(),
                    blame: blame(status, wait),
                })
            }
            // A firewall may break a connection for a message's words.
            Err(cause @ Cause::Exchange(_)) => Err(Failure {
                blame: Blame::Unclear,
                ..explain(&cause).into()
            }),
            Err(cause) => Err(explain(&cause).into()),
        }
    }
}

/// Single alerts would be more requests, which only makes this worse.
fn is_busy(failure: &Failure) -> bool {
    matches!(failure.blame, Blame::Receiver | Blame::Limit)
}

fn blame(status: StatusCode, wait: Option<SignedDuration>) -> Blame {
    match status {
        _ if REFUSALS.contains(&status) => Blame::Message,
        StatusCode::TOO_MANY_REQUESTS => Blame::Limit,
        _ if wait.is_some() => Blame::Receiver,
        _ => Blame::Unclear,
    }
}

/// A connector of Teams answers 200, and gives the true status in a sentence.
fn wrapped_status(body: &[u8]) -> Option<StatusCode> {
    let cause = body.strip_prefix(b"Webhook message delivery failed")?;
    let cause = String::from_utf8_lossy(cause);
    let status = cause.split_once("HTTP error ");
    let status = status.and_then(|(_, rest)| rest.get(..3)?.parse().ok());
    Some(status.unwrap_or(StatusCode::BAD_GATEWAY))
}

/// The member by which a 2xx refuses after all: `ok` in Slack's Web API, `success` in Rocket.Chat, and `errcode` in
/// DingTalk and WeCom.
fn refusal_in(body: &[u8]) -> Option<String> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let denied = ["ok", "success"]
        .into_iter()
        .find(|key| response[*key] == false);
    let code = response["errcode"].as_i64().filter(|code| *code != 0);
    denied
        .map(|key| format!("{key}: false"))
        .or_else(|| Some(format!("errcode: {}", code?)))
}

/// The header has seconds or a date (RFC 9110 §10.2.3).
fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<SignedDuration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse::<u32>() {
        return Some(SignedDuration::from_secs(seconds.into()));
    }
    let date = rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(date.duration_since(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_no_in_the_body_is_a_refusal() {
        for (body, expected) in [
            ("", None),
            ("ok", None),
            ("[false]", None),
            (r#"{"ok": true, "errcode": 0, "error": null}"#, None),
            (r#"{"success": false}"#, Some("success: false")),
            (r#"{"errcode": 300001}"#, Some("errcode: 300001")),
        ] {
            assert_eq!(refusal_in(body.as_bytes()).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (text, expected) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(90)),
            ("-1", None),
            ("soon", None),
        ] {
            let headers =
                HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static(text))]);
            let wait = retry_after(&headers, Timestamp::UNIX_EPOCH);
            assert_eq!(wait.map(|it| it.as_secs()), expected, "{text}");
        }
    }

    #[test]
    fn url_gives_the_target_or_an_error_that_does_not_quote_it() {
        use Format::{Alertmanager, Discord, Json};
        for (url, format, expected) in [
            (
                "https://h/secret?a=b",
                Json,
                Some("https://h:443/secret?a=b"),
            ),
            ("http://[::1]:9", Json, Some("http://[::1]:9/")),
            (
                "http://a.b.svc:9093",
                Alertmanager,
                Some("http://a.b.svc:9093/api/v2/alerts"),
            ),
            (
                "http://h/am/api/v2/alerts",
                Alertmanager,
                Some("http://h:80/am/api/v2/alerts"),
            ),
            (
                "https://h/1?thread_id=2",
                Discord,
                Some("https://h:443/1?thread_id=2&wait=true"),
            ),
            ("https://me:secret@h", Json, None),
            ("https://h:99999/secret", Json, None),
            ("ftp://h/secret", Json, None),
            ("secret words", Json, None),
        ] {
            let made =
                Webhook::new(url, format, Trust::System, None, None).map(|it| it.target.url());
            assert_eq!(made.as_deref().ok(), expected, "{url}");
            assert!(!made.is_err_and(|error| error.contains("secret")));
        }
    }
}
