//! Compiles the eBPF programs, `dataplane-ebpf`: for the agent's build, which embeds them, and for
//! `cargo xtask build-ebpf`.
//!
//! The target has no prebuilt `core`, so the compiler must have its own sources at hand
//! (`-Zbuild-std`), and `bpf-linker` makes one object of the bitcode.
//!
//! The build refuses an object whose programs take too much stack or use too many maps, and names the
//! functions or the maps. Its limits lie below the kernel's, which would name neither.

#![forbid(unsafe_code)]

mod functions;
mod maps;
mod stack;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, bail};

pub use stack::Chain;

const TARGET: &str = "bpfel-unknown-none";

/// The node's programs, which the agent embeds.
pub const NODE: &str = "fairlead";
/// The program for SYN cookies inside pods, which the agent embeds too.
pub const ACCEPTOR: &str = "accept";
/// The benchmarks' generator of packets.
pub const TRAFFIC: &str = "traffic";
/// The node's programs first, then those of the benchmarks.
pub const ALL: [&str; 4] = [NODE, ACCEPTOR, "measured", TRAFFIC];

/// The version of bpf-linker that is known to work. It loads an LLVM when it runs, whereas the latest is built for one.
pub const LINKER_VERSION: &str = "0.10.3";

/// Debug information becomes BTF, which names types and source lines to the verifier and bpftool.
/// `v3` has 32-bit operations and jumps; kernels run it since 5.1. Unless told otherwise, the linker has LLVM
/// copy in order, which makes a call of `memset` of three bytes of padding.
///
/// aya's macros wrap each program in a call, which costs up to 10 ns. The threshold lets `#[inline]` remove
/// it from the long XDP programs too. `#[inline(always)]` would add 40 bytes to their stack.
const RUSTFLAGS: &str = "-Cdebuginfo=2 -Clink-arg=--btf -Clink-arg=--disable-expand-memcpy-in-order \
                         -Ctarget-cpu=v3 -Cllvm-args=--inlinehint-threshold=30000";

/// What was built.
pub struct Built {
    /// Where the objects are, by their names.
    pub folder: PathBuf,
    /// The node's functions that together take most of the stack.
    pub deepest: Chain,
    /// The number of maps that each of the node's programs uses.
    pub maps: BTreeMap<String, usize>,
}

/// Builds objects of the work tree at `root`, [`NODE`] among them, below the target folder `target`.
///
/// # Errors
/// There is no compiler or linker for them, something does not compile, or a program exceeds a limit.
pub fn build(root: &Path, target: &Path, objects: &[&str]) -> Result<Built> {
    let rustc = find_compiler()?;
    let linker = find_linker()?;
    let package = root.join("dataplane-ebpf");
    let target_dir = target.join("bpf-build");
    // Not rustup's `cargo`, which would put its own toolchain first in `LD_LIBRARY_PATH`.
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| env!("CARGO").into()));
    cargo
        .current_dir(&package)
        .args(["build", "--release", "--locked", "-Zbuild-std=core"])
        .args(objects.iter().flat_map(|object| ["--bin", object]))
        .args(["--target", TARGET])
        .arg("--target-dir")
        .arg(&target_dir)
        .env("RUSTC", &rustc)
        .env("RUSTFLAGS", RUSTFLAGS)
        .env("CARGO_TARGET_BPFEL_UNKNOWN_NONE_LINKER", &linker)
        .env("LD_LIBRARY_PATH", link_llvm(&rustc, target)?)
        // `-Zbuild-std` is unstable in cargo and in the compiler, whichever they are.
        .env("RUSTC_BOOTSTRAP", "1")
        // What an outer cargo or clippy set for its own build does not hold for this one.
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .env_remove("RUSTC_WRAPPER")
        .env("RUSTC_WORKSPACE_WRAPPER", "")
        .env_remove("RUSTUP_TOOLCHAIN")
        // Only a build script has this. aya's crates watch it, and would compile again for each kind of caller.
        .env_remove("HOST")
        // Other settings of the optimiser change how much stack the programs take.
        .env_remove("CARGO_INCREMENTAL");
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_PROFILE_") {
            cargo.env_remove(name);
        }
    }
    let status = cargo.status().context("run cargo for dataplane-ebpf")?;
    if !status.success() {
        bail!(
            "dataplane-ebpf does not compile ({status}; {})",
            rustc.display()
        );
    }

    let folder = target_dir.join(TARGET).join("release");
    let path = folder.join(NODE);
    let object = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    let functions = functions::read(&object)?;
    Ok(Built {
        folder,
        deepest: stack::check(&functions)?,
        maps: maps::check(&functions)?,
    })
}

