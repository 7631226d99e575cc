//! The kernel's module, and the settings of the whole machine that it needs.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fairlead_api::storage::copies::PORTS;
use fairlead_files::{AtomicFile, Survives, remove_file_if_any};

use super::calls::Calls;
use crate::storage::tool;

/// It exists while the module is loaded.
pub(super) const OVERVIEW: &str = "/proc/drbd";
const HANDLER_SETTING: &str = "/sys/module/drbd/parameters/usermode_helper";
const DEFAULT_HANDLER: &str = "/sbin/drbdadm";
/// In the data directory, because `/run` often forbids programs.
const HANDLER_FILE: &str = "drbd-handler";
const HANDLER_BYTES_MAX: usize = 79;
/// Neither the host's sockets nor pods' masqueraded connections get these as source ports.
const RESERVED_PORTS: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// Whether the module is loaded, and calls this agent's handler.
pub(super) fn is_ours(root: &Path) -> bool {
    let setting = fs::read_to_string(HANDLER_SETTING);
    setting.is_ok_and(|path| Path::new(path.trim_end()) == handler(root))
}

/// Fails if the node lacks something. It changes nothing.
pub(super) async fn check(root: &Path) -> Result<(), String> {
    tool::require("drbdsetup", "drbd-utils")?;
    tool::require("drbdmeta", "drbd-utils")?;
    let handler = handler(root);
    if !handler.is_absolute() || handler.as_os_str().len() > HANDLER_BYTES_MAX {
        return Err(format!(
            "DRBD takes only an absolute path of up to {HANDLER_BYTES_MAX} bytes for {}: give the agent another --data-dir",
            handler.display()
        ));
    }
    match fs::read_to_string(OVERVIEW) {
        Ok(overview) => check_loaded(&overview, is_ours(root)),
        Err(_) => modprobe(&["--dry-run", "drbd"]).await,
    }
}

/// Makes the machine ready for its first volume.
pub(super) async fn prepare(root: &Path, calls: &Calls) -> Result<(), String> {
    if !Path::new(OVERVIEW).exists() {
        modprobe(&["drbd"]).await?;
    }
    check(root).await?;
    let handler = handler(root);
    let name = handler.to_string_lossy();
    let written = calls.open().and_then(|()| {
        AtomicFile::new(&handler, Survives::ProcessCrash).write_with(|file| {
            file.set_permissions(Permissions::from_mode(0o700))?;
            file.write_all(calls.script().as_bytes())
        })
    });
    written.map_err(|error| format!("cannot write {name}: {error}"))?;
    // A handler that the kernel cannot run would freeze a volume for good.
    let tried = tool::run(&name, &["test"], &[]).await;
    tried.map_err(|_| format!("cannot run {name}: mount its file system without noexec"))?;
    let set = fs::write(HANDLER_SETTING, name.as_bytes());
    set.map_err(|error| format!("cannot write {HANDLER_SETTING}: {error}"))?;
    let reserved = fs::read_to_string(RESERVED_PORTS);
    let set = reserved.and_then(|ports| fs::write(RESERVED_PORTS, with_own_ports(&ports)));
    set.map_err(|error| format!("cannot write {RESERVED_PORTS}: {error}"))
}

/// Removes the handler.
pub(super) fn release(root: &Path, calls: &Calls) -> Result<(), String> {
    let release = || -> io::Result<()> {
        if is_ours(root) {
            calls.close()?;
            fs::write(HANDLER_SETTING, DEFAULT_HANDLER)?;
        }
        remove_file_if_any(&handler(root))
    };
    release().map_err(|error| format!("cannot remove DRBD's handler: {error}"))
}

fn handler(root: &Path) -> PathBuf {
    root.join(HANDLER_FILE)
}

async fn modprobe(arguments: &[&str]) -> Result<(), String> {
    let done = tool::run("modprobe", arguments, &[]).await;
    done.map(drop).map_err(|why| {
        format!(
            "the kernel's module drbd is missing: install it, or boot a kernel that has it ({why})"
        )
    })
}

fn check_loaded(overview: &str, is_ours: bool) -> Result<(), String> {
    let version = overview.split_whitespace().nth(1).unwrap_or_default();
    if !version.starts_with("8.4.") {
        return Err(format!(
            "the loaded module is DRBD {version}: use 8.4, which comes with the kernel"
        ));
    }
    if !is_ours && overview.contains(" cs:") {
        return Err(
            "another program uses DRBD on this node, and the module has only one handler: take its resources down"
                .to_owned(),
        );
    }
    Ok(())
}

/// The kernel merges ranges that overlap.
fn with_own_ports(reserved: &str) -> String {
    let own = format!("{}-{}", PORTS.start(), PORTS.end());
    match reserved.trim() {
        "" => own,
        others => format!("{others},{own}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_of_another_version_or_owner_is_refused() {
        let idle = "version: 8.4.11 (api:1/proto:86-101)\nsrcversion: 38031647EEF756E2E7AF5CF \n";
        let busy = format!("{idle} 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C\n");
        for (overview, is_ours, expected) in [
            (idle, false, ""),
            (busy.as_str(), true, ""),
            (busy.as_str(), false, "another program"),
            ("version: 9.2.8 (api:2/proto:86-122)\n", true, "DRBD 9.2.8"),
        ] {
            let problem = check_loaded(overview, is_ours).err().unwrap_or_default();
            assert_eq!(problem.is_empty(), expected.is_empty(), "{problem}");
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn owners_reserved_ports_stay() {
        assert_eq!(with_own_ports("\n"), "28000-29999");
        assert_eq!(with_own_ports("80,90-99\n"), "80,90-99,28000-29999");
    }
}
