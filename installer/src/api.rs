//! Requests to the members, each at its own address. A shared address may be down while a cluster is set up.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use fairlead_client::{Client, Error, Kubeconfig, Profile};
use fairlead_config::read;
use fairlead_pki::Leaf;
use fairlead_upgrade::Version;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    installed::{ADMIN_KUBECONFIG, Installed, NODE_DIR},
    ports,
};

pub(crate) const MEMBERS: &str = "/fairlead/v1/members";
pub(crate) const NODES: &str = "/api/v1/nodes";

/// How long a member has to answer before the next is asked. It waits 2 s for each list of the members.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A user's credentials, and the members to ask.
pub(crate) struct Api {
    credentials: Kubeconfig,
    members: Vec<IpAddr>,
}

/// A row of `fairlead-control member list`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct MemberRow {
    pub(crate) id: u64,
    pub(crate) endpoint: String,
    pub(crate) role: String,
    pub(crate) state: String,
}

impl Api {
    pub(crate) fn as_admin(members: &[IpAddr]) -> Result<Self> {
        Ok(Self {
            credentials: Kubeconfig::load(Path::new(ADMIN_KUBECONFIG))?,
            members: members.to_vec(),
        })
    }

    /// A node may read its own Node.
    pub(crate) fn as_node(members: &[IpAddr]) -> Result<Self> {
        let file = |name: &str| read(&Path::new(NODE_DIR).join("pki").join(name));
        Ok(Self {
            credentials: Kubeconfig {
                server: String::new(),
                authority_pem: file("ca.pem")?,
                user: Leaf {
                    certificate_pem: file("node.pem")?,
                    key_pem: file("node.key")?,
                },
            },
            members: members.to_vec(),
        })
    }

    pub(crate) fn client(&self, member: IpAddr) -> Result<Client> {
        Ok(Client::new(&Kubeconfig {
            server: format!("https://{}", SocketAddr::new(member, ports::API)),
            ..self.credentials.clone()
        })?)
    }

    /// The first member's response that is no error. If there is none, the first error.
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        let mut failure = None;
        for member in &self.members {
            let error = match timeout(TIMEOUT, self.client(*member)?.get(path)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => anyhow::Error::new(error),
                Err(_) => anyhow!("{member} does not answer on port {}", ports::API),
            };
            failure.get_or_insert(error);
        }
        Err(failure.context("no member is known")?)
    }

    pub(crate) async fn members(&self) -> Result<Vec<MemberRow>> {
        let rows = self.get(MEMBERS).await?["members"].take();
        serde_json::from_value(rows).context("cannot read the list of members")
    }
}

/// A member's release. It tells that to a client without credentials.
pub(crate) async fn version(member: IpAddr, authority_pem: &str) -> Result<Version> {
    let folder = tempfile::tempdir()?;
    let [authority, file] = ["ca.pem", "kubeconfig"].map(|name| folder.path().join(name));
    let server = format!("https://{}", SocketAddr::new(member, ports::API));
    let kubeconfig = json!({
        "current-context": "it",
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
        "clusters": [{"name": "it", "cluster": {"server": server, "certificate-authority": "ca.pem"}}],
        "users": [{"name": "it", "user": {}}],
    });
    fs::write(authority, authority_pem)?;
    fs::write(&file, kubeconfig.to_string())?;
    let client = Client::of(Profile::load(&file, None)?)?.within(TIMEOUT);
    let response: Value = client.get("/version").await?;
    Version::of_program(response["gitVersion"].as_str().unwrap_or_default())
        .map_err(anyhow::Error::msg)
}

/// Whether the cluster refuses this node's certificate, as after the Node's deletion or a replacement of the machine.
pub(crate) async fn is_disowned(installed: &Installed) -> bool {
    let (Some(node), Ok(api)) = (&installed.node, Api::as_node(&installed.known_members)) else {
        return false;
    };
    let failure = api.get(&format!("{NODES}/{}", node.name)).await.err();
    let refusal = failure.as_ref().and_then(|error| error.downcast_ref());
    matches!(refusal, Some(Error::Refused { code, .. }) if *code == 401)
}
