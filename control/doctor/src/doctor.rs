//! Runs the rounds while this member leads, and publishes their outcome.

use std::{sync::Arc, time::Duration};

use fairlead_api::doctor::Check;
use fairlead_ingress::Verdicts;
use fairlead_metrics::Page;
use fairlead_objects::{Informer, panic::contain_async, while_leading};
use fairlead_views::doctor::Finding;
use futures::future::BoxFuture;
use jiff::Timestamp;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    NodeFacts, checks, expiries::Expiries, gather::Gatherer, ledger::Ledger, mutes::Mutes, record,
    report::Report,
};

/// How long a new leader's first round waits for the routes to be compiled.
const VERDICTS_WAIT: Duration = Duration::from_secs(20);

/// Gives the nodes' facts for one round.
pub type NodeSource = Arc<dyn Fn() -> NodeFacts + Send + Sync>;

/// A member's doctor. Clones share it. It has findings only while the member leads, after its first round.
#[derive(Clone, Debug, Default)]
pub struct Doctor {
    report: watch::Sender<Option<Arc<Report>>>,
    findings: watch::Sender<Option<Arc<Vec<Finding>>>>,
    expiries: watch::Sender<Expiries>,
    verdicts: watch::Sender<Option<Verdicts>>,
}

impl Doctor {
    /// Follows all of the cluster's findings, the most urgent first. Passing symptoms are not among them.
    pub fn findings(&self) -> watch::Receiver<Option<Arc<Vec<Finding>>>> {
        self.findings.subscribe()
    }

    /// Where the controller of Ingresses and Gateways puts what it thinks of them.
    pub fn verdicts(&self) -> watch::Sender<Option<Verdicts>> {
        self.verdicts.clone()
    }

    /// The findings of a namespace or of the cluster, for a person. Passing symptoms are listed as `info`.
    pub fn respond(&self, namespace: Option<&str>) -> Option<Vec<Finding>> {
        Some(self.report()?.respond(namespace))
    }

    /// Adds the number of findings by check and severity, and the ends of the served certificates.
    pub fn write_metrics(&self, page: &mut Page) {
        if let Some(report) = self.report() {
            report.write_metrics(page);
            self.expiries.borrow().write_metrics(page);
        }
    }

    /// Examines the cluster whenever this member leads, until `shutdown`. A round reads every pod without
    /// yielding, so run it on the controllers' threads.
    pub fn run(
        &self,
        informer: Informer,
        nodes: NodeSource,
        shutdown: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        let (doctor, followed) = (self.clone(), informer.clone());
        let term = move || -> BoxFuture<'static, ()> {
            Box::pin(Term(doctor.clone()).run(followed.clone(), Arc::clone(&nodes)))
        };
        while_leading(informer, "doctor", Box::new(term), shutdown)
    }

    fn report(&self) -> Option<Arc<Report>> {
        self.report.borrow().clone()
    }
}

/// One term as the leader. Its end withdraws the findings.
struct Term(Doctor);

impl Term {
    async fn run(self, informer: Informer, nodes: NodeSource) {
        let store = informer.store();
        let mut stored = record::read(&store.snapshot());
        let mut ledger = Ledger::inherit(stored.clone(), Timestamp::now()).without(store.pauses());
        let mut gatherer = Gatherer::default();
        let mut verdicts = self.0.verdicts.subscribe();
        // Without them, the last leader's findings about routes would seem resolved.
        let of_routes = [Check::RouteBroken, Check::CertificateUnusable].map(Check::name);
        if stored
            .iter()
            .any(|it| of_routes.contains(&it.check.as_str()))
        {
            let _is_late = timeout(VERDICTS_WAIT, verdicts.wait_for(Option::is_some))
                .await
                .is_err();
        }
        loop {
            let round = async {
                // The facts hold a clone of the cache, which must not stay until the next round.
                let report = {
                    let mut facts = gatherer.gather(&informer, nodes()).await;
                    facts.verdicts = verdicts.borrow().clone().unwrap_or_default();
                    self.0.expiries.send_replace(Expiries::of(&facts.served));
                    ledger.advance(checks::examine(&facts), facts.now)
                };
                // The record ignores Mutes, so that the next leader knows each finding's own severity.
                let unmuted = report.findings();
                let mutes = Mutes::of(&informer.cache().mutes, Timestamp::now());
                let report = Arc::new(report.muted(&mutes));
                self.0.report.send_replace(Some(Arc::clone(&report)));
                // A follower and the next leader would take a missing finding as resolved.
                let mut update = None;
                if ledger.is_complete() {
                    self.publish(report.all());
                    update = record::update(&stored, &unmuted);
                }
                if let Some(update) = update {
                    if let Err(error) = store.commit(update).await {
                        tracing::debug!(%error, "the findings are not stored yet");
                    }
                    stored = record::read(&store.snapshot());
                }
            };
            if contain_async("doctor", &"unknown", round).await.is_none() {
                // The panic may recur, and an old report must not pass for a new one.
                self.0.report.send_replace(None);
            }
            let pods = informer.cache().pods.count();
            sleep(pause(pods)).await;
        }
    }

    fn publish(&self, findings: &[Finding]) {
        self.0.findings.send_if_modified(|published| {
            let is_new = published.as_deref().is_none_or(|it| it != findings);
            if is_new {
                *published = Some(Arc::new(findings.to_vec()));
            }
            is_new
        });
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.0.report.send_replace(None);
        self.0.findings.send_replace(None);
        self.0.verdicts.send_replace(None);
    }
}

/// The time between two rounds. A round reads every pod, so a large cluster gets fewer of them.
fn pause(pods: usize) -> Duration {
    Duration::from_millis(pods.clamp(10_000, 30_000) as u64)
}

#[cfg(test)]
mod tests;
