//! The images of a runtime. It pulls and keeps them itself, with the credentials that the agent finds.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Instant;

use fairlead_images::{Image, Policy, Request};
use fairlead_oci::Reference;
use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use serde_json::Value;

use super::CriRuntime;

/// A pod whose pull was forgotten only has to ask the registry again.
const PROOFS_MAX: usize = 4096;

/// The pulls that have succeeded since the agent started, oldest first. A runtime gives any image in its store to
/// whoever names it.
#[derive(Default)]
pub(super) struct Proofs(VecDeque<Proof>);

#[derive(PartialEq)]
struct Proof {
    image_id: String,
    /// The uids of all Secrets that the pod had. The runtime does not tell whether it needed one.
    secrets: Vec<String>,
}

impl Proofs {
    fn add(&mut self, request: &Request, image: &Image) {
        let uids = request.secrets.iter().map(|secret| secret.uid.clone());
        let Some(secrets) = uids.collect::<Option<Vec<_>>>() else {
            return;
        };
        let image_id = image.id.clone();
        let proof = Proof { image_id, secrets };
        self.0.retain(|known| *known != proof);
        if self.0.len() >= PROOFS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(proof);
    }

    /// An image without a registry's digest was imported, and serves every pod.
    fn allow(&self, request: &Request, image: &Image) -> bool {
        let has = |uid: &String| {
            request
                .secrets
                .iter()
                .any(|own| own.uid.as_ref() == Some(uid))
        };
        let mut of_image = self.0.iter().filter(|proof| proof.image_id == image.id);
        image.repo_digest.is_none() || of_image.any(|proof| proof.secrets.iter().all(has))
    }
}

impl CriRuntime {
    fn proofs(&self) -> MutexGuard<'_, Proofs> {
        self.proofs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn find_image(&self, request: &Request) -> Result<Option<Arc<Image>>, String> {
        let name = request
            .name
            .parse::<Reference>()
            .map_err(|error| error.to_string())?;
        if request.policy == Policy::Always {
            return Ok(None);
        }
        // If the runtime does not answer, the pull says so.
        let image = self.describe_image(&name.to_string()).await.ok().flatten();
        Ok(image.filter(|image| request.tenant.is_none() || self.proofs().allow(request, image)))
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
            let pull = cri::PullImageRequest {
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
                .pull_image(pull)
                .await
            {
                Ok(pulled) => {
                    let image = self.describe_image(&pulled.into_inner().image_ref).await?;
                    let image = image.ok_or_else(|| "the image was removed at once".to_owned())?;
                    self.proofs().add(request, &image);
                    return Ok(image);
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
