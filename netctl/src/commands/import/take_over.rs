//! `netctl take-over`: replaces the IngressClass of another controller by one of Fairlead's.

mod nginx;
mod plan;
mod streams;
#[cfg(test)]
mod tests;
mod traefik;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use fairlead_client::{Client, Error};
use serde_json::{Value, json};

use self::plan::Plan;
use super::objects::{subject_of, text};
use crate::{global::Global, output, source};

const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";

/// The kinds that a plan is made from, with their collections.
const READ: [(&str, &str); 7] = [
    ("IngressClass", CLASSES),
    ("Ingress", "/apis/networking.k8s.io/v1/ingresses"),
    ("Deployment", "/apis/apps/v1/deployments"),
    ("DaemonSet", "/apis/apps/v1/daemonsets"),
    ("Service", "/api/v1/services"),
    ("ConfigMap", "/api/v1/configmaps"),
    (
        "ProxySettings",
        "/apis/net.fairlead.io/v1alpha1/proxysettings",
    ),
];

#[derive(Args)]
pub(crate) struct Options {
    /// The IngressClass.
    class: String,
    /// Print the new objects and the settings that would be lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Read the class, its controller, and the ConfigMaps, Services and Ingresses from this file instead of the cluster. Implies
    /// --dry-run. `-` is stdin.
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Accept the loss of these security settings or Ingresses, and continue. Name an Ingress as `NAMESPACE/NAME`.
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    without: Vec<String>,
}

pub(crate) async fn run(global: &Global, options: &Options) -> Result<()> {
    if !options.file.is_empty() {
        let plan = Plan::of(
            &super::read(&options.file)?,
            &options.class,
            &options.without,
        )?;
        return super::print(&plan.imported, global.output);
    }
    ensure!(
        global.socket.is_none() && global.node.is_none(),
        "classes are objects of a cluster: leave out --socket and --node"
    );
    let client = Client::of(source::profile(global)?)?;
    let plan = Plan::of(&list(&client).await?, &options.class, &options.without)?;
    if options.dry_run {
        return super::print(&plan.imported, global.output);
    }
    for warning in &plan.imported.warnings {
        output::warn(warning);
    }
    plan.imported.verdict().context("nothing was changed")?;
    rehearse(&client, &plan)
        .await
        .context("nothing was changed")?;
    carry_out(&client, &plan).await
}

async fn list(client: &Client) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let built_in = READ.map(|(kind, path)| (kind, path.to_owned()));
    for (kind, path) in built_in.into_iter().chain(traefik::collections()) {
        let list = match client.get(&path).await {
            // Traefik's definitions need not be installed.
            Err(Error::Refused { code, .. }) if code == 404 => continue,
            listed => listed.with_context(|| format!("get {path}"))?,
        };
        for mut object in list["items"].as_array().cloned().unwrap_or_default() {
            object["kind"] = kind.into();
            all.push(object);
        }
    }
    Ok(all)
}

/// Lets the API check each new object, so that a refusal cannot leave the Ingresses without a class.
async fn rehearse(client: &Client, plan: &Plan) -> Result<()> {
    for object in &plan.imported.objects {
        let path = format!("{}?dryRun=All", collection_of(object));
        match client.post(&path, object).await {
            Err(Error::Refused { code, .. }) if code == 409 && object["kind"] == "IngressClass" => {
            }
            checked => drop(checked.with_context(|| format!("create {}", subject_of(object)))?),
        }
    }
    for service in &plan.retired {
        let path = format!("{}?dryRun=All", path_of(service));
        let checked = client.patch(&path, &retirement()).await;
        checked.with_context(|| format!("change {}", subject_of(service)))?;
    }
    Ok(())
}

async fn carry_out(client: &Client, plan: &Plan) -> Result<()> {
    let objects = &plan.imported.objects;
    for (at, object) in objects.iter().enumerate() {
        let subject = subject_of(object);
        // A class's controller cannot be changed.
        if object["kind"] == "IngressClass" {
            let deleted = client.delete(&path_of(object)).await;
            deleted.with_context(|| format!("delete {subject}"))?;
        }
        let created = client.post(&collection_of(object), object).await;
        created.with_context(|| {
            let rest = json!({"apiVersion": "v1", "kind": "List", "items": objects[at..]});
            format!("create {subject} (to finish, apply {rest}, and uninstall the old controller)")
        })?;
        output::write(&format!("{subject} created\n"))?;
    }
    for service in &plan.retired {
        let subject = subject_of(service);
        let changed = client.patch(&path_of(service), &retirement()).await;
        changed.with_context(|| format!("change {subject} (to finish, delete it)"))?;
        output::write(&format!("{subject} has given up its address\n"))?;
    }
    Ok(())
}

/// Makes a load balancer give up its address.
fn retirement() -> Value {
    json!({"spec": {"type": "ClusterIP", "loadBalancerIP": null, "loadBalancerSourceRanges": null}})
}

/// Of a Service or an IngressClass.
fn collection_of(object: &Value) -> String {
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/api/v1/namespaces/{namespace}/services"),
        None => CLASSES.to_owned(),
    }
}

fn path_of(object: &Value) -> String {
    format!(
        "{}/{}",
        collection_of(object),
        text(&object["metadata"]["name"])
    )
}
