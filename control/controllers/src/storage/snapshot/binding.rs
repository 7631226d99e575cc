//! What to do about one VolumeSnapshot, whatever its driver.

use fairlead_api::{
    names,
    quantity::Quantity,
    storage::{
        self, local, pool,
        snapshot::{
            ContentSource, ContentSpec, GROUP, IS_DEFAULT_CLASS, SnapshotStatus, VolumeSnapshot,
            VolumeSnapshotClass, VolumeSnapshotContent,
        },
    },
};
use fairlead_objects::{Cache, Object, ObjectName, annotate, annotation};
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{CSIPersistentVolumeSource, ObjectReference, PersistentVolumeClaim},
    apimachinery::pkg::{api::resource, apis::meta::v1::Time},
};

use super::{Drivers, content, set_error};
use crate::storage::{leftovers, set_finalizer};

/// Keeps a snapshot until its content is deleted, or is known to stay.
const BOUND_PROTECTION: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";
/// Keeps a snapshot while a claim is restored from it.
const SOURCE_PROTECTION: &str =
    "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
/// Keeps a claim until its snapshot is taken.
const CLAIM_PROTECTION: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";
/// Tells the driver's sidecar that no snapshot needs the content any longer.
const BEING_DELETED: &str = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted";
/// The class's parameters that name the driver's Secret.
const SECRET_PARAMETERS: [&str; 2] = [
    "csi.storage.k8s.io/snapshotter-secret-name",
    "csi.storage.k8s.io/snapshotter-secret-namespace",
];
/// The content's annotations from which the sidecar reads them.
const SECRET_ANNOTATIONS: [&str; 2] = [
    "snapshot.storage.kubernetes.io/deletion-secret-name",
    "snapshot.storage.kubernetes.io/deletion-secret-namespace",
];

/// The objects as they should be.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) snapshot: VolumeSnapshot,
    pub(super) content: Option<VolumeSnapshotContent>,
    pub(super) deletes_content: bool,
}

pub(super) fn plan(seen: &VolumeSnapshot, cache: &Cache, drivers: Drivers, now: Timestamp) -> Plan {
    let mut plan = Plan {
        snapshot: seen.clone(),
        content: None,
        deletes_content: false,
    };
    let content = own_content(seen, cache);
    let driver = match content {
        Some(content) => Some(content.spec.driver.as_str()),
        None => source_claim(seen, cache).and_then(|claim| driver_of(claim, cache)),
    };
    // Once its content is gone, nothing tells a snapshot's driver, and nothing is left to protect.
    let is_finished = seen.is_terminating() && content.is_none();
    if !drivers.include(driver) && !is_finished {
        return plan;
    }
    if seen.is_terminating() {
        release(&mut plan, content, cache);
        return plan;
    }
    set_finalizer(&mut plan.snapshot, SOURCE_PROTECTION, true);
    set_finalizer(&mut plan.snapshot, BOUND_PROTECTION, true);
    let was_bound = seen.status.bound_volume_snapshot_content_name.is_some();
    let outcome = match content {
        Some(content) => {
            follow(&mut plan, content);
            Ok(())
        }
        None if was_bound || seen.spec.source.volume_snapshot_content_name.is_some() => {
            Err(format!(
                "no VolumeSnapshotContent {:?} names this snapshot in its spec.volumeSnapshotRef",
                content_name(seen).name
            ))
        }
        None => new_content(seen, cache).map(|content| {
            let class = &mut plan.snapshot.spec.volume_snapshot_class_name;
            class.clone_from(&content.spec.volume_snapshot_class_name);
            // The finalizers must be stored before there is anything to clean up.
            plan.content = (plan.snapshot == *seen).then_some(content);
        }),
    };
    if let Err(message) = outcome {
        plan.snapshot.status.ready_to_use = Some(false);
        set_error(&mut plan.snapshot.status.error, message, now);
    }
    plan
}

/// The name of the content that a snapshot asks for, or gets.
pub(super) fn content_name(snapshot: &VolumeSnapshot) -> ObjectName {
    let named = snapshot.spec.source.volume_snapshot_content_name.clone();
    ObjectName::cluster(named.unwrap_or_else(|| format!("snapcontent-{}", snapshot.uid())))
}

/// That content, if it names the snapshot too.
fn own_content<'a>(
    snapshot: &VolumeSnapshot,
    cache: &'a Cache,
) -> Option<&'a VolumeSnapshotContent> {
    let found = cache
        .volume_snapshot_contents
        .get(&content_name(snapshot))?;
    let is_own = match content::snapshot_uid(found) {
        Some(uid) => uid == snapshot.uid(),
        None => !snapshot.is_terminating() && !found.is_terminating(),
    };
    (is_own && content::snapshot_name(found) == snapshot.object_name()).then_some(found.as_ref())
}

