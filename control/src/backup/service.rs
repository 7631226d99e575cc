//! A running member's part in backups.

use std::{
    io::{self, Write},
    path::Path,
    sync::Arc,
};

use fairlead_backup::{Head, Writer};
use fairlead_metrics::Page;
use fairlead_outbound::Outbound;
use fairlead_store::{Keys, Snapshot, Store};
use fairlead_views::vitals::Backups;
use jiff::Timestamp;

use super::{Kit, Settings, schedule, socket};
use crate::{config::Config, credentials::Credentials};

/// Writes backups on the schedule, and for `backup create`.
pub(crate) struct Service {
    pub(super) store: Store,
    pub(super) settings: Settings,
    pub(super) successes: schedule::Successes,
    kit: Kit,
    credentials: Arc<Credentials>,
}

impl Service {
    /// Starts its tasks, which last as long as the process. `config` must have the options that are in force.
    pub(crate) fn start(
        settings: Settings,
        data_dir: &Path,
        config: Config,
        credentials: Arc<Credentials>,
        store: Store,
    ) -> anyhow::Result<Arc<Self>> {
        let listener = socket::bind(data_dir)?;
        let outbound = Outbound::new(store.clone(), fairlead_outbound::Config::default());
        let service = Arc::new(Self {
            store,
            settings,
            successes: schedule::Successes::default(),
            kit: Kit::gather(config, &credentials.authorities())?,
            credentials,
        });
        tokio::spawn(socket::serve(listener, Arc::clone(&service)));
        tokio::spawn(schedule::run(Arc::clone(&service), outbound));
        Ok(service)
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
