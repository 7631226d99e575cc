//! One term of leadership: everything that runs between gaining the lead and losing it.

use std::sync::Arc;

use fairlead_access::{Authorizer, token::Tokens};
use fairlead_admission::Chain;
use fairlead_objects::{Cache, Change, Informer, Observer, Recorder, Writer};
use fairlead_outbound::Outbound;
use fairlead_registry::Registry;
use fairlead_store::Store;
use tokio::task::JoinSet;
use tracing::error;

use crate::{
    Config, aggregation,
    autoscaler::AutoscalerController,
    bootstrap,
    controller::{Context, Route, start},
    cron_job::CronJobController,
    custom_resource_definition::{CleanupController, NamingController},
    daemon_set::DaemonSetController,
    deployment::DeploymentController,
    disruption::{DisruptionController, StaleTargets},
    endpoints::{EndpointsController, GateController, NodeDnsController},
    event_expiry,
    flow_control::FlowControlController,
    garbage::GarbageCollector,
    job::{JobController, JobPodCleanup},
    load_balancer::LoadBalancerController,
    namespace::NamespaceController,
    network::{
        FloatingIpController, GatewayController, PeeringController, RemovalController,
        RouteController, SubnetController, VpcController,
    },
    node_lifecycle::NodeLifecycle,
    pod_cidr::PodCidrController,
    pod_garbage::PodGarbageCollector,
    policy_status::PolicyStatusController,
    replica_set::ReplicaSetController,
    replication_controller::Replication,
    resource_quota::QuotaController,
    role_aggregation::RoleAggregation,
    root_ca::RootCaController,
    service_cidr::ServiceCidrController,
    signer::Signer,
    stateful_set::StatefulSetController,
    storage::{AttachmentController, Binder, EphemeralController},
    tokens::{self, TokenSecrets},
};

/// Runs until it is dropped; its tasks end with it.
pub(crate) async fn run(
    store: Store,
    registry: Registry,
    informer: Informer,
    outbound: Outbound,
    config: Config,
) {
    let writer = Writer::new(store.clone());
    let context = Context {
        config: Arc::new(config),
        admission: Chain::new(store.clone(), registry.clone(), outbound.clone()),
        informer,
        outbound,
        registry,
        recorder: Recorder::new(writer.clone(), "fairlead-control"),
        writer,
    };
    let mut tasks = JoinSet::new();
    let token_secrets = TokenSecrets(Tokens::new(context.writer.store().clone()));
    let routes: Vec<Route> = vec![
        start(DeploymentController, &context, &mut tasks),
        start(ReplicaSetController, &context, &mut tasks),
        start(Replication, &context, &mut tasks),
        start(StatefulSetController, &context, &mut tasks),
        start(DaemonSetController::default(), &context, &mut tasks),
        start(Binder, &context, &mut tasks),
        start(EphemeralController, &context, &mut tasks),
        start(AttachmentController, &context, &mut tasks),
        start(JobController::default(), &context, &mut tasks),
        start(JobPodCleanup, &context, &mut tasks),
        start(CronJobController, &context, &mut tasks),
        start(DisruptionController, &context, &mut tasks),
        start(StaleTargets, &context, &mut tasks),
        start(EndpointsController, &context, &mut tasks),
        start(GateController, &context, &mut tasks),
        start(AutoscalerController::default(), &context, &mut tasks),
        start(NodeDnsController, &context, &mut tasks),
        start(LoadBalancerController, &context, &mut tasks),
        start(ServiceCidrController, &context, &mut tasks),
        start(NamespaceController::default(), &context, &mut tasks),
        start(NamingController::default(), &context, &mut tasks),
        start(CleanupController, &context, &mut tasks),
        start(RootCaController, &context, &mut tasks),
        start(QuotaController, &context, &mut tasks),
        start(FlowControlController, &context, &mut tasks),
        start(token_secrets, &context, &mut tasks),
        start(Signer(Authorizer::new(store)), &context, &mut tasks),
        start(PolicyStatusController, &context, &mut tasks),
        start(RoleAggregation, &context, &mut tasks),
        start(NodeLifecycle::default(), &context, &mut tasks),
        start(PodCidrController::default(), &context, &mut tasks),
        start(VpcController::default(), &context, &mut tasks),
        start(SubnetController::default(), &context, &mut tasks),
        start(GatewayController, &context, &mut tasks),
        start(RouteController, &context, &mut tasks),
        start(PeeringController, &context, &mut tasks),
        start(FloatingIpController, &context, &mut tasks),
        start(RemovalController, &context, &mut tasks),
        start(GarbageCollector::default(), &context, &mut tasks),
        start(PodGarbageCollector::default(), &context, &mut tasks),
    ];
    let observer: Arc<Observer> = Arc::new(move |change: &Change, cache: &Cache| {
        for route in &routes {
            route(change, cache);
        }
    });
    context.informer.observe(&observer).await;
    tasks.spawn(bootstrap::run(context.clone()));
    tasks.spawn(aggregation::run(context.clone()));
    tasks.spawn(tokens::rotate_keys(context.clone()));
    tasks.spawn(event_expiry::run(context.clone()));

    let ended = tasks.join_next().await;
    error!(?ended, "a controller ended; all start again");
}
