//! Collects the facts of one round.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Instant, SystemTime},
};

use fairlead_access::Authorizer;
use fairlead_api::{
    Revision,
    codec::{self, Codec},
    doctor::Check,
};
use fairlead_objects::{Cache, Informer, ObjectName, pod_state};
use fairlead_pki::Validity;
use fairlead_store::{Key, NamedMember, Reply, Snapshot, Store};
use fairlead_views::{
    doctor::Subject,
    vitals::{Certificate, DeafPod, Reading},
};
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::Secret,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta},
};
use serde::Deserialize;

use crate::{
    complaints::Complaints,
    facts::{Facts, MemberFacts, NodeFacts, Sender},
    forecasts::Forecaster,
    memo::Memo,
    recent::Tracker,
};

const GROUP: &str = "net.fairlead.io";
/// The kinds that deliver to a receiver, with their plurals. Each condition of theirs is `True` while all is well.
const SENDERS: [(Check, &str, &str); 3] = [
    (Check::LogPipelineFailing, "LogPipeline", "logpipelines"),
    (
        Check::LogPipelineFailing,
        "ClusterLogPipeline",
        "clusterlogpipelines",
    ),
    (Check::NotifierFailing, "Notifier", "notifiers"),
];

#[derive(Default)]
pub(crate) struct Gatherer {
    /// The certificates of the last round, so that each revision of a Secret is parsed once.
    served: BTreeMap<ObjectName, (Revision, Option<Certificate>)>,
    memo: Arc<Memo>,
    complaints: Complaints,
    forecaster: Forecaster,
    tracker: Tracker,
    authorizer: Option<Authorizer>,
    /// Each with the second at which it was last reported.
    deaf_pods: HashMap<ObjectName, (i64, DeafPod)>,
}

impl Gatherer {
    pub(crate) async fn gather(&mut self, informer: &Informer, nodes: NodeFacts) -> Facts {
        let store = informer.store();
        let survey = store.survey().await.into_iter();
        let members = join_all(survey.map(|(named, reply)| member(store, named, reply))).await;
        let (objects, snapshot) = (informer.cache(), store.snapshot());
        self.memo.forget_unused();
        let mut facts = Facts {
            complaints: self
                .complaints
                .advance(&informer.registry().catalog(), &snapshot),
            forecasts: HashMap::new(),
            deaf_pods: HashMap::new(),
            policy: None,
            recent: Default::default(),
            now: Timestamp::now(),
            members,
            nodes,
            store_bytes: store.bytes(),
            quota_bytes: store.quota_bytes(),
            served: self.served(&objects, &snapshot),
            verdicts: Default::default(),
            senders: senders(&snapshot),
            ranged: ranged(&snapshot),
            memo: Arc::clone(&self.memo),
            objects,
            snapshot,
        };
        let machines = facts.member_readings().chain(facts.node_readings());
        let disks = machines.filter_map(|(subject, it)| Some((subject, it.vitals.disk.as_ref()?)));
        let claims = facts
            .nodes
            .readings
            .values()
            .flat_map(|it| &it.vitals.strains.claims);
        let claims = claims.map(|it| {
            (
                Subject::new("PersistentVolumeClaim", &it.namespace, &it.name),
                &it.disk,
            )
        });
        facts.forecasts = self
            .forecaster
            .advance(disks.chain(claims), facts.now.as_second());
        facts.recent = self.tracker.advance(&facts, &informer.registry().catalog());
        facts.deaf_pods = self.deaf_pods(&facts);
        let is_refusing = facts
            .member_readings()
            .any(|(_, it)| !it.vitals.forbidden.is_empty());
        let authorizer = self.authorizer.take();
        self.authorizer =
            is_refusing.then(|| authorizer.unwrap_or_else(|| Authorizer::new(store.clone())));
        facts.policy = self.authorizer.as_ref().and_then(|it| it.policy().ok());
        facts
    }

    fn deaf_pods(&mut self, facts: &Facts) -> HashMap<ObjectName, DeafPod> {
        /// Longer than the longest back-off.
        const KEPT_S: i64 = 600;
        let now_s = facts.now.as_second();
        for (node, reading) in &facts.nodes.readings {
            let all = reading.vitals.failures.deaf_pods.iter();
            // Each start begins without a port.
            for deaf in all.filter(|it| !it.is_udp && it.listening.len() + it.loopback.len() > 0) {
                let name = ObjectName::new(&deaf.namespace, &deaf.name);
                let pod = facts.objects.pods.get(&name);
                if pod.is_some_and(|pod| pod_state::node(pod) == Some(node.as_str())) {
                    self.deaf_pods.insert(name, (now_s, deaf.clone()));
                }
            }
        }
        self.deaf_pods
            .retain(|_, (seen_s, _)| now_s - *seen_s < KEPT_S);
        let all = self.deaf_pods.iter();
        all.map(|(name, (_, deaf))| (name.clone(), deaf.clone()))
            .collect()
    }

