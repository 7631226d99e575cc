//! Lists the files of `pages/` for `src/pages.rs` to embed.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=pages");
    let variable = |name| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let mut rows = Vec::new();
    list(&variable("CARGO_MANIFEST_DIR").join("pages"), "", &mut rows)?;
    rows.sort();
    let table = format!("&[{}]", rows.join(",\n"));
    fs::write(variable("OUT_DIR").join("pages.rs"), table)
}

fn list(folder: &Path, prefix: &str, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let name = format!("{prefix}{}", entry.file_name().display());
        if path.is_dir() {
            list(&path, &format!("{name}/"), rows)?;
        } else if let Some(name) = name.strip_suffix(".br") {
            rows.push(format!("({name:?}, include_bytes!({path:?}))"));
        }
    }
    Ok(())
}
