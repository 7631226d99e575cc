//! Extracts the descriptions of types and fields from the schemas of k8s-openapi.

use std::{env, fs, io, path::Path};

use k8s_openapi::api::*;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;
use k8s_openapi::apimachinery::pkg::apis::meta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use k8s_openapi::schemars::SchemaGenerator;
use serde_json::{Map, Value};

/// The schemas of these kinds, and of all types that they contain.
macro_rules! schemas {
    ($($group:ident::$version:ident: $($kind:ident)+,)+) => {{
        let mut generator = SchemaGenerator::default();
        $($(generator.subschema_for::<$group::$version::$kind>();)+)+
        generator.take_definitions(false)
    }};
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    let schemas = schemas! {
        admissionregistration::v1: MutatingAdmissionPolicy MutatingAdmissionPolicyBinding
            MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding
            ValidatingWebhookConfiguration,
        apiextensions::v1: CustomResourceDefinition,
        apiregistration::v1: APIService,
        apps::v1: ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet,
        authentication::v1: SelfSubjectReview TokenRequest TokenReview,
        authorization::v1: LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview
            SubjectAccessReview,
        autoscaling::v1: HorizontalPodAutoscaler Scale,
        autoscaling::v2: HorizontalPodAutoscaler,
        batch::v1: CronJob Job,
        certificates::v1: CertificateSigningRequest,
        coordination::v1: Lease,
        core::v1: Binding ComponentStatus ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume
            PersistentVolumeClaim Pod PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount,
        discovery::v1: EndpointSlice,
        events::v1: Event,
        flowcontrol::v1: FlowSchema PriorityLevelConfiguration,
        meta::v1: DeleteOptions Status,
        networking::v1: IPAddress Ingress IngressClass NetworkPolicy ServiceCIDR,
        node::v1: RuntimeClass,
        policy::v1: Eviction PodDisruptionBudget,
        rbac::v1: ClusterRole ClusterRoleBinding Role RoleBinding,
        resource::v1: DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice,
        scheduling::v1: PriorityClass,
        storage::v1: CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass,
    };
    // One line for each type: its name, then its descriptions by field. The type's own has the key "".
    let mut table = String::new();
    for (name, schema) in &schemas {
        let fields = schema["properties"].as_object().into_iter().flatten();
        let texts: Map<String, Value> = [(&String::new(), schema)]
            .into_iter()
            .chain(fields)
            .filter_map(|(field, schema)| Some((field.clone(), schema.get("description")?.clone())))
            .collect();
        table += &format!("{name} {}\n", Value::Object(texts));
    }
    let folder = env::var_os("OUT_DIR").expect("cargo sets it for build scripts");
    fs::write(Path::new(&folder).join("descriptions.txt"), table)
}
