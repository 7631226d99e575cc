//! `pods/exec`, `pods/attach` and `pods/portforward`: upgrades that connect a client to a pod.

use std::{
    io,
    num::NonZeroU16,
    sync::{Arc, Mutex, PoisonError},
};

use fairlead_api::{NodeName, metadata, status::Status};
use fairlead_connect::{
    HandshakeError, command,
    port_forward::{self, PORTS_MAX},
};
use fairlead_outbound::{PodPort, relay};
use fairlead_registry::Subject;
use fairlead_stream::{
    Error, Receiver, Sender, Stream,
    pod::{ATTACH, EXEC, PORT_FORWARD, PodId, PortRequest, ProcessRequest, StdioOptions},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    Agents, admission,
    api::Api,
    budget::{Budget, Charge, Payer},
    open_session::OpenSession,
    pod,
    query::Query,
    request::Request,
    response::Response,
};

/// `PodExecOptions`, `PodAttachOptions` or `PodPortForwardOptions`, after admission.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
    container: Option<String>,
    command: Vec<String>,
    ports: Vec<u16>,
}

/// Runs a command in a container.
pub(crate) async fn exec(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
) -> Result<Response, Status> {
    let mut options = process_options(&request.query)?;
    options["command"] = request.query.all("command").collect();
    let options = admit(api, request, subject, "exec", options).await?;
    if options.command.is_empty() {
        return Err(Status::bad_request("you must specify at least 1 command"));
    }
    process(api, request, subject, EXEC, options).await
}

/// Joins a container's main process.
pub(crate) async fn attach(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
) -> Result<Response, Status> {
    let options = process_options(&request.query)?;
    let options = admit(api, request, subject, "attach", options).await?;
    process(api, request, subject, ATTACH, options).await
}

/// Forwards TCP connections to a pod's ports.
pub(crate) async fn forward_ports(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
) -> Result<Response, Status> {
    let options = json!({"ports": ports(&request.query)?});
    let ports = admit(api, request, subject, "portforward", options)
        .await?
        .ports;
    let pod = pod::read(api, &subject).await?;
    let (node, id) = (pod::node(&pod)?, id(&pod)?);
    let handshake = port_forward::negotiate(&request.headers).map_err(refuse)?;
    let protocol = handshake.protocol;
    if protocol == port_forward::Protocol::Channels && !(1..=PORTS_MAX).contains(&ports.len()) {
        return Err(Status::bad_request(format!(
            "parameter ports must name from 1 to {PORTS_MAX} ports"
        )));
    }
    let nodes = Arc::clone(&api.nodes);
    let budget = api.passed_on.clone();
    let payer = api.separated_payer(&request.user, subject.namespace);
    let open = move |port| {
        let wanted = PortRequest {
            pod: id.clone(),
            port,
            address: None,
        };
        let opening = open(
            Arc::clone(&nodes),
            node.clone(),
            PORT_FORWARD,
            json!(wanted),
        );
        charged(budget.clone(), payer.clone(), opening)
    };
    upgrade(api, request, handshake.headers, move |io| {
        port_forward::serve(io, protocol, ports, open)
    })
}

/// Connects another member to a pod's port.
pub(crate) async fn relay(api: &Api, request: &Request) -> Result<Response, Status> {
    // A relay reaches every pod, so no role's permission on this path is enough.
    if !request.user.is_administrator() {
        return Err(Status::forbidden_path(
            &request.user.name,
            "post",
            relay::PATH,
        ));
    }
    if request.header(header::UPGRADE) != Some(relay::PROTOCOL) {
        return Err(refuse(HandshakeError::NoUpgrade));
    }
    let port: PodPort = serde_json::from_slice(&request.body)
        .map_err(|error| Status::bad_request(format!("the body names no pod's port: {error}")))?;
    api.require_leader()?;
    let stream = api.outbound.open_here(&port).await;
    let stream = stream.map_err(|error| Status::unavailable(error.to_string()))?;
    let headers = HeaderMap::from_iter([
        (header::CONNECTION, HeaderValue::from_static("Upgrade")),
        (header::UPGRADE, HeaderValue::from_static(relay::PROTOCOL)),
    ]);
    upgrade(api, request, headers, move |io| async move {
        relay::carry(io, stream).await;
        Ok(())
    })
}

