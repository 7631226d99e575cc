//! The user namespace of a pod with `hostUsers: false`.
//!
//! The runtime builds a container as the node's root, and the process joins the namespace just before it becomes the
//! container's program. The pod's network namespace is made together with its user namespace, so that the pod's
//! capabilities apply to it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use fairlead_files::{Survives, is_mount_point, remove_pin, write_atomically};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};

/// The ids of one pod.
pub const IDS: u32 = 65_536;
/// The ranges of pods lie between those that systemd gives to containers and to foreign images.
const FIRST_ID: u32 = 0x7000_0000;
const RANGES: u32 = 4094;
/// In a pod's data directory: its first id.
const RANGE_FILE: &str = "first-id";
/// The argument of the step that holds new namespaces.
pub(crate) const STEP: &str = "user-namespace";

/// The text that the step prints once it is in the new namespace.
const HOLDING: &str = "ready";

/// A pod's user namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// The node's id for the pod's id 0.
    pub first_id: u32,
    /// The pod's directory below `run_dir`.
    dir: PathBuf,
}

impl Users {
    /// Gives the pod a range of ids, or finds the one that it has. `data_dir` and `run_dir` are the pod's own;
    /// the data directories of the other pods lie beside it.
    pub fn allocate(data_dir: &Path, run_dir: &Path) -> io::Result<Self> {
        static LOCK: Mutex<()> = Mutex::new(());
        let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let read = |pod: &Path| {
            fs::read_to_string(pod.join(RANGE_FILE))
                .ok()?
                .parse::<u32>()
                .ok()
        };
        let dir = run_dir.to_owned();
        if let Some(first_id) = read(data_dir) {
            return Ok(Self { first_id, dir });
        }
        let pods = fs::read_dir(data_dir.join(".."))?.flatten();
        let taken: Vec<u32> = pods.filter_map(|pod| read(&pod.path())).collect();
        let free = (0..RANGES)
            .map(|range| FIRST_ID + range * IDS)
            .find(|id| !taken.contains(id));
        let first_id = free.ok_or_else(|| io::Error::other("no range of user ids is left"))?;
        write_atomically(
            &data_dir.join(RANGE_FILE),
            first_id.to_string().as_bytes(),
            Survives::ProcessCrash,
        )?;
        Ok(Self { first_id, dir })
    }

    /// The namespace that the pod's processes join.
    pub fn of_processes(&self) -> PathBuf {
        self.dir.join("userns")
    }

    /// The namespace that maps the owners of the pod's mounts. It also maps the node's root, who could otherwise
    /// make no mount point in them. No process may ever join it.
    pub(crate) fn of_mounts(&self) -> PathBuf {
        self.dir.join("userns-of-mounts")
    }

    /// Makes and pins the namespaces, unless `netns` exists.
    pub fn create(&self, shim_command: &[OsString], netns: &Path) -> io::Result<()> {
        if is_mount_point(netns) {
            return Ok(());
        }
        let own = format!("0 {} {IDS}\n", self.first_id);
        pin(
            shim_command,
            &format!("{own}{IDS} 0 1\n"),
            &[("user", &self.of_mounts())],
        )?;
        pin(
            shim_command,
            &own,
            &[("user", &self.of_processes()), ("net", netns)],
        )
    }

    /// Unpins the user namespaces of the pod in `dir`, if it has any.
    pub fn remove(dir: &Path) -> io::Result<()> {
        let users = Self {
            first_id: 0,
            dir: dir.to_owned(),
        };
        remove_pin(&users.of_processes()).and_then(|()| remove_pin(&users.of_mounts()))
    }
}

/// Starts a step that makes namespaces, gives them `map`, and mounts them at their paths.
fn pin(shim_command: &[OsString], map: &str, paths: &[(&str, &Path)]) -> io::Result<()> {
    let mut step = Command::new(&shim_command[0])
        .args(&shim_command[1..])
        .arg(STEP)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let (process, mut line) = (PathBuf::from(format!("/proc/{}", step.id())), String::new());
    let mut output = BufReader::new(step.stdout.take().expect("stdout was asked to be a pipe"));
    let pinned = output.read_line(&mut line).and_then(|_| {
        if line.trim() != HOLDING {
            return Err(io::Error::other(format!(
                "cannot make a user namespace: {}",
                line.trim()
            )));
        }
        fs::write(process.join("uid_map"), map)?;
        fs::write(process.join("gid_map"), map)?;
        paths.iter().try_for_each(|(kind, path)| {
            remove_pin(path)?;
            File::create(path)?;
            let source = process.join("ns").join(kind);
            Ok(mount(
                Some(&source),
                *path,
                None::<&str>,
                MsFlags::MS_BIND,
                None::<&str>,
            )?)
        })
    });
    // This closes its input.
    step.wait()?;
    pinned
}

/// The step: holds new namespaces until its input ends.
pub(crate) fn hold() -> Result<(), String> {
    match unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET) {
        Ok(()) => println!("{HOLDING}"),
        Err(error) => println!("{error}; see the sysctl user.max_user_namespaces"),
    }
    let read = io::stdin().read_to_end(&mut Vec::new());
    read.map(drop).map_err(|error| error.to_string())
}
