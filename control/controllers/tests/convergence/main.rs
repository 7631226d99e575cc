//! Controllers and the scheduler on a real store of one member: the cluster converges to what its objects ask for.

mod admission;
mod api_defaults;
mod autoscaling;
mod bootstrap;
mod credentials;
mod deletion;
mod deployments;
mod devices;
mod endpoints;
mod extremes;
mod https;
mod nodes;
mod policy_status;
mod readiness;
mod scheduling;
mod services;
mod spelling;
mod storage;
mod tenants;
mod workloads;

use std::{future::Future, time::Duration};

use fairlead_api::{
    k8s_openapi::api::{
        apps::v1::Deployment,
        coordination::v1::Lease,
        core::v1::{Namespace, Node, Pod},
    },
    kinds,
};
use fairlead_controllers::{Config, QueueMetrics};
use fairlead_objects::{Informer, Object, ObjectName};
use fairlead_registry::Registry;
use fairlead_store::{Key, MemberId, Store};
use fairlead_writer::{Grace, WriteError, Writer};
use serde_json::{Value, json};
use testkit::Deadline;

/// The timeout of every wait, which allows for a busy machine.
const DEADLINE: Duration = Duration::from_secs(30);

struct Cluster {
    writer: Writer,
    registry: Registry,
    running: tokio::task::JoinHandle<()>,
    _directory: tempfile::TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.running.abort();
    }
}

fn controllers(store: &Store, registry: &Registry) -> tokio::task::JoinHandle<()> {
    parts(
        Informer::new(store.clone(), registry.clone()),
        QueueMetrics::default(),
    )
}

/// Runs the informer, the controllers and the scheduler.
fn parts(informer: Informer, queues: QueueMetrics) -> tokio::task::JoinHandle<()> {
    let (store, registry) = (informer.store(), informer.registry());
    let mut config = Config::new(
        "10.244.0.0/16".parse().unwrap(),
        "10.96.0.0/16".parse().unwrap(),
        vec!["198.18.100.1/32".parse().unwrap()],
        "the authority".to_owned(),
    );
    config.aggregator_ca_pem = Some("the members' authority".to_owned());
    config.autoscaler_period = Duration::from_millis(200);
    config.node_grace = Duration::from_secs(3600);
    config.client_authority = Some(fairlead_pki::Authority::generate("test").unwrap().into());
    config.queues = queues;
    let forever = || Box::pin(std::future::pending());
    let outbound =
        fairlead_outbound::Outbound::new(store.clone(), fairlead_outbound::Config::default());
    let controllers = fairlead_controllers::run(
        store.clone(),
        registry.clone(),
        informer.clone(),
        outbound.clone(),
        config,
        forever(),
    );
    let scheduler = fairlead_scheduler::run(
        store.clone(),
        informer.clone(),
        outbound,
        fairlead_scheduler::Config::default(),
        forever(),
    );
    tokio::spawn(async move {
        tokio::join!(informer.run(), controllers, scheduler);
    })
}