async fn process(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
    kind: &'static str,
    options: Options,
) -> Result<Response, Status> {
    let pod = pod::read(api, &subject).await?;
    let container = pod::container(&pod, options.container.as_deref())?.to_owned();
    let (node, id) = (pod::node(&pod)?, id(&pod)?);
    let stdio = stdio(&options)?;
    let handshake = command::negotiate(&request.headers).map_err(refuse)?;
    let wanted = ProcessRequest {
        pod: id,
        container,
        command: options.command,
        stdio,
    };
    let open = open(Arc::clone(&api.nodes), node, kind, json!(wanted));
    upgrade(api, request, handshake.headers, move |io| {
        command::serve(io, handshake.protocol, stdio, open)
    })
}

/// As [`switch`], for a connection to a pod, which only the leader can serve.
pub(super) fn upgrade<F: Future<Output = io::Result<()>> + Send>(
    api: &Api,
    request: &Request,
    headers: HeaderMap,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Result<Response, Status> {
    api.require_leader()?;
    let passage = request.passage.clone();
    let grant = grant(api.buffers.clone(), Payer::of(&request.user));
    switch(
        api,
        request.upgrade.clone(),
        request.session.clone(),
        headers,
        move |io| {
            let serving = fairlead_connect::with_capacity(grant, Box::pin(serve(io)));
            async move {
                let _passage = passage;
                serving.await
            }
        },
    )
}

/// Charges a session's large messages until the session ends.
fn grant(
    budget: Budget,
    payer: Option<Payer>,
) -> impl Fn(usize) -> io::Result<()> + Send + Sync + 'static {
    let charges = Mutex::new(Vec::<Charge>::new());
    move |bytes: usize| {
        let charge = payer.clone().map(|payer| budget.charge(payer, bytes));
        let charge = charge
            .transpose()
            .map_err(|status| io::Error::other(status.message))?;
        charges
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(charge);
        Ok(())
    }
}

