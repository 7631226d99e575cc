use std::{
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Error};

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the member's machine may leave heartbeats unacknowledged (`TCP_USER_TIMEOUT`, tcp(7)):
/// after that it is gone, and another member may lead. How busy the member itself is does not matter
/// to that.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(1);
/// Notices a member that does not read any more.
const KEEPALIVE_PERIOD: Duration = Duration::from_secs(5);

/// A node's way to one member. It can hold a spare connection: when a leader dies, the handshakes of a thousand nodes
/// would otherwise delay the election.
pub struct Line {
    /// Where the member serves nodes.
    pub member: SocketAddr,
    spare: Mutex<Option<Channel>>,
}

impl Line {
    /// Connects to nothing yet.
    pub fn new(member: SocketAddr) -> Self {
        Self {
            member,
            spare: Mutex::default(),
        }
    }

    /// Takes the spare connection, or else makes one.
    ///
    /// # Errors
    /// The member cannot be reached, or refuses the certificate.
    pub async fn take(&self, tls: ClientTlsConfig) -> Result<Channel, Error> {
        let spare = self.spare().take();
        match spare {
            Some(channel) => Ok(channel),
            None => self.dial(tls).await,
        }
    }

    /// Replaces the spare connection with a new one. A member that is away leaves none.
    pub async fn prepare(&self, tls: ClientTlsConfig) {
        let dialled = self.dial(tls).await;
        *self.spare() = dialled.ok();
    }

    /// Closes the spare connection.
    pub fn forget(&self) {
        *self.spare() = None;
    }

    async fn dial(&self, tls: ClientTlsConfig) -> Result<Channel, Error> {
        let mut connector = HttpConnector::new();
        // The endpoint's own settings add TLS.
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
        Endpoint::from_shared(format!("https://{}", self.member))?
            .tls_config(tls)?
            .connect_timeout(DIAL_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_PERIOD)
            .keep_alive_timeout(KEEPALIVE_PERIOD)
            .connect_with_connector(connector)
            .await
    }

    fn spare(&self) -> MutexGuard<'_, Option<Channel>> {
        self.spare.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
