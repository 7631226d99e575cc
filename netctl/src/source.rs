//! Fetches views, either through the control plane or from one agent's socket.

use std::{collections::BTreeSet, env, path::PathBuf, time::Duration};

use anyhow::{Context, anyhow, bail, ensure};
use fairlead_api::codec;
use fairlead_client::{Client, Profile};
use fairlead_views::{Query, merge::OnNode, query, status::NodeProgress};
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{global::Global, objects::List};

/// The time for a request that only checks a name.
const CHECK_WAIT: Duration = Duration::from_secs(4);

/// The server that netctl talks to.
pub(crate) enum Source {
    /// The control plane, which relays queries to `node`, or to all connected agents.
    Cluster {
        client: Client,
        node: Option<String>,
        /// The namespace of the kubeconfig's context.
        namespace: Option<String>,
        /// Whether the user has asked for only that namespace's part of the views.
        is_confined: bool,
    },
    /// One agent's socket.
    Agent(Client),
}

/// Chooses between the whole cluster's routes and those of one namespace.
#[derive(Clone, Copy)]
struct Scope<'a> {
    namespace: Option<&'a str>,
    /// Whether only the namespace's routes are asked.
    is_confined: bool,
}

impl Scope<'_> {
    /// Fetches the cluster's route `whole`. A user who may not do that gets the namespace's route `own`, from now on.
    async fn get(&mut self, client: &Client, whole: &str, own: &str) -> anyhow::Result<Value> {
        if !self.is_confined {
            match client.get(&format!("/fairlead/v1/{whole}")).await {
                Err(fairlead_client::Error::Refused { code, message, .. }) if code == 403 => {
                    ensure!(
                        self.namespace.is_some(),
                        "{message}; to see one namespace, give it by -n or in the kubeconfig's context"
                    );
                    self.is_confined = true;
                }
                reply => return Ok(reply?),
            }
        }
        let namespace = self.namespace.unwrap_or_default();
        let path = format!("/fairlead/v1/namespaces/{namespace}/{own}");
        Ok(client.get(&path).await?)
    }
}

/// The kubeconfig's context that the flags select.
pub(crate) fn profile(global: &Global) -> anyhow::Result<Profile> {
    let context = global.kube_context.as_deref();
    match &global.kubeconfig {
        Some(file) => Ok(Profile::load(file, context)?),
        None => Profile::load_list(&usual_kubeconfigs(), context)
            .context("nothing to connect to: give --kubeconfig FILE, or --socket FILE on a node"),
    }
}

impl Source {
    pub(crate) fn new(global: &Global) -> anyhow::Result<Self> {
        if let Some(socket) = &global.socket {
            return Ok(Self::Agent(Client::socket(socket)));
        }
        let profile = profile(global)?;
        Ok(Self::Cluster {
            namespace: profile.namespace().map(str::to_owned),
            client: Client::of(profile)?,
            node: global.node.clone(),
            is_confined: false,
        })
    }

    /// Shows only the part of the views that belongs to `chosen`, if that is given.
    pub(crate) fn confined(mut self, chosen: Option<String>) -> anyhow::Result<Self> {
        match (&mut self, chosen) {
            (_, None) => {}
            (Self::Agent(_), Some(_)) => {
                bail!(
                    "only the control plane divides views by namespace: leave out --socket or --namespace"
                )
            }
            (
                Self::Cluster {
                    namespace,
                    is_confined,
                    ..
                },
                Some(chosen),
            ) => {
                (*namespace, *is_confined) = (Some(chosen), true);
            }
        }
        Ok(self)
    }

    /// A query that names a namespace, or an object of one, is about that namespace.
    fn scope<'a>(&'a self, query: &'a impl Query) -> Scope<'a> {
        let is_confined = matches!(
            self,
            Self::Cluster {
                is_confined: true,
                ..
            }
        );
        let named = query
            .params()
            .into_iter()
            .find_map(|(key, text)| match key {
                "namespace" => text,
                "service" | "object" => Some(text?.split_once('/')?.0),
                _ => None,
            });
        Scope {
            namespace: named.or(self.namespace()),
            is_confined,
        }
    }

