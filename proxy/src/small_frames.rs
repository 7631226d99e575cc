//! Bounds the memory of HTTP/2's small DATA frames, which flow control does not.
//!
//! h2 queues each frame in a slot of its own, and a frame keeps its whole read buffer alive. h2 has a budget for the small
//! frames that it receives, but large frames on any stream refill that. It has none for the frames that it sends.

mod inbox;
mod pace;
mod tap;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    inbox::{Inbox, Inboxes, Received},
    pace::{Pace, Paced},
    tap::Tap,
};

/// A shorter frame is small. Longer ones take at most a few times their window.
const SMALL_BYTES: usize = 4 << 10;
