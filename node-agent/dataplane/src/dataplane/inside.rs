//! Checks that pods can reach their own node.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Dataplane;
use crate::kernel::netns;
use crate::{Error, pod_network};

/// The timeout for connecting within this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl Dataplane {
    /// Whether this node's pods reach `at`, an address of the node. If they have its family, only the
    /// host's firewall can block that path. `None` if the node has no pod in the default VPC, or if its own processes
    /// cannot reach `at` either.
    pub async fn do_pods_reach(&self, at: SocketAddr) -> Result<Option<bool>, Error> {
        let Some(namespace) = self.pods.any_namespace() else {
            return Ok(None);
        };
        if !netns::is_pinned(&namespace).map_err(pod_network::Error::from)?
            || !is_answered(at).await
        {
            return Ok(None);
        }
        let answered = netns::enter(&namespace, move || is_answered(at)).await;
        Ok(Some(answered.map_err(pod_network::Error::from)?))
    }
}

async fn is_answered(at: SocketAddr) -> bool {
    matches!(
        timeout(CONNECT_TIMEOUT, TcpStream::connect(at)).await,
        Ok(Ok(_))
    )
}