    /// The namespace that the kubeconfig's context sets.
    pub(crate) fn namespace(&self) -> Option<&str> {
        match self {
            Self::Cluster { namespace, .. } => namespace.as_deref(),
            Self::Agent(_) => None,
        }
    }

    /// Adds the context's namespace, or else `default`, to a name that has none.
    pub(crate) fn qualified(&self, name: &str) -> String {
        let (namespace, name) = self.split(name);
        format!("{namespace}/{name}")
    }

    fn split<'a>(&'a self, name: &'a str) -> (&'a str, &'a str) {
        let usual = self.namespace().unwrap_or("default");
        name.split_once('/').unwrap_or((usual, name))
    }

    /// Sends `query` to every selected node. A node that fails causes a warning on stderr; the call
    /// fails only if no node answers.
    pub(crate) async fn view<Q: Query>(&self, query: &Q) -> anyhow::Result<Vec<OnNode<Q::Reply>>> {
        let mut scope = self.scope(query);
        let (client, nodes) = match self {
            Self::Agent(client) => {
                let body = ask_agent(client, query).await?;
                let node = ask_agent(client, &query::Status {}).await?.node;
                return Ok(vec![OnNode { body, node }]);
            }
            Self::Cluster {
                client,
                node: Some(node),
                ..
            } => {
                let reply = through_control_plane(client, scope, node.clone(), query).await;
                if reply.is_err() {
                    self.ensure_exists("node", node).await?;
                }
                return Ok(vec![reply?]);
            }
            Self::Cluster {
                client, node: None, ..
            } => (client, connected(client, &mut scope).await?),
        };
        let mut replies = Vec::new();
        let mut failures = Vec::new();
        // Ask concurrently, so that a dead node does not delay the other requests.
        let asked = nodes.into_iter();
        let asked = asked.map(|node| through_control_plane(client, scope, node, query));
        for reply in join_all(asked).await {
            match reply {
                Ok(reply) => replies.push(reply),
                Err(error) => failures.push(error),
            }
        }
        let failure = replies
            .is_empty()
            .then(|| take_main_error(&mut failures))
            .flatten();
        for error in failures {
            crate::output::warn(&format!("{error:#}"));
        }
        failure.map_or(Ok(replies), Err)
    }

    /// Sends `query` to one node through the control plane.
    pub(crate) async fn ask<Q: Query>(&self, node: &str, query: &Q) -> anyhow::Result<Q::Reply> {
        let (client, scope) = (self.control_plane()?, self.scope(query));
        let reply = through_control_plane(client, scope, node.to_owned(), query).await?;
        Ok(reply.body)
    }

    /// Fetches the object NAMESPACE/NAME of a core resource such as `pods`, if it exists.
    pub(crate) async fn object<T: DeserializeOwned>(
        &self,
        kind: &str,
        name: &str,
    ) -> anyhow::Result<Option<T>> {
        let (namespace, name) = self.split(name);
        let path = format!("/api/v1/namespaces/{namespace}/{kind}/{name}");
        match self.control_plane()?.get(&path).await {
            Ok(object) => decode(object).map(Some),
            Err(fairlead_client::Error::Refused { code, .. }) if code.as_u16() == 404 => Ok(None),
            Err(error) => Err(error).with_context(|| format!("ask for {kind} {namespace}/{name}")),
        }
    }

    /// Fails for a misspelt `namespace` or `node`, whose empty response would look like good news. It passes if the
    /// user may not get the object.
    pub(crate) async fn ensure_exists(&self, kind: &str, name: &str) -> anyhow::Result<()> {
        let Self::Cluster { client, .. } = self else {
            return Ok(());
        };
        let client = client.clone().within(CHECK_WAIT);
        let path = format!("/api/v1/{kind}s/{name}");
        match client.get(&path).await {
            Err(fairlead_client::Error::Refused { code, .. }) if code.as_u16() == 404 => {
                bail!("{kind} {name} does not exist (see `kubectl get {kind}s`)")
            }
            _ => Ok(()),
        }
    }

    /// Fetches the list of objects at `path`. The list is empty without a control plane.
    pub(crate) async fn objects<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<Vec<T>> {
        let Self::Cluster { client, .. } = self else {
            return Ok(Vec::new());
        };
        let list = client.get(path).await;
        let list = list.with_context(|| format!("ask for {path}"))?;
        Ok(decode::<List<T>>(list)?.items)
    }

    pub(crate) fn control_plane(&self) -> anyhow::Result<&Client> {
        match self {
            Self::Cluster { client, .. } => Ok(client),
            Self::Agent(_) => bail!("only the control plane knows names: ask it, by --kubeconfig"),
        }
    }
}

