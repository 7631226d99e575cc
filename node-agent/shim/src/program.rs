//! The last steps of a process in a container: it takes its user, gives up its rights, and runs its program.

use std::convert::Infallible;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::os::fd::BorrowedFd;
use std::path::Path;

use fairlead_files::nonblocking;
use libcontainer::apparmor::apply_profile;
use libcontainer::capabilities::drop_privileges;
use libcontainer::oci_spec::runtime::Process;
use libcontainer::syscall::syscall::create_syscall;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::{set_dumpable, set_no_new_privs};
use nix::sys::stat::{Mode, stat, umask};
use nix::unistd::{AccessFlags, Gid, chdir, execve, faccessat, getuid, setgroups};
use serde_json::Value;

use super::confinement::Confinement;
use crate::failure::Cannot;
use crate::hooks::{Hooks, Moment};
use crate::sys;

/// No more of an image's `/etc/passwd` or `/etc/group` is read.
pub const ACCOUNT_FILE_BYTES_MAX: u64 = 1 << 20;

/// What a process runs, as whom, and with which rights.
pub(super) struct Program {
    process: Process,
    confinement: Confinement,
    /// The pod's user namespace, opened while its path can still be reached.
    users: Option<File>,
    /// A command that joins a running container has none.
    hooks: Hooks,
}

impl Program {
    /// Reads the `process` of an OCI spec, for the container in `container_dir`. The calling step takes the
    /// process's OOM score, to pass it on.
    pub(super) fn load(container_dir: &Path, process: Value) -> Result<Self, String> {
        let process: Process = serde_json::from_value(process).cannot("understand the process")?;
        let confinement = Confinement::load(container_dir, &process)?;
        let users = confinement.users.as_ref().map(File::open).transpose();
        if let Some(score) = process.oom_score_adj() {
            fs::write("/proc/self/oom_score_adj", score.to_string())
                .cannot(format_args!("set the OOM score {score}"))?;
        }
        Ok(Self {
            users: users.cannot("open the pod's user namespace")?,
            process,
            confinement,
            hooks: Hooks::default(),
        })
    }

    /// Makes it the container's first process, before which the `startContainer` hooks run.
    pub(super) fn with_hooks(self, hooks: Hooks) -> Self {
        Self { hooks, ..self }
    }

    /// The process's user, as the node counts.
    pub(super) fn uid(&self) -> u32 {
        self.process.user().uid()
    }

    /// Replaces the calling process, which is in the container already. It closes all descriptors above 2 but
    /// `kept`, so after a failure the caller must exit without dropping any.
    pub(super) fn run(&self, kept: BorrowedFd<'_>) -> Result<Infallible, String> {
        let (process, cwd) = (&self.process, self.process.cwd());
        umask(Mode::from_bits_truncate(0o022));
        sys::reset_signals().cannot("reset the signals")?;
        sys::leave_session_keyring();
        if let Some(profile) = process.apparmor_profile() {
            apply_profile(profile).cannot(format_args!("apply the AppArmor profile {profile}"))?;
        }
        let entered = chdir(cwd);
        self.take_user()?;
        // A path such as /proc/self/fd/7/… could otherwise name a program of the node.
        sys::close_all_but(kept).cannot("close the node's descriptors")?;
        let gains_nothing = process.no_new_privileges() == Some(true);
        if gains_nothing {
            set_no_new_privs().cannot("forbid privilege escalation")?;
        } else {
            // Without that flag, installing a filter needs CAP_SYS_ADMIN.
            self.filter()?;
        }
        drop_privileges(&self.confinement.capabilities, &*create_syscall())
            .cannot("drop capabilities")?;
        // An NFS server may admit the user where it refuses root.
        // A link to /proc/PID/root of a container that is being created can lead to the node's mounts.
        entered
            .or_else(|_| chdir(cwd))
            .and_then(|()| sys::check_working_dir())
            .cannot(format_args!(
                "enter the working directory {}",
                cwd.display()
            ))?;

        let environment = with_home(process.env().clone().unwrap_or_default());
        let arguments = process.args().as_deref().unwrap_or_default();
        let name = arguments.first().ok_or("no command specified")?;
        let path = find(name, value_of("PATH", &environment).unwrap_or_default())?;
        let variables = environment.iter().map(|variable| {
            let name = variable.split('=').next().unwrap_or_default();
            CString::new(variable.as_str())
                .map_err(|_| format!("the variable {name} contains a NUL byte"))
        });
        let variables = variables.collect::<Result<Vec<_>, _>>()?;
        let mut argv = [&path].into_iter().chain(arguments).map(|one| {
            CString::new(one.as_str()).map_err(|_| "an argument contains a NUL byte".to_owned())
        });
        let file = argv.next().expect("the path comes first")?;
        let argv = argv.collect::<Result<Vec<_>, _>>()?;
        if gains_nothing {
            // As late as possible: the filter need not allow what comes before.
            self.filter()?;
        }
        // After the filter, because the image chooses what their paths lead to.
        if self.hooks.has(Moment::StartContainer) {
            (self.hooks).run(Moment::StartContainer, std::process::id() as i32)?;
        }
        let Err(mut error) = execve(&file, &argv, &variables);
        if error == Errno::ENOEXEC && !is_binary(&path) {
            let shell = [c"/bin/sh".to_owned(), file];
            let argv = Vec::from_iter(shell.iter().chain(&argv[1..]));
            error = execve(&shell[0], &argv, &variables).unwrap_err();
        }
        let hint = match error {
            Errno::ENOENT => "; the image lacks its interpreter or its dynamic loader",
            Errno::ENOEXEC => "; it may be built for another architecture",
            Errno::E2BIG => {
                "; variables count too, and `enableServiceLinks: false` removes those of Services"
            }
            _ => "",
        };
        Err(format!("exec {path}: {}{hint}", describe(error)))
    }