impl Cluster {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(fairlead_store::Config {
            data_dir: directory.path().to_owned(),
            member: MemberId(1),
            cluster_id: "test".to_owned(),
            endpoint: "https://198.18.0.11:6445".to_owned(),
            tls: None,
            timing: fairlead_store::Timing::default(),
            limits: fairlead_store::Limits::default(),
        })
        .await
        .unwrap();
        store.initialize().await.unwrap();
        let registry = Registry::new(&fairlead_rules::RULES);
        let cluster = Self {
            running: controllers(&store, &registry),
            registry,
            writer: Writer::new(store, &fairlead_rules::RULES),
            _directory: directory,
        };
        cluster
            .exists::<Namespace>(&ObjectName::cluster("default"))
            .await;
        cluster
    }

    async fn create<K: Object>(&self, value: Value) -> K {
        self.writer
            .create(serde_json::from_value::<K>(value).unwrap())
            .await
            .unwrap()
            .object
    }

    async fn patch<K: Object>(&self, name: &ObjectName, patch: Value) {
        let change = |object: &mut K| {
            let mut value = json!(object);
            json_patch::merge(&mut value, &patch);
            *object = serde_json::from_value(value).unwrap();
        };
        self.writer.update(name, None, change).await.unwrap();
    }

    fn list<K: Object>(&self) -> Vec<K> {
        let resource = K::resource();
        let prefix = Key::prefix(&resource.group, &resource.plural, None);
        let snapshot = self.writer.store().snapshot();
        snapshot
            .range(&prefix, None)
            .map(|entry| serde_json::from_slice(&entry.value).unwrap())
            .collect()
    }

    /// Waits until `check` finds what it looks for.
    async fn until<T>(&self, what: &str, check: impl Fn() -> Option<T>) -> T {
        let mut watch = self
            .writer
            .store()
            .watch("/registry/", self.writer.store().snapshot().revision())
            .unwrap();
        let found = async {
            loop {
                if let Some(found) = check() {
                    return found;
                }
                watch.next().await.unwrap();
            }
        };
        within(what, found).await
    }

    async fn exists<K: Object>(&self, name: &ObjectName) -> K {
        self.until(&format!("{name} exists"), || {
            self.writer.get::<K>(name).unwrap()
        })
        .await
    }

    /// A node as its agent registers it, with capacity for `pods` pods.
    async fn node(&self, name: &str, pods: &str) {
        self.exists::<Namespace>(&ObjectName::cluster("kube-node-lease"))
            .await;
        self.create::<Lease>(json!({
            "metadata": {"name": name, "namespace": "kube-node-lease"},
            "spec": {"renewTime": "2026-01-01T00:00:00.000000Z"},
        }))
        .await;
        self.create::<Node>(json!({
            "metadata": {"name": name},
            "status": {
                "allocatable": {"cpu": "4", "memory": "8Gi", "pods": pods},
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        }))
        .await;
    }

    /// Reports every bound pod ready, and every pod that is to go gone, as agents do.
    async fn agents(&self) {
        for pod in self.list::<Pod>() {
            let name = pod.object_name();
            if pod.spec.as_ref().unwrap().node_name.is_none() {
                continue;
            }
            if pod.is_terminating() {
                self.writer
                    .delete(&kinds::POD, &name, Some(pod.uid()), Grace::Immediate)
                    .await
                    .unwrap();
                continue;
            }
            let octet = pod.uid().bytes().fold(7_u8, u8::wrapping_add);
            let ready = |pod: &mut Pod| {
                let status = pod.status.get_or_insert_default();
                if status.phase.as_deref() == Some("Running") {
                    return;
                }
                let conditions = status.conditions.take().unwrap_or_default();
                *status = serde_json::from_value(json!({
                    "phase": "Running", "podIP": format!("10.244.0.{octet}"),
                    "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
                }))
                .unwrap();
                status.conditions.get_or_insert_default().extend(conditions);
            };
            match self
                .writer
                .update::<Pod>(&name, Some(pod.uid()), ready)
                .await
            {
                Ok(_) | Err(WriteError::Missing(_)) => {}
                Err(cause) => panic!("{cause:?}"),
            }
        }
    }

    /// Plays the agents until `check` finds what it looks for.
    async fn until_with_agents<T>(&self, what: &str, check: impl Fn() -> Option<T>) -> T {
        let mut watch = self
            .writer
            .store()
            .watch("/registry/", self.writer.store().snapshot().revision())
            .unwrap();
        let found = async {
            loop {
                // Boxed, or the futures of the tests nest deeper than the compiler allows.
                Box::pin(self.agents()).await;
                if let Some(found) = check() {
                    return found;
                }
                watch.next().await.unwrap();
            }
        };
        within(what, found).await
    }
}

async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    Deadline::after(DEADLINE)
        .within(what, future)
        .await
        .unwrap()
}

fn deployment(replicas: i32, image: &str) -> Value {
    json!({
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": image, "ports": [{"containerPort": 8080}]}]},
            },
        },
    })
}

fn web() -> ObjectName {
    ObjectName::new("default", "web")
}

fn is_rolled_out(cluster: &Cluster, replicas: i32) -> Option<Deployment> {
    let deployment = cluster.writer.get::<Deployment>(&web()).unwrap()?;
    let status = deployment.status.clone().unwrap_or_default();
    let is_done = status.observed_generation == deployment.metadata.generation
        && status.updated_replicas == Some(replicas)
        && status.replicas == Some(replicas)
        && status.available_replicas == Some(replicas);
    is_done.then_some(deployment)
}
