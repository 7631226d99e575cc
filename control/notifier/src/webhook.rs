//! Posts a message to a URL.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use fairlead_outbound::{Outbound, Target, Trust};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use http_body_util::{BodyExt, Full};
use jiff::{SignedDuration, Timestamp, fmt::rfc2822};

use crate::{
    format::Format,
    message::{Failure, Message, Outcome},
    server::{Login, Server, explain},
};

const ALERTS_PATH: &str = "/api/v2/alerts";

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

    /// The answer's body is not read: it may quote the request.
    pub(crate) async fn send(&self, outbound: &Outbound, message: &Message) -> Outcome {
        let body = Full::new(Bytes::from(self.format.body(message).to_string()));
        let mut request = Request::new(body.map_err(|never| match never {}).boxed_unsync());
        *request.method_mut() = Method::POST;
        *request.headers_mut() = self.headers.clone();
        match outbound.send(&self.target, request).await {
            Ok(answer) if answer.status().is_success() => Ok(None),
            Ok(answer) => Err(Failure {
                error: format!("the receiver answered {}", answer.status()),
                retry_after: retry_after(answer.headers(), Timestamp::now()).unwrap_or_default(),
            }),
            Err(cause) => Err(explain(&cause).into()),
        }
    }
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
        use Format::{Alertmanager, Json};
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
