//! `--keep` and `--tell`: orders for machines that stay up, over a socket.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Shutdown, TcpListener};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::thread;

use anyhow::{Context, Result, bail};
use testbed::Workspace;

use super::equipment::equip;
use super::site::{self, Site};
use crate::kernels::wiring::CONTROL;

/// What the response to a failed order begins with.
const FAILED: &str = "\0";

pub(super) fn socket(workspace: &Workspace) -> PathBuf {
    site::folder(workspace).join("orders")
}

/// Gives an order, and prints its response.
pub(super) fn tell(workspace: &Workspace, order: &str) -> Result<()> {
    let stream = UnixStream::connect(socket(workspace));
    let mut stream = stream.context("no run with --keep has finished its steps")?;
    stream.write_all(order.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let response = io::read_to_string(stream).context("read the answer")?;
    if let Some(error) = response.strip_prefix(FAILED) {
        bail!("{error}");
    }
    print!("{response}");
    Ok(())
}

/// Follows orders until one says `stop`. `run` runs the steps with these names.
pub(super) fn serve<'a>(
    site: &mut Site<'a>,
    run: impl Fn(&mut Site<'a>, &str) -> Result<()>,
) -> Result<()> {
    let path = socket(site.workspace);
    let listener =
        UnixListener::bind(&path).with_context(|| format!("listen at {}", path.display()))?;
    site.progress
        .step("check: the machines stay up until `cargo xtask kernels --tell stop`");
    for mut stream in listener.incoming().map_while(Result::ok) {
        let order = io::read_to_string(&stream).unwrap_or_default();
        let done = match order.split_once(' ').unwrap_or((order.as_str(), "")) {
            ("stop", _) => break,
            ("reload", _) => reload(site).map(|()| String::new()),
            ("step", names) => run(site, names).map(|()| String::new()),
            ("control", script) => site.admin(script),
            (node, script) => site.shell(node, &format!("exec 2>&1; {script}")),
        };
        let response = done.unwrap_or_else(|error| format!("{FAILED}{error:#}"));
        // Whoever gave the order may have stopped waiting.
        let _ = stream.write_all(response.as_bytes());
    }
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))
}

/// Restarts the agents and the members with the programs as they were last built. No machine reboots.
fn reload(site: &mut Site) -> Result<()> {
    let workspace = site.workspace;
    site.netns.nft("flush ruleset")?;
    let mut folders = Vec::new();
    for (name, node) in &mut site.nodes {
        node.parts
            .pack(workspace, |parts, memory| equip(workspace, parts, memory))?;
        folders.push((*name, node.parts.files.clone()));
    }
    for (name, files) in folders {
        site.repair(name)?;
        site.stop_agent(name, "KILL")?;
        for program in ["fairlead-agent", "fairlead"] {
            let mut file = File::open(files.join(program))?;
            let listener = site.netns.run(|| TcpListener::bind((CONTROL, 0)))??;
            let port = listener.local_addr()?.port();
            thread::spawn(move || -> io::Result<u64> {
                io::copy(&mut file, &mut listener.accept()?.0)
            });
            let fetch = format!(
                "cd /usr/bin; busybox nc {CONTROL} {port} > new; busybox chmod 755 new; mv new {program}"
            );
            site.shell(name, &fetch)?;
        }
    }
    site.control.kill_all();
    site.fix()
}
