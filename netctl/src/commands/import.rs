//! `netctl import`: turns the objects of other networks into Fairlead's. It contacts no cluster. `netctl take-over`
//! does the like for an ingress controller, and can act on the result.

mod block;
mod calico;
mod cilium;
mod fields;
mod imported;
mod input;
mod metallb;
mod objects;
mod policy;
mod selector;
mod session;
pub(crate) mod take_over;
#[cfg(test)]
mod tests;

use std::{fs, io, path::PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::{Value, json};

use self::{
    imported::Imported,
    input::{Cluster, Input},
};
use crate::output::{self, Output};

#[derive(Args)]
pub(crate) struct Options {
    /// Files of YAML or JSON: manifests, or the output of `kubectl get -o yaml`. `-` is stdin.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    cluster: Cluster,
}

pub(crate) fn run(options: &Options, output: Output) -> anyhow::Result<()> {
    let imported = import(&read(&options.files)?, &options.cluster)?;
    print(&imported, output)
}

fn read(files: &[PathBuf]) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for path in files {
        let text = match path.to_str() {
            Some("-") => io::read_to_string(io::stdin()),
            _ => fs::read_to_string(path),
        };
        let read = text.map_err(anyhow::Error::from).and_then(|it| parse(&it));
        objects.extend(read.with_context(|| format!("cannot read {}", path.display()))?);
    }
    Ok(objects)
}

/// Prints the new objects and the warnings, and fails if a loss is worse than those.
fn print(imported: &Imported, output: Output) -> anyhow::Result<()> {
    if output == Output::Json {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": imported.objects});
        output::document(output, &list)?;
    } else {
        for object in &imported.objects {
            output::manifest(object)?;
        }
    }
    for warning in &imported.warnings {
        output::warn(warning);
    }
    imported.verdict()
}

fn import(all: &[Value], cluster: &Cluster) -> anyhow::Result<Imported> {
    let mut imported = Imported::default();
    metallb::import(all, &mut imported);
    cilium::import(Input { all, cluster }, &mut imported);
    calico::import(Input { all, cluster }, &mut imported);
    ensure!(
        imported.has_read,
        "the input has no object or configuration of MetalLB, Cilium or Calico"
    );
    Ok(imported)
}

/// The objects of all documents, with each list replaced by its items.
fn parse(text: &str) -> anyhow::Result<Vec<Value>> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(text)?;
    let items = |document: Value| match document.as_array().or(document["items"].as_array()) {
        Some(items) => items.clone(),
        None => vec![document],
    };
    Ok(documents.into_iter().flat_map(items).collect())
}
