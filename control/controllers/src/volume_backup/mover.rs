//! Writes a run's pods, and reads how they fare.

use fairlead_api::{
    codec,
    quantity::Quantity,
    storage,
    volume_backup::{
        DEFAULT_MEMORY_LIMIT, VolumeBackup, VolumeBackupRun, is_owned_by_run,
        mover::{
            ANNOTATIONS_DIR, CONTAINER, DATA_DEVICE, DATA_DIR, DESTINATION_DIR, Hooks, IMAGE,
            LABEL, Outcome, SCRATCH_DIR, SECRET_DIR, TASK_VARIABLE, Task, UNREADY_POD,
            UNREADY_POD_FILE, Work, is_mover,
        },
    },
};
use fairlead_objects::{Cache, Object, ObjectName, StoredSpec, pod_state};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerState, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use super::{
    nodes,
    parts::{self, Parts},
    plan::{Plan, Write},
    readiness,
};
use crate::{storage::is_dead, tenant::is_tenant, workload::identity};

/// Why a run has failed whose pod is gone, or is going.
pub(super) const DELETED: &str = "its pod was deleted or evicted before the work was done";
/// The mover of [`Work::Hold`] listens here once the application is quiesced.
const HOLD_PORT: u16 = 8099;
/// Enough for restic to remove its lock, and for the command that follows the work.
const GRACE_SECONDS: i64 = 60;

/// What differs among movers.
pub(super) struct Mover<'a> {
    /// The prefix of its name.
    pub(super) part: &'static str,
    pub(super) work: Work,
    pub(super) hooks: Option<Hooks>,
    /// The claim that it reads or fills.
    pub(super) data: Option<&'a PersistentVolumeClaim>,
    pub(super) placement: Placement<'a>,
}

/// A mover that has no choice of nodes gets [`tolerations`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement<'a> {
    Anywhere,
    /// The scheduler follows the volume.
    AtVolume,
    /// On this node, by the scheduler, which also binds the claims that wait for a pod.
    Scheduled(&'a str),
    /// On the node of the application's pod, even if that has no capacity to spare.
    Beside(&'a str),
}

impl Mover<'_> {
    pub(super) fn new(work: Work) -> Self {
        Self {
            part: parts::MOVER,
            work,
            hooks: None,
            data: None,
            placement: Placement::Anywhere,
        }
    }

    /// Plans its pod.
    pub(super) fn create(
        mut self,
        plan: &mut Plan<'_>,
        run: &VolumeBackupRun,
        settings: &VolumeBackup,
    ) -> Result<(), String> {
        let mut spec = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": GRACE_SECONDS,
            "automountServiceAccountToken": false, "enableServiceLinks": false,
        });
        if self.placement != Placement::Anywhere {
            spec["tolerations"] = tolerations(plan, run);
        }
        let mut container = self.bare_container(run, settings);
        if self.work == Work::Hold {
            container["readinessProbe"] =
                json!({"tcpSocket": {"port": HOLD_PORT}, "periodSeconds": 1});
        } else {
            let store = store(plan, settings, self.data)?;
            if let Placement::Beside(node) = self.placement
                && store.is_some_and(|claim| plan.cache.volume_of(claim).is_none())
            {
                self.placement = Placement::Scheduled(node);
            }
            self.mount(&mut spec, &mut container, settings, store);
        }
        nodes::confine(&mut spec, self.placement, run, settings, plan.cache);
        spec["containers"] = json!([container]);
        let mut metadata = parts::metadata(run, self.part);
        let doubt = readiness::doubt(plan, run, Parts::of(run, plan.cache));
        readiness::mark(&mut metadata, doubt);
        metadata.labels = Some([(LABEL.to_owned(), "true".to_owned())].into());
        let pod = codec::from_value(&json!({"metadata": metadata, "spec": spec}));
        let pod: Box<Pod> = pod.expect("it has the fields of a pod");
        nodes::check(&pod, self.placement, self.data, settings, plan.cache)?;
        plan.writes.push(Write::CreatePod(pod));
        Ok(())
    }

    fn bare_container(&self, run: &VolumeBackupRun, settings: &VolumeBackup) -> Value {
        let task = Task {
            destination: settings.spec.destination.clone().unwrap_or_default(),
            repository: run.repository(),
            is_block: self.data.is_some_and(is_block),
            hooks: self.hooks.clone(),
            work: self.work.clone(),
        };
        // Nodes expand `$(NAME)` and `$$` in a variable.
        let task = json!(task).to_string().replace('$', "$$");
        let mut rights = vec!["DAC_OVERRIDE"];
        if self.is_restore() {
            rights.extend(["CHOWN", "FOWNER", "FSETID", "SETFCAP"]);
        }
        json!({
            "name": CONTAINER, "image": IMAGE, "env": [{"name": TASK_VARIABLE, "value": task}],
            "terminationMessagePolicy": "FallbackToLogsOnError", "resources": resources(settings),
            "securityContext": {
                "runAsUser": 0, "runAsGroup": 0, "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                "seccompProfile": {"type": "RuntimeDefault"}, "capabilities": {"drop": ["ALL"], "add": rights},
            },
        })
    }

    fn mount(
        &self,
        spec: &mut Value,
        container: &mut Value,
        settings: &VolumeBackup,
        store: Option<&PersistentVolumeClaim>,
    ) {
        let of_claim = |name: &str, claim: &PersistentVolumeClaim| {
            let source = json!({"claimName": claim.metadata.name});
            json!({"name": name, "persistentVolumeClaim": source})
        };
        // Without the Secret the mover starts all the same, and names the key that it lacks.
        let secret = json!({"secretName": settings.spec.secret_name, "optional": true, "defaultMode": 0o400});
        let mut volumes = vec![
            json!({"name": "secret", "secret": secret}),
            json!({"name": "scratch", "emptyDir": {}}),
        ];
        let mut mounts = vec![
            json!({"name": "secret", "mountPath": SECRET_DIR, "readOnly": true}),
            json!({"name": "scratch", "mountPath": SCRATCH_DIR}),
        ];
        if matches!(self.work, Work::Backup { .. }) {
            let field = format!("metadata.annotations['{UNREADY_POD}']");
            let item = json!({"path": UNREADY_POD_FILE, "fieldRef": {"fieldPath": field}});
            volumes.push(json!({"name": "annotations", "downwardAPI": {"items": [item]}}));
            mounts.push(
                json!({"name": "annotations", "mountPath": ANNOTATIONS_DIR, "readOnly": true}),
            );
        }
        if let Some(claim) = store {
            volumes.push(of_claim("destination", claim));
            mounts.push(json!({"name": "destination", "mountPath": DESTINATION_DIR}));
        }
        if let Some(claim) = self.data {
            volumes.push(of_claim("data", claim));
            if is_block(claim) {
                container["volumeDevices"] = json!([{"name": "data", "devicePath": DATA_DEVICE}]);
            } else {
                // Only the mount is read-only, because the node may have staged the volume for a writer.
                let is_read_only = !self.is_restore();
                mounts
                    .push(json!({"name": "data", "mountPath": DATA_DIR, "readOnly": is_read_only}));
            }
        }
        spec["volumes"] = volumes.into();
        container["volumeMounts"] = mounts.into();
    }

    fn is_restore(&self) -> bool {
        matches!(self.work, Work::Restore { .. })
    }
}

