use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::{
    Revision,
    address_pool::AddressPool,
    bgp::{BGPAdvertisement, BGPPeer},
    catalog::Catalog,
    cluster_network_policy::ClusterNetworkPolicy,
    device_claims,
    gateway::{
        BackendTLSPolicy, GRPCRoute, Gateway, GatewayClass, HTTPRoute, ListenerSet, ReferenceGrant,
        TCPRoute, TLSRoute, UDPRoute,
    },
    log_pipeline::{ClusterLogPipeline, LogPipeline},
    mute::Mute,
    network::{FloatingIp, NatGateway, Subnet, Vpc, VpcPeering, VpcRoute},
    node_policy::NodePolicy,
    prefix_list::PrefixList,
    proxy_settings::ProxySettings,
    resource::Resource,
    storage::{
        self,
        copies::PoolVolume,
        pool::StoragePool,
        snapshot::{VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent},
    },
    upgrade::Upgrade,
    volume_backup::{VolumeBackup, VolumeBackupRun},
};
use fairlead_store::Key;
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use k8s_openapi::{
    api::{
        apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::{CronJob, Job},
        coordination::v1::Lease,
        core::v1::{
            Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController,
            ResourceQuota, Service, ServiceAccount,
        },
        discovery::v1::EndpointSlice,
        networking::v1::{Ingress, IngressClass, NetworkPolicy, ServiceCIDR},
        policy::v1::PodDisruptionBudget,
        rbac::v1::ClusterRole,
        resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice},
        storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use crate::{Object, ObjectName, Others, Serialized, StoredSpec, abridged};

/// The change of one object.
#[derive(Clone, Debug)]
pub struct Delta<K> {
    /// Before; `None` if it was created (or is seen for the first time).
    pub previous: Option<Arc<K>>,
    /// After; `None` if it was deleted.
    pub current: Option<Arc<K>>,
}

impl<K> Delta<K> {
    /// Both sides that exist, the older first.
    pub fn sides(&self) -> impl Iterator<Item = &Arc<K>> {
        self.previous.iter().chain(self.current.iter())
    }

    fn creation(object: &Arc<K>) -> Self {
        Self {
            previous: None,
            current: Some(Arc::clone(object)),
        }
    }

    fn map<T>(&self, of: impl Fn(&K) -> T) -> Delta<T> {
        Delta {
            previous: self.previous.as_deref().map(|object| Arc::new(of(object))),
            current: self.current.as_deref().map(|object| Arc::new(of(object))),
        }
    }
}

/// Maps a value, such as a node's name, to the objects that have it. Each object has at most one value.
#[derive(Clone, Debug, Default)]
struct Index(OrdMap<String, OrdSet<ObjectName>>);

impl Index {
    fn names<'a>(&'a self, said: &str) -> impl Iterator<Item = &'a ObjectName> {
        self.0.get(said).into_iter().flat_map(|names| names.iter())
    }

    /// Moves an object from its previous value to its current one.
    fn change(&mut self, name: &ObjectName, before: Option<&str>, after: Option<&str>) {
        if before == after {
            return;
        }
        if let Some(before) = before
            && let Some(names) = self.0.get_mut(before)
        {
            names.remove(name);
            if names.is_empty() {
                self.0.remove(before);
            }
        }
        if let Some(after) = after {
            let names = self.0.entry(after.to_owned()).or_default();
            names.insert(name.clone());
        }
    }
}

/// A table's object. `Arc` compares by pointer only if its content is `Eq`, and Kubernetes' types are not. Each change
/// would then compare all fields of the objects beside it in the tree.
#[derive(Clone, Debug)]
struct Entry<K>(Arc<K>);

impl<K: PartialEq> PartialEq for Entry<K> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

/// One resource's objects, sorted by name and indexed by their controller.
#[derive(Clone, Debug)]
pub struct Table<K> {
    objects: OrdMap<ObjectName, Entry<K>>,
    by_controller: Index,
    /// The namespaced objects without a controller.
    orphans: OrdSet<ObjectName>,
}

impl<K> Default for Table<K> {
    fn default() -> Self {
        Self {
            objects: OrdMap::new(),
            by_controller: Index::default(),
            orphans: OrdSet::new(),
        }
    }
}

impl<K: Object> Table<K> {
    /// The object of that name.
    pub fn get(&self, name: &ObjectName) -> Option<&Arc<K>> {
        self.objects.get(name).map(|entry| &entry.0)
    }

