//! A reply that is read as it arrives.

use std::{io, time::Duration};

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use tokio::time::timeout;

/// The server must send something this often, or it counts as dead.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The body of a reply. Dropping it closes the connection.
pub struct Streamed(pub(crate) Incoming);

impl Streamed {
    /// The next bytes, or `None` at the end.
    ///
    /// # Errors
    /// The connection broke, or has been silent for a minute.
    pub async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let frame = timeout(SILENCE_MAX, self.0.frame()).await?;
        let frame = frame.transpose().map_err(io::Error::other)?;
        // Trailers are the end too.
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }
}
