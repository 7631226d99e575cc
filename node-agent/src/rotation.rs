//! Follows a rotation of the cluster's authorities.

use std::time::Duration;

use anyhow::{Context, anyhow};
use fairlead_config::{read, write_private};
use fairlead_pki::Summary;
use fairlead_proto_node::{Authorities, node_client::NodeClient};
use tokio::{sync::watch, time::sleep};
use tonic::transport::Channel;

use crate::{config::Layout, renewal};

const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Waits until the leader names other authorities, and returns when the node's files match them. The caller must then
/// begin a new session, which tells the leader.
pub(crate) async fn follow(
    mut told: watch::Receiver<Authorities>,
    mut client: NodeClient<Channel>,
    layout: &Layout,
    node: &str,
) {
    // The session keeps the sender.
    let _ = told.changed().await;
    let authorities = told.borrow().clone();
    while let Err(error) = adopt(&authorities, &mut client, layout, node).await {
        tracing::warn!("cannot follow the rotation of the authorities: {error:#}");
        sleep(RETRY_PAUSE).await;
    }
    tracing::info!(
        issuer = authorities.issuer,
        "followed a rotation of the authorities"
    );
}

async fn adopt(
    authorities: &Authorities,
    client: &mut NodeClient<Channel>,
    layout: &Layout,
    node: &str,
) -> anyhow::Result<()> {
    fairlead_pki::check_certificates(authorities.trusted_pem.as_bytes())
        .map_err(|why| anyhow!("trusted_pem: {why}"))?;
    write_private(&layout.authority(), &authorities.trusted_pem)?;
    let own = Summary::of_pem(&read(&layout.certificate())?);
    if own.is_none_or(|own| own.issuer != authorities.issuer) {
        let renewed = renewal::renew(client, layout, node).await;
        renewed.context("the certificate is not renewed")?;
    }
    Ok(())
}
