//! A daemon's last uses of root's rights, and giving them up.

use std::{fmt::Display, io};

pub use caps::Capability;
use caps::{CapSet, CapsHashSet};
use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
    },
    unistd::{Gid, Uid, geteuid, setgroups, setresgid, setresuid},
};

/// For the proxy: two for each of the 50,000 clients that its settings allow by default, and the pools.
const FILES_WANTED: u64 = 1 << 20;

/// The user to become, which is none unless the process is root.
pub fn user_to_become(user: u32) -> Option<Uid> {
    geteuid().is_root().then_some(Uid::from_raw(user))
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

/// Becomes `user`, with the group of the same number, and drops all capabilities but `kept` for good.
///
/// Capabilities belong to a thread, so the process must have only one.
///
/// # Errors
/// The kernel refuses a step.
pub fn give_up(user: Option<Uid>, kept: &[Capability]) -> io::Result<()> {
    if let Some(user) = user {
        let group = Gid::from_raw(user.as_raw());
        prctl::set_keepcaps(!kept.is_empty())
            .and_then(|()| setgroups(&[]))
            .and_then(|()| setresgid(group, group, group))
            .and_then(|()| setresuid(user, user, user))
            .map_err(|error| cannot(&format!("become the user {user}"), error))?;
    }
    caps::read(None, CapSet::Permitted)
        .and_then(|mut permitted| {
            permitted.retain(|capability| kept.contains(capability));
            caps::set(None, CapSet::Inheritable, &CapsHashSet::new())?;
            caps::set(None, CapSet::Effective, &permitted)?;
            caps::set(None, CapSet::Permitted, &permitted)
        })
        .map_err(|error| cannot("drop the capabilities", error))?;
    prctl::set_no_new_privs().map_err(|error| cannot("forgo new privileges", error))
}

fn cannot(action: &str, error: impl Display) -> io::Error {
    io::Error::other(format!("cannot {action}: {error}"))
}