/// The number of maps that each program of `object` uses, as [`build`] counts them.
///
/// # Errors
/// It is no object, or a program uses too many maps.
pub fn count_maps(object: &[u8]) -> Result<BTreeMap<String, usize>> {
    maps::check(&functions::read(object)?)
}

/// The first compiler that has its library's sources: `$FAIRLEAD_BPF_RUSTC`, rustup's nightly,
/// the distribution's.
///
/// # Errors
/// There is none; the error says how to install one.
pub fn find_compiler() -> Result<PathBuf> {
    let chosen = env::var_os("FAIRLEAD_BPF_RUSTC").map(PathBuf::from);
    let candidates = [chosen, nightly(), Some(PathBuf::from("/usr/bin/rustc"))];
    for rustc in candidates.into_iter().flatten() {
        if is_usable(&rustc).unwrap_or(false) {
            return Ok(rustc);
        }
    }
    bail!(
        "no Rust compiler with the sources of its standard library was found, which the eBPF programs \
         need: install one by `apt install rustc-web rust-web-src` (Debian) or `rustup toolchain install \
         nightly -c rust-src`"
    )
}

fn nightly() -> Option<PathBuf> {
    let output = Command::new("rustup")
        .args(["which", "--toolchain", "nightly", "rustc"])
        .output();
    let path = output.ok().filter(|output| output.status.success())?.stdout;
    Some(PathBuf::from(String::from_utf8(path).ok()?.trim()))
}

/// Whether a compiler runs, is new enough for the language the programs are written in, and
/// has `core`'s sources below its sysroot.
fn is_usable(rustc: &Path) -> Option<bool> {
    /// The minor version that the crate's `rust-version` names.
    const MINOR_MIN: u32 = 96;
    let version = ask(rustc, &["--version"])?;
    let minor: u32 = version.split(['.', ' ']).nth(2)?.parse().ok()?;
    let sysroot = PathBuf::from(ask(rustc, &["--print", "sysroot"])?);
    let sources = sysroot.join("lib/rustlib/src/rust/library/core/src/lib.rs");
    Some(minor >= MINOR_MIN && sources.exists())
}

/// Returns a folder below `target` that holds only the compiler's own LLVM, for `LD_LIBRARY_PATH`. The linker loads the
/// first LLVM that it finds, and another version lays out the stack differently.
///
/// # Errors
/// The compiler has no shared LLVM, or the folder cannot be written.
fn link_llvm(rustc: &Path, target: &Path) -> Result<PathBuf> {
    let mut ldd = Command::new("ldd");
    let listed = ldd.arg(rustc).env_remove("LD_LIBRARY_PATH").output();
    let listed = String::from_utf8_lossy(&listed.context("run ldd")?.stdout).into_owned();
    let library = listed.lines().find_map(|line| {
        let (name, location) = line.trim().split_once(" => ")?;
        let (library, _address) = location.rsplit_once(" (")?;
        name.starts_with("libLLVM").then_some((name, library))
    });
    let (name, library) = library.with_context(|| {
        format!(
            "{} loads no LLVM: set FAIRLEAD_BPF_RUSTC to the compiler itself, not to a wrapper",
            rustc.display()
        )
    })?;
    let folder = target.join("bpf-llvm").join(name);
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    match symlink(library, folder.join(name)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(error).with_context(|| format!("link {library}"))
        }
        _ => Ok(folder),
    }
}

fn ask(rustc: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new(rustc).args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim().to_owned())
}

/// `bpf-linker`, in `PATH` or where `cargo install` puts it.
///
/// # Errors
/// There is none; the error says how to install it.
pub fn find_linker() -> Result<PathBuf> {
    const NAME: &str = "bpf-linker";
    let home = env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| env::var_os("HOME").map(|home| Path::new(&home).join(".cargo")));
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path)
        .chain(home.map(|home| home.join("bin")))
        .map(|folder| folder.join(NAME))
        .find(|file| file.is_file())
        .with_context(|| {
            format!(
                "bpf-linker was not found, which the eBPF programs need: install it by `cargo install \
                 --locked bpf-linker --version {LINKER_VERSION}`"
            )
        })
}
