//! The first process of a virtual machine: loads modules, and then runs what it is asked to over the serial
//! console, see [`testbed::machine`]. `cargo xtask kernels` puts it into the machine's memory.
//!
//! With `--service`, it leaves the machine to another first process, and only serves the console.

#![forbid(unsafe_code)]

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use nix::mount::{MsFlags, mount};
use nix::sys::termios::{SetArg, cfmakeraw, tcgetattr, tcsetattr};
use testbed::machine::{MARK, Output, Request};
use testbed::{NetNsHandle, load_module};

/// Where the modules are that are to be loaded, all of them.
const MODULES: &str = "/modules";

const CONSOLE: &str = if cfg!(target_arch = "aarch64") {
    "/dev/ttyAMA0"
} else {
    "/dev/ttyS0"
};

fn main() {
    let served = serve();
    let ended = match served {
        Ok(()) => "the console was closed".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    println!("machine-init: {ended}");
    // The machine ends with its first process, and whoever waits for it sees the reason at once.
}

fn serve() -> Result<()> {
    if !std::env::args().any(|argument| argument == "--service") {
        prepare().context("prepare the machine")?;
    }
    let console = OpenOptions::new()
        .read(true)
        .write(true)
        .open(CONSOLE)
        .context("open the console")?;
    // Lines of any length, and none that comes back.
    let mut settings = tcgetattr(&console).context("ask for the console's settings")?;
    cfmakeraw(&mut settings);
    tcsetattr(&console, SetArg::TCSANOW, &settings).context("change the console's settings")?;
    let loaded = load_modules(Path::new(MODULES))?;
    respond(
        &console,
        &Output {
            output: loaded,
            error: None,
        },
    )?;
    for line in BufReader::new(&console).lines() {
        let line = line.context("read the console")?;
        let done = serde_json::from_str(&line)
            .context("understand a request")
            .and_then(|request| run(&request));
        let done = match done {
            Ok(output) => Output {
                output,
                error: None,
            },
            Err(error) => Output {
                output: String::new(),
                error: Some(format!("{error:#}")),
            },
        };
        respond(&console, &done)?;
    }
    Ok(())
}

fn respond(mut console: &File, output: &Output) -> Result<()> {
    let json = serde_json::to_string(output).context("write an answer")?;
    // In a line of its own, whatever the kernel has written last.
    write!(console, "\r\n{MARK}{json}\r\n").context("write to the console")
}

fn run(request: &Request) -> Result<String> {
    let (program, arguments) = request.command.split_first().context("a program")?;
    let what = request.command.join(" ");
    let mut command = match &request.netns {
        Some(netns) => NetNsHandle::open(netns)?.command(program)?,
        None => Command::new(program),
    };
    command.args(arguments).stdin(Stdio::null());
    if let Some(log) = &request.log {
        let output = File::create(log).with_context(|| format!("make {}", log.display()))?;
        let errors = output.try_clone().context("duplicate the log's handle")?;
        command.stdout(output).stderr(errors);
        // It runs for as long as the machine does.
        command.spawn().with_context(|| format!("start {what}"))?;
        return Ok(String::new());
    }
    let done = command.output().with_context(|| format!("run {what}"))?;
    let (output, errors) = (done.stdout, done.stderr);
    let output = String::from_utf8_lossy(&output).into_owned();
    if !done.status.success() {
        let errors = String::from_utf8_lossy(&errors);
        bail!("{what}: {}\n{output}{errors}", done.status);
    }
    Ok(output)
}

/// Mounts what the kernel shows of itself, and what programs expect.
fn prepare() -> Result<()> {
    leave_first_root().context("make another root")?;
    for (kind, point, options) in [
        ("proc", "/proc", None),
        ("sysfs", "/sys", None),
        ("devtmpfs", "/dev", None),
        ("devpts", "/dev/pts", None),
        ("tmpfs", "/dev/shm", None),
        ("tmpfs", "/run", Some("mode=0755")),
        ("tmpfs", "/tmp", None),
        ("tmpfs", "/var", Some("mode=0755")),
        ("bpf", "/sys/fs/bpf", None),
        ("cgroup2", "/sys/fs/cgroup", None),
    ] {
        fs::create_dir_all(point).with_context(|| format!("make {point}"))?;
        let flags = MsFlags::empty();
        mount(Some(kind), point, Some(kind), flags, options)
            .with_context(|| format!("mount {point}"))?;
    }
    for folder in ["/var/log", "/var/lib", "/run/netns", "/etc"] {
        fs::create_dir_all(folder).with_context(|| format!("make {folder}"))?;
    }
    for (link, target) in [
        ("/dev/fd", "/proc/self/fd"),
        ("/dev/stdout", "/proc/self/fd/1"),
    ] {
        if !Path::new(link).exists() {
            symlink(target, link).with_context(|| format!("make {link}"))?;
        }
    }
    /// `IFF_UP` of linux/if.h.
    const UP: &str = "0x1";
    fs::write("/sys/class/net/lo/flags", UP).context("bring up the loopback")
}

/// Makes the root a mount like any other: of the first one the kernel lets no container leave (`pivot_root(2)`).
fn leave_first_root() -> Result<()> {
    const ROOT: &str = "/root-of-machine";
    let none = None::<&str>;
    fs::create_dir_all(ROOT)?;
    mount(Some("/"), ROOT, none, MsFlags::MS_BIND, none)?;
    std::env::set_current_dir(ROOT)?;
    mount(Some("."), "/", none, MsFlags::MS_MOVE, none)?;
    nix::unistd::chroot(".")?;
    std::env::set_current_dir("/")?;
    Ok(())
}

/// Loads all modules of a folder: those that need others are tried again. Answers their names.
fn load_modules(folder: &Path) -> Result<String> {
    let mut names = Vec::new();
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => return Err(error).context("list the modules"),
    };
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut waiting = paths.context("list the modules")?;
    while !waiting.is_empty() {
        let before = waiting.len();
        let mut failures = Vec::new();
        waiting.retain(|path| match load_module(path) {
            Ok(()) => {
                names.extend(
                    path.file_stem()
                        .map(|name| name.to_string_lossy().into_owned()),
                );
                false
            }
            // It is there already, or built in.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => {
                failures.push(format!("{}: {error}", path.display()));
                true
            }
        });
        ensure!(
            waiting.len() < before,
            "modules cannot be loaded: {}",
            failures.join("; ")
        );
    }
    Ok(names.join(" "))
}