/// Responds with 101, and runs `serve` on the connection until it ends, `session` ends, or the server stops.
pub(crate) fn switch<F: Future<Output = io::Result<()>> + Send>(
    api: &Api,
    upgrade: Option<OnUpgrade>,
    session: Option<OpenSession>,
    headers: HeaderMap,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Result<Response, Status> {
    let upgrade = upgrade.ok_or_else(|| refuse(HandshakeError::NoUpgrade))?;
    let serving = async move {
        let io = upgrade.await.map_err(io::Error::other)?;
        serve(TokioIo::new(io)).await
    };
    let stopping = api.stopping.clone();
    tokio::spawn(async move {
        let serving = OpenSession::serve(session, Box::pin(serving));
        if let Some(Err(error)) = stopping.run_until_cancelled(serving).await {
            tracing::debug!(%error, "an upgraded connection ended early");
        }
    });
    let mut response = Response::default();
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *response.headers_mut() = headers;
    Ok(response)
}

async fn open(
    nodes: Arc<dyn Agents>,
    node: NodeName,
    kind: &'static str,
    request: Value,
) -> Result<Stream, String> {
    let opened = nodes.open(&node, kind, request).await;
    opened.map_err(|status| status.message)
}

/// Counts a forwarded connection like a request of its own, until both of its directions have ended and its
/// output is sent.
async fn charged(
    budget: Budget,
    payer: Option<Payer>,
    opening: impl Future<Output = Result<Stream, String>>,
) -> Result<Stream, String> {
    let Some(payer) = payer else {
        return opening.await;
    };
    let charge = budget.charge(payer, 1).map_err(|status| status.message)?;
    let (pod, (near, far)) = (opening.await?, Stream::pair());
    tokio::spawn(async move {
        let charge = Arc::new(charge);
        tokio::join!(
            forward_charged(pod.receiver, far.sender, &charge),
            far.receiver.forward(pod.sender)
        );
    });
    Ok(near)
}

/// As [`Receiver::forward`], but each chunk keeps the charge.
async fn forward_charged(mut receiver: Receiver, sender: Sender, charge: &Arc<Charge>) {
    loop {
        let next = tokio::select! {
            next = receiver.recv() => next,
            () = sender.closed() => return,
        };
        match next {
            Ok(Some(chunk)) => {
                let data = Arc::clone(charge).attach(chunk.data);
                let _reader_gone = sender.send_on(chunk.channel, data).await;
            }
            Ok(None) => return sender.finish(),
            Err(Error::Failed(reason)) => return sender.fail(reason),
            Err(Error::Cancelled) => return,
        }
    }
}

pub(crate) fn refuse(error: HandshakeError) -> Status {
    Status::bad_request(error.to_string())
}

fn id(pod: &Value) -> Result<PodId, Status> {
    let text = |field: &str| {
        let text = metadata::text(pod, field).map(str::to_owned);
        text.ok_or_else(|| Status::internal(format!("the stored pod has no {field}")))
    };
    Ok(PodId {
        uid: text("uid")?,
        namespace: text("namespace")?,
        name: text("name")?,
    })
}

async fn admit(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
    subresource: &str,
    options: Value,
) -> Result<Options, Status> {
    let options = admission::connect(api, request, subject, subresource, options).await?;
    serde_json::from_value(options)
        .map_err(|error| Status::internal(format!("the mutated options are invalid: {error}")))
}

/// The members that `PodExecOptions` and `PodAttachOptions` share. As upstream, false ones are left out.
fn process_options(query: &Query) -> Result<Value, Status> {
    let mut options = json!({});
    for flag in ["stdin", "stdout", "stderr", "tty"] {
        if query.flag(flag)? == Some(true) {
            options[flag] = true.into();
        }
    }
    if let Some(container) = query.get("container") {
        options["container"] = container.into();
    }
    Ok(options)
}

fn stdio(options: &Options) -> Result<StdioOptions, Status> {
    let Options {
        stdin, stdout, tty, ..
    } = *options;
    let stderr = options.stderr && !tty;
    if !(stdin || stdout || stderr) {
        return Err(Status::bad_request(
            "you must specify at least 1 of stdin, stdout, stderr",
        ));
    }
    Ok(StdioOptions {
        stdin,
        stdout,
        stderr,
        tty,
    })
}

fn ports(query: &Query) -> Result<Vec<u16>, Status> {
    let parse = |text: &str| {
        text.parse().map(NonZeroU16::get).map_err(|_| {
            Status::bad_request(format!(
                "invalid value {text:?} of parameter ports: must be from 1 to 65535"
            ))
        })
    };
    query
        .all("ports")
        .flat_map(|list| list.split(','))
        .map(parse)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{budget::Limits, forwarding};

    #[tokio::test]
    async fn ended_connection_counts_until_its_output_is_sent() {
        let budget = Budget::new(Limits {
            of_one: 1,
            ..forwarding::LIMITS
        });
        let payer = Payer::User("jane".to_owned());
        let (node, mut pod) = Stream::pair();
        let opening = std::future::ready(Ok(node));
        let mut client = charged(budget.clone(), Some(payer.clone()), opening)
            .await
            .unwrap();
        pod.sender.send("unsent").await.unwrap();
        pod.sender.finish();
        client.sender.finish();
        assert_eq!(pod.receiver.recv().await, Ok(None));
        let unsent = client.receiver.recv().await;
        assert_eq!(client.receiver.recv().await, Ok(None));
        assert!(budget.charge(payer.clone(), 1).is_err());
        drop(unsent);
        assert!(budget.charge(payer, 1).is_ok());
    }
}
