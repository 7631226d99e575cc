//! The runtimes of a node, and which of them holds a pod.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use fairlead_api::runtime_class::{EMBEDDED_HANDLERS, HANDLER_ANNOTATION};
use fairlead_api::volume_backup::mover::is_mover;
use fairlead_images::Images;
use futures::future::{join, join_all};
use k8s_openapi::api::core::v1::Pod;

use super::cri::{CriRuntime, RUNTIME_FILE};
use super::embedded::EmbeddedRuntime;
use super::{Runtime, RuntimeError};
use crate::Config;

/// The embedded runtime, and one for each table of `[runtimes]`.
pub struct Runtimes {
    config: Arc<Config>,
    embedded: Arc<EmbeddedRuntime>,
    /// By handler.
    cri_runtimes: BTreeMap<String, Arc<CriRuntime>>,
}

impl Runtimes {
    /// Connects to none of them yet.
    pub fn new(config: &Arc<Config>, images: &Arc<Images>) -> Result<Self, RuntimeError> {
        let cri_runtimes = config.runtimes.keys().map(|name| {
            let runtime = CriRuntime::new(name, Arc::clone(config), Arc::clone(images))?;
            Ok((name.clone(), Arc::new(runtime)))
        });
        Ok(Self {
            cri_runtimes: cri_runtimes.collect::<Result<_, _>>()?,
            embedded: Arc::new(EmbeddedRuntime::new(Arc::clone(config), Arc::clone(images))),
            config: Arc::clone(config),
        })
    }

    /// The runtime of a pod, and why the pod cannot start if the node lacks its handler. A pod stays with the
    /// runtime that has started it, even if the default changes.
    pub fn of(&self, pod: &Pod) -> (Arc<dyn Runtime>, Option<String>) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let recorded = fs::read_to_string(self.config.pod_data_dir(uid).join(RUNTIME_FILE)).ok();
        let annotations = pod.metadata.annotations.as_ref();
        let asked = annotations.and_then(|all| all.get(HANDLER_ANNOTATION));
        let is_embedded = super::read_sandbox(&self.config.pod_run_dir(uid)).is_ok();
        let name = match &recorded {
            // No other runtime can start a container without an image.
            None if is_embedded || is_mover(pod) => None,
            recorded => recorded.as_ref().or(asked).or(self
                .config
                .settings
                .default_runtime
                .as_ref()),
        };
        if let Some(cri_runtimes) = name.and_then(|name| self.cri_runtimes.get(name)) {
            return (cri_runtimes.clone(), None);
        }
        let missing = name.filter(|name| !EMBEDDED_HANDLERS.contains(&name.as_str())).map(|name| {
            format!("no runtime for {name:?} is configured: add [runtimes.{name}] to the node's agent.toml")
        });
        (self.embedded.clone(), missing)
    }

    /// The runtime that every node has.
    pub fn embedded(&self) -> Arc<dyn Runtime> {
        self.embedded.clone()
    }

    /// Follows the runtimes that report no changes by themselves, and collects their images.
    pub async fn follow(&self) {
        join_all(
            self.cri_runtimes
                .values()
                .map(|runtime| join(runtime.follow(), runtime.watch_disk())),
        )
        .await;
    }
}
