//! Writes a pod's ResourceClaims before the pod is bound.

use std::sync::Arc;

use fairlead_api::{Revision, RevisionedBytes, device_claims};
use fairlead_objects::{Cache, Object};
use fairlead_store::{Expect, Key, Op};
use fairlead_writer::{Grace, WriteError};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    core::v1::{Pod, PodExtendedResourceClaimStatus},
    resource::v1::{AllocationResult, ResourceClaim},
};
use tokio::task::spawn_blocking;
use tracing::debug;

use super::Scheduler;
use crate::devices::{self, Grant, Selectors};

/// Each allocation rewrites this record, on condition that it is as the decision saw it. So no allocation passes
/// another unseen: not one of a former leader, nor one whose response was lost.
const FENCE: &str = "/scheduler/allocations";
/// How long the controller may take to make a pod's claims before the pod is told that it waits for them.
const TIMEOUT: SignedDuration = SignedDuration::from_secs(10);

/// Whether a new pod only waits for the controller.
pub(super) fn is_early(pod: &Pod) -> bool {
    let created = pod.metadata.creation_timestamp.as_ref();
    device_claims::of_pod(pod).any(|(_, named)| named == device_claims::Named::NotYet)
        && created.is_some_and(|at| Timestamp::now().duration_since(at.0) < TIMEOUT)
}

impl Scheduler {
    /// Waits until the cache has every allocation so far, and returns the condition for the next one.
    pub(super) async fn fence(&self) -> Expect {
        let snapshot = self.context.writer.store().snapshot();
        let revision = snapshot.get(&Key::raw(FENCE)).map(|entry| entry.revision);
        drop(snapshot);
        self.reached(revision).await;
        revision.map_or(Expect::Absent, Expect::Revision)
    }

    /// Selectors can take long, so they run on no thread that decides for other pods.
    pub(super) async fn aside<T: Send + 'static>(
        &self,
        pod: &Arc<Pod>,
        cache: &Cache,
        work: impl FnOnce(&Pod, &Cache, &Selectors) -> T + Send + 'static,
    ) -> T {
        let (pod, cache, selectors) = (Arc::clone(pod), cache.clone(), Arc::clone(&self.selectors));
        let done = spawn_blocking(move || work(&pod, &cache, &selectors)).await;
        done.expect("the attempt ends with a panic of its work")
    }

    /// Allocates and reserves the claims of a pod on its node. `cache` is the one that has chosen the node.
    pub(super) async fn grant(
        &self,
        pod: &Arc<Pod>,
        cache: &Cache,
        node: &str,
        mut fence: Expect,
    ) -> Result<(), String> {
        let node = node.to_owned();
        let work =
            move |pod: &Pod, cache: &Cache, kept: &Selectors| Grant::of(pod, cache, kept, &node);
        let mut grant = self.aside(pod, cache, work).await?;
        let mut status = None;
        if let Some((claim, allocation)) = grant.extended {
            let created = self.context.creator.create(claim).await;
            let claim =
                created.map_err(|why| format!("create claim for extended resources: {why}"))?;
            self.reached(Some(claim.revision)).await;
            status = Some(PodExtendedResourceClaimStatus {
                resource_claim_name: claim.object.object_name().name,
                request_mappings: grant.mappings,
            });
            grant.claims.push((Arc::new(claim.object), allocation));
        }
        for (claim, allocation) in &grant.claims {
            let reserved = self.reserve(claim, allocation, pod, &mut fence).await;
            reserved.map_err(|why| format!("claim {}: {why}", claim.object_name()))?;
        }
        let tell = |stored: &mut Pod| {
            let stored = stored.status.get_or_insert_default();
            stored.extended_resource_claim_status.clone_from(&status);
        };
        let name = pod.object_name();
        let told = self
            .context
            .writer
            .update(&name, Some(pod.uid()), tell)
            .await;
        told.map(drop).map_err(|why| why.to_string())
    }

    async fn reserve(
        &self,
        seen: &ResourceClaim,
        allocation: &AllocationResult,
        pod: &Pod,
        fence: &mut Expect,
    ) -> Result<(), String> {
        let is_new = device_claims::allocation(seen).is_none();
        let mut is_reserved = false;
        let change = |claim: &mut ResourceClaim| {
            is_reserved = false;
            if claim.is_terminating()
                || device_claims::allocation(claim) != device_claims::allocation(seen)
            {
                return;
            }
            if is_new {
                claim.status.get_or_insert_default().allocation = Some(allocation.clone());
                if !device_claims::is_protected(claim) {
                    let finalizers = claim.metadata.finalizers.get_or_insert_default();
                    finalizers.push(device_claims::FINALIZER.to_owned());
                }
            }
            is_reserved = device_claims::reserve(claim, pod);
        };
        let with = Vec::from_iter(is_new.then(|| Op::Put {
            key: Key::raw(FENCE),
            expect: *fence,
            value: RevisionedBytes {
                head: r#"{"revision":"#.into(),
                tail: "}".into(),
            },
            index: Arc::default(),
        }));
        let (writer, name) = (&self.context.writer, seen.object_name());
        let written = writer
            .update_with(&name, Some(seen.uid()), with, change)
            .await;
        let written = written.map_err(|why| why.to_string())?;
        self.reached(written).await;
        if let Some(revision) = written.filter(|_| is_new) {
            *fence = Expect::Revision(revision);
        }
        if is_reserved {
            Ok(())
        } else {
            Err("it has changed meanwhile".to_owned())
        }
    }

    /// Frees the devices of claims that only this pod has reserved, so that its next attempt can choose others.
    pub(super) async fn release(&self, claims: &[Arc<ResourceClaim>], pod: &Pod) {
        for claim in claims {
            let free = |stored: &mut ResourceClaim| {
                let consumers = device_claims::consumers(stored);
                if consumers.iter().all(|consumer| consumer.uid == pod.uid()) {
                    device_claims::deallocate(stored);
                }
            };
            let name = claim.object_name();
            let written = self
                .context
                .writer
                .update(&name, Some(claim.uid()), free)
                .await;
            self.settle(written).await;
        }
    }

    /// Deletes the claims that earlier attempts have made for a pod's extended resources. They may be for another node.
    pub(super) async fn remove_leftovers(&self, pod: &Pod) {
        let leftovers = devices::leftovers(pod, &self.context.cache());
        self.release(&leftovers, pod).await;
        for claim in leftovers {
            let (writer, name) = (&self.context.writer, claim.object_name());
            let resource = ResourceClaim::resource();
            let deleted = writer.delete(resource, &name, Some(claim.uid()), Grace::Immediate);
            self.settle(deleted.await).await;
        }
    }

    /// The next attempt repeats a write that has failed.
    async fn settle(&self, written: Result<Option<Revision>, WriteError>) {
        match written {
            Ok(revision) => self.reached(revision).await,
            Err(cause) => debug!(%cause, "claim not released"),
        }
    }

    async fn reached(&self, revision: Option<Revision>) {
        if let Some(revision) = revision {
            self.context.informer.reached(revision).await;
        }
    }
}
