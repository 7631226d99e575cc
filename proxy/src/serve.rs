//! One request, from its parsed head to its response. `fairlead_routing` decides, and this module acts.
//!
//! A request whose route has no filters and no authentication takes no lock here, and allocates only if its header
//! table must grow. Everything rarer lies behind an `Option` or a `Box`.

mod authentication;
mod client_certificate;
mod collected;
mod compression;
mod cross_origin;
mod error_page;
mod exchange;
mod limited;
mod mirror;
mod mishaps;
mod own_response;

use std::rc::Rc;

use http::{Response, request::Parts};

use self::exchange::Exchange;
use crate::{
    access_log::Entry,
    client::Client,
    forward::{self, Forward},
    request_body::RequestBody,
    response_body::ResponseBody,
    state::State,
};

/// Answers a request, from an endpoint or by itself.
pub(crate) async fn serve(
    client: &Rc<Client>,
    state: &State,
    head: &mut Parts,
    body: &mut RequestBody,
) -> Response<ResponseBody> {
    let mut exchange = Exchange::new(client, &state.table, head);
    let prepared = exchange.prepare(head, body).await;
    let mut response = match prepared {
        Ok(forward) => {
            let forward = Forward {
                routed_by: Some(state),
                ..forward
            };
            let outcome = forward::send(client, forward, head, std::mem::take(body)).await;
            exchange.receive(outcome)
        }
        Err(own) => Err(own),
    };
    if !response.as_ref().is_ok_and(|it| it.status().is_success()) {
        exchange.note_mishap(head, &response);
    }
    if let Some(page) = exchange.error_page_for(&response) {
        response = Ok(Box::pin(page.fetch(client, response)).await);
    }
    exchange.finish(head, response)
}

/// Writes the access log's line for a handshake that failed over the client's certificate.
pub(crate) fn log_refused_handshake(client: &Client, reason: &str) {
    let state = client.worker.state_of(&client.port);
    if let Some(tls) = &client.tls
        && state.table.settings().logs_requests
        && let Some(lines) = &client.worker.lines
    {
        Entry::refused_handshake(lines, client.peer.ip(), &tls.server_name, reason);
    }
}

/// Reads and discards a short response, so that its connection can be used again.
async fn drain(mut body: ResponseBody) {
    use http_body_util::BodyExt as _;
    const BYTES_MAX: usize = 64 << 10;

    let mut bytes = 0;
    while bytes <= BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, |data| data.len());
    }
}
