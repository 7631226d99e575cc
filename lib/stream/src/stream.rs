//! Two pipes in opposite directions.

use crate::pipe::{Receiver, Sender, pipe};

/// Chunks that each direction buffers between the two ends of a pair.
const BUFFER_CHUNKS: usize = 8;

/// One end of a two-way stream. Dropping it cancels both directions.
#[derive(Debug)]
pub struct Stream {
    /// Sends to the other end.
    pub sender: Sender,
    /// Receives from the other end.
    pub receiver: Receiver,
}

impl Stream {
    /// Creates the two ends of a stream, connected in memory.
    pub fn pair() -> (Self, Self) {
        let (to_right, from_left) = pipe(BUFFER_CHUNKS);
        let (to_left, from_right) = pipe(BUFFER_CHUNKS);
        let end = |sender, receiver| Self { sender, receiver };
        (end(to_right, from_right), end(to_left, from_left))
    }
}