    fn served(&mut self, objects: &Cache, snapshot: &Snapshot) -> Vec<(Subject, Certificate)> {
        let mut known = std::mem::take(&mut self.served);
        for name in tls_secrets(objects) {
            let key = Key::object("", "secrets", name.namespace(), &name.name);
            if let Some(entry) = snapshot.get(&key) {
                let same = known
                    .remove(&name)
                    .filter(|(revision, _)| *revision == entry.revision);
                let parsed = same.unwrap_or_else(|| (entry.revision, certificate(&entry.value)));
                self.served.insert(name, parsed);
            }
        }
        let served = self.served.iter().filter_map(|(name, (_, certificate))| {
            let subject = Subject::new("Secret", &name.namespace, &name.name);
            Some((subject, certificate.clone()?))
        });
        served.collect()
    }
}

async fn member(store: &Store, named: NamedMember, reply: Reply) -> MemberFacts {
    let (asked, begun) = (SystemTime::now(), Instant::now());
    let json = match reply {
        Reply::Described(_) => store.vitals_of(&named.member).await,
        Reply::Silent => None,
    };
    MemberFacts {
        name: named.name,
        is_voter: named.member.voter,
        reply,
        reading: json.and_then(|json| Reading::decode(&json, asked + begun.elapsed() / 2)),
    }
}

/// The Secrets that Ingresses and listeners name.
fn tls_secrets(objects: &Cache) -> BTreeSet<ObjectName> {
    let beside = |owner: &ObjectMeta, other: Option<&String>, name: &String| {
        let namespace = other.or(owner.namespace.as_ref());
        ObjectName::new(namespace.cloned().unwrap_or_default(), name)
    };
    let mut names = BTreeSet::new();
    for ingress in objects.ingresses.iter() {
        let entries = ingress
            .spec
            .iter()
            .flat_map(|spec| spec.tls.iter().flatten());
        let secrets = entries.filter_map(|tls| tls.secret_name.as_ref());
        names.extend(secrets.map(|name| beside(&ingress.metadata, None, name)));
    }
    let gateways = objects
        .gateways
        .iter()
        .map(|it| (&it.metadata, &it.spec.listeners));
    let sets = objects
        .listener_sets
        .iter()
        .map(|it| (&it.metadata, &it.spec.listeners));
    for (owner, listeners) in gateways.chain(sets) {
        let secrets = listeners.iter().flat_map(|it| &it.tls.certificate_refs);
        names.extend(secrets.map(|it| beside(owner, it.namespace.as_ref(), &it.name)));
    }
    names
}

fn certificate(secret_json: &[u8]) -> Option<Certificate> {
    const ENTRY: &str = "tls.crt";
    let secret = Secret::from_json(secret_json).ok()?;
    let pem = secret.data?.remove(ENTRY)?.0;
    let valid = Validity::of_pem(str::from_utf8(&pem).ok()?)?;
    Some(Certificate::new(ENTRY, valid.begin, valid.end))
}

fn ranged(snapshot: &Snapshot) -> BTreeSet<String> {
    let prefix = Key::prefix("", "limitranges", None);
    let namespaces = snapshot.range(&prefix, None).filter_map(|entry| {
        let (namespace, _) = entry.key.as_str().strip_prefix(&prefix)?.split_once('/')?;
        Some(namespace.to_owned())
    });
    namespaces.collect()
}

fn senders(snapshot: &Snapshot) -> Vec<Sender> {
    #[derive(Deserialize)]
    struct Partial {
        metadata: ObjectMeta,
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        conditions: Vec<Condition>,
    }
    let mut senders = Vec::new();
    for (check, kind, plural) in SENDERS {
        let entries = snapshot.range(&Key::prefix(GROUP, plural, None), None);
        // An object without conditions has nothing to report.
        let objects = entries.filter_map(|it| codec::from_slice::<Partial>(&it.value).ok());
        senders.extend(objects.map(|object| {
            let name = ObjectName::of(&object.metadata);
            Sender {
                check,
                subject: Subject::new(kind, &name.namespace, &name.name),
                conditions: object.status.conditions,
            }
        }));
    }
    senders
}
