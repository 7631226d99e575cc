//! The images of a runtime. It pulls and keeps them itself, with the credentials that the agent finds.

use std::sync::Arc;
use std::time::Instant;

use fairlead_images::{Image, Policy, Request};
use fairlead_oci::Reference;
use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use serde_json::Value;

use super::CriRuntime;

impl CriRuntime {
    pub(super) async fn find_image(&self, request: &Request) -> Result<Option<Arc<Image>>, String> {
        let name = request
            .name
            .parse::<Reference>()
            .map_err(|error| error.to_string())?;
        if request.policy == Policy::Always {
            return Ok(None);
        }
        // If the runtime does not answer, the pull says so.
        Ok(self.describe_image(&name.to_string()).await.ok().flatten())
    }

    pub(super) async fn pull_image(&self, request: &Request) -> Result<Arc<Image>, String> {
        let name = request
            .name
            .parse::<Reference>()
            .map_err(|error| error.to_string())?
            .to_string();
        let logins = self.images.logins(&name, &request.secrets).await;
        let mut failures = Vec::new();
        for login in logins.map_err(|error| error.to_string())? {
            let request = cri::PullImageRequest {
                image: Some(spec(&name)),
                auth: login.map(|login| cri::AuthConfig {
                    auth: if login.identity_token.is_empty() {
                        login.pair
                    } else {
                        String::new()
                    },
                    identity_token: login.identity_token,
                    ..Default::default()
                }),
                sandbox_config: None,
            };
            match ImageServiceClient::new(self.channel.clone())
                .pull_image(request)
                .await
            {
                Ok(pulled) => {
                    let image = self.describe_image(&pulled.into_inner().image_ref).await?;
                    return image.ok_or_else(|| "the image was removed at once".to_owned());
                }
                Err(status) => failures.push(self.failure("pull it", &status).to_string()),
            }
        }
        failures.dedup();
        Err(failures.join("; "))
    }

    pub(super) async fn describe_image(&self, name: &str) -> Result<Option<Arc<Image>>, String> {
        let request = cri::ImageStatusRequest {
            image: Some(spec(name)),
            verbose: true,
        };
        let mut client = ImageServiceClient::new(self.channel.clone());
        let response = self
            .call("describe the image", client.image_status(request))
            .await;
        let response = response.map_err(|error| error.to_string())?;
        let Some(image) = response.image else {
            return Ok(None);
        };
        self.last_uses().touch(&image.id, Instant::now());
        // containerd and CRI-O both put the image's configuration here.
        let info: Option<Value> = response
            .info
            .get("info")
            .and_then(|json| serde_json::from_str(json).ok());
        let config = info.and_then(|mut info| {
            serde_json::from_value(info.pointer_mut("/imageSpec/config")?.take()).ok()
        });
        Ok(Some(Arc::new(Image {
            config: config
                .ok_or_else(|| format!("{} does not tell the image's configuration", self.name))?,
            repo_digest: image.repo_digests.into_iter().next(),
            bytes: Some(image.size),
            names: image.repo_tags,
            id: image.id,
            ..Image::default()
        })))
    }
}

pub(super) fn spec(name: &str) -> cri::ImageSpec {
    cri::ImageSpec {
        image: name.to_owned(),
        ..Default::default()
    }
}