/// Completes the binding, and shows what the driver has reported.
fn follow(plan: &mut Plan, content: &VolumeSnapshotContent) {
    let mut bound = content.clone();
    bound.spec.volume_snapshot_ref.uid = Some(plan.snapshot.uid().to_owned());
    plan.content = Some(bound);
    let reported = &content.status;
    let seconds = reported.creation_time.map(|nanos| nanos / 1_000_000_000);
    let created = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
    plan.snapshot.status = SnapshotStatus {
        bound_volume_snapshot_content_name: content.metadata.name.clone(),
        creation_time: created.map(Time),
        ready_to_use: Some(reported.ready_to_use == Some(true)),
        restore_size: reported.restore_size.map(quantity),
        error: reported.error.clone(),
    };
}

fn quantity(bytes: i64) -> resource::Quantity {
    resource::Quantity(Quantity::bytes(bytes).to_string())
}

fn release(plan: &mut Plan, content: Option<&VolumeSnapshotContent>, cache: &Cache) {
    // A pool's record stays by itself for as long as a volume is made from it.
    let is_foreign = content.is_some_and(|content| content.spec.driver != pool::DRIVER);
    if is_foreign && is_being_restored(&plan.snapshot, cache) {
        return;
    }
    let is_doomed = content.is_some_and(|content| content.spec.deletion_policy == "Delete");
    plan.deletes_content = is_doomed && content.is_some_and(|content| !content.is_terminating());
    plan.content = content.cloned();
    if let Some(content) = &mut plan.content {
        annotate(content, BEING_DELETED, "yes");
    }
    set_finalizer(&mut plan.snapshot, SOURCE_PROTECTION, false);
    set_finalizer(&mut plan.snapshot, BOUND_PROTECTION, is_doomed);
}

fn is_being_restored(snapshot: &VolumeSnapshot, cache: &Cache) -> bool {
    let claims = &cache.persistent_volume_claims;
    claims.in_namespace(snapshot.namespace_name()).any(|claim| {
        let source = claim.spec.as_ref().and_then(|it| it.data_source.as_ref());
        storage::volume_name(claim).is_none()
            && source.is_some_and(|source| {
                source.api_group.as_deref() == Some(GROUP)
                    && Some(&source.name) == snapshot.metadata.name.as_ref()
            })
    })
}

fn source_claim<'a>(
    snapshot: &VolumeSnapshot,
    cache: &'a Cache,
) -> Option<&'a PersistentVolumeClaim> {
    let name = snapshot.spec.source.persistent_volume_claim_name.as_ref()?;
    let name = ObjectName::new(snapshot.namespace_name(), name);
    cache.persistent_volume_claims.get(&name).map(AsRef::as_ref)
}

fn csi_of<'a>(
    claim: &PersistentVolumeClaim,
    cache: &'a Cache,
) -> Option<&'a CSIPersistentVolumeSource> {
    cache.volume_of(claim)?.spec.as_ref()?.csi.as_ref()
}

fn driver_of<'a>(claim: &PersistentVolumeClaim, cache: &'a Cache) -> Option<&'a str> {
    csi_of(claim, cache).map(|source| source.driver.as_str())
}

fn new_content(snapshot: &VolumeSnapshot, cache: &Cache) -> Result<VolumeSnapshotContent, String> {
    let refuse = |why: &str| format!("spec.source.persistentVolumeClaimName: the claim {why}");
    let claim = source_claim(snapshot, cache).ok_or_else(|| refuse("does not exist"))?;
    if claim.is_terminating() && !is_held(claim) {
        return Err(refuse("is being deleted"));
    }
    let volume = cache.volume_of(claim);
    let volume = volume.ok_or_else(|| refuse("is not bound yet: start a pod that uses it"))?;
    let source = csi_of(claim, cache).filter(|source| source.driver != local::DRIVER);
    let source = source.ok_or_else(|| {
        refuse("has a volume without snapshots: only pools and CSI drivers take them")
    })?;
    let class = class(snapshot, &source.driver, cache)?;
    leftovers::check_contents(cache, &snapshot.object_name().namespace)?;
    let mut content = VolumeSnapshotContent::default();
    content.metadata.name = Some(content_name(snapshot).name);
    let mode = if storage::is_block(volume) {
        "Block"
    } else {
        "Filesystem"
    };
    content.spec = ContentSpec {
        deletion_policy: class.deletion_policy.clone(),
        driver: source.driver.clone(),
        source: ContentSource {
            volume_handle: Some(source.volume_handle.clone()),
            snapshot_handle: None,
        },
        source_volume_mode: Some(mode.to_owned()),
        volume_snapshot_class_name: class.metadata.name.clone(),
        volume_snapshot_ref: ObjectReference {
            api_version: Some(format!("{GROUP}/v1")),
            kind: Some("VolumeSnapshot".to_owned()),
            namespace: snapshot.metadata.namespace.clone(),
            name: snapshot.metadata.name.clone(),
            uid: snapshot.metadata.uid.clone(),
            ..ObjectReference::default()
        },
    };
    set_finalizer(&mut content, content::PROTECTION, true);
    name_secret(&mut content, class)?;
    Ok(content)
}

