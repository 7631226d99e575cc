//! Services that cannot serve.

use std::collections::{BTreeMap, HashMap};

use fairlead_api::{
    balancing::{LOAD_BALANCER_CLASS, is_replaced_class, sleep::Phase},
    doctor::Check,
};
use fairlead_objects::{Cache, Object};
use k8s_openapi::{
    api::core::v1::{PodTemplateSpec, Service, ServiceSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use crate::{
    facts::Facts,
    symptom::{Symptom, describe, subject_of},
};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The publisher's condition on a Service that is set aside.
const PUBLISHED: &str = "net.fairlead.io/Published";

type Labels = BTreeMap<String, String>;
/// The pods' labels of the workloads with 0 replicas, under their namespace and each label's key and value.
type Resting<'a> = HashMap<(&'a str, &'a str, &'a str), Vec<&'a Labels>>;

/// The endpoints of one Service.
#[derive(Clone, Copy, Default)]
struct Endpoints {
    has_any: bool,
    has_ready: bool,
}

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let (endpoints, resting) = (endpoints(&facts.objects), resting(&facts.objects));
    for service in facts.objects.services.iter().map(|service| &**service) {
        let Some(spec) = service.spec.as_ref().filter(|_| !service.is_terminating()) else {
            continue;
        };
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let own = endpoints.get(&(namespace(&service.metadata), name));
        found.extend(without_pods(
            service,
            spec,
            own.copied().unwrap_or_default(),
            &resting,
        ));
        found.extend(without_address(service, spec));
        found.extend(set_aside(service));
    }
}

fn without_pods(
    service: &Service,
    spec: &ServiceSpec,
    endpoints: Endpoints,
    resting: &Resting<'_>,
) -> Option<Symptom> {
    let is_asleep = Phase::of(service) == Some(Phase::Asleep);
    if endpoints.has_ready || is_asleep || spec.type_.as_deref() == Some("ExternalName") {
        return None;
    }
    let selector = spec.selector.as_ref()?;
    let (key, value) = selector.first_key_value()?;
    let namespace = namespace(&service.metadata);
    let is_selected = |labels: &&Labels| {
        selector
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value))
    };
    let candidates = resting.get(&(namespace, key.as_str(), value.as_str()));
    let is_resting = candidates.is_some_and(|all| all.iter().any(is_selected));
    let pairs: Vec<_> = selector
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let pairs = pairs.join(",");
    let message = match (endpoints.has_any, is_resting) {
        (true, _) => "None of its pods is ready.".to_owned(),
        (false, true) => "Its workload is scaled to 0.".to_owned(),
        (false, false) => format!("No running pod has the labels {pairs} and its ports."),
    };
    let remedy = format!(
        "Compare its selector and ports with `kubectl get pods -n {namespace} --show-labels`."
    );
    // A headless Service often names the pods of Jobs, which come and go.
    let is_headless = spec.cluster_ip.as_deref() == Some("None");
    let symptom = Symptom::new(
        Check::ServiceWithoutPods,
        subject_of(service),
        &message,
        &remedy,
    );
    Some(symptom.info_if(!endpoints.has_any && (is_resting || is_headless)))
}

fn without_address(service: &Service, spec: &ServiceSpec) -> Option<Symptom> {
    let class = spec.load_balancer_class.as_deref();
    let balancer = service
        .status
        .as_ref()
        .and_then(|it| it.load_balancer.as_ref());
    let addresses = balancer
        .and_then(|it| it.ingress.as_deref())
        .unwrap_or_default();
    if spec.type_.as_deref() != Some("LoadBalancer")
        || class.is_some_and(|class| class != LOAD_BALANCER_CLASS && !is_replaced_class(class))
        || !addresses.is_empty()
    {
        return None;
    }
    let subject = subject_of(service);
    let remedy = match class.filter(|class| is_replaced_class(class)) {
        Some(class) => format!("Create it anew without the loadBalancerClass {class}."),
        None => format!(
            "Read the event `AllocationFailed` in {}.",
            describe(&subject)
        ),
    };
    let message = "It has no external address.";
    Some(Symptom::new(
        Check::ServiceWithoutAddress,
        subject,
        message,
        &remedy,
    ))
}

fn set_aside(service: &Service) -> Option<Symptom> {
    let mut conditions = service.status.as_ref()?.conditions.iter().flatten();
    let problem = conditions.find(|one| one.type_ == PUBLISHED && one.status == "False")?;
    let message = format!("A part of it is not published: {}", problem.message);
    let remedy = "Change the address, port or annotation that the message names.";
    let symptom = Symptom::new(
        Check::ServiceSetAside,
        subject_of(service),
        &message,
        remedy,
    );
    Some(symptom.began(Some(problem.last_transition_time.0)))
}

fn endpoints(objects: &Cache) -> HashMap<(&str, &str), Endpoints> {
    let mut all: HashMap<_, Endpoints> = HashMap::new();
    for slice in objects.endpoint_slices.iter() {
        let labels = slice.metadata.labels.as_ref();
        let Some(service) = labels.and_then(|labels| labels.get(SERVICE_NAME)) else {
            continue;
        };
        let own = all
            .entry((namespace(&slice.metadata), service.as_str()))
            .or_default();
        for endpoint in slice.endpoints.iter().flatten() {
            own.has_any = true;
            if endpoint.conditions.as_ref().and_then(|it| it.ready) != Some(false) {
                own.has_ready = true;
                break;
            }
        }
    }
    all
}

fn resting(objects: &Cache) -> Resting<'_> {
    let deployments = objects.deployments.iter();
    let deployments = deployments.map(|it| (&it.metadata, it.spec.replicas, &it.spec.template));
    let sets = objects.stateful_sets.iter();
    let sets = sets.map(|it| (&it.metadata, it.spec.replicas, &it.spec.template));
    let mut resting = Resting::new();
    for (metadata, replicas, template) in deployments.chain(sets) {
        let Some(labels) = labels_of(template).filter(|_| replicas == Some(0)) else {
            continue;
        };
        for (key, value) in labels {
            let place = (namespace(metadata), key.as_str(), value.as_str());
            resting.entry(place).or_default().push(labels);
        }
    }
    resting
}

fn labels_of(template: &PodTemplateSpec) -> Option<&Labels> {
    template.metadata.as_ref()?.labels.as_ref()
}

fn namespace(metadata: &ObjectMeta) -> &str {
    metadata.namespace.as_deref().unwrap_or_default()
}