/// Removes the deleted movers of dead nodes, which would hold their repositories and slots for ever. One that still
/// runs harms nothing: restic locks the repository, and no claim gets the volume of a failed restore.
pub(super) fn abandon_lost(plan: &mut Plan<'_>) {
    let (cache, namespace) = (plan.cache, plan.namespace);
    // Nothing keeps the next mover from mounting such a disk too.
    let is_iscsi = |name: String| {
        let claim = cache
            .persistent_volume_claims
            .get(&ObjectName::new(namespace, name));
        let spec = claim.and_then(|claim| cache.volume_of(claim)?.spec.as_ref());
        spec.is_some_and(|spec| spec.iscsi.is_some())
    };
    for pod in cache.pods.in_namespace(namespace).map(|it| &**it) {
        if is_owned_by_run(&pod.metadata)
            && pod.is_terminating()
            && pod_state::node(pod).is_some_and(|node| is_dead(node, cache))
            && !storage::claim_names(pod).any(is_iscsi)
        {
            plan.writes.push(Write::Abandon(identity(pod)));
        }
    }
}

/// The task of a pod whose run may be gone. Each `$` in it is still doubled.
pub(super) fn task_of(pod: &Pod, cache: &Cache) -> Option<Task> {
    let stored = cache.stored_spec(&pod.object_name());
    let spec = stored.map_or_else(|| pod.spec.clone(), StoredSpec::decode)?;
    let mut variables = spec
        .containers
        .iter()
        .flat_map(|it| it.env.iter().flatten());
    let variable = variables.find(|it| it.name == TASK_VARIABLE)?;
    serde_json::from_str(variable.value.as_deref()?).ok()
}

