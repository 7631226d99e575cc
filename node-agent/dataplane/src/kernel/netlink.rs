//! An async rtnetlink client for the links, addresses, routes and neighbours of one network
//! namespace. Each error names the operation and its subject.

mod addresses;
mod gateways;
mod links;
mod neighbours;
mod own_paths;
mod routes;
mod rules;
mod sources;
mod tunnel_routes;
mod vip_routes;

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{Handle, MulticastGroup};

pub use addresses::{LinkAddress, address_changes};
pub use links::{Framing, Link, link_changes};
pub use neighbours::{Neighbour, neighbour_changes};
pub use routes::{NextHop, ROUTE_PROTOCOL, Route};
pub use rules::{Rule, Rules};
pub use tunnel_routes::TunnelRoute;

/// The maximum number of attempts at a consistent dump, and the pause between them.
const LISTINGS_MAX: u32 = 20;
const LISTING_PAUSE: Duration = Duration::from_millis(2);

/// A request the kernel refused, or that could not be made.
#[derive(Debug, thiserror::Error)]
#[error("{operation}")]
pub struct Error {
    operation: String,
    #[source]
    source: rtnetlink::Error,
}

impl Error {
    fn of(operation: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> Self {
        move |source| Self {
            operation: operation.into(),
            source,
        }
    }
}

/// An rtnetlink socket in the namespace of the thread that opened it.
#[derive(Clone, Debug)]
pub struct Netlink {
    handle: Handle,
    /// A socket with strict checking, on which the kernel filters dumps by the request's fields.
    strict: Handle,
    /// Held during a dump, because the kernel allows only one per socket at a time.
    listing: Arc<tokio::sync::Mutex<()>>,
}

impl Netlink {
    /// Opens the socket. Needs a tokio runtime, which drives it until the last clone is dropped.
    pub fn open() -> Result<Self, std::io::Error> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        tokio::spawn(connection);
        let (connection, strict, _) = rtnetlink::new_connection_with_strict_check()?;
        tokio::spawn(connection);
        Ok(Self {
            handle,
            strict,
            listing: Arc::default(),
        })
    }

    /// Dumps a table. Retries if the table changes during the dump, since entries may be missing.
    async fn list(
        &self,
        handle: &Handle,
        message: RouteNetlinkMessage,
    ) -> Result<Vec<RouteNetlinkMessage>, rtnetlink::Error> {
        let _turn = self.listing.lock().await;
        for _ in 1..LISTINGS_MAX {
            match ask(handle, message.clone(), NLM_F_DUMP).await {
                Err(rtnetlink::Error::IncompleteDump) => {}
                // The kernel has not yet finished an abandoned dump.
                Err(error) if is(&error, libc::EBUSY) => {}
                // A routing table exists only once it has had a route.
                Err(error) if is(&error, libc::ENOENT) => return Ok(Vec::new()),
                done => return done,
            }
            tokio::time::sleep(LISTING_PAUSE).await;
        }
        ask(handle, message, NLM_F_DUMP).await
    }
}

/// Sends a request, and returns its replies.
async fn ask(
    handle: &Handle,
    message: RouteNetlinkMessage,
    flags: u16,
) -> Result<Vec<RouteNetlinkMessage>, rtnetlink::Error> {
    let mut request = NetlinkMessage::from(message);
    request.header.flags = NLM_F_REQUEST | flags;
    let mut replies = std::pin::pin!(handle.request(request)?);
    let mut messages = Vec::new();
    while let Some(reply) = replies.next().await {
        match reply.map(|reply| reply.payload) {
            Ok(NetlinkPayload::InnerMessage(message)) => messages.push(message),
            Ok(NetlinkPayload::Error(error)) => return Err(rtnetlink::Error::NetlinkError(error)),
            // A control message, or another program's link or route that the library cannot read.
            Ok(_)
            | Err(rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage {
                ..
            })) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(messages)
}

/// The kernel's messages to these groups. Ends only when the socket fails.
fn subscribe(
    groups: &[MulticastGroup],
) -> Result<impl Stream<Item = NetlinkPayload<RouteNetlinkMessage>> + Unpin + use<>, std::io::Error>
{
    let (connection, handle, messages) = rtnetlink::new_multicast_connection(groups)?;
    tokio::spawn(connection);
    Ok(messages.filter_map(move |received| {
        // The stream owns the handle, because the connection ends with its last handle.
        let _open = &handle;
        std::future::ready(received.ok().map(|(message, _)| message.payload))
    }))
}

fn is(error: &rtnetlink::Error, errno: i32) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(message) if message.code == -errno)
}

fn absent_is_fine(
    result: Result<(), rtnetlink::Error>,
    errno: i32,
) -> Result<(), rtnetlink::Error> {
    match result {
        Err(e) if is(&e, errno) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests;
