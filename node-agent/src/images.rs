//! The node's images for `netctl image`, and `fairlead-agent registry`.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context;
use fairlead_images::{Error, Images, NodeRegistry, Progress};
use fairlead_views::images::{Change, Image, Origin};
use tokio::net::TcpListener;

use crate::config::Layout;

/// The port of `fairlead-agent registry`, unless `--listen` names another.
const REGISTRY_PORT: u16 = 6446;

/// The view `images`.
pub(crate) async fn view(images: &Images) -> Result<Vec<Image>, Error> {
    let listed = images.list().await?.into_iter().map(|entry| Image {
        name: entry.name,
        id: entry.image.id,
        digest: entry.image.manifest_digest,
        bytes: entry.image.bytes,
        origin: if entry.is_imported {
            Origin::Imported
        } else {
            Origin::Pulled
        },
        private: entry.is_private,
        in_use: entry.is_in_use,
    });
    Ok(listed.collect())
}

/// Makes a change, and returns the names that it affected.
pub(crate) async fn change(images: &Images, change: Change) -> Result<Vec<String>, Error> {
    match change {
        Change::Pull(name) => {
            let image = images.pull(&name, &[], &Progress::default()).await?;
            Ok(image.names.clone())
        }
        Change::Import(archive) => images.import(archive).await,
        Change::Remove(name) => images.remove(&name).await.map(|()| vec![name]),
    }
}

/// Serves the node's images to the other nodes until the process is ended.
pub(crate) async fn serve_registry(
    data_dir: &Path,
    listen: Option<SocketAddr>,
) -> anyhow::Result<()> {
    let layout = Layout::new(data_dir);
    let config = layout.load_config()?;
    let registry = NodeRegistry::open(data_dir, config.images(&layout))?;
    let address = listen.unwrap_or(SocketAddr::new(config.address, REGISTRY_PORT));
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
    tracing::info!(%address, "serving images");
    registry.serve(listener).await;
    Ok(())
}
