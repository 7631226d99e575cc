//! Prepares the shim's process: its session, its namespaces and its socket.

use std::fs;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::{set_child_subreaper, set_name};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{chdir, dup2_stdout, sethostname, setsid};

use super::container::Container;
use super::protocol::{
    CONTAINERS_DIR, ContainerRecord, EXIT_FILE, Exit, READY, RECORD_FILE, SOCKET, Sandbox,
};

pub(super) fn detach() -> nix::Result<()> {
    // Fails only for a process that leads its group already, which is as good.
    let _ = setsid();
    set_child_subreaper(true)?;
    set_name(c"fairlead-shim")?;
    // A terminal that ends the agent must not end the pods. The shim reads SIGTERM from a descriptor.
    let mut ignored = SigSet::empty();
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        ignored.add(signal);
    }
    ignored.thread_block()
}

pub(super) fn isolate(sandbox: &Sandbox) -> nix::Result<()> {
    let mut namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS;
    if !sandbox.host_ipc {
        namespaces |= CloneFlags::CLONE_NEWIPC;
    }
    unshare(namespaces)?;
    // Mounts made here stay here; those made outside later still arrive, where `/` is shared.
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_SLAVE | MsFlags::MS_REC,
        None::<&str>,
    )?;
    sethostname(&sandbox.hostname)
}

/// Containers of an earlier shim of this pod, which the agent has seen to have ended.
pub(super) fn ended_containers(pod_dir: &Path) -> io::Result<Vec<Container>> {
    let mut containers = Vec::new();
    let dir = pod_dir.join(CONTAINERS_DIR);
    fs::create_dir_all(&dir)?;
    for entry in fs::read_dir(dir)? {
        let dir = entry?.path();
        let record = fs::read(dir.join(RECORD_FILE)).ok();
        let exit = fs::read(dir.join(EXIT_FILE)).ok();
        if let (Some(record), Some(exit)) = (record, exit) {
            let record: ContainerRecord = serde_json::from_slice(&record)?;
            let exit: Exit = serde_json::from_slice(&exit)?;
            containers.push(Container::ended(record, exit, dir));
        }
    }
    Ok(containers)
}

pub(super) fn listen(pod_dir: &Path) -> io::Result<UnixListener> {
    // A socket's address holds 107 bytes at most; a relative one always fits.
    chdir(pod_dir)?;
    match fs::remove_file(SOCKET) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(SOCKET)?;
    listener.set_nonblocking(true)?;
    chdir("/")?;
    Ok(listener)
}

/// Tells the agent that the socket accepts, then lets go of the pipe it was told by.
pub(super) fn announce() -> io::Result<()> {
    println!("{READY}");
    let null = fs::OpenOptions::new().write(true).open("/dev/null")?;
    dup2_stdout(&null)?;
    Ok(())
}
