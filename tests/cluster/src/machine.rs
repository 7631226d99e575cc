//! A Debian machine with nothing of the project on it, in namespaces.

use std::{
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use testbed::{
    Deadline, NetNsHandle,
    cgroup::{self, Hierarchies},
};

/// The script that boots the system in a folder. Its own comment has the details.
const BOOT: &str = include_str!("boot.sh");

/// A machine that has booted. It ends when this value is dropped, and what it wrote is gone.
pub struct Machine {
    boot: Child,
    /// The pid of its first process, as seen from outside.
    init: String,
    /// The control groups that it sees as roots.
    groups: Vec<PathBuf>,
    _folder: TempDir,
}

impl Machine {
    /// Boots the Debian below `system`, which stays as it is.
    ///
    /// # Errors
    /// It does not boot.
    pub fn boot(system: &Path) -> Result<Self> {
        let folder = tempfile::tempdir().context("make a folder for the machine")?;
        static BOOTED: AtomicU32 = AtomicU32::new(0);
        let number = BOOTED.fetch_add(1, Ordering::Relaxed);
        let name = format!("fairlead-machine-{}-{number}", std::process::id());
        let hierarchies = Hierarchies::mounted()?;
        let roots = hierarchies.legacy.iter().chain([&hierarchies.unified]);
        let groups: Vec<PathBuf> = roots.map(|root| root.join(&name)).collect();
        for group in &groups {
            prepare(group)?;
        }
        // A new cgroup namespace is rooted at the groups of the process that creates it.
        let enter = "while [ \"$1\" != -- ]; do echo $$ >\"$1/cgroup.procs\"; shift; done; shift; \
                     exec unshare --mount --pid --fork --kill-child --net --uts --ipc --cgroup sh -c \"$@\"";
        let boot = Command::new("sh")
            .args(["-ec", enter, "enter"])
            .args(&groups)
            .args(["--", BOOT, "boot"])
            .args([system, folder.path()])
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()
            .context("boot a machine")?;
        let mut machine = Self {
            boot,
            init: String::new(),
            groups,
            _folder: folder,
        };
        let deadline = Deadline::seconds(60);
        machine.init = deadline.wait_for("the machine's first process", || {
            let id = machine.boot.id();
            let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
            let init = children.split_whitespace().next().map(str::to_owned);
            Ok(init.filter(|init| {
                let name = fs::read_to_string(format!("/proc/{init}/comm"));
                name.is_ok_and(|name| name.trim() == "systemd")
            }))
        })?;
        deadline.wait_for("the machine has booted", || {
            machine.run("systemctl is-system-running").map(Some)
        })?;
        Ok(machine)
    }

    /// Runs a script in the machine as root, and gives what it printed.
    ///
    /// # Errors
    /// It failed; the error has what it said.
    pub fn run(&self, script: &str) -> Result<String> {
        // nsenter joins no cgroup, and only the sockets of the machine's cgroups reach its Services.
        let unified = self.groups.last().expect("version 2 is the last hierarchy");
        let done = Command::new("sh")
            .args(["-ec", "echo $$ >\"$0\"; exec nsenter \"$@\""])
            .arg(unified.join("init.scope/cgroup.procs"))
            .args(["--all", "--target", &self.init])
            .args([
                "env",
                "-i",
                "HOME=/root",
                "TERM=dumb",
                "DEBIAN_FRONTEND=noninteractive",
            ])
            .arg("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .args(["sh", "-ec", &format!("cd; {script}")])
            .stdin(Stdio::null())
            .output()
            .context("enter the machine")?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        ensure!(
            done.status.success(),
            "{script}\n{}\n{}",
            text(&done.stdout),
            text(&done.stderr)
        );
        Ok(text(&done.stdout))
    }

    /// Copies a file from the host into a folder of the machine.
    ///
    /// # Errors
    /// There is no such file or folder.
    pub fn put(&self, file: &Path, folder: &str) -> Result<()> {
        let name = file.file_name().context("a file has a name")?;
        let to = PathBuf::from(format!("/proc/{}/root{folder}", self.init)).join(name);
        fs::copy(file, &to)
            .with_context(|| format!("copy {} to {}", file.display(), to.display()))?;
        Ok(())
    }

    /// Its network.
    ///
    /// # Errors
    /// It has ended.
    pub fn network(&self) -> Result<NetNsHandle> {
        NetNsHandle::open(format!("/proc/{}/ns/net", self.init))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // All of its processes end with the first one.
        let ended = self.boot.kill().and_then(|()| self.boot.wait());
        let removed = Deadline::seconds(20).until("the machine's control groups are empty", || {
            let mut groups = self.groups.iter();
            groups.all(|group| cgroup::remove_below(group).is_ok())
        });
        if let Err(error) = ended.map_err(Into::into).and(removed) {
            eprintln!("{error:#}");
        }
    }
}

/// Makes a control group that processes can join. In version 1 a set of processors is empty at first.
fn prepare(group: &Path) -> Result<()> {
    let context = || format!("make the control group {}", group.display());
    fs::create_dir_all(group).with_context(context)?;
    if !group.join("cpuset.mems").exists() || !group.join("cgroup.clone_children").exists() {
        return Ok(());
    }
    for set in ["cpuset.cpus", "cpuset.mems"] {
        let all = group.with_file_name(set);
        fs::read(all)
            .and_then(|all| fs::write(group.join(set), all))
            .with_context(context)?;
    }
    fs::write(group.join("cgroup.clone_children"), "1").with_context(context)
}
