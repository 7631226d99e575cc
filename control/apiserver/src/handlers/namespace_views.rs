//! One namespace's part of the nodes' views. The member filters the responses.

mod own;
mod trace;

use std::time::Duration;

use fairlead_api::{NodeName, decode::weight, metadata, status::Status};
use fairlead_store::Key;
use fairlead_views::{
    Query as ViewQuery, View,
    history::{Filter, History},
    query::{self, Relayed},
};
use http::StatusCode;
use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    api::Api,
    paths::namespace_views::Route,
    query::Query,
    response::{self, Response},
};

const NODE_WAIT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// By [`weight`]: about a million values. Two bytes of a response can take hundreds once they are decoded.
const RESPONSE_WEIGHT_MAX: usize = 512 << 20;
const LESS: &str = "ask for a shorter time, or for one object";

pub(crate) async fn respond(
    api: &Api,
    query: &Query,
    route: Route<'_>,
) -> Result<Response, Status> {
    api.require_leader()?;
    let body = match route.view {
        Some((node, view)) => {
            let params = Value::from_iter(query.iter());
            let node = Node { api, name: node };
            own_part(node, route.namespace, view, &params).await?
        }
        None => {
            let nodes = api.nodes.status().await.into_iter();
            let names = nodes.filter(|one| one.connected).map(|one| one.node);
            encode(&Value::from_iter(names))?
        }
    };
    Ok(response::whole(StatusCode::OK, "application/json", body))
}

/// A [`Value`] on the way would take many times the memory of the reply.
fn encode(reply: &impl Serialize) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(reply).map_err(|error| Status::internal(error.to_string()))
}

fn decode<T: DeserializeOwned>(node: &str, json: &[u8]) -> Result<T, Status> {
    if weight::of_json(json) > RESPONSE_WEIGHT_MAX {
        let why = format!("the node's response has too many values: {LESS}");
        return Err(Status::bad_request(why));
    }
    serde_json::from_slice(json)
        .map_err(|_| Status::internal(format!("the response of node {node} cannot be read")))
}

async fn own_part(
    node: Node<'_>,
    namespace: &str,
    view: &str,
    params: &Value,
) -> Result<Vec<u8>, Status> {
    let is_own = |name: Option<&str>| name.is_some_and(|name| own::is_in(namespace, name));
    for parameter in ["service", "object"] {
        if let Some(name) = params[parameter].as_str().filter(|it| !is_own(Some(*it))) {
            let why = format!("{parameter}: {name} is not in the namespace {namespace}");
            return Err(Status::bad_request(why));
        }
    }
    match View::from_name(view) {
        Some(View::FlowHistory) => encode(&flow_history(node, namespace, params).await?),
        Some(View::Services) => {
            let mut services = node.ask(&query::Services::from_params(params)).await?;
            services.retain(|service| is_own(service.spec.name.as_deref()));
            encode(&services)
        }
        Some(View::Endpoints) => {
            let mut endpoints = node.ask(&query::Endpoints {}).await?;
            endpoints.retain(|endpoint| is_own(endpoint.name.as_deref()));
            encode(&endpoints)
        }
        // The node would cut the flows of all namespaces off at the limit.
        Some(View::Flows) if params["service"].is_null() => {
            let why = "service: one namespace's live flows are listed by Service; name one";
            Err(Status::bad_request(why))
        }
        Some(View::Flows) => {
            let mut flows = node.ask(&query::Flows::from_params(params)).await?;
            flows.retain(|flow| is_own(flow.service.as_deref()));
            encode(&flows)
        }
        Some(View::Http) => {
            let mut routes = node.ask(&query::Http::from_params(params)).await?;
            routes.retain(|route| own::is_in(namespace, &route.object));
            encode(&routes)
        }
        Some(View::HttpTrace) => {
            let trace = node.ask(&query::HttpTrace::from_params(params)).await?;
            let routes = node.ask(&query::Http::default()).await?;
            encode(&trace.map(|trace| own::request_trace(namespace, trace, &routes)))
        }
        Some(View::Trace) => {
            let packet = query::Trace::from_params(params);
            encode(&trace::follow(node, namespace, packet).await?)
        }
        _ => Err(Status::bad_request(format!(
            "the view {view} is not divided by namespace, and needs `get` on /fairlead/v1/*; a namespace has \
             flow-history, flows, services, endpoints, http, http-trace and trace"
        ))),
    }
}

