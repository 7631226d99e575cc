//! `fairlead-control backup restore`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use fairlead_api::upgrade::Upgrade;
use fairlead_credentials::Trust;
use fairlead_store::{Entry, Limits, MemberId, Timing};
use jiff::Timestamp;
use uuid::Uuid;

use super::{Restore, Settings, Verified, lost_site, open_restores};
use crate::{
    certificates::Authorities,
    config::{API_PORT, Config, Layout, Member},
    init::new_member_id,
    join::START_BY_SYSTEMD,
};

/// Separates the id that `init` gave a cluster from the part that each restore replaces.
const ID_SEPARATOR: char = '+';

pub(super) async fn restore(restore: Restore) -> anyhow::Result<()> {
    let data_dir = &restore.member.data_dir.data_dir;
    let layout = Layout::new(data_dir);
    let mut entries = Vec::new();
    let Verified { head, mut kit, .. } = restore.source.read(|entry| entries.push(entry))?;
    let authorities = match entries.iter().find(|it| it.key.as_str() == Trust::KEY) {
        Some(rotated) => Authorities::of(Trust::decode(&rotated.value, Trust::KEY)?)?,
        None => kit.authorities()?,
    };
    let is_occupied = check_destination(&layout, data_dir, &kit.config, restore.replace)?;
    let keys = kit.config.options.encryption_keys(&layout.store());
    let keys = keys.context("the member encrypted its store: supply its key file, or a new one")?;
    let _lock = layout.store().exists().then(|| lock(&layout)).transpose()?;

    // Members refuse a peer with another id. So no survivor can bring its log into the restored cluster.
    let fence = Uuid::new_v4().as_fields().0;
    kit.config.cluster.id = format!("{}{ID_SEPARATOR}{fence:08x}", origin(&kit.config));
    kit.config.member = Member {
        name: restore.member.name,
        id: new_member_id(),
        advertise: restore.member.advertise,
        join_through: None,
    };
    let staged = data_dir.join("store.restoring");
    let store = fairlead_store::Config {
        data_dir: staged.clone(),
        member: MemberId(kit.config.member.id),
        cluster_id: kit.config.cluster.id.clone(),
        endpoint: kit.config.member.peer_endpoint(),
        tls: None,
        timing: Timing::default(),
        limits: Limits::default(),
    };
    fairlead_config::create_private(std::slice::from_ref(data_dir))?;
    if staged.exists() {
        fs::remove_dir_all(&staged)
            .with_context(|| format!("cannot remove {}", staged.display()))?;
    }
    let losses = restore.lost_site.then(|| lost_site::rewrite(&mut entries));
    open_restores::cancel(&mut entries);
    cancel_upgrades(&mut entries);
    let revision = head.restored_revision(Timestamp::now());
    fairlead_store::restore(store, keys, entries, revision).await?;

    // From here until the configuration is saved, no member starts. After a crash, the command can be repeated.
    if is_occupied {
        let aside = move_aside(&layout, data_dir)?;
        eprintln!("The former member's files are in {}.", aside.display());
    }
    layout.create()?;
    rename(&staged, &layout.store())?;
    kit.supply_documents(data_dir)?;
    let config = &kit.config;
    authorities.write(&layout, config)?;
    let server = format!("https://{}", config.member.listen(API_PORT));
    authorities.write_admin(&layout.admin_kubeconfig(), &server)?;
    layout.save_config(config)?;

    for loss in losses.iter().flatten() {
        eprintln!("The claim {loss}");
    }
    eprintln!(
        "The cluster is restored to {:.0}, with {} objects. Stop all its former members for good. Then start this one:\n\
         \x20   fairlead-control run --data-dir {}\n{START_BY_SYSTEMD}",
        head.created,
        head.objects,
        data_dir.display(),
    );
    if restore.lost_site {
        eprintln!("It has no nodes. Join new ones, and follow the claims by `netctl volume -A`.");
    }
    if let Err(error) = Settings::of(&config.options, &config.member, data_dir) {
        let file = layout.config();
        eprintln!("First fix the options in {}: {error:#}", file.display());
    }
    Ok(())
}

/// An Upgrade's own backup holds that Upgrade, which must not go on in a restored cluster.
fn cancel_upgrades(entries: &mut Vec<Entry>) {
    let open = lost_site::objects::<Upgrade>(entries).filter(|(_, it)| it.is_under_way());
    let changes = open.map(|(entry, _)| (entry.key.clone(), None)).collect();
    lost_site::apply(entries, changes);
}

/// Returns whether a member's files are in the way, if they may be replaced.
fn check_destination(
    layout: &Layout,
    data_dir: &Path,
    backup: &Config,
    replace: bool,
) -> anyhow::Result<bool> {
    let data_dir = data_dir.display();
    let has_config = layout.config().exists();
    if has_config {
        let present = layout.load_config()?;
        let (ours, theirs) = (origin(&present), origin(backup));
        ensure!(
            ours == theirs,
            "the backup is of cluster {theirs}, but {data_dir} belongs to cluster {ours}: \
             use another backup, or an empty --data-dir"
        );
    }
    let is_occupied = has_config || layout.store().exists();
    ensure!(
        replace || !is_occupied,
        "{data_dir} holds a member: stop it and add --replace, which discards all writes after the backup"
    );
    Ok(is_occupied)
}

