//! A process's last uses of root's rights, and giving them up.

use std::{fmt::Display, io};

use caps::{CapSet, Capability, CapsHashSet};
use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
    },
    unistd::{Gid, Uid, geteuid, setfsuid, setgroups, setresgid, setresuid},
};

use crate::{Calls, filter, in_child, install_filter};

/// For the proxy: two for each of the 50,000 clients that its settings allow by default, and the pools.
const FILES_WANTED: u64 = 1 << 20;

/// Who a process of root becomes. A process of any other user stays what it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// This user, with the group of the same number.
    User(u32),
    /// This user for signals, sysctls and the peers of Unix sockets. For files it stays root's user, with its groups, so
    /// what it makes belongs to root. Where the user cannot be had, as in a container that does not map it,
    /// the process logs that and stays root.
    WithRootsFiles(u32),
    /// Root, without the capabilities.
    Root,
}

/// The user to become, which is none unless the process is root.
pub fn user_to_become(user: u32) -> Option<Uid> {
    geteuid().is_root().then_some(Uid::from_raw(user))
}

/// This user, unless the process is root and cannot become it, as in a container that does not map it. That is logged.
/// The process must have only one thread.
pub fn user_or_root(user: u32) -> Identity {
    let attempt = || in_child(|| become_user(user).map(|()| String::new()));
    match geteuid().is_root().then(attempt) {
        Some(Err(error)) => {
            tracing::warn!(%error, "this process stays root");
            Identity::Root
        }
        _ => Identity::User(user),
    }
}

/// Allows a million open files, or as many as the process may.
///
/// # Errors
/// The kernel refuses even the hard limit.
pub fn raise_file_limit() -> io::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let wanted = hard.max(FILES_WANTED);
    setrlimit(Resource::RLIMIT_NOFILE, wanted, wanted)
        .or_else(|_not_permitted| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
        .map_err(|error| cannot("raise the limit of open files", error))
}

/// Takes on `identity`, drops all capabilities but `kept`, and forgoes new privileges. Afterwards a system call fails
/// with `ENOSYS`, unless every process needs it or it is among `calls`.
///
/// Capabilities belong to a thread, so the process must have only one.
///
/// # Errors
/// The kernel refuses a step.
pub fn give_up(identity: Identity, kept: &[Capability], calls: &[Calls]) -> io::Result<()> {
    // A change of the user clears this setting.
    let at_parents_death = prctl::get_pdeathsig()?;
    match identity {
        _ if !geteuid().is_root() => {}
        Identity::User(user) => become_user(user)?,
        Identity::WithRootsFiles(user) => become_user_except_for_files(user)?,
        Identity::Root => {}
    }
    caps::read(None, CapSet::Permitted)
        .and_then(|mut permitted| {
            permitted.retain(|capability| kept.contains(capability));
            caps::set(None, CapSet::Inheritable, &CapsHashSet::new())?;
            caps::set(None, CapSet::Effective, &permitted)?;
            caps::set(None, CapSet::Permitted, &permitted)
        })
        .map_err(|error| cannot("drop the capabilities", error))?;
    prctl::set_pdeathsig(at_parents_death)?;
    prctl::set_no_new_privs().map_err(|error| cannot("forgo new privileges", error))?;
    match install_filter(&filter::compile(&Calls::rules(calls))) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EINVAL)) => {
            tracing::warn!(%error, "the kernel has no seccomp filters, so this process runs without one");
            Ok(())
        }
        installed => installed.map_err(|error| cannot("limit the system calls", error)),
    }
}

fn become_user(number: u32) -> io::Result<()> {
    let (user, group) = (Uid::from_raw(number), Gid::from_raw(number));
    prctl::set_keepcaps(true)
        .and_then(|()| setgroups(&[]))
        .and_then(|()| setresgid(group, group, group))
        .and_then(|()| setresuid(user, user, user))
        .map_err(|error| cannot(&format!("become the user {user}"), error))
}

fn become_user_except_for_files(number: u32) -> io::Result<()> {
    let (user, root) = (Uid::from_raw(number), Uid::from_raw(0));
    if let Err(error) = prctl::set_keepcaps(true).and_then(|()| setresuid(user, user, user)) {
        tracing::warn!(%error, "cannot become the user {user}, so this process stays root");
        return Ok(());
    }
    let failed = |error: &dyn Display| cannot("keep root's files", error);
    caps::raise(None, CapSet::Effective, Capability::CAP_SETUID).map_err(|error| failed(&error))?;
    // The call reports no failure. It returns the former user.
    setfsuid(root);
    if !setfsuid(root).is_root() {
        return Err(failed(&"the kernel refuses it"));
    }
    Ok(())
}

fn cannot(action: &str, error: impl Display) -> io::Error {
    io::Error::other(format!("cannot {action}: {error}"))
}
