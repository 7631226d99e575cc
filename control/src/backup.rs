//! `fairlead-control backup`, and a running member's part in backups.

mod kit;
mod lost_site;
mod open_restores;
mod restore;
mod schedule;
mod service;
mod settings;
mod socket;
mod successes;

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use fairlead_backup::{Head, NewFile, Reader, Writer, in_background};
use fairlead_store::{Entry, Keys};

use fairlead_outbound::Outbound;
use kit::Kit;
pub(crate) use schedule::write_now;
pub(crate) use service::Service;
pub(crate) use settings::Settings;

use crate::{DataDir, Member};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Write a backup of the cluster, from the member that runs on this host.
    Create(Create),
    /// Check every byte of a backup, and print what it holds.
    Verify(Source),
    /// Make this host the only member of the cluster, with the state of a backup.
    Restore(Restore),
}

#[derive(Args)]
pub(crate) struct Create {
    /// The file to write. It must not exist.
    file: PathBuf,
    #[command(flatten)]
    data_dir: DataDir,
    /// Encrypt with the first key of this file. `rotate encryption-key` creates such a file
    /// [default: the key of scheduled backups].
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Back up this member's own copy of the data, which may lack the latest writes. This needs no quorum.
    #[arg(long)]
    stale: bool,
}

#[derive(Args)]
pub(crate) struct Source {
    /// The backup.
    file: PathBuf,
    /// The key file of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    member: Member,
    /// If the data directory holds a stopped member of the same cluster, move that member's files aside.
    #[arg(long)]
    replace: bool,
    /// Use this if all nodes and their disks are lost. Forget the nodes, and restore the claims from their
    /// VolumeBackups.
    #[arg(long)]
    lost_site: bool,
}

/// A backup that was read to its end.
struct Verified {
    head: Head,
    kit: Kit,
    is_encrypted: bool,
}

/// Starts the schedule and the socket of `backup create`, which last as long as the process.
pub(crate) fn start(service: Service, data_dir: &Path) -> anyhow::Result<Arc<Service>> {
    let listener = socket::bind(data_dir)?;
    let config = fairlead_outbound::Config {
        proxies: fairlead_http::Proxies::from_environment(),
        ..fairlead_outbound::Config::default()
    };
    let outbound = Outbound::new(service.store.clone(), config);
    let service = Arc::new(service);
    tokio::spawn(socket::serve(listener, Arc::clone(&service)));
    tokio::spawn(schedule::run(Arc::clone(&service), outbound));
    Ok(service)
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(create) => in_background(|| Ok(create.run())).await?,
        Command::Verify(source) => source.verify(),
        Command::Restore(restore) => restore::restore(restore).await,
    }
}

impl Create {
    fn run(self) -> anyhow::Result<()> {
        let failed = || format!("cannot write the backup {}", self.file.display());
        let file = NewFile::create(&self.file).with_context(failed)?;
        let (offer, stream) = socket::ask(&self.data_dir.data_dir, self.stale)?;
        let key_file = self.key_file.or(offer.key_file);
        let keys = load_keys(key_file.as_deref())?;
        let copy = || -> anyhow::Result<(Head, u64)> {
            let reader = Reader::open(stream, &Keys::default())?;
            let head = reader.head().clone();
            let mut writer = Writer::begin(file, &head, &keys)?;
            reader.for_each(|entry| writer.push(&entry))?;
            Ok((head, writer.finish()?.finish()?))
        };
        let (head, bytes) = copy().with_context(failed)?;
        let (file, objects, revision) = (self.file.display(), head.objects, head.revision.0);
        eprintln!("{file} holds {objects} objects at revision {revision}, in {bytes} bytes.");
        match key_file.filter(|_| keys.encrypts()) {
            Some(key_file) => eprintln!(
                "A restore needs {}: keep a copy of that file elsewhere.",
                key_file.display()
            ),
            None => eprintln!("It is not encrypted. Whoever reads it can control the cluster."),
        }
        Ok(())
    }
}

impl Source {
    fn verify(&self) -> anyhow::Result<()> {
        let Verified {
            head,
            kit,
            is_encrypted,
        } = self.read(drop)?;
        println!("cluster:   {}", kit.config.cluster.id);
        println!("member:    {}", kit.config.member.name);
        println!("created:   {:.0}", head.created);
        println!("version:   {}", head.version);
        println!("revision:  {}", head.revision.0);
        println!("objects:   {}", head.objects);
        println!("encrypted: {}", if is_encrypted { "yes" } else { "no" });
        Ok(())
    }

    fn read(&self, mut take: impl FnMut(Entry)) -> anyhow::Result<Verified> {
        let keys = load_keys(self.key_file.as_deref())?;
        let mut read = || -> anyhow::Result<Verified> {
            let reader = Reader::open(File::open(&self.file)?, &keys)?;
            let (head, is_encrypted) = (reader.head().clone(), reader.is_encrypted());
            reader.for_each(|entry| {
                take(entry);
                Ok(())
            })?;
            let kit = Kit::of(&head)?;
            Ok(Verified {
                head,
                kit,
                is_encrypted,
            })
        };
        read().with_context(|| format!("cannot use {}", self.file.display()))
    }
}

fn load_keys(file: Option<&Path>) -> anyhow::Result<Keys> {
    let Some(file) = file else {
        return Ok(Keys::default());
    };
    Keys::parse(&fairlead_config::read(file)?).map_err(|why| anyhow!("{}: {why}", file.display()))
}
