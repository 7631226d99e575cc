//! `netctl tenant`. The control plane gives a labelled namespace its safeguards; this writes the label, the grants and
//! a kubeconfig.

mod manifest;

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use fairlead_api::{
    host_grant,
    network::{DEFAULT_VPC, VPC_LABEL},
    tenancy::{self, TENANT},
    tenant::{OBJECT_NAME, policy_name},
};
use fairlead_client::{Client, Error};
use serde::Serialize;
use serde_json::{Value, json};

use self::manifest::{ACCOUNT, NETWORK, Object, RBAC, Tenant};
use crate::{
    global::Global,
    output::{self, Output},
    source::{self, Source},
    table::{Column, cell, column, print_rows},
};

/// How long the control plane has for a tenant's policy and quota.
const SAFEGUARDS_WAIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);

const COLUMNS: &[Column<Row>] = &[
    column("NAME", |row| cell(&row.name)),
    column("VPC", |row| cell(&row.vpc)),
    column("HOSTS", |row| cell(&row.hosts)),
    column("PODS", |row| row.share("pods")),
    column("CPU", |row| row.share("requests.cpu")),
    column("MEMORY", |row| row.share("requests.memory")),
    column("STORAGE", |row| row.share("requests.storage")),
];

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a namespace that isolates a user whom you do not trust, and write a kubeconfig for it. With -o yaml or -o
    /// json, only print the objects.
    Create {
        #[command(flatten)]
        tenant: Box<Tenant>,
        #[command(flatten)]
        lifetime: Lifetime,
        /// The new kubeconfig's file. Defaults to NAME.kubeconfig.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List the tenants with their hosts, and their use of their quotas.
    Ls,
    /// Print a new kubeconfig for a tenant. Earlier ones stay valid.
    Kubeconfig {
        /// The tenant's namespace.
        #[arg(value_parser = manifest::name)]
        name: String,
        #[command(flatten)]
        lifetime: Lifetime,
    },
}

#[derive(Args)]
pub(crate) struct Lifetime {
    /// How long the kubeconfig is valid: at least 10m. The default is 90 days.
    #[arg(long, value_name = "DURATION", default_value = "2160h", value_parser = lifetime)]
    duration: Duration,
}

#[derive(Serialize)]
struct Row {
    name: String,
    vpc: String,
    hosts: Vec<String>,
    /// The quota's limits.
    hard: BTreeMap<String, String>,
    used: BTreeMap<String, String>,
}

impl Row {
    fn share(&self, resource: &str) -> String {
        let used = self.used.get(resource).map_or("0", String::as_str);
        let hard = self.hard.get(resource);
        hard.map_or_else(|| "-".to_owned(), |hard| format!("{used}/{hard}"))
    }
}

fn lifetime(text: &str) -> Result<Duration, &'static str> {
    let parsed = fairlead_api::duration::parse(text).ok();
    let parsed = parsed.filter(|lifetime| lifetime.as_secs() >= 600);
    parsed.ok_or("give a time of at least 10m, such as 720h")
}

pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<()> {
    ensure!(
        global.socket.is_none() && global.node.is_none(),
        "tenants are objects of a cluster: leave out --socket and --node"
    );
    match command {
        Command::Create { tenant, .. } if !global.output.is_for_people() => {
            print(&tenant.objects()?, global.output)
        }
        Command::Create {
            tenant,
            lifetime,
            file,
        } => {
            let file = file.unwrap_or_else(|| format!("{}.kubeconfig", tenant.name).into());
            create(global, &tenant, lifetime.duration, &file).await
        }
        Command::Ls => list(&Source::new(global)?, global.output).await,
        Command::Kubeconfig { name, lifetime } => {
            let client = Client::of(source::profile(global)?)?;
            let namespace = namespace(&client, &name).await?.unwrap_or_default();
            ensure!(
                tenancy::is_tenant(namespace["metadata"]["labels"][TENANT].as_str()),
                "{name} is not a tenant (see `netctl tenant ls`)"
            );
            // A tenant that was made by its label has no account yet.
            for object in manifest::access(&name) {
                match client.post(&object.collection, &object.body).await {
                    Err(Error::Refused { code, .. }) if code == 409 => {}
                    created => drop(created.with_context(|| format!("create {object}"))?),
                }
            }
            let text = kubeconfig(global, &client, &name, lifetime.duration).await?;
            output::write_exactly(&text).map(drop)
        }
    }
}

