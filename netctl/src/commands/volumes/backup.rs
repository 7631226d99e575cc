//! `netctl volume backup` and `netctl volume check`.

use anyhow::ensure;
use clap::Args;
use fairlead_api::volume_backup::{BackupOperation, VolumeBackupRunSpec};

use super::{
    api::Api,
    runs::{self, Saved},
    size,
};
use crate::{global::Global, output};

#[derive(Args)]
pub(super) struct Options {
    #[command(flatten)]
    saved: Saved,
    /// Only create the VolumeBackupRun, and print its name.
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn run(
    api: &Api<'_>,
    operation: BackupOperation,
    options: &Options,
    global: &Global,
) -> anyhow::Result<()> {
    let (claim, is_backup) = (&options.saved.claim, operation == BackupOperation::Backup);
    ensure!(
        !claim.contains('/'),
        "only a claim's own namespace saves or checks it: name that by -n"
    );
    let found = options.saved.find(api, global).await?;
    ensure!(
        found.claim.is_some() || !is_backup,
        "namespace {} has no claim {claim} (see `netctl volume`)",
        api.namespace
    );
    let spec = VolumeBackupRunSpec {
        volume_backup_name: found.volume_backup,
        claim_name: claim.clone(),
        operation,
        ..VolumeBackupRunSpec::default()
    };
    let mut run = runs::start(api, spec).await?;
    if !options.no_wait {
        run = runs::follow(api, run).await?;
    }
    if !global.output.is_for_people() {
        output::document(global.output, &[&run])?;
        return runs::judge(&run);
    }
    if options.no_wait {
        return output::write(&format!("{}\n", runs::name(&run)));
    }
    runs::judge(&run)?;
    if !is_backup {
        eprintln!("The check has found no fault in the backups of {claim}.");
        return Ok(());
    }
    let (bytes, added) = (size(run.status.bytes), size(run.status.added_bytes));
    eprintln!("Saved {claim}: {bytes}, which added {added} to the destination.");
    output::write(&format!("{}\n", run.status.backup))
}