    /// All objects.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<K>> {
        self.objects.values().map(|entry| &entry.0)
    }

    /// The objects of a namespace.
    pub fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<K>> {
        self.objects
            .range(ObjectName::new(namespace, "")..)
            .take_while(move |(name, _)| name.namespace == namespace)
            .map(|(_, entry)| &entry.0)
    }

    /// The objects whose controlling owner has this namespace and uid. A user of any namespace can write the uid.
    pub fn controlled_by<'a>(
        &'a self,
        namespace: &str,
        uid: &str,
    ) -> impl Iterator<Item = &'a Arc<K>> {
        self.by_controller
            .names(uid)
            .filter(move |name| name.namespace == namespace)
            .filter_map(|name| self.get(name))
    }

    /// The objects of a namespace that have no controlling owner.
    pub fn orphans_in<'a>(
        &'a self,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<K>> + use<'a, K> {
        let (first, namespace) = (ObjectName::new(namespace, ""), namespace.to_owned());
        self.orphans
            .range(first..)
            .take_while(move |name| name.namespace == namespace)
            .filter_map(|name| self.get(name))
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.objects.len()
    }

    /// Whether nothing changed since `before`, in constant time. It may return false for equal tables that were
    /// built separately.
    pub fn is_same(&self, before: &Self) -> bool {
        self.objects.ptr_eq(&before.objects)
    }

    /// The objects that were added, removed or changed since `before`: the name, the old object and the new one. The
    /// time depends only on their number.
    pub fn since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a ObjectName, Option<&'a Arc<K>>, Option<&'a Arc<K>>)>
    where
        K: PartialEq,
    {
        before
            .objects
            .diff(&self.objects)
            .map(|difference| match difference {
                DiffItem::Add(name, now) => (name, None, Some(&now.0)),
                DiffItem::Update { old, new } => (new.0, Some(&old.1.0), Some(&new.1.0)),
                DiffItem::Remove(name, then) => (name, Some(&then.0), None),
            })
    }

    /// Inserts or removes an object, and returns the previous one.
    pub fn set(&mut self, name: ObjectName, object: Option<Arc<K>>) -> Option<Arc<K>> {
        let previous = match &object {
            Some(object) => self.objects.insert(name.clone(), Entry(object.clone())),
            None => self.objects.remove(&name),
        };
        let previous = previous.map(|entry| entry.0);
        let owner = |object: &Option<Arc<K>>| {
            let uid = controller_uid(object.as_ref()?.metadata())?;
            Some(uid.to_owned())
        };
        let (before, after) = (owner(&previous), owner(&object));
        self.by_controller
            .change(&name, before.as_deref(), after.as_deref());
        match (
            previous.is_some() && before.is_none(),
            object.is_some() && after.is_none(),
        ) {
            (false, true) if name.namespace().is_some() => drop(self.orphans.insert(name)),
            (true, false) => drop(self.orphans.remove(&name)),
            (true | false, _) => {}
        }
        previous
    }
}

/// The uid of the owner that controls an object.
pub(crate) fn controller_uid(metadata: &ObjectMeta) -> Option<&str> {
    let owners = metadata.owner_references.as_deref().unwrap_or_default();
    owners
        .iter()
        .find(|owner| owner.controller == Some(true))
        .map(|owner| owner.uid.as_str())
}

