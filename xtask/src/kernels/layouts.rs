//! Runs `layout-check` of `tests/cluster` in a virtual machine, because the developer's kernel may lack bonds, VLANs and
//! WireGuard. The whole cluster is inside, with its hosts as namespaces.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use testbed::cluster::{KUBECTL, NetworkLayout};
use testbed::machine::Request;
use testbed::{Deadline, Progress, SLOWNESS, STEP, Workspace};

use super::guest::{self, Guest};
use super::machine::{Hardware, Machine, drive};
use crate::setup::kernels::{
    DISK_MODULES, LAYOUT_MODULES, SERIES, WIREGUARD_MODULES, folder, image,
};
use crate::setup::server::make_disk;

/// Memory for the programs' files, a member, and two nodes' maps.
const MEMORY_MIB: u32 = 4096;

/// The factor for the check's deadlines.
const SLOWER: u32 = 6;

/// How long the whole check may take.
const PATIENCE_S: u64 = 3600;

const LOG: &str = "/run/check.log";
/// Begins the log's last line, which has the check's exit status.
const END: &str = "status ";

/// # Errors
/// The machine does not boot, or a path fails.
pub(super) fn check(
    layout: NetworkLayout,
    workspace: &Workspace,
    progress: &Progress,
) -> Result<()> {
    // Only the newer kernel has TCX, so the two layouts attach their programs in both ways.
    let series = SERIES[usize::from(layout == NetworkLayout::WireGuard)];
    progress.step(format!("check: the layout {layout} on kernel {series}"));
    let files = tempfile::tempdir().context("make a folder for the machine")?;
    let (target, disk) = (files.path().join("target"), files.path().join("disk"));
    fs::create_dir_all(target.join("images"))?;
    fs::copy(workspace.hello_image(), target.join("images/hello.tar"))?;
    fs::create_dir_all(target.join("tools/bin"))?;
    fs::copy(
        workspace.tools().join(KUBECTL),
        target.join("tools/bin").join(KUBECTL),
    )?;
    make_disk(&target, &disk)?;
    let mut guest = Guest::listening(Machine::start(Hardware {
        kernel: &image(workspace, series),
        initramfs: &memory(workspace, series, files.path())?,
        // Emulation makes these protections, the fifth level of page tables and vector instructions very slow.
        parameters: "mitigations=off no5lvl init_on_alloc=0 clearcpuid=avx,ssse3",
        memory_mib: MEMORY_MIB,
        processors: 2,
        devices: drive(&disk).to_vec(),
        netns: None,
    })?)?;
    guest.shell("mkdir /target; mount /dev/vda /target")?;
    let step = std::env::var(STEP).unwrap_or_default();
    let script = format!(
        "PATH=/usr/bin CARGO_TARGET_DIR=/target {SLOWNESS}={SLOWER} {STEP}={step} layout-check {layout}; echo {END}$?"
    );
    guest.ask(Request {
        command: ["sh", "-c", &script].map(str::to_owned).to_vec(),
        log: Some(LOG.into()),
        ..Request::default()
    })?;
    let status = follow(&mut guest, progress)?;
    ensure!(status == "0", "a path failed in the layout {layout}");
    Ok(())
}

/// Shows the check's output as it comes, and returns its exit status.
fn follow(guest: &mut Guest, progress: &Progress) -> Result<String> {
    let mut shown = 0;
    let deadline = Deadline::seconds(PATIENCE_S).every_ms(5000);
    deadline.wait_for("the check's end", || {
        let news = match guest.run(&format!("tail -n +{} {LOG}", shown + 1)) {
            Ok(news) => news,
            // A machine that has ended is not worth another look.
            Err(error) => return Ok(Some(Err(error))),
        };
        let whole = news.rsplit_once('\n').map_or("", |(whole, _)| whole);
        for line in whole.split_terminator('\n') {
            if let Some(status) = line.strip_prefix(END) {
                return Ok(Some(Ok(status.to_owned())));
            }
            progress.step(format!("check: {line}"));
            shown += 1;
        }
        Ok(None)
    })?
}

fn memory(workspace: &Workspace, series: &str, files: &Path) -> Result<PathBuf> {
    let mut memory = guest::memory(workspace, series, &[], files)?;
    let bin = Path::new("/usr/bin");
    for name in [
        "fairlead-control",
        "fairlead-proxy",
        "hello",
        "layout-check",
    ] {
        memory.program(&bin.join(name), &guest::stripped(workspace, name, files)?)?;
    }
    memory.installed(&["ethtool", "mount", "wg"])?;
    let shell = Path::new("/bin/sh");
    memory.program(shell, shell)?;
    let modules = [DISK_MODULES, LAYOUT_MODULES, WIREGUARD_MODULES];
    let modules = modules.iter().flat_map(|list| list.split(' '));
    memory.modules(&folder(workspace, series).join("modules"), modules)?;
    memory.save(files)
}
