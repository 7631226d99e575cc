//! Getting the images that a container needs, with kubelet's events and back-off.
//!
//! A pull runs in a task, so a slow registry delays neither the pod's other containers nor its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_files::open_beneath;
use fairlead_images::{Image, Keyring, Policy, Progress, PullSecret, Request};
use fairlead_podspec::{Budget, Source};
use fairlead_runtime::Runtime;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Container;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::AbortHandle;

use super::events::Events;
use super::waits::{StartFailure, Waits};
use super::{Context, Desired, mover};
use crate::pod::{BACK_OFF, Wait, WaitReason, next_backoff_s};
use crate::report::{MESSAGE_BYTES_MAX, shorten};
use crate::reserve;

const TENANTS_PULLS_MAX: usize = 2;
/// How often a long pull reports its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Once parsed, credentials can take ten times as much.
const TENANTS_PULL_SECRETS: Budget = Budget::new(
    "the pod's pull secrets",
    64 << 10,
    "name fewer or smaller ones",
);

/// The images that a pod's containers wait for.
#[derive(Default)]
pub(super) struct Pulls {
    /// By container name.
    attempts: BTreeMap<String, Attempt>,
    ended: watch::Sender<()>,
    /// The latest credentials, which all requests share.
    secrets: Arc<[PullSecret]>,
}

/// The back-off belongs to the request: another image or a changed Secret is tried at once.
struct Attempt {
    request: Request,
    /// The container's.
    events: Events,
    pull: Option<Pull>,
    delay_s: u32,
    retry_at: Timestamp,
}

/// Dropping it cancels the pull.
struct Pull {
    outcome: oneshot::Receiver<Result<Arc<Image>, String>>,
    task: AbortHandle,
}

impl Attempt {
    /// Reports a failure, and returns the wait that follows it.
    async fn back_off(&mut self, failure: StartFailure) -> Wait {
        let StartFailure {
            reason,
            mut message,
        } = failure;
        shorten(&mut message, MESSAGE_BYTES_MAX);
        let event = match reason {
            WaitReason::InvalidImageName => "InspectFailed",
            WaitReason::NeverPulled => reason.name(),
            _ => "Failed",
        };
        self.events.warning(event, message.as_str()).await;
        self.events
            .warning("Failed", format!("Error: {}", reason.name()))
            .await;
        if self.pull.take().is_some() {
            let message = format!("Back-off pulling image {:?}", self.request.name);
            self.events.normal("BackOff", message).await;
        }
        let now = Timestamp::now();
        self.delay_s = next_backoff_s(self.delay_s);
        self.retry_at = now + SignedDuration::from_secs(self.delay_s.into());
        Wait {
            reason,
            message,
            failed_at: now,
            retry_at: self.retry_at,
            delay_s: self.delay_s,
        }
    }
}

impl Drop for Pull {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Pulls {
    /// Changes whenever one of the pod's pulls has ended.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.ended.subscribe()
    }

    /// Lays out the container's image volumes, and returns its own image. `None` means that it waits for one.
    pub(super) async fn images_of(
        &mut self,
        cx: &Context,
        waits: &mut Waits,
        desired: &Desired,
        container: &Container,
    ) -> Result<Option<Arc<Image>>, StartFailure> {
        if mover::is_moving(&desired.pod, container) {
            let made = mover::image(cx, container).map_err(|error| StartFailure {
                reason: WaitReason::NotCreated,
                message: format!("cannot make the mover's image: {error}"),
            });
            return made.map(Some);
        }
        for mount in container.volume_mounts.as_deref().unwrap_or_default() {
            let spec = desired.pod.spec.as_ref();
            let volumes = spec.and_then(|spec| spec.volumes.as_deref());
            let volume = volumes
                .unwrap_or_default()
                .iter()
                .find(|one| one.name == mount.name);
            let Some(source) = volume.and_then(|volume| volume.image.as_ref()) else {
                continue;
            };
            let unusable = |why: &dyn Display| StartFailure {
                reason: WaitReason::NotCreated,
                message: format!("image volume {:?}: {why}", mount.name),
            };
            let dir = cx.files_dir().join("volumes").join(&mount.name);
            if !dir.exists() {
                // Without a disk, the files would be hard links, so the pod's leases and locks would act on other pods.
                if desired.is_of_tenant() && !cx.disk().is_mounted() {
                    return Err(unusable(
                        &"a tenant's pod needs a disk for the copy: create the pod again with a limit of ephemeral-storage",
                    ));
                }
                let wanted = (source.reference.as_deref(), source.pull_policy.as_deref());
                // A runtime of the CRI cannot lay an image out, so the node's own store pulls it.
                let store = cx.shared.runtimes.embedded();
                let Some(image) = self
                    .obtain(cx, waits, &store, desired, &container.name, wanted)
                    .await
                else {
                    return Ok(None);
                };
                let laid_out = cx.lay_out(desired, image, dir.clone()).await;
                laid_out.map_err(|error| unusable(&error))?;
            }
            if let Some(path) = mount
                .sub_path
                .as_ref()
                .filter(|path| open_beneath(&dir, path).is_err())
            {
                return Err(unusable(&format!("the image has no subPath {path:?}")));
            }
        }
        let wanted = (
            container.image.as_deref(),
            container.image_pull_policy.as_deref(),
        );
        Ok(self
            .obtain(cx, waits, &cx.runtime, desired, &container.name, wanted)
            .await)
    }

