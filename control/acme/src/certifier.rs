//! Observes a namespace, and carries out the [step](crate::plan) for it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_api::{
    acme::{self, Challenge},
    host_rights::HostRights,
    proxy_settings,
};
use fairlead_ingress::{IngressServiceName, PROXY_PORT_PREFIX, Plan, Source};
use fairlead_objects::{About, Cache, Object, ObjectName};
use fairlead_outbound::Outbound;
use fairlead_writer::{EventType, Recorder, WriteError, Writer};
use futures::future::BoxFuture;
use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info, warn};

use crate::{
    account::Account,
    challenges::{self, ChallengeResponse},
    dns::Zones,
    failure::Failure,
    issuer::Issuer,
    ledger::HOUR,
    plan::{Advice, Input, Order, Reach, Remark, plan, shown},
    retry_after::RetryAfter,
    secret::{self, Certificate},
};

/// The longest time for which one order, or one round of questions, occupies a worker.
const ORDER_WAIT: Duration = Duration::from_secs(300);
const QUESTIONS_WAIT: Duration = Duration::from_secs(30);
/// The seconds between two questions about a certificate: without a response, and the bounds of the issuer's own choice
/// (RFC 9773 §4.3).
const QUESTION_PAUSE: i64 = 6 * HOUR;
const QUESTION_PAUSE_MIN: i64 = 60;
const QUESTION_PAUSE_MAX: i64 = 24 * HOUR;
/// The time for removing TXT records, and the seconds between the attempts and until the last one.
const SWEEP_WAIT: Duration = Duration::from_secs(60);
const SWEEP_PAUSE: i64 = HOUR / 6;
const SWEEP_PERIOD: i64 = 24 * HOUR;
/// A remark that still holds is repeated after this many seconds, because events expire.
const REMARK_PAUSE: i64 = HOUR / 2;

/// Keeps certificates current, for one term of a leader.
pub struct Certifier {
    writer: Writer,
    admitted: Writer,
    recorder: Recorder,
    outbound: Outbound,
    /// By namespace.
    memories: Mutex<HashMap<String, Memory>>,
}

/// State that a new leader may forget.
#[derive(Default)]
struct Memory {
    advice: BTreeMap<String, Advice>,
    /// When each remark was last recorded.
    told: BTreeMap<Remark, i64>,
    /// By the Secret's name.
    unstored: BTreeMap<String, Issued>,
    /// When the TXT records that are left get their next attempt.
    sweep_at: i64,
}

/// The result of an order. It is kept while its Secret is refused, because issuers limit duplicates.
#[derive(Clone)]
struct Issued {
    order_id: String,
    secret: Secret,
    certificate: Certificate,
}

/// One look at one namespace.
struct Pass<'a> {
    certifier: &'a Certifier,
    namespace: &'a str,
    plan: &'a Plan,
    cache: &'a Cache,
    issuer: Issuer<'a>,
}

impl Certifier {
    /// `writer` writes accounts and challenges, and `admitted` the Secrets in users' namespaces.
    pub fn new(writer: Writer, admitted: Writer, recorder: Recorder, outbound: Outbound) -> Self {
        Self {
            writer,
            admitted,
            recorder,
            outbound,
            memories: Mutex::default(),
        }
    }