fn print(objects: &[Object], format: Output) -> anyhow::Result<()> {
    let mut bodies = objects.iter().map(|object| &object.body);
    if format == Output::Yaml {
        return bodies.try_for_each(output::manifest);
    }
    let list = json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(bodies)});
    output::document(format, &list)
}

async fn create(
    global: &Global,
    tenant: &Tenant,
    lifetime: Duration,
    file: &Path,
) -> anyhow::Result<()> {
    const APPLY: &str =
        "repeat the command with all the tenant's flags and `-o yaml | kubectl apply -f -`";
    let (name, objects, shown) = (&tenant.name, tenant.objects()?, file.display());
    let client = Client::of(source::profile(global)?)?;
    if namespace(&client, name).await?.is_some() {
        bail!("namespace {name} exists; to change it, or to make it a tenant's, {APPLY}");
    }
    let grant = format!("{OBJECT_NAME}-{name}");
    for collection in [
        format!("{NETWORK}/addresspools"),
        format!("{RBAC}/clusterrolebindings"),
    ] {
        let path = format!("/apis/{collection}/{grant}");
        let is_left = client.get(&path).await.is_ok();
        ensure!(
            !is_left,
            "{name} would inherit the addresses of an earlier tenant; delete them by `kubectl delete \
             addresspool,clusterrole,clusterrolebinding {grant} --ignore-not-found`, or to keep them, {APPLY}"
        );
    }
    ensure!(
        !file.exists(),
        "{shown} exists: remove it, or choose another by --file"
    );
    // The right to create a namespace does not include the right to list them.
    if let Ok(namespaces) = client.get("/api/v1/namespaces").await {
        for warning in shared_hosts(&tenant.host, &namespaces) {
            eprintln!("warning: {}", output::printable(&warning));
        }
    }
    let mut owner: Option<Value> = None;
    for mut object in objects {
        // A later namespace of the same name must not inherit the grants.
        if let Some(owner) = owner.as_ref().filter(|_| !object.is_namespaced()) {
            object.body["metadata"]["ownerReferences"] = json!([owner]);
        }
        let created = client.post(&object.collection, &object.body).await;
        let created = created.with_context(|| format!("create {object} (to finish, {APPLY})"))?;
        if created["kind"] == "Namespace" {
            let uid = &created["metadata"]["uid"];
            owner =
                Some(json!({"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid}));
        }
        output::write(&format!("{object} created\n"))?;
    }
    let text = kubeconfig(global, &client, name, lifetime).await?;
    let mut options = OpenOptions::new();
    let opened = options.write(true).create_new(true).mode(0o600).open(file);
    let written = opened.and_then(|mut opened| opened.write_all(text.as_bytes()));
    written.with_context(|| {
        format!("write {shown} (`netctl tenant kubeconfig {name}` prints another)")
    })?;
    output::write(&format!("{shown} written\n"))
}

/// A warning for each of `hosts` that a namespace of the list has already.
fn shared_hosts(hosts: &[String], namespaces: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for namespace in namespaces["items"].as_array().into_iter().flatten() {
        let metadata = &namespace["metadata"];
        let name = metadata["name"].as_str().unwrap_or_default();
        let granted = metadata["annotations"][host_grant::ANNOTATION].as_str();
        let granted = host_grant::HostGrant::of_valid_entries(granted.unwrap_or_default());
        for host in hosts.iter().filter(|host| granted.entries().contains(host)) {
            warnings.push(format!(
                "{host} is also granted to the namespace {name}, so both can serve it"
            ));
        }
    }
    warnings
}

async fn namespace(client: &Client, name: &str) -> anyhow::Result<Option<Value>> {
    match client.get(&format!("/api/v1/namespaces/{name}")).await {
        Err(Error::Refused { code, .. }) if code == 404 => Ok(None),
        found => found
            .map(Some)
            .with_context(|| format!("ask for namespace {name}")),
    }
}

/// Nobody gets a token for a namespace that is still open.
async fn await_safeguards(client: &Client, name: &str) -> anyhow::Result<()> {
    let (begun, policy) = (Instant::now(), policy_name(name));
    for path in [
        format!("/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies/{policy}"),
        format!("/api/v1/namespaces/{name}/resourcequotas/{OBJECT_NAME}"),
    ] {
        while let Err(error) = client.get(&path).await {
            let is_missing = matches!(&error, Error::Refused { code, .. } if *code == 404);
            ensure!(
                is_missing && begun.elapsed() < SAFEGUARDS_WAIT,
                "{name} gets no kubeconfig until it has its policy and its quota: {error}; upgrade all members, see \
                 `netctl doctor`, and then run `netctl tenant kubeconfig {name}`"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// It has the server of the caller's own kubeconfig, and a token of the tenant's account.
async fn kubeconfig(
    global: &Global,
    client: &Client,
    name: &str,
    lifetime: Duration,
) -> anyhow::Result<String> {
    await_safeguards(client, name).await?;
    let path = format!("/api/v1/namespaces/{name}/serviceaccounts/{ACCOUNT}/token");
    let request = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"expirationSeconds": lifetime.as_secs()},
    });
    let issued = client.post(&path, &request).await;
    let status = &issued.context("ask for the tenant's token")?["status"];
    if let Some(end) = status["expirationTimestamp"].as_str() {
        eprintln!("The kubeconfig is valid until {}.", output::printable(end));
    }
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": name,
        "clusters": [{"name": name, "cluster": source::profile(global)?.cluster_entry()}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name, "namespace": name}}],
        "users": [{"name": name, "user": {"token": status["token"]}}],
    });
    output::yaml(&config, false)
}

