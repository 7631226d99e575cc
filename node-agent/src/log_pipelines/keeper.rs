//! The task that keeps VPC connectors, log shipper and reports in step with the record.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use fairlead_proto_follower::PipelineStatus;
use tokio::time::{Instant, sleep};

use super::{
    configuration::{self, Surroundings},
    connectors::Connectors,
    follower::Follower,
    listed::Listed,
    lock,
    record::{Departures, VolumeKind},
    report::Reporter,
};
use crate::{network::DataplaneNetwork, work::Node};

/// How often the shipper is asked. The question also finds one that has ended.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// Many changes of pods share one round.
const ROUND_PAUSE: Duration = Duration::from_millis(50);

struct Keeper<'a> {
    node: &'a Node,
    connectors: Connectors,
    follower: Follower,
    reporter: Reporter,
}

impl Node {
    /// Runs the pipelines. Never returns. Without any, it wakes only when the node's pods change.
    pub(crate) async fn keep_log_pipelines(&self) {
        let logs = &self.log_pipelines;
        let network = DataplaneNetwork::new(Arc::clone(&self.dataplane), Arc::clone(&self.dns));
        let mut keeper = Keeper {
            node: self,
            connectors: Connectors::adopt(
                &logs.config.connectors,
                Arc::clone(&self.dataplane),
                network,
            ),
            follower: Follower::new(&logs.config),
            reporter: Reporter::default(),
        };
        loop {
            if let Err(error) = keeper.round().await {
                keeper.follower.back_off(&error).await;
            }
            sleep(ROUND_PAUSE).await;
            let is_busy = keeper.follower.exists() || {
                let state = lock(&logs.state);
                !(state.record.pipelines.is_empty() && state.record.unreported.is_empty())
            };
            tokio::select! {
                () = logs.changed.notified() => {}
                () = sleep(LOOK_PERIOD), if is_busy => {}
            }
        }
    }
}

impl Keeper<'_> {
    async fn round(&mut self) -> io::Result<()> {
        let logs = &self.node.log_pipelines;
        let listed = lock(&logs.state).listed.clone();
        let outcome = match listed {
            Some(listed) => self.converge(&listed).await,
            None if self.follower.exists() => self
                .follower
                .ask(None)
                .await
                .map(|statuses| self.absorb(statuses)),
            None => Ok(()),
        };
        let mut state = lock(&logs.state);
        if let Some(report) =
            self.reporter
                .next(&mut state, self.connectors.connected(), Instant::now())
        {
            logs.save(&mut state);
            self.node.tell(|outbox| outbox.put_log_report(report));
        }
        outcome
    }

    async fn converge(&mut self, listed: &Listed) -> io::Result<()> {
        let logs = &self.node.log_pipelines;
        self.connectors.settle(listed).await;
        let (dns, departures) = (self.node.dns.cluster(), self.departures());
        let ((pipelines, mut problems), restrained) = {
            let mut state = lock(&logs.state);
            // A newer record must not meet older outputs. Another round is due then.
            if !state
                .listed
                .as_deref()
                .is_some_and(|newest| std::ptr::eq(newest, listed))
            {
                return Ok(());
            }
            state.record.settle(&departures);
            // The next agent must not name a source again that the shipper is about to forget.
            logs.save(&mut state);
            let pods = &self.node.pods;
            let volume_folder = |uid: &str, name: &str, kind: VolumeKind| {
                pods.volume_folder(uid, name, kind == VolumeKind::Memory)
            };
            let surroundings = Surroundings {
                connectors: self.connectors.connected(),
                dns: dns.as_ref(),
                access_log: &logs.config.access_log,
                flow_log: &logs.config.flow_log,
                volume_folder: &volume_folder,
                restrained: &state.restrained,
            };
            let planned = configuration::plan(&state.record, listed, &surroundings);
            (planned, state.restrained.clone())
        };
        let uids = Vec::from_iter(pipelines.iter().map(|pipeline| pipeline.key.clone()));
        let volumes = configuration::volume_folders(&pipelines);
        let response = if pipelines.is_empty() {
            self.follower.stop().await.map(|()| Vec::new())
        } else {
            self.follower.ask(Some(pipelines)).await
        };
        if let Err(error) = logs.config.volumes().retain(&volumes) {
            tracing::debug!(%error, "the log shipper still has a volume; the next round tries again");
        }
        if let Err(error) = &response {
            problems.extend(
                uids.into_iter()
                    .map(|uid| (uid, format!("the log shipper fails: {error}"))),
            );
        }
        self.reporter.set_problems(problems);
        if let Ok(statuses) = &response {
            let is_current = |uid: &String| {
                let own = statuses.iter().find(|status| status.key == *uid);
                own.is_none_or(|status| self.follower.has_obeyed(status))
            };
            lock(&logs.state).stopped = restrained.into_iter().filter(is_current).collect();
        }
        response.map(|statuses| self.absorb(statuses))
    }

    fn absorb(&self, statuses: Vec<PipelineStatus>) {
        let departures = self.departures();
        let mut state = lock(&self.node.log_pipelines.state);
        for status in &statuses {
            state.record.absorb(status, &departures);
        }
        state.statuses = BTreeMap::from_iter(
            statuses
                .into_iter()
                .map(|status| (status.key.clone(), status)),
        );
    }

    fn departures(&self) -> Departures {
        if lock(&self.node.log_pipelines.state)
            .record
            .pipelines
            .is_empty()
        {
            return Departures::new();
        }
        let pods = self.node.pods.log_store().pods();
        pods.iter()
            .map(|pod| (pod.uid.clone(), pod.departed.is_some()))
            .collect()
    }
}
