//! Keeps the node's copy of one volume or snapshot.
//!
//! Two loops run side by side. One does the work that can take long or hang: LVM and the file system. The other
//! tends DRBD and reports, and never waits for the first, because only it can end a freeze.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::BackOff;
use fairlead_api::storage::copies::{
    Assignment, CopyStatus, Disk, PoolVolume, Report, Request, backing_bytes,
};
use fairlead_podspec::Objects;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::lvm::{self, Lvm, Origin};
use super::plan::{self, Found, Progress, Work};
use super::{Live, ext4, name_of, uid_of};
use crate::storage::drbd::Usage;
use crate::storage::record::Backing;
use crate::storage::{Record, Storage};

/// The wait before failed work is done again.
const RETRY: BackOff = BackOff::from_secs(2, 60);
/// How often a request is repeated. Writes may be waiting for it.
const REQUEST_PERIOD: Duration = Duration::from_secs(1);
/// How often progress is reported, and a report that the record lacks is repeated.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Keeper {
    storage: Arc<Storage>,
    name: String,
    uid: String,
    objects: watch::Receiver<Arc<Objects>>,
    progress: watch::Sender<Progress>,
    /// DRBD must not be brought up while its volumes are removed.
    tending: Mutex<()>,
}

/// The state of a copy, and what it asks for.
type News = (CopyStatus, Option<Request>);

impl Keeper {
    pub(super) fn new(
        storage: Arc<Storage>,
        assignment: &Assignment,
        objects: watch::Receiver<Arc<Objects>>,
    ) -> Self {
        Self {
            name: name_of(assignment).to_owned(),
            uid: uid_of(assignment).to_owned(),
            objects,
            progress: watch::Sender::new(Progress::recorded(&assignment.volume, &storage.node)),
            tending: Mutex::new(()),
            storage,
        }
    }

    /// Returns when the record has gone.
    pub(super) async fn run(self, reports: mpsc::Sender<Report>) {
        tokio::select! {
            () = self.work() => {}
            () = self.tend(&reports) => {}
        }
    }

    async fn work(&self) {
        let mut wake = self.storage.pool.wake.subscribe();
        // The work that has failed last, when it may run again, and the wait before that.
        let mut failed: Option<(Work, Instant, Duration)> = None;
        while let Some(assignment) = self.assignment() {
            let work = self.next(&assignment.volume);
            if work.is_none() && failed.take().is_some() {
                self.progress.send_modify(|own| own.problem.clear());
            }
            let work = work.filter(|work| self.can_begin(&assignment.volume, *work));
            let before = failed.filter(|(last, ..)| Some(*last) == work);
            if let Some(work) = work
                && before.is_none_or(|(_, due, _)| due <= Instant::now())
            {
                let problem = self.perform(&assignment, work).await.err();
                let wait = before.map_or(RETRY.first, |(.., wait)| RETRY.next(wait));
                failed = problem.as_ref().map(|error| {
                    tracing::warn!(volume = self.name, ?work, error, "failed; trying again");
                    (work, Instant::now() + wait, wait)
                });
                self.progress
                    .send_modify(|own| own.problem = problem.unwrap_or_default());
                continue;
            }
            let due = before.map_or_else(Instant::now, |(_, due, _)| due);
            tokio::select! {
                () = self.reassigned(&assignment) => {}
                _ = wake.changed() => {}
                () = sleep_until(due), if before.is_some() => {}
            }
        }
    }

    fn next(&self, volume: &PoolVolume) -> Option<Work> {
        plan::next(volume, &self.storage.node, &self.progress.borrow())
    }

    /// The wait for a promotion is no failure.
    fn can_begin(&self, volume: &PoolVolume, work: Work) -> bool {
        let live = self.storage.pool.live(&self.name).unwrap_or_default();
        let needs_drbd = volume.is_replicated() && matches!(work, Work::Fill { .. });
        !needs_drbd || (live.is_primary && volume.is_settled())
    }

    async fn perform(&self, assignment: &Assignment, work: Work) -> Result<(), String> {
        let bytes = match work {
            Work::Delete => return self.delete(&assignment.volume).await,
            Work::Provide => return self.provide(assignment).await,
            Work::Fill { formats } => {
                self.fill(assignment, formats).await?;
                assignment.volume.spec.size_bytes
            }
            Work::Adopt(bytes) => bytes,
            Work::Own => {
                let lvm = &self.storage.pool.lvm;
                lvm.set_owner(&self.name, &self.uid).await?;
                self.progress
                    .send_modify(|own| own.owner = Some(self.uid.clone()));
                return Ok(());
            }
        };
        let is_blank = self.progress.borrow().found == Found::Blank;
        if is_blank {
            self.storage.pool.lvm.mark_used(&self.name).await?;
        }
        self.progress.send_modify(|own| {
            (own.found, own.size_bytes) = (Found::Used, bytes.max(own.size_bytes));
        });
        Ok(())
    }

