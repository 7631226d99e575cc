//! `fairlead-control kubeconfig`.
//!
//! Each kubeconfig has a group of its own, and one binding gives that group the role. Deleting the binding thus
//! revokes one file for good, even if the same user gets another later.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use fairlead_api::names::dns_1123_label;
use fairlead_client::{Client, Kubeconfig};
use fairlead_pki::{Subject, Usage, Validity};
use jiff::Timestamp;
use serde_json::json;
use uuid::Uuid;

use crate::{
    DataDir, api_address,
    certificates::Authorities,
    config::{API_PORT, Layout},
    parse_lifetime,
};

const RBAC: &str = "rbac.authorization.k8s.io";
/// Marks the bindings. Its value is the day on which the certificate expires.
const LABEL: &str = "fairlead.io/kubeconfig-expires";
/// `ub-common-name` of RFC 5280.
const NAME_BYTES_MAX: usize = 64;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Give a user a role, and print a kubeconfig for that user.
    Create(Create),
}

#[derive(Args)]
pub(crate) struct Create {
    /// The user's name, as the audit log shows it.
    user: String,
    #[command(flatten)]
    data_dir: DataDir,
    /// A ClusterRole, such as view, edit, admin or cluster-admin.
    #[arg(long)]
    role: String,
    /// Give the role only in this namespace [default: in the whole cluster].
    #[arg(short, long)]
    namespace: Option<String>,
    /// How long the kubeconfig works, as 30m, 24h or 7d.
    #[arg(long, default_value = "30d", value_parser = parse_lifetime)]
    ttl: Duration,
    /// Where the user reaches the API [default: the API's own address, or else the server in admin.kubeconfig].
    #[arg(long, value_name = "URL")]
    server: Option<String>,
}

pub(crate) async fn run(Command::Create(create): Command) -> anyhow::Result<()> {
    create.check()?;
    let (user, role, namespace) = (&create.user, &create.role, create.namespace.as_deref());
    let layout = Layout::new(&create.data_dir.data_dir);
    let admin = layout.load_admin()?;
    let client = Client::new(&admin)?;
    let found = client
        .get(&format!("/apis/{RBAC}/v1/clusterroles/{role}"))
        .await;
    found.with_context(|| format!("cannot read the ClusterRole of --role {role}"))?;

    let id = format!("{:08x}", Uuid::new_v4().as_fields().0);
    let (group, name) = (
        format!("fairlead:kubeconfig:{id}"),
        format!("kubeconfig:{user}:{id}"),
    );
    let subject = Subject {
        common_name: user,
        organization: Some(&group),
        names: &[],
    };
    let server = match (&create.server, api_address::current(&client).await?) {
        (Some(given), _) => given.clone(),
        (None, Some(address)) => format!("https://{}", SocketAddr::new(address, API_PORT)),
        (None, None) => admin.server,
    };
    let trust = Authorities::load(&layout)?.trust;
    let signer = trust.cluster.signer()?.with_leaf_lifetime(create.ttl);
    let kubeconfig = Kubeconfig {
        server,
        authority_pem: trust.cluster.trusted_pem(),
        user: signer.issue(&subject, Usage::Client)?,
    };
    let validity = Validity::of_pem(&kubeconfig.user.certificate_pem);
    let expires = Timestamp::try_from(validity.context("no certificate was made")?.end)?;

    let (kind, scope, flag) = match namespace {
        Some(it) => (
            "RoleBinding",
            format!("namespaces/{it}/"),
            format!(" -n {it}"),
        ),
        None => ("ClusterRoleBinding", String::new(), String::new()),
    };
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"),
        "kind": kind,
        "metadata": {"name": name, "labels": {LABEL: expires.strftime("%F").to_string()}},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": group}],
    });
    let kind = kind.to_lowercase();
    let bound = client
        .post(&format!("/apis/{RBAC}/v1/{scope}{kind}s"), &binding)
        .await;
    bound.with_context(|| format!("cannot give {user} the role {role}"))?;
    // The prefix keeps YAML from reading a name as a number.
    print!(
        "{}",
        kubeconfig.render_in("fairlead", &format!("fairlead-{user}"), namespace)
    );
    eprintln!("It works until {expires}. To revoke it:\n    kubectl delete {kind} {name}{flag}");
    Ok(())
}

impl Create {
    fn check(&self) -> anyhow::Result<()> {
        let consists = |text: &str, others: &str| {
            let is_allowed = |it: char| it.is_ascii_alphanumeric() || others.contains(it);
            !text.is_empty() && text.chars().all(is_allowed)
        };
        // Without a colon, it cannot be the name of a node, a member or a service account.
        ensure!(
            consists(&self.user, ".@_+-") && self.user.len() <= NAME_BYTES_MAX,
            "user {:?}: must be 1 to {NAME_BYTES_MAX} letters, digits, or any of . @ _ + -",
            self.user
        );
        let role = &self.role;
        ensure!(
            consists(role, ".:_-"),
            "--role {role:?}: must be a ClusterRole's name"
        );
        if let Some(problem) = self.namespace.as_deref().and_then(dns_1123_label) {
            bail!("--namespace: {problem}");
        }
        if let Some(server) = &self.server {
            let rest = server.strip_prefix("https://");
            ensure!(
                rest.is_some_and(|rest| consists(rest, ".:_-/[]") && !rest.ends_with(':')),
                "--server {server:?}: must have the form https://HOST:PORT"
            );
        }
        Ok(())
    }
}
