//! `netctl volume`: claims, their backups, and their copies in pools.

mod api;
mod backup;
mod browse;
mod copies;
mod list;
mod record;
mod relocate;
mod restore;
mod runs;

use anyhow::ensure;
use clap::{Args, Subcommand};
use fairlead_api::volume_backup::BackupOperation;

use self::api::Api;
use crate::{global::Global, source::Source};

#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    /// The namespace. Defaults to the context's.
    #[arg(long, short, global = true)]
    namespace: Option<String>,
    #[command(flatten)]
    scope: list::Scope,
}

#[derive(Subcommand)]
enum Command {
    /// List the claims with their node, their use and their last backup.
    #[command(alias = "list")]
    Ls(list::Scope),
    /// Save a claim now, and print the backup's id.
    Backup(backup::Options),
    /// Check a claim's backups by reading the stored data. Exits with 1 if they are damaged.
    Check(backup::Options),
    /// List a claim's backups.
    Backups(runs::Saved),
    /// List a directory of a backup.
    Browse(browse::Options),
    /// Create a claim from a backup. Never overwrites a claim.
    Restore(restore::Options),
    /// List the nodes' storage pools with their free capacity and their faults.
    Pools,
    /// Show where the copies of claims in pools are, and which have every write.
    Copies {
        /// The claim. Defaults to all of the namespace.
        claim: Option<String>,
    },
    /// Compare the two copies of a replicated volume. Exits with 1 if they differ.
    Verify {
        /// The claim.
        claim: String,
    },
    /// Move a claim to the node in --node, or to another StorageClass. For a replicated volume, --node moves one copy.
    Move(relocate::Options),
    /// Make the copy on --node the volume's primary copy, although it may lack some writes.
    Promote(record::Promotion),
}

pub(crate) async fn run(global: &Global, options: Options) -> anyhow::Result<()> {
    ensure!(
        global.socket.is_none(),
        "claims are objects of a cluster: leave out --socket"
    );
    let command = options.command.unwrap_or(Command::Ls(options.scope));
    ensure!(
        !options.scope.all_namespaces || matches!(command, Command::Ls(_)),
        "only the list of claims takes -A: name the namespace by -n"
    );
    let source = Source::new(global)?;
    let namespace = options.namespace.as_deref().or(source.namespace());
    let api = &Api {
        client: source.control_plane()?,
        namespace: namespace.unwrap_or("default"),
    };
    match command {
        Command::Ls(scope) => {
            let is_all = scope.all_namespaces || options.scope.all_namespaces;
            if !is_all {
                source.ensure_exists("namespace", api.namespace).await?;
            }
            list::run(api, is_all, global).await
        }
        Command::Backup(options) => {
            backup::run(api, BackupOperation::Backup, &options, global).await
        }
        Command::Check(options) => backup::run(api, BackupOperation::Check, &options, global).await,
        Command::Backups(saved) => browse::backups(api, &saved, global).await,
        Command::Browse(options) => browse::entries(api, &options, global).await,
        Command::Restore(options) => restore::run(api, &options, global).await,
        Command::Pools => copies::pools(api, global).await,
        Command::Copies { claim } => copies::copies(api, claim.as_deref(), global).await,
        Command::Verify { claim } => record::verify(api, &claim, global).await,
        Command::Move(options) => relocate::run(api, &options, global).await,
        Command::Promote(options) => record::promote(api, &options, global).await,
    }
}

/// Formats a size with the units of a claim's request, or with `B` below 1Ki.
fn size(bytes: u64) -> String {
    let (mut amount, mut unit) = (bytes as f64, "B");
    for larger in ["Ki", "Mi", "Gi", "Ti"] {
        if amount >= 1024.0 {
            (amount, unit) = (amount / 1024.0, larger);
        }
    }
    let amount = format!("{amount:.1}");
    format!("{}{unit}", amount.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_one_decimal_at_most() {
        let sizes = [0, 100, 1536, 10 << 30, 2048 << 40].map(size);
        assert_eq!(sizes, ["0B", "100B", "1.5Ki", "10Gi", "2048Ti"]);
    }
}
