//! A running member's part in backups.

use std::{
    io::{self, Write},
    sync::Arc,
};

use fairlead_backup::{Head, Writer};
use fairlead_metrics::Page;
use fairlead_store::{Keys, Snapshot, Store};
use fairlead_views::vitals::Backups;
use jiff::Timestamp;

use super::{Kit, Settings, successes::Successes};
use crate::{config::Config, credentials::Credentials};

/// Writes backups on the schedule, and for `backup create`.
pub(crate) struct Service {
    pub(super) store: Store,
    pub(super) settings: Settings,
    pub(super) successes: Successes,
    /// A writer of the series removes its unfinished files, so there must be only one.
    pub(super) series_lock: tokio::sync::Mutex<()>,
    kit: Kit,
    credentials: Arc<Credentials>,
}

impl Service {
    /// `config` must have the options that are in force.
    pub(crate) fn new(
        settings: Settings,
        config: Config,
        credentials: Arc<Credentials>,
        store: Store,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            store,
            settings,
            successes: Successes::default(),
            series_lock: tokio::sync::Mutex::default(),
            kit: Kit::gather(config, &credentials.authorities())?,
            credentials,
        })
    }

    /// `None` if the schedule is off.
    pub(crate) fn vitals(&self) -> Option<Backups> {
        Some(self.successes.vitals(self.settings.schedule.as_ref()?))
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        if let Some(schedule) = &self.settings.schedule {
            self.successes.write_metrics(schedule, page);
        }
    }

    /// Writes a backup of `snapshot`. It holds no lock, so the store's writes go on.
    pub(super) fn write<W: Write>(
        &self,
        output: W,
        snapshot: &Snapshot,
        keys: &Keys,
    ) -> io::Result<W> {
        let head = Head {
            created: Timestamp::now(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            revision: snapshot.revision(),
            objects: snapshot.count("", None) as u64,
            member: serde_json::to_value(self.kit.with(&self.credentials.authorities()))?,
        };
        let mut writer = Writer::begin(output, &head, keys)?;
        for entry in snapshot.range("", None) {
            writer.push(entry)?;
        }
        writer.finish()
    }
}
