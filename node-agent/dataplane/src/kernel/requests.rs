//! Blocking rtnetlink(7) requests, for attaching programs. These requests take microseconds and run
//! in sequence. For subscriptions and large dumps, use [`netlink`](crate::kernel::netlink).

use std::io;

use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::sys::{Socket, SocketAddr};

/// A blocking rtnetlink socket in one network namespace.
pub(crate) struct Requests(Socket);

impl Requests {
    /// Opens the socket in this thread's network namespace.
    pub(crate) fn open() -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_ROUTE)?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    /// Sends a request and returns its replies.
    pub(crate) fn ask(
        &self,
        request: RouteNetlinkMessage,
        flags: u16,
    ) -> io::Result<Vec<RouteNetlinkMessage>> {
        let mut header = NetlinkHeader::default();
        header.flags = NLM_F_REQUEST | flags;
        if flags & NLM_F_DUMP != NLM_F_DUMP {
            header.flags |= NLM_F_ACK;
        }
        let request = NetlinkMessage::new(header, NetlinkPayload::from(request));
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(io::Error::other)?;
        self.0.send(&bytes, 0)?;
        let mut replies = Vec::new();
        loop {
            let (part, _) = self.0.recv_from_full()?;
            let mut rest = &part[..];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length)) {
                let length = (length as usize).clamp(1, rest.len());
                // Skip messages that fail to parse: no caller needs those kinds.
                let message = NetlinkMessage::<RouteNetlinkMessage>::deserialize(&rest[..length]);
                match message.map(|message| message.payload) {
                    Ok(NetlinkPayload::Done(_)) => return Ok(replies),
                    Ok(NetlinkPayload::Error(error)) if error.is_ack() => return Ok(replies),
                    Ok(NetlinkPayload::Error(error)) => return Err(error.to_io()),
                    Ok(NetlinkPayload::InnerMessage(reply)) => replies.push(reply),
                    _ => {}
                }
                rest = &rest[length.next_multiple_of(4).min(rest.len())..];
            }
        }
    }
}