async fn list(source: &Source, output: Output) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces?labelSelector={TENANT}%3Dtrue");
    let namespaces: Vec<Value> = source.objects(&path).await?;
    let path = format!("/api/v1/resourcequotas?fieldSelector=metadata.name%3D{OBJECT_NAME}");
    let quotas: Vec<Value> = source.objects(&path).await?;
    let rows = namespaces.iter().map(|namespace| {
        let metadata = &namespace["metadata"];
        let quota = quotas
            .iter()
            .find(|it| it["metadata"]["namespace"] == metadata["name"]);
        let amounts = |pointer: &str| -> BTreeMap<String, String> {
            let amounts = quota.and_then(|quota| quota.pointer(pointer)).cloned();
            serde_json::from_value(amounts.unwrap_or_default()).unwrap_or_default()
        };
        let hosts = metadata["annotations"][host_grant::ANNOTATION].as_str();
        let hosts = host_grant::HostGrant::of_valid_entries(hosts.unwrap_or_default());
        Row {
            name: metadata["name"].as_str().unwrap_or_default().to_owned(),
            vpc: metadata["labels"][VPC_LABEL]
                .as_str()
                .unwrap_or(DEFAULT_VPC)
                .to_owned(),
            hosts: hosts.entries().to_vec(),
            hard: amounts("/spec/hard"),
            used: amounts("/status/used"),
        }
    });
    let empty = "No namespace is a tenant's (see `netctl tenant create`).";
    print_rows(output, COLUMNS, &Vec::from_iter(rows), empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_of_another_namespace_gets_a_warning() {
        let annotations = json!({host_grant::ANNOTATION: "a.example,*.example"});
        let list = json!({"items": [{"metadata": {"name": "ann", "annotations": annotations}}]});
        assert_eq!(
            shared_hosts(&["a.example", "b.example"].map(str::to_owned), &list),
            ["a.example is also granted to the namespace ann, so both can serve it"]
        );
    }
}
