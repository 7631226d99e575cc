//! Connections from a member to the leader's API server.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use fairlead_pki::CONTROL_SERVER_NAME;
use fairlead_store::Member;
use http::HeaderName;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The header in which a front proxy names the user.
pub const REMOTE_USER: HeaderName = HeaderName::from_static("x-remote-user");
/// The header in which a front proxy names one of the user's groups.
pub const REMOTE_GROUP: HeaderName = HeaderName::from_static("x-remote-group");

/// How long reaching the leader may take.
const DIAL_WAIT: Duration = Duration::from_secs(5);

/// Reaches the leader's API server on behalf of a client.
#[derive(Clone)]
pub struct FrontProxy {
    /// Trusts the cluster's authority and shows a certificate that may speak for other users.
    pub tls: watch::Receiver<Arc<ClientConfig>>,
    /// Where a member serves the API; `None` when its endpoint does not tell.
    pub api_address: fn(&Member) -> Option<SocketAddr>,
}

impl FrontProxy {
    /// Opens a connection for HTTP/1.1 to the API server at `address`.
    ///
    /// # Errors
    /// If the member refuses, is silent, or has no certificate of the cluster.
    pub async fn dial(&self, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
        let mut tls = ClientConfig::clone(&self.tls.borrow());
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let name = ServerName::try_from(CONTROL_SERVER_NAME).expect("the constant is a DNS name");
        let dialling = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            TlsConnector::from(Arc::new(tls))
                .connect(name, stream)
                .await
        };
        timeout(DIAL_WAIT, dialling).await?
    }
}