    /// Lets the containers that wait for an image look again. This starts no pull before its back-off ends.
    pub(super) fn retry(&self, waits: &mut Waits) {
        for (container, wait) in waits {
            if self.attempts.contains_key(container) {
                wait.retry_at = Timestamp::now();
            }
        }
    }

    /// Returns the image, or leaves a [`Wait`] for the container.
    async fn obtain(
        &mut self,
        cx: &Context,
        waits: &mut Waits,
        store: &Arc<dyn Runtime>,
        desired: &Desired,
        container: &str,
        (name, policy): (Option<&str>, Option<&str>),
    ) -> Option<Arc<Image>> {
        let (secrets, unusable) = cx.in_turn(desired, || pull_secrets(desired)).ok()??;
        if *self.secrets != *secrets {
            self.secrets = secrets.into();
        }
        let request = Request {
            name: name.unwrap_or_default().to_owned(),
            policy: match policy {
                Some("Always") => Policy::Always,
                Some("Never") => Policy::Never,
                _ => Policy::IfNotPresent,
            },
            secrets: Arc::clone(&self.secrets),
            tenant: desired.is_of_tenant().then(|| cx.namespace.clone()),
        };
        let earlier = self.attempts.remove(container);
        let earlier = earlier.filter(|attempt| attempt.request == request);
        let mut attempt = earlier.unwrap_or(Attempt {
            request,
            events: cx.events.of(container),
            pull: None,
            delay_s: 0,
            retry_at: Timestamp::MIN,
        });
        match self.advance(cx, store, &mut attempt, &unusable).await {
            Ok(Some(image)) => return Some(image),
            Ok(None) => {}
            Err(failure) => {
                waits.insert(container.to_owned(), attempt.back_off(failure).await);
            }
        }
        let now = Timestamp::now();
        // During a retry, the container keeps showing the last failure.
        let wait = waits.entry(container.to_owned()).or_insert(Wait {
            reason: WaitReason::Pulling,
            message: String::new(),
            failed_at: now,
            retry_at: now,
            delay_s: 0,
        });
        wait.retry_at = match attempt.pull {
            // The end of the pull wakes the worker earlier.
            Some(_) => now + BACK_OFF.max,
            None => attempt.retry_at,
        };
        self.attempts.insert(container.to_owned(), attempt);
        None
    }

    /// Takes a pull's outcome, finds the image on the node, or starts a pull. An error is a new failure.
    async fn advance(
        &self,
        cx: &Context,
        store: &Arc<dyn Runtime>,
        attempt: &mut Attempt,
        unusable_secrets: &[String],
    ) -> Result<Option<Arc<Image>>, StartFailure> {
        let mut request = attempt.request.clone();
        let name = request.name.clone();
        if let Some(pull) = &mut attempt.pull {
            let outcome = match pull.outcome.try_recv() {
                Ok(outcome) => Some(outcome),
                Err(TryRecvError::Closed) => Some(Err("the pull was interrupted".to_owned())),
                Err(TryRecvError::Empty) => None,
            };
            if let Some(outcome) = outcome {
                return outcome.map(Some).map_err(|why| StartFailure {
                    reason: WaitReason::PullFailed,
                    message: format!("Failed to pull image {name:?}: {why}"),
                });
            }
            // Only an import overtakes a running pull.
            request.policy = Policy::Always;
        }
        match store.present(&request).await {
            Ok(Some(image)) => {
                let message = format!(
                    "Container image {name:?} already present on machine and can be accessed by the pod"
                );
                attempt.events.normal("Pulled", message).await;
                Ok(Some(image))
            }
            _ if attempt.pull.is_some() || attempt.retry_at > Timestamp::now() => Ok(None),
            Err(error) => Err(StartFailure {
                reason: WaitReason::InvalidImageName,
                message: format!("Failed to apply default image tag {name:?}: {error}"),
            }),
            Ok(None) if request.policy == Policy::Never => Err(StartFailure {
                reason: WaitReason::NeverPulled,
                message: format!(
                    "Container image {name:?} is not present with pull policy of Never"
                ),
            }),
            Ok(None) => {
                attempt.pull = Some(
                    self.start_pull(
                        cx,
                        attempt.events.clone(),
                        Arc::clone(store),
                        request,
                        unusable_secrets,
                    )
                    .await,
                );
                Ok(None)
            }
        }
    }

