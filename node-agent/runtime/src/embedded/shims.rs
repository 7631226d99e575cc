//! Starts shims, through [their parent](ShimParent).

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};

use fairlead_shim::protocol::READY;
use fairlead_shim::{Forked, Identity, Sealed, ShimParent};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::time::timeout;

use super::SHIM_WAIT_MAX;
use crate::Config;

/// Has a parent from the first shim on.
#[derive(Default)]
pub(super) struct Shims(Mutex<Option<ShimParent>>);

impl Shims {
    /// Starts a pod's shim, and waits until it says that it is ready.
    pub(super) async fn start(&self, config: &Config, uid: &str) -> io::Result<()> {
        let Forked { stdout, stderr } = self.fork(config, uid)?;
        let mut lines = BufReader::new(Receiver::from_owned_fd(stdout.into())?).lines();
        let mut identity = None;
        let greeting = async {
            identity = lines.next_line().await?;
            lines.next_line().await
        };
        if matches!(timeout(SHIM_WAIT_MAX, greeting).await, Ok(Ok(Some(line))) if line == READY) {
            return Ok(());
        }
        match identity {
            Some(identity) => Identity::kill(&identity),
            // The parent may hang, so the next shim gets another.
            None => drop(self.0.lock().unwrap_or_else(PoisonError::into_inner).take()),
        }
        let (mut stderr, mut message) = (Receiver::from_owned_fd(stderr.into())?, String::new());
        let _is_silent = timeout(SHIM_WAIT_MAX, stderr.read_to_string(&mut message)).await;
        Err(io::Error::other(match message.trim() {
            "" => "the pod's shim did not start".to_owned(),
            message => message.to_owned(),
        }))
    }

    /// Replaces a parent that has ended.
    fn fork(&self, config: &Config, uid: &str) -> io::Result<Forked> {
        let mut parent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match parent.as_ref().map(|parent| parent.fork(uid)) {
            Some(Ok(forked)) => Ok(forked),
            Some(Err(_)) | None => parent.insert(start_parent(config)?).fork(uid),
        }
    }
}

fn start_parent(config: &Config) -> io::Result<ShimParent> {
    let (program, args) = config
        .shim_command
        .split_first()
        .ok_or_else(|| io::Error::other("no shim command is configured"))?;
    let sealed = Sealed::open(Path::new(program))
        .map_err(|error| io::Error::other(format!("cannot seal {}: {error}", program.display())))?;
    let (parent, orders) = ShimParent::pair()?;
    let mut child = Command::new(sealed.path())
        .arg0(program)
        .args(args)
        .arg("serve")
        .arg(config.run_dir.join("pods"))
        // Nothing of the agent's own environment is a container's business.
        .env_clear()
        .current_dir("/")
        .stdin(orders)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    tokio::spawn(async move { child.wait().await });
    Ok(parent)
}
