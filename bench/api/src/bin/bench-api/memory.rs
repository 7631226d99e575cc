//! The footprint of a member at rest, and with many objects.

use std::time::Duration;

use anyhow::Result;
use bench_api::{Call, Connection};
use serde::Serialize;
use testbed::table::Table;
use tokio::time::sleep;

use crate::setting::{MAPS, Setting, fill};

/// The controllers create their first objects in this time.
const SETTLING: Duration = Duration::from_secs(2);
/// The kernel counts CPU time in steps of 10 ms, which is 0.1 % of this.
const IDLE: Duration = Duration::from_secs(10);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Footprint {
    idle_resident_bytes: u64,
    idle_cpu_percent: f64,
    objects: u32,
    stored_bytes: u64,
    resident_bytes: u64,
}

pub(crate) fn measure(objects: u32) -> Result<Footprint> {
    Setting::Plain.run(async |control, login| {
        eprintln!("measure: an idle member");
        sleep(SETTLING).await;
        let before = control.cpu_time()?;
        sleep(IDLE).await;
        let idle_cpu_percent = (control.cpu_time()? - before).div_duration_f64(IDLE) * 100.0;
        let idle_resident_bytes = control.resident_bytes()?;

        fill(login, MAPS, objects as usize).await?;
        sleep(SETTLING).await;
        let resident_bytes = control.resident_bytes()?;
        // A list is the stored bytes of its objects, with commas between them.
        let stored_bytes = Connection::open(login).await?.send(Call::get(MAPS)).await?;
        Ok(Footprint {
            idle_resident_bytes,
            idle_cpu_percent,
            objects,
            stored_bytes: stored_bytes as u64,
            resident_bytes,
        })
    })
}

impl Footprint {
    pub(crate) fn table(&self) -> Table {
        let megabytes = |bytes: u64| format!("{:.0} MB", bytes as f64 / 1e6);
        let ratio = self.resident_bytes as f64 / self.stored_bytes as f64;
        let stored = format!("{} objects, {}", self.objects, megabytes(self.stored_bytes));
        let resident = format!("{} ({ratio:.1} ×)", megabytes(self.resident_bytes));
        let mut table = Table::new("Footprint of a member", ["state", "measured"]);
        table.add(["idle: memory", &megabytes(self.idle_resident_bytes)]);
        table.add(["idle: CPU", &format!("{:.1} %", self.idle_cpu_percent)]);
        table.add([stored.as_str(), &resident]);
        table
    }
}