    async fn provide(&self, assignment: &Assignment) -> Result<(), String> {
        let (volume, storage) = (&assignment.volume, &self.storage);
        let owner = storage.pool.lvm.owner(&self.name).await?;
        if let Some(owner) = owner.as_ref().filter(|it| !plan::may_use(volume, it)) {
            return Err(lvm::guarded(&self.name, owner));
        }
        let (mut origin, mut _source_guard) = (None, None);
        if storage.pool.lvm.find(&self.name).await?.is_none() {
            origin = plan::origin(volume, &storage.node, &self.progress.borrow());
            match origin.ok_or_else(|| lvm::missing(&self.name))? {
                Origin::Zeroes => {}
                Origin::CloneOf(source) | Origin::SnapshotOf(source) => {
                    _source_guard = Some(storage.lock(&Backing::Pool(source.to_owned())).await?);
                    self.prepare_source(source).await?;
                }
            }
            if storage
                .pool
                .live(&self.name)
                .is_some_and(|it| it.is_primary)
            {
                return Err(lvm::missing(&self.name));
            }
            // Metadata from before would vouch for the new, empty volume.
            self.remove_replication(volume).await?;
        }
        // A volume that has no space to grow must still be activated, so that comes first.
        let is_known = matches!(self.progress.borrow().found, Found::Blank | Found::Used);
        let bytes = if is_known || origin.is_some() {
            backing_bytes(volume.spec.size_bytes)
        } else {
            0
        };
        let percent = Some(assignment.overcommit_percent).filter(|percent| *percent > 0);
        let percent = percent.or(Some(100));
        let provided = storage.pool.lvm.provide(&self.name, bytes, origin, percent);
        let thin = provided.await?;
        // Otherwise the copy would be found and lost again without a pause.
        if !thin.is_snapshot && !Lvm::device(&self.name).exists() {
            return Err(
                "the thin volume has no device: run `lvm vgmknodes` on the node".to_owned(),
            );
        }
        self.progress.send_modify(|own| {
            (own.backing_bytes, own.owner) = (thin.bytes, owner);
            own.found = if thin.is_blank {
                Found::Blank
            } else {
                Found::Used
            };
        });
        Ok(())
    }

    /// Brings every write that the source's pods have made into its thin volume.
    async fn prepare_source(&self, name: &str) -> Result<(), String> {
        self.check_source(name)?;
        for user in self.users_of(name) {
            ext4::flush(&user).await?;
        }
        self.check_source(name)
    }

    fn check_source(&self, name: &str) -> Result<(), String> {
        let (objects, node) = (Arc::clone(&self.objects.borrow()), &self.storage.node);
        let source = objects.storage.assignments.get(name);
        let source = source.ok_or_else(|| format!("the source {name} is not on this node"))?;
        let recorded = source.volume.copy(node).map(|copy| copy.disk);
        let disk = self.storage.pool.live(name).map(|live| live.disk);
        plan::check_source(&source.volume, node, disk.or(recorded).unwrap_or_default())
    }

    async fn fill(&self, assignment: &Assignment, formats: bool) -> Result<(), String> {
        let (volume, pool) = (&assignment.volume, &self.storage.pool);
        let _guard = self.storage.lock(&Backing::Pool(self.name.clone())).await?;
        let (device, bytes) = (pool.device(assignment).await?, volume.spec.size_bytes);
        if volume.is_replicated() && ext4::device_bytes(&device).await? < bytes {
            pool.replication.resize(assignment).await?;
            // DRBD reports success even if it has kept the size.
            if ext4::device_bytes(&device).await? < bytes {
                return Err("the volume grows once both copies are connected and have grown: see `netctl volume copies`".to_owned());
            }
        }
        if formats {
            ext4::format(&device).await
        } else if volume.spec.is_block {
            Ok(())
        } else {
            ext4::grow(&device).await
        }
    }

    async fn delete(&self, volume: &PoolVolume) -> Result<(), String> {
        if !volume.spec.is_deleted && self.storage.pool.replication.has_seen_later(volume) {
            return Err(
                "the control plane was restored, and this replaced copy may be the newest"
                    .to_owned(),
            );
        }
        let _guard = self.storage.lock(&Backing::Pool(self.name.clone())).await?;
        if !self.users_of(&self.name).is_empty() {
            return Err("a pod still has the volume mounted".to_owned());
        }
        let owner = self.storage.pool.lvm.owner(&self.name).await?;
        if let Some(owner) = owner.filter(|it| !plan::may_delete(volume, it)) {
            return Err(lvm::guarded(&self.name, &owner));
        }
        self.remove_replication(volume).await?;
        self.storage.pool.lvm.remove(&self.name).await?;
        self.progress.send_replace(Progress {
            found: Found::Deleted,
            ..Progress::default()
        });
        Ok(())
    }

