//! This member's facts for the doctor and for Upgrades.

use std::{
    path::Path,
    sync::Arc,
    time::{Instant, SystemTime},
};

use fairlead_apiserver::Refusals;
use fairlead_store::VitalsSource;
use fairlead_upgrade::relay::Relay;
use fairlead_views::vitals::{Disk, Vitals};

use crate::{backup, credentials::Credentials};

pub(crate) fn source(
    store_dir: &Path,
    credentials: Arc<Credentials>,
    backups: Arc<backup::Service>,
    encrypts_store: bool,
    relay: Arc<Relay>,
    refusals: Arc<Refusals>,
) -> VitalsSource {
    let store_dir = store_dir.to_owned();
    Box::new(move || {
        let vitals = Vitals {
            disk: disk(&store_dir),
            certificates: credentials.certificates(),
            backups: backups.vitals(),
            encrypts_store: Some(encrypts_store),
            forbidden: refusals.list(Instant::now()),
            machine: serde_json::json!(relay.reply()),
            ..Vitals::default()
        };
        vitals.encode(SystemTime::now())
    })
}

fn disk(path: &Path) -> Option<Disk> {
    let disk = rustix::fs::statvfs(path).ok()?;
    Some(Disk {
        path: path.display().to_string(),
        capacity_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        available_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        inodes: disk.f_files,
        inodes_free: disk.f_favail,
    })
}