    /// Removes the challenges that an earlier leader has left. Call it before the first [`reconcile`](Self::reconcile).
    pub fn begin(&self) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(challenges::withdraw(&self.writer, None))
    }

    /// Takes one step for a namespace, and returns the time until the next. An order can take minutes. Calls for one
    /// namespace must not overlap.
    pub fn reconcile<'a>(
        &'a self,
        namespace: &'a str,
        plan: &'a Plan,
        cache: &'a Cache,
    ) -> BoxFuture<'a, Result<Option<Duration>, WriteError>> {
        Box::pin(async move {
            let mut memory = self.memories().remove(namespace).unwrap_or_default();
            if plan.certificate_requests_of(namespace).next().is_none() {
                return Ok(None);
            }
            let name = ObjectName::cluster(proxy_settings::NAME);
            let settings = cache.proxy_settings.get(&name);
            let settings = settings.and_then(|settings| settings.spec.acme.clone());
            let settings: acme::Issuer = settings.unwrap_or_default();
            let pass = Pass {
                certifier: self,
                namespace,
                plan,
                cache,
                issuer: Issuer {
                    settings: &settings,
                    outbound: &self.outbound,
                    retry_after: RetryAfter::default(),
                },
            };
            let outcome = pass.run(&mut memory).await;
            self.memories().insert(namespace.to_owned(), memory);
            outcome
        })
    }

    fn memories(&self) -> MutexGuard<'_, HashMap<String, Memory>> {
        self.memories.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pass<'_> {
    async fn run(&self, memory: &mut Memory) -> Result<Option<Duration>, WriteError> {
        let writer = &self.certifier.writer;
        let owner = self
            .cache
            .namespaces
            .get(&ObjectName::cluster(self.namespace));
        let Some(owner) = owner.filter(|owner| !owner.is_terminating()) else {
            return Ok(None);
        };
        let certificate_requests =
            Vec::from_iter(self.plan.certificate_requests_of(self.namespace));
        let replaced = &self.issuer.settings.cert_manager_issuers;
        let (mut secrets, mut ingress_services) = (BTreeMap::new(), BTreeMap::new());
        for &(_, request) in &certificate_requests {
            let ingress_service = ingress_services.entry(&request.ingress_service);
            ingress_service.or_insert_with(|| self.reach(&request.ingress_service));
            // From the store, because the cache may lack the last order's result.
            for name in request.secrets.keys() {
                if secrets.contains_key(name.as_str()) {
                    continue;
                }
                let stored = writer.get::<Secret>(&ObjectName::new(self.namespace, name))?;
                secrets.extend(
                    stored.map(|secret| (name.as_str(), Certificate::of(&secret, replaced))),
                );
            }
        }
        let digests = BTreeSet::from_iter(secrets.values().flatten().map(|one| &one.digest));
        memory.advice.retain(|digest, _| digests.contains(digest));
        memory.unstored.retain(|name, issued| {
            certificate_requests
                .iter()
                .any(|(_, request)| request.secrets.contains_key(name))
                && !digests.contains(&issued.certificate.digest)
                && issued.certificate.not_after > now()
        });
        let mut account = Account::load(writer, self.namespace)?;
        if !account.ledger.records.is_empty() && memory.sweep_at <= now() {
            self.sweep(&mut account, owner, memory).await?;
            return Ok(Some(Duration::ZERO));
        }
        let step = plan(&Input {
            rights: &self.rights(),
            issuer: self.issuer.settings,
            certificate_requests: &certificate_requests,
            secrets: &secrets,
            ingress_services: &ingress_services,
            ledger: &account.ledger,
            advice: &memory.advice,
            now: now(),
        });
        let repetition = self.tell(step.remarks, memory).await;
        if let Some(order) = step.order {
            account.ledger.begin(&order.id, now());
            account.save(writer, owner).await?;
            match self.order(&mut account, owner, &order, memory).await {
                Ok(()) => account.ledger.succeed(&order.id, &order.hosts_id, now()),
                Err(failure) => account.ledger.fail(&order.id, &failure, now()),
            }
            account
                .ledger
                .defer(&order.id, self.issuer.retry_after.time());
            account.save(writer, owner).await?;
            self.sweep(&mut account, owner, memory).await?;
            challenges::withdraw(writer, Some(self.namespace)).await?;
        } else if step.questions.is_empty() {
            let sweep_at = account.ledger.records.first().map(|_| memory.sweep_at);
            let next = step
                .again_at
                .into_iter()
                .chain(repetition)
                .chain(sweep_at)
                .min();
            let seconds = next.map(|time| (time - now()).max(0).unsigned_abs());
            return Ok(seconds.map(Duration::from_secs));
        } else {
            self.ask(&step.questions, memory).await;
        }
        Ok(Some(Duration::ZERO))
    }

    /// Only DNS-01 needs them.
    fn rights(&self) -> HostRights {
        if self.issuer.settings.dns_zones.is_empty() {
            return HostRights::default();
        }
        HostRights::of(self.cache.namespaces.iter().map(|one| &one.metadata))
    }

    fn zones(&self) -> Zones<'_> {
        Zones {
            issuer: &self.issuer,
            writer: &self.certifier.writer,
        }
    }

    /// Removes the TXT records of earlier orders.
    async fn sweep(
        &self,
        account: &mut Account,
        owner: &Namespace,
        memory: &mut Memory,
    ) -> Result<(), WriteError> {
        if account.ledger.records.is_empty() {
            return Ok(());
        }
        let (zones, deadline) = (self.zones(), Instant::now() + SWEEP_WAIT);
        for (record, time) in mem::take(&mut account.ledger.records) {
            let reason = match timeout_at(deadline, Box::pin(zones.remove(&record))).await {
                Ok(Ok(())) => continue,
                Ok(Err(failure)) => failure.reason,
                Err(_elapsed) => "the zone's server took too long".to_owned(),
            };
            let is_tried_again = time + SWEEP_PERIOD > now();
            warn!(record = %record.name, %reason, is_tried_again, "a TXT record is not removed");
            if is_tried_again {
                account.ledger.records.push((record, time));
            }
        }
        memory.sweep_at = now() + SWEEP_PAUSE;
        account.save(&self.certifier.writer, owner).await
    }

    fn reach(&self, ingress_service: &IngressServiceName) -> Reach {
        let listeners = Challenge::ALL.into_iter().filter_map(|challenge| {
            let listener = self.plan.challenge_listener(ingress_service, challenge)?;
            Some((challenge, listener.to_owned()))
        });
        let listeners = BTreeMap::from_iter(listeners);
        // The Service may be older than the plan.
        let service = ingress_service.stored(self.cache);
        let ports = service.and_then(|service| service.spec.as_ref()?.ports.as_ref());
        let has_port = |challenge: &Challenge| {
            let name = Some(format!("{PROXY_PORT_PREFIX}{}", challenge.port()));
            ports.into_iter().flatten().any(|port| port.name == name)
        };
        Reach {
            is_serving: listeners.keys().all(has_port)
                && ingress_service.observe(self.cache).is_serving,
            listeners,
        }
    }

    async fn order(
        &self,
        account: &mut Account,
        owner: &Namespace,
        order: &Order,
        memory: &mut Memory,
    ) -> Result<(), Failure> {
        let name = ObjectName::new(self.namespace, &order.secret);
        let hosts = Vec::from_iter(order.proofs.iter().map(|proof| proof.host.as_str())).join(", ");
        let kept = memory.unstored.remove(&order.secret);
        let kept = kept.filter(|issued| issued.order_id == order.id);
        if kept.is_none() {
            let directory = self.issuer.settings.directory();
            let message = format!("Secret {}: ordering {hosts} from {directory}", order.secret);
            self.announce(order, "CertificateOrdered", &message).await;
        }
        let attempt = async {
            let issued = match kept {
                Some(issued) => issued,
                None => self.obtain(account, owner, order, &name).await?,
            };
            memory.unstored.insert(order.secret.clone(), issued.clone());
            let replaced = &self.issuer.settings.cert_manager_issuers;
            secret::store(&self.certifier.admitted, &issued.secret, replaced).await?;
            memory.unstored.remove(&order.secret);
            Ok::<Certificate, Failure>(issued.certificate)
        };
        let outcome = timeout(ORDER_WAIT, Box::pin(attempt)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(Failure::new("the issuer took too long")));
        if let Err(failure) = &outcome {
            info!(secret = %name, reason = %failure.reason, "no certificate; trying again later");
        }
        let end = shown(outcome?.not_after);
        info!(secret = %name, %end, "stored a new certificate");
        let message = format!("Secret {}: {hosts}, valid until {end}", order.secret);
        self.announce(order, "CertificateIssued", &message).await;
        Ok(())
    }

    async fn obtain(
        &self,
        account: &mut Account,
        owner: &Namespace,
        order: &Order,
        name: &ObjectName,
    ) -> Result<Issued, Failure> {
        let certifier = self.certifier;
        let bound = self.issuer.bind(&account.key, &certifier.writer).await?;
        if let Some(key) = bound {
            account.key = key;
            account.save(&certifier.writer, owner).await?;
        }
        let mut placed = self.issuer.place(&account.key, order).await?;
        let responses = placed.responses().await?;
        let (zones, mut records) = (self.zones(), Vec::new());
        for response in &responses {
            if let ChallengeResponse::Text { host, value } = response {
                records.push(zones.record(host, value).await?);
            }
        }
        if !records.is_empty() {
            account.ledger.note_records(&records, now());
            account.save(&certifier.writer, owner).await?;
            zones.publish(&records).await?;
        }
        challenges::publish(
            &certifier.writer,
            &certifier.outbound,
            self.namespace,
            responses,
        )
        .await?;
        placed.validate().await?;
        let (chain, key) = placed.finalize().await?;
        let secret = secret::tls(name, self.issuer.settings.directory(), chain, key);
        let certificate = Certificate::of(&secret, &[]).filter(|certificate| {
            let mut proofs = order.proofs.iter();
            proofs.all(|proof| certificate.hosts.contains(&proof.host))
                && certificate.not_after > now()
        });
        let why = "the issuer's certificate lacks a host, or has expired by this member's clock";
        let certificate = certificate.ok_or_else(|| Failure::new(why))?;
        Ok(Issued {
            order_id: order.id.clone(),
            secret,
            certificate,
        })
    }

    async fn ask(
        &self,
        questions: &[(String, CertificateIdentifier<'static>)],
        memory: &mut Memory,
    ) {
        for (digest, _) in questions {
            let advice = memory.advice.entry(digest.clone()).or_default();
            advice.ask_again_at = now() + QUESTION_PAUSE;
        }
        let asking = async {
            let adviser = self.issuer.adviser().await?;
            for (digest, id) in questions {
                if let Ok((window, pause)) = adviser.window(id).await {
                    let pause = i64::try_from(pause.as_secs()).unwrap_or(i64::MAX);
                    let advice = Advice {
                        window: Some(window),
                        ask_again_at: now() + pause.clamp(QUESTION_PAUSE_MIN, QUESTION_PAUSE_MAX),
                    };
                    memory.advice.insert(digest.clone(), advice);
                }
            }
            Ok::<(), Failure>(())
        };
        let outcome = timeout(QUESTIONS_WAIT, Box::pin(asking)).await;
        debug!(namespace = self.namespace, ?outcome, "asked when to renew");
    }

    /// Records the remarks that are new or due again, and returns when the next is due.
    async fn tell(&self, remarks: BTreeSet<Remark>, memory: &mut Memory) -> Option<i64> {
        let told = &mut memory.told;
        told.retain(|remark, time| remarks.contains(remark) && *time + REMARK_PAUSE > now());
        for remark in remarks {
            if told.contains_key(&remark) {
                continue;
            }
            let severity = if remark.is_warning {
                EventType::Warning
            } else {
                EventType::Normal
            };
            self.record(&remark.source, severity, remark.reason, &remark.message)
                .await;
            told.insert(remark, now());
        }
        told.values().min().map(|time| time + REMARK_PAUSE)
    }

    async fn announce(&self, order: &Order, reason: &str, message: &str) {
        for source in &order.sources {
            self.record(source, EventType::Normal, reason, message)
                .await;
        }
    }

    async fn record(&self, source: &Source, severity: EventType, reason: &str, message: &str) {
        let (cache, name) = (self.cache, &source.name);
        let about = match source.kind {
            "Ingress" => cache.ingresses.get(name).map(|one| About::object(&**one)),
            "Gateway" => cache.gateways.get(name).map(|one| About::object(&**one)),
            _ => cache
                .listener_sets
                .get(name)
                .map(|one| About::object(&**one)),
        };
        if let Some(about) = source.about_route(cache).or(about) {
            let recorder = &self.certifier.recorder;
            recorder.record(&about, severity, reason, message).await;
        }
    }
}

fn now() -> i64 {
    Timestamp::now().as_second()
}