    async fn remove_replication(&self, volume: &PoolVolume) -> Result<(), String> {
        if !volume.is_replicated() {
            return Ok(());
        }
        let _turn = self.tending.lock().await;
        self.progress.send_modify(|own| own.backing_bytes = 0);
        let port = volume.spec.port.and_then(|port| u16::try_from(port).ok());
        self.storage.pool.replication.remove(&self.name, port).await
    }

    async fn tend(&self, reports: &mpsc::Sender<Report>) {
        let mut wake = self.storage.pool.wake.subscribe();
        let mut progress = self.progress.subscribe();
        let mut last: Option<CopyStatus> = None;
        let mut told: Option<(News, Instant)> = None;
        while let Some(assignment) = self.assignment() {
            let recorded = assignment.volume.copy(&self.storage.node);
            let before = last.as_ref().or(recorded).cloned().unwrap_or_default();
            let mut period = REPORT_PERIOD;
            if let Some(news) = self.look(&assignment, before).await {
                last = Some(news.0.clone());
                if news.1.is_some() {
                    period = REQUEST_PERIOD;
                }
                let is_due = |(told, time): &(News, Instant)| {
                    is_worth_telling(&news, told, time.elapsed(), recorded)
                };
                if told.as_ref().is_none_or(is_due) {
                    told = Some((news.clone(), Instant::now()));
                    let report = Report::Copy {
                        name: self.name.clone(),
                        uid: self.uid.clone(),
                        copy: news.0,
                        request: news.1,
                    };
                    let _ = reports.send(report).await;
                }
            }
            tokio::select! {
                () = self.reassigned(&assignment) => {}
                _ = wake.changed() => {}
                _ = progress.changed() => {}
                () = sleep(period) => {}
            }
        }
    }

    /// Lets DRBD take its steps. Returns `None` while the agent knows nothing about the copy.
    async fn look(&self, assignment: &Assignment, before: CopyStatus) -> Option<News> {
        let (volume, pool) = (&assignment.volume, &self.storage.pool);
        let _turn = self.tending.lock().await;
        // A primary that has lost its thin volume must still end its pods, and step down.
        let is_primary = pool.live(&self.name).is_some_and(|live| live.is_primary);
        let is_there = || is_primary || Lvm::device(&self.name).exists();
        let check = |own: &mut Progress| !is_there() && own.lose_device(volume);
        if self.progress.send_if_modified(check) {
            pool.wake();
        }
        let progress = self.progress.borrow().clone();
        let has_device = progress.backing_bytes > 0 && is_there();
        if !volume.is_replicated() || !has_device {
            pool.set_live(&self.name, None);
            return without_drbd(volume, &self.storage.node, progress, before);
        }
        let usage = Usage {
            is_mounted: !self.users_of(&self.name).is_empty(),
            needs_device: matches!(self.next(volume), Some(Work::Fill { .. })),
        };
        let mut copy = CopyStatus {
            node: self.storage.node.clone(),
            size_bytes: progress.size_bytes,
            backing_bytes: progress.backing_bytes,
            problem: String::new(),
            ..before
        };
        let tended = pool.replication.tend(assignment, usage, &mut copy).await;
        if copy.problem.is_empty() {
            copy.problem = progress.problem;
        }
        let users = self.users_of(&self.name).into_iter();
        let doomed = users.filter(|_| tended.ends_pods).map(|user| user.pod);
        let live = Live {
            disk: copy.disk,
            is_primary: copy.is_primary,
            pods_to_end: doomed.collect(),
        };
        if pool.set_live(&self.name, Some(live)) {
            pool.wake();
        }
        Some((copy, tended.request))
    }

    fn assignment(&self) -> Option<Assignment> {
        let objects = self.objects.borrow();
        let found = objects.storage.assignments.get(&self.name);
        found.filter(|own| uid_of(own) == self.uid).cloned()
    }

    /// Waits until the node is told something else than `known`.
    async fn reassigned(&self, known: &Assignment) {
        let mut objects = self.objects.clone();
        let differs = |now: &Arc<Objects>| now.storage.assignments.get(&self.name) != Some(known);
        let is_closed = objects.wait_for(differs).await.is_err();
        if is_closed {
            std::future::pending::<()>().await;
        }
    }

