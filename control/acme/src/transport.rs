//! Carries the requests of instant-acme over the member's own HTTP client.

use std::{error::Error as StdError, time::Duration};

use bytes::Bytes;
use fairlead_outbound::{Outbound, Target, Trust};
use futures::future::BoxFuture;
use http::{HeaderValue, Request, header};
use http_body_util::{BodyExt, Limited};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use jiff::Timestamp;
use tokio::time::timeout;

use crate::retry_after::RetryAfter;

const RESPONSE_WAIT: Duration = Duration::from_secs(30);
/// The longest response is a chain of certificates.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// It speaks only HTTPS.
#[derive(Clone)]
pub(crate) struct Transport {
    pub(crate) outbound: Outbound,
    pub(crate) trust: Trust,
    pub(crate) retry_after: RetryAfter,
}

impl Transport {
    async fn exchange(
        self,
        mut request: Request<BodyWrapper<Bytes>>,
    ) -> Result<BytesResponse, Box<dyn StdError + Send + Sync>> {
        let target = Target::from_url(&request.uri().to_string(), self.trust)?;
        // The issuer compares the URL with the signed one (RFC 8555 §6.4), so no port may be added.
        if let Some(authority) = request.uri().authority() {
            let host = HeaderValue::from_str(authority.as_str())?;
            request.headers_mut().insert(header::HOST, host);
        }
        let request = request.map(|body| body.map_err(|never| match never {}).boxed_unsync());
        let (parts, body) = self.outbound.send(&target, request).await?.into_parts();
        self.retry_after.note(&parts, Timestamp::now().as_second());
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(BytesResponse {
            parts,
            body: Box::new(body.to_bytes()),
        })
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let exchange = self.clone().exchange(request);
        Box::pin(async move {
            match timeout(RESPONSE_WAIT, exchange).await {
                Ok(outcome) => outcome.map_err(Error::Other),
                Err(_elapsed) => Err(Error::Other(format!("{host} does not respond").into())),
            }
        })
    }
}
