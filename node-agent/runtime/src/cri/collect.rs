//! Removes a runtime's unused images if its disk is too full, by the thresholds of the agent's own store.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fairlead_images::{COLLECT_INTERVAL, is_fuller_than};
use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use serde_json::Value;

use super::images::spec;
use super::{CriRuntime, RESPONSE_BYTES_MAX};
use crate::RuntimeError;

/// When each image was last used, by id. The CRI does not tell, so an image counts as used when the agent first sees it.
#[derive(Default)]
pub(super) struct LastUses(BTreeMap<String, Instant>);

impl LastUses {
    pub(super) fn touch(&mut self, id: &str, now: Instant) {
        self.0.insert(id.to_owned(), now);
    }

    /// Returns the ids of the images that may go, the least recently used first. `in_use` has ids or names.
    fn victims(
        &mut self,
        images: &[cri::Image],
        in_use: &[String],
        unused_min: Duration,
        now: Instant,
    ) -> Vec<String> {
        self.0
            .retain(|id, _| images.iter().any(|image| image.id == *id));
        let mut victims = Vec::new();
        for image in images {
            let used_at = self.0.entry(image.id.clone()).or_insert(now);
            let mut names = image
                .repo_tags
                .iter()
                .chain(&image.repo_digests)
                .chain([&image.id]);
            // An image without a registry's digest was imported, and no pull would bring it back.
            let is_kept = image.pinned || image.repo_digests.is_empty();
            if names.any(|name| in_use.contains(name)) {
                *used_at = now;
            } else if !is_kept && now.duration_since(*used_at) >= unused_min {
                victims.push((*used_at, image.id.clone()));
            }
        }
        victims.sort();
        victims.into_iter().map(|(_, id)| id).collect()
    }
}

impl CriRuntime {
    /// Collects images periodically. Never returns.
    pub(crate) async fn watch_disk(&self) {
        loop {
            if let Err(error) = self.collect().await {
                tracing::warn!(%error, "cannot collect images");
            }
            tokio::time::sleep(COLLECT_INTERVAL).await;
        }
    }

    pub(super) fn last_uses(&self) -> MutexGuard<'_, LastUses> {
        self.last_uses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    async fn collect(&self) -> Result<(), RuntimeError> {
        let settings = &self.config.images;
        let mut client = ImageServiceClient::new(self.channel.clone())
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let disks = client.image_fs_info(cri::ImageFsInfoRequest {});
        let disks = self
            .call("name the disk of its images", disks)
            .await?
            .image_filesystems;
        let disk = disks
            .into_iter()
            .find_map(|disk| disk.fs_id)
            .unwrap_or_default();
        let dir = Path::new(&disk.mountpoint);
        let failed = |error| RuntimeError::new(&self.name, error);
        let images = client.list_images(cri::ListImagesRequest::default());
        let mut images = self.call("list images", images).await?.images;
        let mut threshold = settings.gc_high_percent;
        loop {
            // Anew for each image: a pod may have started during the last removal.
            let in_use = self.images_in_use().await?;
            let unused_min = Duration::from_secs(settings.gc_unused_seconds.into());
            let victims = self
                .last_uses()
                .victims(&images, &in_use, unused_min, Instant::now());
            if !is_fuller_than(dir, threshold).map_err(failed)? {
                self.full_disk.clear();
                return Ok(());
            }
            let Some(id) = victims.first() else {
                let reported = self.full_disk.report(dir, settings.gc_high_percent);
                return reported.map_err(failed);
            };
            let request = cri::RemoveImageRequest {
                image: Some(spec(id)),
            };
            match self
                .call("remove an image", client.remove_image(request))
                .await
            {
                Ok(_) => tracing::info!(runtime = self.name, image = id, "collected an image"),
                Err(error) => tracing::warn!(image = id, %error, "cannot collect an image"),
            }
            images.retain(|image| image.id != *id);
            threshold = settings.gc_low_percent;
        }
    }

    /// The images of all containers, and that of sandboxes, which containerd 1.6 does not pin.
    async fn images_in_use(&self) -> Result<Vec<String>, RuntimeError> {
        let containers = self.list_containers(None).await?;
        let mut in_use =
            Vec::from_iter(containers.into_iter().map(|container| container.image_ref));
        let request = cri::StatusRequest { verbose: true };
        let status = self
            .call("tell its status", self.client().status(request))
            .await?;
        let config = status
            .info
            .get("config")
            .and_then(|json| serde_json::from_str::<Value>(json).ok());
        if let Some(name) = config.unwrap_or_default()["sandboxImage"].as_str() {
            let image = self.describe_image(name).await;
            let image = image
                .map_err(|why| RuntimeError::new("cannot find the image of sandboxes", why))?;
            in_use.extend(image.map(|image| image.id.clone()));
        }
        Ok(in_use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pulled_images_go_and_the_longest_unused_first() {
        let image = |id: &str, is_pulled: bool, pinned| cri::Image {
            id: id.to_owned(),
            repo_digests: Vec::from_iter(is_pulled.then(|| format!("repository@{id}"))),
            pinned,
            ..cri::Image::default()
        };
        let images = [
            image("a", true, false),
            image("b", true, false),
            image("imported", false, false),
            image("pinned", true, true),
        ];
        let (mut uses, start) = (LastUses::default(), Instant::now());
        for (second, in_use, expected) in [
            (0, "", vec![]),
            (60, "a", vec![]),
            (120, "", vec!["b"]),
            (180, "", vec!["b", "a"]),
            (240, "repository@b", vec!["a"]),
        ] {
            let now = start + Duration::from_secs(second);
            let victims =
                uses.victims(&images, &[in_use.to_owned()], Duration::from_secs(120), now);
            assert_eq!(victims, expected, "at {second} s");
        }
    }
}