/// The id that `init` gave the cluster.
fn origin(config: &Config) -> &str {
    let id = config.cluster.id.as_str();
    id.split_once(ID_SEPARATOR).map_or(id, |(origin, _)| origin)
}

fn lock(layout: &Layout) -> anyhow::Result<File> {
    fairlead_store::lock_data(&layout.store()).context("stop the member first")
}

/// Moves a member's files into a new directory, and returns that. Its backups stay.
fn move_aside(layout: &Layout, data_dir: &Path) -> anyhow::Result<PathBuf> {
    let time = Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ");
    let aside = data_dir.join(format!("replaced-{time}"));
    fairlead_config::create_private(std::slice::from_ref(&aside))?;
    let files = [
        layout.config(),
        layout.store(),
        data_dir.join("pki"),
        layout.admin_kubeconfig(),
        layout.joining(),
    ];
    for file in files.iter().filter(|file| file.exists()) {
        rename(file, &aside.join(file.strip_prefix(data_dir)?))?;
    }
    Ok(aside)
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to)
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use fairlead_config::read;
    use fairlead_store::{Key, Store};

    use super::*;
    use crate::{Cli, Command, backup};

    const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/backup/testdata");

    async fn restore_sample(data_dir: &Path, flags: &str) -> Result<(), String> {
        let line = format!("control backup restore --name b --advertise 127.0.0.2 {flags}");
        let paths = [
            format!("{SAMPLES}/encrypted-1.backup"),
            format!("--key-file={SAMPLES}/encrypted-1.key"),
            format!("--data-dir={}", data_dir.display()),
        ];
        let words = line.split_whitespace().map(str::to_owned).chain(paths);
        let Command::Backup(command) = Cli::parse_from(words).command else {
            panic!("another command")
        };
        let restored = backup::run(command).await;
        restored.map_err(|error| format!("{error:#}"))
    }

    #[tokio::test]
    async fn sample_of_version_1_becomes_a_member_that_leads() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        restore_sample(directory.path(), "").await.unwrap();
        let config = layout.load_config().unwrap();
        assert!(config.cluster.id.starts_with("sample+"));
        assert_eq!(config.member.peer_endpoint(), "https://127.0.0.2:6445");
        let profiles = config.options.scheduler_config_file.as_ref().unwrap();
        assert!(profiles.starts_with(directory.path()));
        config.options.scheduler_profiles().unwrap();
        let store = Store::open(fairlead_store::Config {
            data_dir: layout.store(),
            member: MemberId(config.member.id),
            endpoint: config.member.peer_endpoint(),
            cluster_id: config.cluster.id,
            tls: None,
            timing: Timing::default(),
            limits: Limits::default(),
        });
        let store = store.await.unwrap();
        let snapshot = store.linearizable().await.unwrap();
        let secret = snapshot.get(&Key::object("", "secrets", Some("shop"), "db"));
        assert_eq!(secret.unwrap().revision.0, 299);
        assert!(snapshot.revision().0 > 1_000_000_000);

        let error = restore_sample(directory.path(), "--replace").await;
        assert!(error.unwrap_err().starts_with("stop the member first"));
        store.shutdown().await;
    }

    #[test]
    fn restored_cluster_continues_no_upgrade() {
        let upgrade = |phase: &str| Entry {
            key: Key::object("net.fairlead.io", "upgrades", None, phase),
            value: format!(r#"{{"status":{{"phase":"{phase}"}}}}"#).into(),
            revision: fairlead_api::Revision(1),
            index: Default::default(),
        };
        let mut entries = vec![upgrade("BackingUp"), upgrade("Succeeded")];
        cancel_upgrades(&mut entries);
        let kept = Vec::from_iter(entries.into_iter().map(|entry| entry.key));
        assert_eq!(kept, [upgrade("Succeeded").key]);
    }

    #[tokio::test]
    async fn only_a_member_of_the_same_cluster_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (data_dir, layout) = (directory.path(), Layout::new(directory.path()));
        restore_sample(data_dir, "").await.unwrap();
        let first = read(&layout.config()).unwrap();
        let error = restore_sample(data_dir, "").await.unwrap_err();
        assert!(error.contains("add --replace"), "{error}");

        let foreign = first.replace("sample+", "other+");
        fs::write(layout.config(), &foreign).unwrap();
        let error = restore_sample(data_dir, "--replace").await.unwrap_err();
        assert!(error.contains("belongs to cluster other"), "{error}");
        assert_eq!(read(&layout.config()).unwrap(), foreign);

        fs::write(layout.config(), &first).unwrap();
        restore_sample(data_dir, "--replace --lost-site")
            .await
            .unwrap();
        let second = layout.load_config().unwrap().cluster.id;
        assert!(second.starts_with("sample+") && !first.contains(&second));
        let mut files = data_dir.read_dir().unwrap().map(|file| file.unwrap());
        let aside = files.find(|file| file.path().join("store").exists());
        let aside = Layout::new(&aside.unwrap().path());
        assert_eq!(read(&aside.config()).unwrap(), first);
    }
}