/// Sends `query` to an agent's socket.
pub(crate) async fn ask_agent<Q: Query>(agent: &Client, query: &Q) -> anyhow::Result<Q::Reply> {
    get(agent, &format!("/{}", query.path())).await
}

/// Fetches the control plane's status of all nodes.
pub(crate) async fn progress(control_plane: &Client) -> anyhow::Result<Vec<NodeProgress>> {
    get(control_plane, "/fairlead/v1/status").await
}

async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> anyhow::Result<T> {
    decode(client.get(path).await?)
}

pub(crate) fn decode<T: DeserializeOwned>(reply: Value) -> anyhow::Result<T> {
    codec::from_value(&reply)
        .context("cannot read the reply (use the netctl of the cluster's version)")
}

/// Removes the error to report when all nodes failed. If they all give the same cause, the query is
/// at fault, and the result names no node. Each error's outermost context must be its node.
fn take_main_error(failures: &mut Vec<anyhow::Error>) -> Option<anyhow::Error> {
    let causes = failures.iter().map(|error| {
        let causes = error.chain().skip(1).map(ToString::to_string);
        causes.collect::<Vec<_>>().join(": ")
    });
    let causes: BTreeSet<String> = causes.collect();
    match causes.into_iter().collect::<Vec<_>>().as_slice() {
        [cause] if failures.len() > 1 => {
            failures.clear();
            Some(anyhow!(cause.clone()))
        }
        _ => failures.pop(),
    }
}

async fn through_control_plane<Q: Query>(
    client: &Client,
    mut scope: Scope<'_>,
    node: String,
    query: &Q,
) -> anyhow::Result<OnNode<Q::Reply>> {
    let path = format!("nodes/{node}/{}", query.path());
    let reply = scope.get(client, &path, &path).await.and_then(decode);
    let body = reply.with_context(|| format!("ask node {node}"))?;
    Ok(OnNode { body, node })
}

/// The files that kubectl uses: those in `KUBECONFIG`, or else `~/.kube/config`.
fn usual_kubeconfigs() -> Vec<PathBuf> {
    let listed: Vec<PathBuf> = env::var_os("KUBECONFIG")
        .iter()
        .flat_map(env::split_paths)
        .filter(|path| !path.as_os_str().is_empty())
        .collect();
    if !listed.is_empty() {
        return listed;
    }
    let home = env::home_dir().unwrap_or_default();
    vec![home.join(".kube/config")]
}

async fn connected(client: &Client, scope: &mut Scope<'_>) -> anyhow::Result<Vec<String>> {
    let reply = scope.get(client, "status", "nodes").await?;
    let nodes: Vec<String> = if scope.is_confined {
        decode(reply)?
    } else {
        let all = decode::<Vec<NodeProgress>>(reply)?.into_iter();
        let connected = all.filter(|progress| progress.connected);
        connected.map(|progress| progress.node).collect()
    };
    if nodes.is_empty() {
        bail!("no agent is connected to the control plane (see `netctl status`)");
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_a_node_unless_all_nodes_agree() {
        let failed =
            |node: &str, cause: &str| anyhow!(cause.to_owned()).context(format!("ask node {node}"));
        for (mut failures, expected, left) in [
            (
                vec![failed("a", "no port"), failed("b", "no port")],
                "no port",
                0,
            ),
            (
                vec![failed("a", "no port"), failed("b", "no answer")],
                "ask node b: no answer",
                1,
            ),
            (vec![failed("a", "no port")], "ask node a: no port", 0),
        ] {
            let error = take_main_error(&mut failures).unwrap();
            assert_eq!(format!("{error:#}"), expected);
            assert_eq!(failures.len(), left);
        }
    }
}
