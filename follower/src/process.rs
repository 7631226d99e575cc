//! The process: its start, the agent's requests, and its end.

use std::{
    collections::{BTreeMap, HashSet},
    fs, io, mem,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fairlead_privileges::{self as privileges, Calls, Capability, Identity, Reach, users};
use fairlead_proto_follower::{Configuration, Reply, Request};
use fairlead_supervisor::Listener;
use futures::future::{join_all, ready};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use prost::Message as _;

use crate::{
    claims::{self, Claims},
    dial::helper,
    folder::make_private,
    pipeline::{Handle, Order},
    store,
};

const CONFIGURATION: &str = "configuration";
/// The start of the name of a pipeline's folder. The rest is its key.
const PIPELINE: &str = "pipeline.";
const KEY_BYTES_MAX: usize = 200;
/// The supervisor waits for 10 s.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// The log shipper has the agent's OOM score. Beyond this it ends and starts again, instead of having pods killed.
const DATA_BYTES_MAX: u64 = 2 << 30;
/// To read pods' files, which have any owner and mode.
const CAPABILITIES: [Capability; 1] = [Capability::CAP_DAC_READ_SEARCH];

/// A node's log shipper. The node's agent starts it.
#[derive(Debug, clap::Parser)]
#[command(name = "fairlead-follower", version)]
pub struct Options {
    /// The Unix socket at which the agent sends the pipelines.
    #[arg(long, value_name = "PATH")]
    socket: PathBuf,
    /// The folder for the positions in the logs, and for the last pipelines, which include credentials. The positions
    /// in log files on PersistentVolumeClaims are stored in `DIR.claims`.
    #[arg(long, value_name = "DIR")]
    state: PathBuf,
    /// A folder with logs; may be given several times. With this flag, the shipper can read no other folder.
    #[arg(long, value_name = "DIR")]
    read: Vec<PathBuf>,
    /// The user and group to become, if started as root.
    #[arg(long, value_name = "UID", default_value_t = users::FOLLOWER, value_parser = clap::value_parser!(u32).range(1..i64::from(u32::MAX)))]
    user: u32,
}

struct Process {
    folder: PathBuf,
    generation: u64,
    pipelines: BTreeMap<String, Handle>,
}

/// Follows logs until the agent stops the shipper.
///
/// # Errors
/// The shipper cannot start.
pub fn run(options: &Options) -> Result<()> {
    fairlead_supervisor::detach();
    let cannot_bind = || format!("cannot listen at {}", options.socket.display());
    let _mark = fairlead_supervisor::mark_life(&options.socket).with_context(cannot_bind)?;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build()?.block_on(async {
        let user = privileges::user_to_become(options.user);
        privileges::raise_file_limit()?;
        let data_bytes = getrlimit(Resource::RLIMIT_DATA)?.0.min(DATA_BYTES_MAX);
        setrlimit(Resource::RLIMIT_DATA, data_bytes, data_bytes)?;
        for folder in [&options.state, &claims::folder(&options.state)] {
            make_private(folder, user.map(|user| user.as_raw()))
                .with_context(|| format!("cannot use the folder {}", folder.display()))?;
        }
        let agents = Listener::bind(&options.socket).with_context(cannot_bind)?;
        helper::start(options.user).context("cannot start the helper for sockets")?;
        limit_files(options)?;
        let identity = Identity::User(options.user);
        privileges::give_up(identity, &CAPABILITIES, &[Calls::Network])?;
        serve(Process::resume(options.state.clone()), agents).await;
        Ok(())
    })
}

/// Keeps the capability from all files but those of `--read`.
fn limit_files(options: &Options) -> Result<()> {
    if options.read.is_empty() {
        return Ok(());
    }
    for folder in &options.read {
        // A rule needs a folder that exists. A pipeline reports one that it cannot read.
        if let Err(error) = fs::create_dir_all(folder) {
            tracing::warn!(folder = %folder.display(), %error, "cannot make a folder for logs");
        }
    }
    // The environment may name any file for these.
    fairlead_http::tls::system_roots();
    let own = [options.state.clone(), claims::folder(&options.state)];
    let reach = Reach::of_libraries().reading(&options.read);
    Ok(reach.writing(own).enforce()?)
}

async fn serve(process: Process, agents: Listener) {
    let process = Arc::new(Mutex::new(process));
    let obeying = Arc::clone(&process);
    let obey = move |request: Bytes| {
        let mut process = obeying.lock().unwrap_or_else(PoisonError::into_inner);
        ready(process.obey(request))
    };
    agents.serve(obey).await;
    let pipelines = mem::take(
        &mut process
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pipelines,
    );
    let stopped = join_all(pipelines.into_values().map(Handle::stop));
    let _may_hang_on_a_volume = tokio::time::timeout(STOP_WAIT, stopped).await;
}

impl Process {
    /// With the last configuration, if there is one.
    fn resume(folder: PathBuf) -> Self {
        let last = store::read(&folder.join(CONFIGURATION)).map(|mut entries| entries.pop());
        let mut process = Self {
            folder,
            generation: 0,
            pipelines: BTreeMap::new(),
        };
        if let Err(error) = last.and_then(|last| last.map_or(Ok(()), |last| process.apply(last))) {
            tracing::warn!(%error, "the log shipper's last pipelines are unusable; waiting for the agent's");
        }
        process
    }

    fn obey(&mut self, request: Bytes) -> Reply {
        let error = self.configure(request).err();
        Reply {
            generation: self.generation,
            pipelines: self.pipelines.values().filter_map(Handle::status).collect(),
            error: error.map_or_else(String::new, |error| format!("{error:#}")),
        }
    }

    fn configure(&mut self, request: Bytes) -> Result<()> {
        let Some(configuration) = Request::decode(request)?.configuration else {
            return Ok(());
        };
        check(&configuration)?;
        let saved = store::write(&self.folder.join(CONFIGURATION), &configuration);
        self.apply(configuration)
            .context("cannot start a pipeline")?;
        self.remove_unused().context("cannot remove old places")?;
        saved.map(drop).context("cannot save the configuration")
    }

    fn apply(&mut self, configuration: Configuration) -> io::Result<()> {
        let (mut earlier, mut result) = (mem::take(&mut self.pipelines), Ok(()));
        self.generation = configuration.generation;
        for mut spec in configuration.pipelines {
            // A saved configuration may have it there.
            spec.output = spec.output_after_drop.take().or(spec.output);
            let key = spec.key.clone();
            let order = Order {
                generation: configuration.generation,
                node: configuration.node.clone(),
                spec,
            };
            let handle = match earlier.remove(&key) {
                Some(handle) => {
                    handle.order(order);
                    Ok(handle)
                }
                None => {
                    let folder = self.folder.join(format!("{PIPELINE}{key}"));
                    Handle::start(folder, Claims::new(&self.folder, &key), order)
                }
            };
            match handle {
                Ok(handle) => drop(self.pipelines.insert(key, handle)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Removes the positions of other pipelines, and copies of the configuration that a crash has left.
    fn remove_unused(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if (name.strip_prefix(PIPELINE)).is_some_and(|key| !self.pipelines.contains_key(key)) {
                fs::remove_dir_all(entry.path())?;
            } else if name.starts_with(CONFIGURATION) && name != CONFIGURATION {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

fn check(configuration: &Configuration) -> Result<()> {
    let mut keys = HashSet::new();
    for pipeline in &configuration.pipelines {
        let key = &pipeline.key;
        let is_plain =
            (key.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        ensure!(
            is_plain && (1..=KEY_BYTES_MAX).contains(&key.len()),
            "the pipeline's key {key:?} must be 1 to {KEY_BYTES_MAX} letters, digits, `-`, `_` and `.`"
        );
        ensure!(keys.insert(key), "two pipelines have the key {key:?}");
        let mut sources = HashSet::new();
        for source in pipeline.sources.iter().map(|source| &source.key) {
            ensure!(
                sources.insert(source),
                "two sources of {key:?} have the key {source:?}"
            );
        }
    }
    Ok(())
}