async fn flow_history(node: Node<'_>, namespace: &str, params: &Value) -> Result<History, Status> {
    let asked = query::FlowHistory {
        namespace: Some(namespace.to_owned()),
        ..query::FlowHistory::from_params(params)
    };
    let filter = Filter::parse(&asked).map_err(Status::bad_request)?;
    // An earlier namespace of this name may have been somebody else's.
    let since = filter.since.max(created(node.api, namespace));
    if since
        .zip(filter.until)
        .is_some_and(|(since, until)| until <= since)
    {
        return Ok(History::default());
    }
    // The node would match these with the names that are hidden here.
    let relayed = query::FlowHistory {
        since: since.map(|time| time.to_string()),
        from: None,
        to: None,
        ..asked
    };
    let mut history = node.ask(&relayed).await?;
    own::keep_flows(namespace, &mut history.records);
    history
        .records
        .retain(|record| filter.matches(&record.flow));
    Ok(history)
}

fn created(api: &Api, namespace: &str) -> Option<Timestamp> {
    let snapshot = api.store.snapshot();
    let entry = snapshot.get(&Key::object("", "namespaces", None, namespace))?;
    let object = response::decode(&entry.value).ok()?;
    metadata::text(&object, "creationTimestamp")?.parse().ok()
}

/// A node's agent.
#[derive(Clone, Copy)]
struct Node<'a> {
    api: &'a Api,
    name: &'a str,
}

impl Node<'_> {
    async fn ask<Q: ViewQuery + Sync>(self, query: &Q) -> Result<Q::Reply, Status> {
        let params = query.params().into_iter();
        let relayed = Relayed {
            view: Q::VIEW.name().to_owned(),
            params: params
                .filter_map(|(key, text)| Some((key, text?)))
                .collect(),
        };
        let (name, seconds) = (self.name, NODE_WAIT.as_secs());
        let answered = timeout(NODE_WAIT, self.read(json!(relayed))).await;
        let late = |_| Status::timeout(format!("node {name} gave no response in {seconds} s"));
        decode(name, &answered.map_err(late)??)
    }

    async fn read(self, request: Value) -> Result<Vec<u8>, Status> {
        let node = NodeName::new(self.name);
        let mut stream = self.api.nodes.open(&node, "query", request).await?;
        stream.sender.finish();
        let mut json = Vec::new();
        loop {
            let chunk = stream.receiver.recv().await;
            let Some(chunk) = chunk.map_err(|why| Status::bad_request(why.to_string()))? else {
                return Ok(json);
            };
            json.extend_from_slice(&chunk.data);
            if json.len() > RESPONSE_BYTES_MAX {
                let mebibytes = RESPONSE_BYTES_MAX >> 20;
                return Err(Status::bad_request(format!(
                    "the node's response exceeds {mebibytes} MiB: {LESS}"
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_response_of_too_many_values_is_refused() {
        let list = |count: usize| format!("[{}0]", "0,".repeat(count - 1)).into_bytes();
        assert_eq!(decode::<Vec<u8>>("n1", &list(3)).unwrap(), [0, 0, 0]);
        let heavy = list(RESPONSE_WEIGHT_MAX / weight::VALUE_BYTES);
        assert!(heavy.len() < RESPONSE_BYTES_MAX);
        assert_eq!(decode::<Vec<u8>>("n1", &heavy).unwrap_err().code, 400);
    }
}
