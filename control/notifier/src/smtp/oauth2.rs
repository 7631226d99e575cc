//! Gets a token for the mail server with a client's own credentials (RFC 6749 §4.4).

use bytes::Bytes;
use fairlead_api::notifier::OAuth2;
use fairlead_outbound::{Outbound, RESPONSE_BYTES_MAX, Target, Trust};
use http::{Request, header};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::Value;

use crate::server::explain;

/// RFC 6749 §5.2. No other text of the provider is quoted.
const ERRORS: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

pub(crate) struct Client {
    target: Target,
    form: Bytes,
}

impl Client {
    pub(crate) fn new(spec: &OAuth2, secret: &str, trust: Trust) -> Result<Self, String> {
        let target = Target::from_url(&spec.token_url, trust);
        let target = target.map_err(|_| "spec.email.oauth2.tokenUrl: must be an https URL")?;
        let pairs = [
            ("grant_type", "client_credentials"),
            ("client_id", spec.client_id.as_str()),
            ("client_secret", secret),
            ("scope", spec.scope.as_str()),
        ];
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
            .finish();
        Ok(Self {
            target,
            form: form.into(),
        })
    }

    /// Mails are rare, so each gets a new token.
    pub(super) async fn token(&self, outbound: &Outbound) -> Result<String, String> {
        let failed = |why: String| format!("spec.email.oauth2 gives no token: {why}");
        let body = Full::new(self.form.clone()).map_err(|never| match never {});
        let request = Request::post("/")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::CONNECTION, "close")
            .body(body.boxed_unsync())
            .map_err(|error| failed(error.to_string()))?;
        let response = outbound.send(&self.target, request).await;
        let response = response.map_err(|cause| failed(explain(&cause)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(|error| failed(error.to_string()))?.to_bytes();
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = response["access_token"].as_str().map(str::to_owned);
        token.ok_or_else(|| {
            let error = ERRORS.iter().find(|it| response["error"] == **it);
            let error = error.map(|it| format!(" ({it})")).unwrap_or_default();
            failed(format!("the provider responded with {status}{error}"))
        })
    }
}