    /// Changes the ids, and keeps all capabilities.
    fn take_user(&self) -> Result<(), String> {
        let user = self.process.user();
        let (uid, gid, groups) = (user.uid(), user.gid(), user.additional_gids());
        let groups = Vec::from_iter(groups.iter().flatten().copied().map(Gid::from_raw));
        setgroups(&groups).cannot("set the supplementary groups")?;
        create_syscall()
            .set_id(uid.into(), gid.into())
            .cannot(format_args!("become the user {uid}:{gid}"))?;
        if let Some(users) = &self.users {
            setns(users, CloneFlags::CLONE_NEWUSER).cannot("join the pod's user namespace")?;
        }
        // A change of ids resets this flag to the node's default.
        set_dumpable(false).cannot("hide the new process")
    }

    fn filter(&self) -> Result<(), String> {
        if self.confinement.filter.is_empty() {
            return Ok(());
        }
        sys::install_filter(&self.confinement.filter).cannot("filter system calls")
    }
}

fn value_of<'a>(name: &str, environment: &'a [String]) -> Option<&'a str> {
    let mut variables = environment.iter();
    variables.find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='))
}

fn with_home(mut environment: Vec<String>) -> Vec<String> {
    if value_of("HOME", &environment).is_none_or(str::is_empty) {
        environment.retain(|variable| variable != "HOME=");
        environment.push(format!("HOME={}", home().as_deref().unwrap_or("/")));
    }
    environment
}

/// Reads `/etc/passwd` itself, because `getpwuid` would load libraries of the image into this process.
fn home() -> Option<String> {
    let file = nonblocking::open("/etc/passwd").ok()?;
    let uid = getuid().to_string();
    let lines = BufReader::new(file.take(ACCOUNT_FILE_BYTES_MAX)).split(b'\n');
    lines.map_while(Result::ok).find_map(|line| {
        let line = String::from_utf8_lossy(&line);
        let fields = Vec::from_iter(line.trim().split(':'));
        let home = fields.get(5).filter(|_| fields[2] == uid);
        home.map(|home| (*home).to_owned())
    })
}

/// The file of a command. The messages are runc's, which clients match in order to try another shell.
fn find(name: &str, search_path: &str) -> Result<String, String> {
    if name.contains('/') {
        let found = check_executable(name).map(|()| name.to_owned());
        return found.map_err(|why| format!("exec: {name:?}: {why}"));
    }
    let mut paths = search_path.split(':').map(|dir| Path::new(dir).join(name));
    paths
        .find_map(|path| {
            let path = path.to_str()?;
            check_executable(path).ok().map(|()| path.to_owned())
        })
        .ok_or_else(|| format!("exec: {name:?}: executable file not found in $PATH"))
}

fn check_executable(path: &str) -> Result<(), String> {
    let found = stat(path).map_err(|error| format!("stat {path}: {}", describe(error)))?;
    if found.st_mode & libc::S_IFMT == libc::S_IFDIR {
        return Err(describe(Errno::EISDIR));
    }
    // Any other error comes from a seccomp filter, and `execve` will decide.
    match faccessat(AT_FDCWD, path, AccessFlags::X_OK, AtFlags::AT_EACCESS) {
        Err(error @ Errno::EACCES) => Err(describe(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn is_binary(path: &str) -> bool {
    let mut magic = [0; 4];
    let read = nonblocking::open(path).and_then(|mut file| file.read_exact(&mut magic));
    read.is_ok() && magic == *b"\x7fELF"
}

fn describe(error: Errno) -> String {
    error.desc().to_lowercase()
}
