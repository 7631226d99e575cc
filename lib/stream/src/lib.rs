//! A two-way stream between a request handler in the API server and a node's agent.
//!
//! ```text
//! client ─HTTPS─ [follower ─HTTPS─] leader: Stream ─── tunnel (one gRPC call) ─── Stream: agent
//! ```
//!
//! The two directions of a [`Stream`] are independent. Each has its own back-pressure and its own
//! end, and behaves the same in memory ([`Stream::pair`]) and across a [`tunnel`]:
//!
//! | one end | the other end |
//! |---|---|
//! | calls [`Sender::finish`] (half-close) | reads the remaining data, then `Ok(None)` |
//! | calls [`Sender::fail`], or drops its [`Sender`] | reads the remaining data, then an [`Error`] |
//! | stops reading | waits in [`Sender::send`] |
//! | drops its [`Receiver`] | sees [`Sender::closed`] complete, even if unread data is queued |
//!
//! [`spdy`] has the frames that both `kubectl` and container runtimes speak.
//!
//! Refuses to know: who may open a stream, HTTP.

#![forbid(unsafe_code)]

mod pipe;
pub mod pod;
pub mod spdy;
mod stream;
pub mod tunnel;

pub use pipe::{CHUNK_BYTES_MAX, Chunk, Error, Receiver, Sender};
pub use stream::Stream;
