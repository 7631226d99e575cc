//! The question of the Gateway API's filter `ExternalAuth` (GEP-1494).

use fairlead_proto_proxy as proto;
use http::{HeaderName, HeaderValue, Method, Uri, header};

use crate::{
    Request,
    unusable::{self, Unusable},
};

pub(crate) struct ExternalAuth {
    /// Without a slash at its end.
    prefix: String,
    /// Each only once.
    headers: Vec<HeaderName>,
}

impl ExternalAuth {
    pub(crate) fn new(spec: &proto::ExternalAuth, prefix: &str) -> Result<Self, Unusable> {
        let mut headers = vec![header::AUTHORIZATION];
        for name in &spec.request_headers {
            let name = unusable::header_name(name)?;
            if !is_of_hop(&name) && !headers.contains(&name) {
                headers.push(name);
            }
        }
        let prefix = prefix.trim_end_matches('/').to_owned();
        Ok(Self { prefix, headers })
    }

    /// `None` if the path becomes too long.
    pub(crate) fn question(&self, request: &Request<'_>) -> Option<http::Request<()>> {
        let mut question = http::Request::new(());
        *question.uri_mut() = Uri::try_from(format!("{}{}", self.prefix, request.target())).ok()?;
        // A WebSocket begins with CONNECT over HTTP/2, and with GET otherwise.
        if *request.method != Method::CONNECT {
            *question.method_mut() = request.method.clone();
        }
        let headers = question.headers_mut();
        headers.insert(header::HOST, HeaderValue::from_str(request.authority).ok()?);
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        for name in &self.headers {
            for value in request.headers.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        Some(question)
    }
}

/// Whether a header of the server's response can be the request's. One about the response's body would misstate the request's.
pub(crate) fn is_for_pod(name: &HeaderName) -> bool {
    !is_of_hop(name) && !name.as_str().starts_with("content-") && *name != header::SET_COOKIE
}

/// Whether the proxy writes the header for each request that it sends.
fn is_of_hop(name: &HeaderName) -> bool {
    matches!(name.as_str(), "host" | "expect" | "trailer")
        || unusable::changeable_name(name.as_str()).is_err()
}
