//! Compiles the eBPF objects for `object.rs` to embed.
//!
//! If compilation fails, this script passes the error to `object.rs`, which fails the build during
//! code generation. `cargo check`, `cargo clippy` and editors generate no code, so they work
//! without the object.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

/// The objects to embed.
const OBJECTS: [&str; 2] = [fairlead_ebpf_build::NODE, fairlead_ebpf_build::ACCEPTOR];

/// The objects' sources, relative to the repository's root.
const SOURCES: [&str; 5] = [
    "dataplane-ebpf/src",
    "dataplane-ebpf/Cargo.toml",
    "dataplane-ebpf/Cargo.lock",
    "lib/dataplane-common/src",
    "lib/dataplane-common/Cargo.toml",
];

fn main() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let out = PathBuf::from(env::var_os("OUT_DIR").context("cargo sets OUT_DIR")?);
    for source in SOURCES {
        println!("cargo::rerun-if-changed={}", root.join(source).display());
    }
    let objects = if env::var_os("CARGO_FEATURE_WITHOUT_EBPF").is_some() {
        Ok(Default::default())
    } else {
        compile(&root, &out)
    };
    let problem = objects.as_ref().err().map(|error| format!("{error:#}"));
    if problem.is_some() {
        look_again_after_an_installation();
    }
    println!(
        "cargo::rustc-env=FAIRLEAD_EBPF_PROBLEM={}",
        problem.unwrap_or_default().replace('\n', " ")
    );
    // Replace the file by renaming: copies of the build directory may have hard links to it.
    for (name, object) in OBJECTS.iter().zip(objects.unwrap_or_default()) {
        let new = out.join(format!("{name}.new"));
        fs::write(&new, object)
            .and_then(|()| fs::rename(&new, new.with_extension("o")))
            .with_context(|| format!("write the object {name}"))?;
    }
    Ok(())
}

fn compile(root: &Path, out: &Path) -> Result<[Vec<u8>; 2]> {
    // `out` is target/debug/build/fairlead-dataplane/HASH/out. Share the target directory with `cargo
    // xtask build-ebpf`.
    let target = out.ancestors().nth(5).unwrap_or(out);
    let built = fairlead_ebpf_build::build(root, target, &OBJECTS)?;
    let [node, acceptor] = OBJECTS.map(|name| {
        let object = built.folder.join(name);
        fs::read(&object).with_context(|| format!("read {}", object.display()))
    });
    Ok([node?, acceptor?])
}

/// Makes cargo rerun this script when a compiler or linker may have been installed.
fn look_again_after_an_installation() {
    println!("cargo::rerun-if-env-changed=PATH");
    println!("cargo::rerun-if-env-changed=FAIRLEAD_BPF_RUSTC");
    let home = |variable, folder| {
        let own = env::var_os(variable).map(PathBuf::from);
        own.or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(folder)))
    };
    let folders = [
        Some(PathBuf::from("/usr/bin")),
        home("CARGO_HOME", ".cargo").map(|cargo| cargo.join("bin")),
        home("RUSTUP_HOME", ".rustup").map(|rustup| rustup.join("update-hashes")),
    ];
    // Cargo treats a missing path as always changed.
    for folder in folders
        .into_iter()
        .flatten()
        .filter(|folder| folder.is_dir())
    {
        println!("cargo::rerun-if-changed={}", folder.display());
    }
}
