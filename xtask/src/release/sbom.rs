//! The bill of materials, in CycloneDX 1.5: the crates in the shipped programs, and the packages in the console's pages.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use clap::ValueEnum;
use serde_json::{Value, json};
use testbed::Workspace;

use crate::cargo;
use crate::dist::{Architecture, PROGRAMS, files_below};

/// Lists what is linked, without the crates that only run during the build.
const TREE: &str = "tree --locked --edges normal,no-proc-macro --prefix none --format {p}|{l}|";

/// Components by their package URLs.
type Components = BTreeMap<String, Value>;

/// # Errors
/// cargo cannot resolve the crates, or the console's files cannot be read.
pub(super) fn describe(workspace: &Workspace, version: &str) -> Result<Value> {
    let mut programs = format!("--package {}", PROGRAMS.join(" --package "));
    for architecture in Architecture::value_variants() {
        programs += &format!(" --target {}", architecture.triple());
    }
    let ebpf = "--manifest-path dataplane-ebpf/Cargo.toml --target bpfel-unknown-none";
    let mut components = console_packages(&workspace.root().join("console"))?;
    for chosen in [&programs, ebpf] {
        let mut tree = cargo::command(workspace, &format!("{TREE} {chosen}"));
        components.extend(crates(&cargo::output(&mut tree, "cargo tree")?));
    }
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {
            "type": "application",
            "name": "fairlead",
            "version": version,
            "licenses": [{"expression": env!("CARGO_PKG_LICENSE")}],
        }},
        "components": Vec::from_iter(components.into_values()),
    }))
}

/// The crates of a registry in the output of [`TREE`]. Our own have a path after their version.
fn crates(tree: &str) -> Components {
    let listed = tree.lines().filter_map(|line| {
        let mut fields = line.split('|');
        let (name, version) = fields.next()?.split_once(" v")?;
        // Old crates write a choice of licences with a slash.
        let licences = Vec::from_iter(fields.next()?.split('/').map(str::trim));
        (!version.contains(" (/"))
            .then(|| component("cargo", name, version, &licences.join(" OR ")))
    });
    listed.collect()
}

/// The packages that the console's code imports, and all that these depend on. The bundler leaves some of them out.
fn console_packages(console: &Path) -> Result<Components> {
    let read = |file: &Path| {
        let file = console.join(file);
        fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))
    };
    let mut code = String::new();
    for file in files_below(&console.join("src"))? {
        let name = file.to_string_lossy();
        if (name.ends_with(".ts") && !name.ends_with(".test.ts")) || name.ends_with(".svelte") {
            code += &read(&Path::new("src").join(file))?;
        }
    }
    let lock: Value = serde_json::from_str(&read(Path::new("package-lock.json"))?)?;
    imported_packages(&code, &lock["packages"])
}

/// `locked` is the table `packages` of npm's lock file.
fn imported_packages(code: &str, locked: &Value) -> Result<Components> {
    let names = |package: &Value, table: &str| {
        let table = package[table].as_object().into_iter().flatten();
        Vec::from_iter(table.map(|(name, _)| name.clone()))
    };
    let is_imported = |name: &String| {
        let forms = [
            format!("from '{name}'"),
            format!("from '{name}/"),
            format!("import('{name}'"),
        ];
        forms.iter().any(|form| code.contains(form))
    };
    let direct = ["dependencies", "devDependencies"].map(|table| names(&locked[""], table));
    let direct = direct.into_iter().flatten().filter(is_imported);
    let mut wanted = Vec::from_iter(direct.map(|name| (String::new(), name)));
    let (mut seen, mut components) = (BTreeSet::new(), Components::new());
    while let Some((user, name)) = wanted.pop() {
        // Node.js looks in the user's own `node_modules` first, and then in those above it.
        let paths = Path::new(&user).ancestors();
        let mut paths = paths.map(|path| path.join("node_modules").join(&name));
        let path = paths.find_map(|path| {
            let path = path.to_string_lossy().into_owned();
            locked.get(&path).map(|package| (path, package))
        });
        let (path, package) = path.with_context(|| format!("package-lock.json lacks {name}"))?;
        if seen.insert(path.clone()) {
            let text = |field: &str| package[field].as_str().unwrap_or_default();
            components.extend([component("npm", &name, text("version"), text("license"))]);
            let needs = names(package, "dependencies").into_iter();
            wanted.extend(needs.map(|name| (path.clone(), name)));
        }
    }
    Ok(components)
}

fn component(kind: &str, name: &str, version: &str, licence: &str) -> (String, Value) {
    let (path, escaped) = (name.replace('@', "%40"), version.replace('+', "%2B"));
    let purl = format!("pkg:{kind}/{path}@{escaped}");
    let mut component =
        json!({"type": "library", "bom-ref": purl, "purl": purl, "name": name, "version": version});
    if !licence.is_empty() {
        component["licenses"] = json!([{"expression": licence}]);
    }
    (purl, component)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_foreign_crate_is_listed_once() {
        let tree = "netctl v0.3.0 (/src/netctl)|Apache-2.0|\nfnv v1.0.7|Apache-2.0 / MIT|\n\n\
                    fnv v1.0.7|Apache-2.0 / MIT| (*)\ntoml v1.0.0+spec||";
        let listed = crates(tree);
        let expected = ["pkg:cargo/fnv@1.0.7", "pkg:cargo/toml@1.0.0%2Bspec"];
        assert_eq!(Vec::from_iter(listed.keys()), expected);
        let licences = expected.map(|purl| &listed[purl]["licenses"]);
        let choice = json!([{"expression": "Apache-2.0 OR MIT"}]);
        assert_eq!(licences, [&choice, &Value::Null]);
    }

    #[test]
    fn console_lists_its_imports_and_their_needs() {
        let locked = json!({
            "": {"devDependencies": {"@a/view": "1", "linter": "1"}},
            "node_modules/@a/view": {"version": "1.0.0", "dependencies": {"near": "2", "far": "1"}},
            "node_modules/@a/view/node_modules/near": {"version": "2.0.0"},
            "node_modules/near": {"version": "1.0.0"},
            "node_modules/far": {"version": "1.0.0", "dependencies": {"@a/view": "1"}},
            "node_modules/linter": {"version": "1.0.0"},
        });
        let listed = imported_packages("import { View } from '@a/view';", &locked).unwrap();
        let expected = ["%40a/view@1.0.0", "far@1.0.0", "near@2.0.0"];
        let expected = expected.map(|end| format!("pkg:npm/{end}"));
        assert_eq!(Vec::from_iter(listed.into_keys()), expected);
    }
}
