//! The process's last uses of root's rights, and giving them up.

use anyhow::{Context as _, Result};
use caps::CapSet;
use nix::{
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
    },
    unistd::{Gid, Uid, geteuid, setgroups, setresgid, setresuid},
};

/// Two for each of the 50,000 clients that the settings allow by default, and the pools.
const FILES_WANTED: u64 = 1 << 20;

/// The user to become, which is none unless the process is root.
pub(crate) fn user_to_become(user: u32) -> Option<Uid> {
    geteuid().is_root().then_some(Uid::from_raw(user))
}

pub(crate) fn raise_file_limit() -> Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let wanted = hard.max(FILES_WANTED);
    setrlimit(Resource::RLIMIT_NOFILE, wanted, wanted)
        .or_else(|_not_permitted| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
        .context("cannot raise the limit of open files")
}

/// Becomes `user`, with the group of the same number, and drops all capabilities for good.
///
/// Capabilities belong to a thread, so the process must have only one.
pub(crate) fn give_up(user: Option<Uid>) -> Result<()> {
    if let Some(user) = user {
        let group = Gid::from_raw(user.as_raw());
        setgroups(&[])
            .and_then(|()| setresgid(group, group, group))
            .and_then(|()| setresuid(user, user, user))
            .with_context(|| format!("cannot become the user {user}"))?;
    }
    for set in [CapSet::Inheritable, CapSet::Permitted] {
        caps::clear(None, set).context("cannot drop the capabilities")?;
    }
    prctl::set_no_new_privs().context("cannot forgo new privileges")
}