fn class<'a>(
    snapshot: &VolumeSnapshot,
    driver: &str,
    cache: &'a Cache,
) -> Result<&'a VolumeSnapshotClass, String> {
    let named = snapshot.spec.volume_snapshot_class_name.as_ref();
    let classes = cache.volume_snapshot_classes.iter().map(AsRef::as_ref);
    let is_meant = |class: &&VolumeSnapshotClass| match named {
        Some(_) => class.metadata.name.as_ref() == named,
        None => class.driver == driver && annotation(*class, IS_DEFAULT_CLASS) == Some("true"),
    };
    let found = Vec::from_iter(classes.filter(is_meant));
    let why = match found[..] {
        [class] if class.driver != driver => {
            format!(
                "the class is for {}, and the claim's driver is {driver}",
                class.driver
            )
        }
        [class] if driver == pool::DRIVER && !class.parameters.is_empty() => {
            format!("the class has parameters, and {driver} takes none")
        }
        [class] => return Ok(class),
        [] if named.is_some() => "the VolumeSnapshotClass does not exist".to_owned(),
        _ => format!(
            "name a class, because {driver} has {} default classes",
            found.len()
        ),
    };
    Err(format!("spec.volumeSnapshotClassName: {why}"))
}

fn name_secret(
    content: &mut VolumeSnapshotContent,
    class: &VolumeSnapshotClass,
) -> Result<(), String> {
    let [name, namespace] = SECRET_PARAMETERS.map(|key| class.parameters.get(key));
    if name.is_none() && namespace.is_none() {
        return Ok(());
    }
    let (own, snapshot) = (content.object_name(), content::snapshot_name(content));
    let expand = |template: Option<&String>| {
        let text = template.map_or("", String::as_str);
        text.replace("${volumesnapshotcontent.name}", &own.name)
            .replace("${volumesnapshot.namespace}", &snapshot.namespace)
    };
    // A snapshot's author chooses its name, so that must not choose a namespace.
    let name = expand(name).replace("${volumesnapshot.name}", &snapshot.name);
    let values = [name, expand(namespace)];
    for (index, value) in values.iter().enumerate() {
        if value.is_empty() || names::dns_1123_subdomain(value).is_some() {
            return Err(format!(
                "the class's parameter {} gives {value:?}, which is no name",
                SECRET_PARAMETERS[index]
            ));
        }
        annotate(content, SECRET_ANNOTATIONS[index], value);
    }
    Ok(())
}

/// Whether a claim stays for a snapshot's sake.
pub(super) fn is_held(claim: &PersistentVolumeClaim) -> bool {
    let mut finalizers = claim.metadata.finalizers.iter().flatten();
    finalizers.any(|own| own == CLAIM_PROTECTION)
}

/// The claims of a namespace that must gain or lose their protection: each as it is, and as it should be.
pub(super) fn protect_claims<'a>(
    namespace: &'a str,
    cache: &'a Cache,
    drivers: Drivers,
) -> Vec<(&'a PersistentVolumeClaim, PersistentVolumeClaim)> {
    let pending = cache.volume_snapshots.in_namespace(namespace).filter(|it| {
        let status = &it.status;
        let is_refused =
            status.error.is_some() && status.bound_volume_snapshot_content_name.is_none();
        let is_taken = status.creation_time.is_some() || status.ready_to_use == Some(true);
        !is_refused && !is_taken && !it.is_terminating()
    });
    let sources = pending.map(|it| &it.spec.source.persistent_volume_claim_name);
    let sources = Vec::from_iter(sources);
    let mut changes = Vec::new();
    for seen in cache.persistent_volume_claims.in_namespace(namespace) {
        let is_needed = sources.contains(&&seen.metadata.name);
        if is_needed != is_held(seen) && drivers.include(driver_of(seen, cache)) {
            let mut claim = PersistentVolumeClaim::clone(seen);
            set_finalizer(&mut claim, CLAIM_PROTECTION, is_needed);
            changes.push((seen.as_ref(), claim));
        }
    }
    changes
}