/// The result of a mover that has ended well; `None` if it has not ended.
///
/// # Errors
/// Why it has failed.
pub(super) fn outcome(pod: &Pod) -> Result<Option<Outcome>, String> {
    let ended = state(pod).and_then(|state| state.terminated.as_ref());
    let text = ended
        .and_then(|it| it.message.as_deref())
        .unwrap_or_default();
    let said = serde_json::from_str::<Outcome>(text).ok();
    let of_node = pod.status.as_ref().and_then(|it| it.message.as_deref());
    let of_node = of_node.filter(|_| pod_state::phase(pod) == "Failed");
    match (ended, said, of_node) {
        (Some(ended), Some(said), _) if ended.exit_code == 0 && said.error.is_empty() => {
            Ok(Some(said))
        }
        (Some(ended), ..) if ended.reason.as_deref() == Some("OOMKilled") => Err(
            "its pod has run out of memory: raise the VolumeBackup's spec.memoryLimit".to_owned(),
        ),
        (.., Some(why)) => Err(format!("its node has ended its pod: {why}")),
        _ if pod.is_terminating() => Err(DELETED.to_owned()),
        (_, Some(said), _) if !said.error.is_empty() => Err(said.error),
        (Some(ended), ..) => {
            let line = text.trim_end().lines().last().unwrap_or("nothing");
            let code = ended.exit_code;
            Err(format!(
                "its pod has ended with the code {code}, and has last written: {line}"
            ))
        }
        _ if pod_state::has_ended(pod) => Err("its pod has ended without a result".to_owned()),
        _ => Ok(None),
    }
}

/// When a mover has ended, by its node's clock.
pub(super) fn end_time(pod: &Pod) -> Option<Timestamp> {
    Some(state(pod)?.terminated.as_ref()?.finished_at.as_ref()?.0)
}

/// Why a pod has not started.
pub(super) fn wait_of(pod: &Pod) -> String {
    let scheduled = pod_state::condition(pod, "PodScheduled").filter(|it| it.status != "True");
    let waiting = state(pod).and_then(|state| state.waiting.as_ref());
    let why = scheduled.and_then(|it| it.message.as_deref());
    let name = pod.object_name().name;
    match why.or_else(|| waiting?.message.as_deref()) {
        Some(why) => format!("waiting for the pod {name}: {why}"),
        None => format!("waiting for the pod {name} to start; if this lasts, see its events"),
    }
}

fn state(pod: &Pod) -> Option<&ContainerState> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    containers
        .iter()
        .find(|it| it.name == CONTAINER)?
        .state
        .as_ref()
}

/// A tenant can name any node in its claim. So its mover tolerates only what admission has allowed a pod of that claim.
fn tolerations(plan: &Plan<'_>, run: &VolumeBackupRun) -> Value {
    let cache = plan.cache;
    let home = cache.namespaces.get(&ObjectName::cluster(plan.namespace));
    if home.is_none_or(|home| !is_tenant(home)) {
        return json!([{"operator": "Exists", "effect": "NoSchedule"}]);
    }
    let claim = ObjectName::new(plan.namespace, &run.spec.claim_name);
    let user = cache.pods_using(&claim).find(|pod| !is_mover(pod));
    json!(user.and_then(|pod| pod.spec.as_ref()?.tolerations.as_ref()))
}

fn is_block(claim: &PersistentVolumeClaim) -> bool {
    let mut specs = claim.spec.iter();
    specs.any(|spec| spec.volume_mode.as_deref() == Some("Block"))
}

/// The claim of a directory destination.
fn store<'a>(
    plan: &Plan<'a>,
    settings: &VolumeBackup,
    data: Option<&PersistentVolumeClaim>,
) -> Result<Option<&'a PersistentVolumeClaim>, String> {
    let destination = settings.spec.destination.as_ref();
    let Some(directory) = destination.and_then(|it| it.directory.as_ref()) else {
        return Ok(None);
    };
    let why = match plan.claim(&directory.claim_name) {
        Err(why) => why,
        Ok(claim) if is_block(claim) => "it is a block device: name a claim with files".to_owned(),
        Ok(claim) if data.is_some_and(|data| data.uid() == claim.uid()) => {
            "a claim cannot hold its own backups".to_owned()
        }
        Ok(claim) => return Ok(Some(claim)),
    };
    Err(format!(
        "the VolumeBackup's spec.destination.directory.claimName: {why}"
    ))
}

/// It requests little, so that it fits beside the application.
fn resources(settings: &VolumeBackup) -> Value {
    let memory = match settings.spec.memory_limit.as_str() {
        "" => DEFAULT_MEMORY_LIMIT,
        given => given,
    };
    let cpu = settings.spec.cpu_limit.as_str();
    let nanos = |text: &str| Quantity::parse(text).map_or(i128::MAX, Quantity::nanos);
    let mut resources = json!({});
    for (name, request, limit) in [("cpu", "10m", cpu), ("memory", "64Mi", memory)] {
        resources["requests"][name] = request.into();
        if !limit.is_empty() {
            resources["limits"][name] = limit.into();
            if nanos(limit) < nanos(request) {
                resources["requests"][name] = limit.into();
            }
        }
    }
    resources
}
