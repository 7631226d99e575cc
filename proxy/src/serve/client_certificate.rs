//! Tells a pod of the client's certificate, in ingress-nginx's headers.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fairlead_proto_proxy::ClientAuthentication;
use fairlead_routing::remove_lookalikes;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::own_response::OwnResponse;
use crate::{access_log::Entry, client::Tls, tls::NO_CERTIFICATE};

/// For a request to a site that asks for certificates. It replaces even a trusted peer's headers.
///
/// For a site with an error page, or on a listener without TLS, this is the only check that refuses unfit clients.
pub(super) fn introduce(
    asked: &ClientAuthentication,
    tls: Option<&Tls>,
    headers: &mut HeaderMap,
    entry: Option<&mut Entry>,
) -> Result<(), OwnResponse> {
    let certificate = tls.and_then(|tls| tls.certificate.as_deref());
    let (is_admitted, verdict) = match certificate.map(|c| c.problem.as_deref()) {
        None => (asked.optional || asked.accepts_invalid, "NONE".to_owned()),
        Some(None) => (true, "SUCCESS".to_owned()),
        Some(Some(problem)) => (asked.accepts_invalid, format!("FAILED:{problem}")),
    };
    if !is_admitted && !asked.error_page.is_empty() {
        if let Some(entry) = entry {
            let problem = certificate.and_then(|one| one.problem.as_deref());
            entry.text("error", problem.unwrap_or(NO_CERTIFICATE).as_bytes());
        }
        return Err(OwnResponse::redirect(
            StatusCode::FOUND,
            asked.error_page.clone(),
        ));
    }
    if !is_admitted {
        let reason = "this host needs a valid client certificate";
        return Err(OwnResponse::error(StatusCode::FORBIDDEN, reason));
    }
    remove_lookalikes(headers, "ssl-client-");
    let verdict = HeaderValue::try_from(verdict).unwrap_or(HeaderValue::from_static("FAILED"));
    headers.insert("ssl-client-verify", verdict);
    let Some(certificate) = certificate else {
        return Ok(());
    };
    let pem = (asked.passes_certificate).then(|| escaped_pem(&certificate.der));
    for (name, text) in [
        ("ssl-client-subject-dn", Some(&certificate.subject)),
        ("ssl-client-issuer-dn", Some(&certificate.issuer)),
        ("ssl-client-cert", pem.as_ref()),
    ] {
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            headers.insert(name, value);
        }
    }
    Ok(())
}

/// As nginx's `$ssl_client_escaped_cert`.
fn escaped_pem(der: &[u8]) -> String {
    const BYTES_PER_LINE: usize = 48;
    let mut pem = String::from("-----BEGIN%20CERTIFICATE-----%0A");
    for line in der.chunks(BYTES_PER_LINE) {
        let line = STANDARD.encode(line).replace('+', "%2B");
        pem.extend([&line.replace('/', "%2F").replace('=', "%3D"), "%0A"]);
    }
    pem + "-----END%20CERTIFICATE-----%0A"
}