    async fn start_pull(
        &self,
        cx: &Context,
        events: Events,
        store: Arc<dyn Runtime>,
        request: Request,
        unusable_secrets: &[String],
    ) -> Pull {
        if !unusable_secrets.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                unusable_secrets.join(", ")
            );
            let reason = "FailedToRetrieveImagePullSecret";
            cx.events.warning(reason, message).await;
        }
        let ended = self.ended.clone();
        let (sender, outcome) = oneshot::channel();
        let counts = Arc::clone(&cx.shared.pull_counts);
        let turns = request
            .tenant
            .as_deref()
            .map(|tenant| cx.shared.pull_turns.of(tenant, TENANTS_PULLS_MAX));
        let shared = Arc::clone(&cx.shared);
        let task = tokio::spawn(async move {
            let _turn = match turns {
                Some(turns) => take_turn(turns, &request.name, &events).await,
                None => None,
            };
            let running = counts.begin();
            let space = request
                .tenant
                .is_some()
                .then(|| shared.images.require_space_for_tenant());
            let pulled = match space {
                Some(Err(lack)) => Err(lack.to_string()),
                Some(Ok(())) => tokio::select! {
                    biased;
                    lack = reserve::reached(&shared) => Err(lack),
                    pulled = pull(&*store, &request, &events) => pulled,
                },
                None => pull(&*store, &request, &events).await,
            };
            running.end(pulled.is_ok());
            // Nobody receives it if the pod has gone.
            let _ = sender.send(pulled);
            ended.send_replace(());
        });
        let task = task.abort_handle();
        Pull { outcome, task }
    }
}

async fn pull(
    store: &dyn Runtime,
    request: &Request,
    events: &Events,
) -> Result<Arc<Image>, String> {
    let (name, started, progress) = (&request.name, Instant::now(), Progress::default());
    events
        .normal("Pulling", format!("Pulling image {name:?}"))
        .await;
    let mut pulling = store.pull(request, &progress);
    let image = loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut pulling).await {
            Ok(outcome) => break outcome?,
            Err(_) => {
                let (received, total) = progress.bytes();
                let message = format!("Pulling image {name:?}: {received} of {total} bytes");
                events.normal("Pulling", message).await;
            }
        }
    };
    let took = Duration::new(
        started.elapsed().as_secs(),
        started.elapsed().subsec_millis() * 1_000_000,
    );
    let message = format!(
        "Successfully pulled image {name:?} in {took:?} ({took:?} including waiting). Image size: {} bytes.",
        image.bytes.unwrap_or_default()
    );
    events.normal("Pulled", message).await;
    Ok(image)
}

async fn take_turn(
    turns: Arc<Semaphore>,
    name: &str,
    events: &Events,
) -> Option<OwnedSemaphorePermit> {
    if let Ok(turn) = Arc::clone(&turns).try_acquire_owned() {
        return Some(turn);
    }
    let message = format!(
        "Waiting to pull image {name:?}: a tenant may run {TENANTS_PULLS_MAX} pulls at a time on a node"
    );
    events.normal("Pulling", message).await;
    turns.acquire_owned().await.ok()
}

/// The pod's `imagePullSecrets`, and the names of those that are missing or malformed. `None` for a removed pod.
fn pull_secrets(desired: &Desired) -> Option<(Vec<PullSecret>, Vec<String>)> {
    let (pod, objects) = (&desired.pod, desired.objects.get().ok()?);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let named = pod
        .spec
        .iter()
        .flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    let (mut secrets, mut unusable) = (Vec::new(), Vec::new());
    let (mut seen, mut budget) = (BTreeSet::new(), TENANTS_PULL_SECRETS);
    for name in named
        .map(|secret| &secret.name)
        .filter(|name| !name.is_empty() && seen.insert(*name))
    {
        let entry = |key| objects.entry(Source::Secret, namespace, name, key).ok();
        let content = entry(".dockerconfigjson").or_else(|| entry(".dockercfg"));
        if desired.is_of_tenant()
            && let Err(error) = budget.charge(content.map_or(0, <[u8]>::len))
        {
            unusable.push(format!("{name}, because {error}"));
            break;
        }
        match content.and_then(|content| Keyring::parse(content).ok()) {
            Some(keyring) => secrets.push(PullSecret {
                uid: objects.secret_uid(namespace, name),
                keyring,
            }),
            None => unusable.push(name.clone()),
        }
    }
    Some((secrets, unusable))
}
