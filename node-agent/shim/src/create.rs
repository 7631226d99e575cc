//! The step that creates and starts one container, then ends: the container becomes the shim's
//! child, because the shim is a subreaper.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::fchown;
use std::path::{Path, PathBuf};

use fairlead_files::write_atomically;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::error::LibcontainerError;
use libcontainer::syscall::syscall::SyscallType;
use serde_json::Value;

use super::confinement::Confinement;
use super::protocol::{ContainerRecord, RECORD_FILE, SANDBOX_FILE, SPEC_FILE, Sandbox};
use super::terminal::ConsoleSocket;
use crate::cgroup::devices;
use crate::sys;

/// Holds the container's process id once it runs.
pub(super) const PID_FILE: &str = "pid";
/// Holds the reason if it could not be created. Not stderr: that is the container's own.
pub(super) const ERROR_FILE: &str = "error";
/// libcontainer's state, below the container's directory.
pub(super) const STATE_DIR: &str = "runtime";

/// Creates and starts the container described in `container_dir`.
pub(super) fn run(container_dir: &Path) -> Result<(), String> {
    let result = create(container_dir);
    if let Err(message) = &result {
        // The exit code says that it failed; without the file only the words are lost.
        let _ = fs::write(container_dir.join(ERROR_FILE), message);
        // The message reached its reader by file; the container's log is not the place for it.
        std::process::exit(1);
    }
    result
}

fn create(container_dir: &Path) -> Result<(), String> {
    let (sandbox, record) = load(container_dir)?;
    join_unified(&sandbox, &record)?;
    sys::reset_signals().map_err(|error| format!("cannot reset signals: {error}"))?;
    let mut spec: Value = read(container_dir.join(SPEC_FILE))?;
    if super::sub_paths::bind(&mut spec, container_dir)? {
        write_spec(container_dir, &spec)?;
    }
    if let Some(users) = &sandbox.users {
        super::owners::map_volumes(users, &mut spec, container_dir)?;
        write_spec(container_dir, &spec)?;
    }
    for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
        // Only a pipe's owner can reopen it as /dev/stdout. A container can do without that.
        let _ = fchown(output, process_uid(&spec["process"]), None);
    }
    let state_dir = container_dir.join(STATE_DIR);
    fs::create_dir_all(&state_dir)
        .map_err(|error| format!("cannot make {}: {error}", state_dir.display()))?;
    let mut builder = ContainerBuilder::new(record.id.clone(), SyscallType::default());
    match Confinement::load(container_dir)? {
        Some(confinement) => builder = builder.with_executor(confinement),
        None if spec["process"]["capabilities"].is_null() => {
            return Err("nothing says which capabilities the container has".to_owned());
        }
        None => {}
    }
    let no_terminal = |error| format!("cannot open the container's terminal: {error}");
    let console = record.tty.then(|| ConsoleSocket::bind(container_dir));
    let console = console.transpose().map_err(no_terminal)?;
    let mut container = builder
        .with_console_socket(console.as_ref().map(|console| &console.path))
        .with_root_path(&state_dir)
        .and_then(|builder| builder.as_init(container_dir).with_systemd(false).build())
        .map_err(|error| explain(&error))?;
    let pid = container.pid().ok_or("the container has no process")?;
    fs::write(container_dir.join(PID_FILE), pid.to_string())
        .map_err(|error| format!("cannot write the container's process id: {error}"))?;
    if let Some(console) = console {
        // With a terminal, this step's standard input is a socket to the shim.
        console
            .receive(process_uid(&spec["process"]))
            .and_then(|master| sys::send_with_fds(io::stdin().as_fd(), &[0], &[master]))
            .map_err(no_terminal)?;
    }
    if let Some(program) = devices::program(&spec["linux"]["resources"]["devices"]) {
        fs::File::open(sandbox.cgroups.unified_of(&record.id))
            .and_then(|group| sys::restrict_devices(group.as_fd(), &program))
            .map_err(|error| format!("cannot restrict the container's devices: {error}"))?;
    }
    super::direct_mounts::apply(&spec, pid.as_raw())
        .map_err(|error| format!("cannot share a mount with the node: {error}"))?;
    container.start().map_err(|error| explain(&error))
}

/// libcontainer's error for people. If the new process gave a reason, such as a missing program, that is all of it.
pub(super) fn explain(error: &LibcontainerError) -> String {
    let text = fairlead_types::error_chain(error);
    let reason = text.split_once("error in executing process : ");
    reason.map_or(&*text, |(_, reason)| reason).to_owned()
}

/// The user of an OCI process.
pub(super) fn process_uid(process: &Value) -> Option<u32> {
    process["user"]["uid"].as_u64()?.try_into().ok()
}

fn write_spec(container_dir: &Path, spec: &Value) -> Result<(), String> {
    let path = container_dir.join(SPEC_FILE);
    write_atomically(&path, spec.to_string().as_bytes())
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Reads what the agent and the shim wrote about a container and its pod.
pub(super) fn load(container_dir: &Path) -> Result<(Sandbox, ContainerRecord), String> {
    let pod_dir = container_dir
        .parent()
        .and_then(Path::parent)
        .ok_or_else(|| format!("{} is not in a pod's directory", container_dir.display()))?;
    Ok((
        read(pod_dir.join(SANDBOX_FILE))?,
        read(container_dir.join(RECORD_FILE))?,
    ))
}

fn read<T: serde::de::DeserializeOwned>(path: PathBuf) -> Result<T, String> {
    let bytes =
        fs::read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    serde_json::from_slice(&bytes)
        .map_err(|error| format!("cannot understand {}: {error}", path.display()))
}

/// Puts this process, and so all it starts, into the container's v2 group before there is a
/// container: on hybrid machines the runtime would leave it outside, unseen by cgroup-BPF.
pub(super) fn join_unified(sandbox: &Sandbox, record: &ContainerRecord) -> Result<(), String> {
    let Some(group) = sandbox.cgroups.unified_to_join(&record.id) else {
        return Ok(());
    };
    fs::create_dir_all(&group)
        .and_then(|()| fs::write(group.join("cgroup.procs"), "0"))
        .map_err(|error| format!("cannot join the cgroup {}: {error}", group.display()))
}
