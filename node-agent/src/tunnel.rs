//! Serves the streams that the control plane opens to this node: logs, queries, usage, an Upgrade's orders, `exec`, `attach` and
//! `port-forward`.

use std::sync::Arc;

use fairlead_pods::{LogRequest, LogSearch};
use fairlead_proto_node::OpenTunnel;
use fairlead_stream::{Sender, Stream, pod, tunnel};
use fairlead_upgrade::relay::{self, Relay};
use fairlead_views::{logs, query::Relayed, requests, sleep, usage};
use futures::StreamExt;
use serde::de::DeserializeOwned;
use tonic::transport::Channel;

use crate::{node_logs, work::Node};

/// Answers one request and ends.
pub(crate) async fn serve(node: Arc<Node>, channel: Channel, mut open: OpenTunnel) {
    unmirror(&node, &mut open);
    let stream = tunnel::connect(channel, &open);
    let pods = &node.pods;
    match open.kind.as_str() {
        pod::EXEC => two_way(&open, stream, |request, stream| pods.exec(request, stream)).await,
        pod::ATTACH => {
            two_way(&open, stream, |request, stream| {
                pods.attach(request, stream)
            })
            .await
        }
        pod::PORT_FORWARD => {
            two_way(&open, stream, |request, stream| {
                pods.forward_port(request, stream)
            })
            .await
        }
        _ => one_way(&node, &open, stream).await,
    }
}

/// Turns a request for a mirror pod into one for its static pod.
fn unmirror(node: &Node, open: &mut OpenTunnel) {
    if let Ok(mut request) = parse::<serde_json::Value>(open)
        && let Some(uid) = request["uid"]
            .as_str()
            .and_then(|uid| node.mirrors.borrow().get(uid).cloned())
    {
        request["uid"] = uid.into();
        open.request_json = request.to_string().into();
    }
}

async fn two_way<R: DeserializeOwned, F: Future<Output = ()>>(
    open: &OpenTunnel,
    stream: Stream,
    serve: impl FnOnce(R, Stream) -> F,
) {
    match parse(open) {
        Ok(request) => serve(request, stream).await,
        Err(reason) => stream.sender.fail(reason),
    }
}

/// Serves a request that takes no input.
async fn one_way(node: &Node, open: &OpenTunnel, Stream { sender, receiver }: Stream) {
    drop(receiver);
    tokio::select! {
        answered = respond(node, open, &sender) => match answered {
            Ok(()) => sender.finish(),
            Err(reason) => sender.fail(reason),
        },
        () = sender.closed() => {}
    }
}

async fn respond(node: &Node, open: &OpenTunnel, sender: &Sender) -> Result<(), String> {
    let whole = match open.kind.as_str() {
        "logs" => {
            let request: LogRequest = parse(open)?;
            let mut lines = node.pods.logs(request).await?;
            while let Some(data) = lines.recv().await {
                if sender.send(data?).await.is_err() {
                    break;
                }
            }
            return Ok(());
        }
        logs::SEARCH => {
            let mut search = LogSearch::new(node.pods.log_store(), parse(open)?).await?;
            while let Some(chunk) = search.next_chunk().await? {
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
            return Ok(());
        }
        usage::NODE_LOG => {
            let mut content = node_logs::read(&node.config.node_logs_dir, parse(open)?).await?;
            while let Some(chunk) = content.next().await {
                let chunk = chunk.map_err(|error| format!("cannot read the log: {error}"))?;
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
            return Ok(());
        }
        "query" => {
            let query: Relayed = parse(open)?;
            node.views().of(query.view, query.params).await?.to_string()
        }
        relay::STREAM => {
            let (relay, request) = (Relay::new(&node.data_dir), parse(open)?);
            let reply = tokio::task::spawn_blocking(move || {
                relay.pass(&request);
                relay.reply()
            });
            serde_json::json!(reply.await.map_err(|error| error.to_string())?).to_string()
        }
        usage::USAGE => serde_json::to_string(&node.pods.usage()).expect("usage is plain data"),
        usage::TRAFFIC => {
            let dataplane = Arc::clone(&node.dataplane);
            let traffic = tokio::task::spawn_blocking(move || dataplane.traffic()).await;
            serde_json::json!(traffic.map_err(|error| error.to_string())?).to_string()
        }
        usage::ROUTE_RATES => serde_json::json!(node.proxy_view.route_rates().await?).to_string(),
        requests::STREAM => serde_json::json!(node.proxy_view.requests(&parse(open)?)).to_string(),
        sleep::USE => {
            let services = parse(open)?;
            let (uses, _) = node.sample_sleepers(Some(services)).await?;
            serde_json::json!(uses).to_string()
        }
        sleep::ARRIVAL => {
            let arrival = parse(open)?;
            node.await_arrival(arrival).await.to_string()
        }
        usage::PAGE => {
            let request: usage::PageRequest = parse(open)?;
            let _turn = node.pods.page_turn(&request).await;
            let _asker_gone = sender.send(node.page(&request).await?).await;
            return Ok(());
        }
        other => {
            return Err(format!(
                "the agent knows no {other:?}: it is older than the control plane"
            ));
        }
    };
    // An error means that the asker is gone.
    let _asker_gone = sender.send(whole).await;
    Ok(())
}

fn parse<R: DeserializeOwned>(open: &OpenTunnel) -> Result<R, String> {
    serde_json::from_slice(&open.request_json)
        .map_err(|error| format!("malformed {} request: {error}", open.kind))
}