macro_rules! cache {
    ($($(#[$doc:meta])* $table:ident: $kind:ident),+ $(,)?) => {
        /// Every object, decoded, as of one revision. Cloning takes constant time, so a plan can hold a clone
        /// without blocking anything.
        #[derive(Clone, Default)]
        pub struct Cache {
            $($(#[$doc])* pub $table: Table<$kind>,)+
            /// The objects of all other kinds.
            pub others: Others,
            pods_by_node: Index,
            stored_specs: OrdMap<ObjectName, StoredSpec>,
            /// Routes whose next hops are pods, by the namespace of those pods.
            routes_by_pods: Index,
            revision: Revision,
        }

        /// What changed, by kind.
        #[derive(Clone, Debug)]
        pub enum Changed {
            $(#[allow(missing_docs)] $kind(Delta<$kind>),)+
            /// A resource that is not decoded.
            Other(Delta<Serialized>),
        }

        impl Cache {
            /// Applies the current state of the object at `key`. Returns `Ok(None)` if the key holds no API object.
            pub(crate) fn apply(
                &mut self,
                catalog: &Catalog,
                key: &Key,
                value: Option<&Bytes>,
                revision: Revision,
            ) -> Result<Option<Change>, serde_json::Error> {
                self.revision = self.revision.max(revision);
                let Some((resource, name)) = parse(catalog, key) else { return Ok(None) };
                $(if is_stored_as::<$kind>(&resource) {
                    let current = value.map(abridged::decode::<$kind>).transpose()?;
                    let previous = self.$table.set(name.clone(), current.clone());
                    let changed = Changed::$kind(Delta { previous, current });
                    match &changed {
                        Changed::Pod(delta) => {
                            self.index_pod(&name, delta);
                            match value {
                                Some(json) => self.stored_specs.insert(name.clone(), StoredSpec(json.clone())),
                                None => self.stored_specs.remove(&name),
                            };
                        }
                        Changed::VpcRoute(delta) => self.index_route(&name, delta),
                        _ => {}
                    }
                    return Ok(Some(Change { resource, name, changed }));
                })+
                let current = value.map(|json| Arc::new(Serialized(json.clone())));
                let previous = self.others.set(key, current.clone());
                Ok(Some(Change { resource, name, changed: Changed::Other(Delta { previous, current }) }))
            }

            /// Every object, as a change that creates it.
            pub(crate) fn creations(&self, catalog: &Catalog) -> Vec<Change> {
                let mut changes = Vec::new();
                $(changes.extend(self.$table.objects.iter().map(|(name, Entry(object))| Change {
                    resource: served_as::<$kind>(catalog).clone(),
                    name: name.clone(),
                    changed: Changed::$kind(Delta::creation(object)),
                }));)+
                changes.extend(self.others.iter().filter_map(|(key, object)| {
                    let (resource, name) = parse(catalog, key)?;
                    Some(Change { resource, name, changed: Changed::Other(Delta::creation(object)) })
                }));
                changes
            }

            /// The keys of all objects held.
            pub(crate) fn keys(&self) -> Vec<Key> {
                let mut keys: Vec<Key> = self.others.iter().map(|(key, _)| key.clone()).collect();
                $(keys.extend(self.$table.objects.keys().map(|name| name.key(<$kind as Object>::resource())));)+
                keys
            }
        }

        impl Change {
            /// The metadata before and after.
            pub fn metadata(&self) -> Delta<ObjectMeta> {
                match &self.changed {
                    $(Changed::$kind(delta) => delta.map(|object| object.metadata.clone()),)+
                    Changed::Other(delta) => delta.map(Serialized::metadata),
                }
            }
        }
    };
}

// Only kinds that controllers read often need a line here. The cache keeps the stored bytes of all others.
cache! {
    /// Namespaces.
    namespaces: Namespace,
    /// Nodes.
    nodes: Node,
    /// Pods, without what only their nodes read: the containers' `command`, `args`, `env`, `envFrom`,
    /// `volumeMounts`, `imagePullPolicy` and `terminationMessage…`, and the volumes of the types `configMap`, `secret`,
    /// `downwardAPI` and `projected`. [`Cache::stored_spec`] has those.
    pods: Pod,
    /// Services.
    services: Service,
    /// ServiceCIDRs.
    service_cidrs: ServiceCIDR,
    /// EndpointSlices.
    endpoint_slices: EndpointSlice,
    /// ServiceAccounts.
    service_accounts: ServiceAccount,
    /// ResourceQuotas.
    resource_quotas: ResourceQuota,
    /// Leases.
    leases: Lease,
    /// Deployments.
    deployments: Deployment,
    /// ReplicaSets.
    replica_sets: ReplicaSet,
    /// ReplicationControllers.
    replication_controllers: ReplicationController,
    /// StatefulSets.
    stateful_sets: StatefulSet,
    /// DaemonSets.
    daemon_sets: DaemonSet,
    /// ControllerRevisions.
    controller_revisions: ControllerRevision,
    /// Jobs.
    jobs: Job,
    /// CronJobs.
    cron_jobs: CronJob,
    /// HorizontalPodAutoscalers.
    autoscalers: HorizontalPodAutoscaler,
    /// PodDisruptionBudgets.
    pod_disruption_budgets: PodDisruptionBudget,
    /// PersistentVolumeClaims.
    persistent_volume_claims: PersistentVolumeClaim,
    /// PersistentVolumes.
    persistent_volumes: PersistentVolume,
    /// StorageClasses.
    storage_classes: StorageClass,
    /// VolumeAttachments.
    volume_attachments: VolumeAttachment,
    /// CSIDrivers.
    csi_drivers: CSIDriver,
    /// CSINodes.
    csi_nodes: CSINode,
    /// CSIStorageCapacities.
    csi_storage_capacities: CSIStorageCapacity,
    /// DeviceClasses.
    device_classes: DeviceClass,
    /// ResourceClaims.
    resource_claims: ResourceClaim,
    /// ResourceClaimTemplates.
    resource_claim_templates: ResourceClaimTemplate,
    /// ResourceSlices.
    resource_slices: ResourceSlice,
    /// VolumeBackups.
    volume_backups: VolumeBackup,
    /// VolumeBackupRuns.
    volume_backup_runs: VolumeBackupRun,
    /// The nodes' thin pools.
    storage_pools: StoragePool,
    /// The volumes and snapshots in them.
    pool_volumes: PoolVolume,
    /// VolumeSnapshots.
    volume_snapshots: VolumeSnapshot,
    /// VolumeSnapshotContents.
    volume_snapshot_contents: VolumeSnapshotContent,
    /// VolumeSnapshotClasses.
    volume_snapshot_classes: VolumeSnapshotClass,
    /// VPCs.
    vpcs: Vpc,
    /// Their subnets.
    subnets: Subnet,
    /// Their routes.
    vpc_routes: VpcRoute,
    /// Their peerings.
    vpc_peerings: VpcPeering,
    /// Their ways out.
    nat_gateways: NatGateway,
    /// External addresses that map to pods.
    floating_ips: FloatingIp,
    /// Addresses for load balancer Services.
    address_pools: AddressPool,
    /// BGPPeers.
    bgp_peers: BGPPeer,
    /// BGPAdvertisements.
    bgp_advertisements: BGPAdvertisement,
    /// Ingresses.
    ingresses: Ingress,
    /// IngressClasses.
    ingress_classes: IngressClass,
    /// The settings of the HTTP proxies: one object, or none.
    proxy_settings: ProxySettings,
    /// GatewayClasses.
    gateway_classes: GatewayClass,
    /// Gateways.
    gateways: Gateway,
    /// ListenerSets.
    listener_sets: ListenerSet,
    /// HTTPRoutes.
    http_routes: HTTPRoute,
    /// GRPCRoutes.
    grpc_routes: GRPCRoute,
    /// TLSRoutes.
    tls_routes: TLSRoute,
    /// TCPRoutes.
    tcp_routes: TCPRoute,
    /// UDPRoutes.
    udp_routes: UDPRoute,
    /// ReferenceGrants.
    reference_grants: ReferenceGrant,
    /// BackendTLSPolicies.
    backend_tls_policies: BackendTLSPolicy,
    /// NetworkPolicies.
    network_policies: NetworkPolicy,
    /// ClusterNetworkPolicies.
    cluster_network_policies: ClusterNetworkPolicy,
    /// NodePolicies.
    node_policies: NodePolicy,
    /// PrefixLists.
    prefix_lists: PrefixList,
    /// LogPipelines.
    log_pipelines: LogPipeline,
    /// ClusterLogPipelines.
    cluster_log_pipelines: ClusterLogPipeline,
    /// Mutes.
    mutes: Mute,
    /// Upgrades.
    upgrades: Upgrade,
    /// ClusterRoles.
    cluster_roles: ClusterRole,
}

/// One object that changed.
#[derive(Clone)]
pub struct Change {
    /// What it is.
    pub resource: Resource,
    /// Which one.
    pub name: ObjectName,
    /// How.
    pub changed: Changed,
}

impl Cache {
    /// The cache contains all writes up to this revision.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The pods bound to a node.
    pub fn pods_on<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Arc<Pod>> {
        self.pods_by_node
            .names(node)
            .filter_map(|name| self.pods.get(name))
    }

    /// The whole spec of a pod. `None` if the pod did not come from the store, and so lacks nothing.
    pub fn stored_spec(&self, pod: &ObjectName) -> Option<&StoredSpec> {
        self.stored_specs.get(pod)
    }

    /// The pods that use a claim.
    pub fn pods_using<'a>(
        &'a self,
        claim: &ObjectName,
    ) -> impl Iterator<Item = &'a Arc<Pod>> + use<'a> {
        let ObjectName { namespace, name } = claim.clone();
        let pods = self.pods.objects.range(ObjectName::new(&namespace, "")..);
        let pods = pods
            .take_while(move |(own, _)| own.namespace == namespace)
            .map(|(_, pod)| &pod.0);
        pods.filter(move |pod| storage::claim_names(pod).any(|own| own == name))
    }

    /// The pods that name a ResourceClaim.
    pub fn pods_claiming<'a>(
        &'a self,
        claim: &'a ObjectName,
    ) -> impl Iterator<Item = &'a Arc<Pod>> {
        let pods = self.pods.in_namespace(&claim.namespace);
        pods.filter(|pod| device_claims::claim_names(pod).any(|own| own == claim.name))
    }

    /// The volume that is bound to a claim.
    pub fn volume_of(&self, claim: &PersistentVolumeClaim) -> Option<&Arc<PersistentVolume>> {
        let name = ObjectName::cluster(storage::volume_name(claim)?);
        self.persistent_volumes
            .get(&name)
            .filter(|volume| storage::are_bound(claim, volume))
    }

    /// The routes whose next hops are pods of this namespace.
    pub fn routes_by_pods<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a ObjectName> {
        self.routes_by_pods.names(namespace)
    }

    /// For a plan's table tests: a cache that holds these pods and nodes.
    pub fn with(
        nodes: impl IntoIterator<Item = Node>,
        pods: impl IntoIterator<Item = Pod>,
    ) -> Self {
        let mut cache = Self::default();
        for node in nodes {
            cache.nodes.set(node.object_name(), Some(Arc::new(node)));
        }
        for pod in pods {
            let (name, current) = (pod.object_name(), Some(Arc::new(pod)));
            let previous = cache.pods.set(name.clone(), current.clone());
            cache.index_pod(&name, &Delta { previous, current });
        }
        cache
    }

    pub(crate) fn observed(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    fn index_pod(&mut self, name: &ObjectName, delta: &Delta<Pod>) {
        let node = |pod: &Option<Arc<Pod>>| pod.as_ref()?.spec.as_ref()?.node_name.clone();
        let (before, after) = (node(&delta.previous), node(&delta.current));
        self.pods_by_node
            .change(name, before.as_deref(), after.as_deref());
    }

    fn index_route(&mut self, name: &ObjectName, delta: &Delta<VpcRoute>) {
        let namespace = |route: &Option<Arc<VpcRoute>>| {
            let pods = route.as_ref()?.spec.via.pods.as_ref()?;
            Some(pods.namespace.clone())
        };
        let (before, after) = (namespace(&delta.previous), namespace(&delta.current));
        self.routes_by_pods
            .change(name, before.as_deref(), after.as_deref());
    }
}

/// The version does not count: a stored definition that replaces a preinstalled kind chooses its own.
fn is_stored_as<K: Object>(resource: &Resource) -> bool {
    resource.kind == K::KIND && resource.group == K::GROUP
}

fn served_as<K: Object>(catalog: &Catalog) -> &Resource {
    let served = catalog.by_plural(K::GROUP, K::URL_PATH_SEGMENT);
    served.unwrap_or_else(|| K::resource())
}

/// Which object a key of the store holds; `None` for allocations and other internal records.
fn parse(catalog: &Catalog, key: &Key) -> Option<(Resource, ObjectName)> {
    let mut segments = key.as_str().strip_prefix("/registry/")?.split('/');
    let (group, plural) = (segments.next()?, segments.next()?);
    let group = if group == "core" { "" } else { group };
    let resource = catalog.by_plural(group, plural)?.clone();
    let name = match (segments.next()?, segments.next()) {
        (namespace, Some(name)) => ObjectName::new(namespace, name),
        (name, None) => ObjectName::cluster(name),
    };
    Some((resource, name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn owner_controls_only_objects_of_its_namespace() {
        let pods = ["shop", "bank"].map(|namespace| {
            let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true});
            let metadata = json!({"namespace": namespace, "name": "a", "ownerReferences": [owner]});
            serde_json::from_value::<Pod>(json!({"metadata": metadata})).unwrap()
        });
        let cache = Cache::with([], pods);
        let own = cache.pods.controlled_by("shop", "u");
        assert_eq!(
            Vec::from_iter(own.map(|pod| pod.namespace_name())),
            ["shop"]
        );
    }
}
