//! OpenSSH's server, the SFTP destination of backups. Installing it would start a service.

use std::fs;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::packages;

/// With the client come the other libraries that the server needs.
const PACKAGES: &[&str] = &["libwrap0", "openssh-client"];

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    packages::find(PACKAGES).filter(|_| workspace.tools().join("sshd").exists())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    packages::install(PACKAGES)?;
    let folder = super::fresh_folder(workspace, "sshd")?;
    packages::unpack(workspace, "openssh-server", &folder)?;
    let program = workspace.tools().join("sshd");
    fs::create_dir_all(workspace.tools())
        .and_then(|()| fs::rename(folder.join("usr/sbin/sshd"), &program))
        .and_then(|()| fs::remove_dir_all(&folder))
        .with_context(|| format!("place {}", program.display()))
}