    fn users_of(&self, name: &str) -> Vec<Record> {
        let backing = Backing::Pool(name.to_owned());
        let records = &self.storage.records;
        records.matching(|record| record.backing == backing)
    }
}

/// The state of a single copy, or of one of two that has no thin volume.
fn without_drbd(
    volume: &PoolVolume,
    node: &str,
    progress: Progress,
    before: CopyStatus,
) -> Option<News> {
    let disk = match progress.found {
        Found::Unknown if progress.problem.is_empty() => return None,
        Found::Deleted => Disk::Deleted,
        Found::Used if !volume.is_replicated() => Disk::UpToDate,
        Found::Unknown | Found::Blank | Found::Used => Disk::Missing,
    };
    let (epoch, is_chosen) = (volume.status.epoch, volume.status.primary == node);
    let is_lost = disk == Disk::Missing && progress.size_bytes > 0 && !volume.spec.is_deleted;
    let declines = is_lost && is_chosen && volume.is_replicated();
    let copy = CopyStatus {
        node: node.to_owned(),
        epoch: epoch.max(before.epoch),
        disk,
        size_bytes: progress.size_bytes,
        backing_bytes: progress.backing_bytes,
        is_primary: disk == Disk::UpToDate && !volume.spec.is_snapshot,
        verified_time: before.verified_time,
        problem: progress.problem,
        ..CopyStatus::default()
    };
    Some((copy, declines.then_some(Request::Decline { epoch })))
}

/// `told` was sent `age` ago, and the record has `recorded`.
fn is_worth_telling(
    news: &News,
    told: &News,
    age: Duration,
    recorded: Option<&CopyStatus>,
) -> bool {
    let state = |copy: &CopyStatus| CopyStatus {
        synced_percent: None,
        verified_percent: None,
        ..copy.clone()
    };
    let activity = |copy: &CopyStatus| {
        let (synced, verified) = (copy.synced_percent, copy.verified_percent);
        (state(copy), synced.is_some(), verified.is_some())
    };
    if activity(&news.0) != activity(&told.0) || news.1 != told.1 {
        true
    } else if news.1.is_some() {
        age >= REQUEST_PERIOD
    } else {
        age >= REPORT_PERIOD && (news != told || recorded.map(state) != Some(state(&news.0)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn report_is_repeated_until_the_record_has_it() {
        let copy = |disk: Disk, percent: Option<u32>| CopyStatus {
            disk,
            synced_percent: percent,
            ..CopyStatus::default()
        };
        let (whole, rejoin) = (copy(Disk::UpToDate, None), Request::Rejoin { epoch: 1 });
        let quiet = (whole.clone(), None);
        let asking = (whole.clone(), Some(rejoin));
        let syncing = |percent| (copy(Disk::UpToDate, Some(percent)), None);
        for (news, told, age_s, is_recorded, expected) in [
            (&quiet, &quiet, 60, true, false),
            (&quiet, &quiet, 1, false, false),
            (&quiet, &quiet, 5, false, true),
            (&asking, &quiet, 0, true, true),
            (&asking, &asking, 0, true, false),
            (&asking, &asking, 1, true, true),
            (&syncing(9), &syncing(1), 1, true, false),
            (&syncing(9), &syncing(1), 5, true, true),
            (&quiet, &syncing(9), 0, true, true),
        ] {
            let (age, recorded) = (Duration::from_secs(age_s), is_recorded.then_some(&whole));
            let found = is_worth_telling(news, told, age, recorded);
            assert_eq!(found, expected, "{news:?} {told:?} {age_s}");
        }
    }

    #[test]
    fn primary_that_has_lost_its_thin_volume_declines() {
        let volume = json!({"spec": {"port": 28_000}, "status": {"epoch": 3, "primary": "a"}});
        let volume: PoolVolume = serde_json::from_value(volume).unwrap();
        let decline = Some(Request::Decline { epoch: 3 });
        for (node, size_bytes, problem, expected) in [
            ("a", 1, "", None),
            ("a", 1, "missing", Some((Disk::Missing, decline))),
            ("a", 0, "no room", Some((Disk::Missing, None))),
            ("b", 1, "missing", Some((Disk::Missing, None))),
        ] {
            let progress = Progress {
                size_bytes,
                problem: problem.to_owned(),
                ..Progress::default()
            };
            let news = without_drbd(&volume, node, progress, CopyStatus::default());
            let found = news.map(|(copy, request)| (copy.disk, request));
            assert_eq!(found, expected, "{node} {size_bytes} {problem}");
        }
    }
}
