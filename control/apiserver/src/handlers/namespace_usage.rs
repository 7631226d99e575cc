//! One namespace's share of the nodes' measurements, for users who may not read whole nodes.

use std::collections::BTreeMap;

use fairlead_api::{NodeName, status::Status};
use fairlead_outbound::{ask_each, ask_nodes};
use fairlead_views::{
    requests::{self, History, Selection, Span},
    usage::{PAGE, Page, PageRequest, TRAFFIC, Traffic},
};
use http::StatusCode;
use jiff::Timestamp;
use serde_json::json;

use crate::{
    api::Api,
    nodes::relay,
    paths::namespace_usage::Route,
    query::Query,
    response::{self, Response},
};

/// Each node gets a copy of the names.
const NAMES_BYTES_MAX: usize = 4096;

pub(crate) async fn respond(
    api: &Api,
    query: &Query,
    route: Route<'_>,
) -> Result<Response, Status> {
    api.require_leader()?;
    match route {
        Route::History { namespace, node } => {
            let request = json!(PageRequest {
                page: Page::History,
                namespace: Some(namespace.to_owned()),
                pod: query.get("pod").map(str::to_owned),
            });
            let stream = api.nodes.open(&NodeName::new(node), PAGE, request).await?;
            relay("application/json", stream, api.stopping.clone()).await
        }
        Route::Traffic { namespace } => Ok(traffic(api, namespace).await),
        Route::Requests { namespace } => history_of_requests(api, query, namespace).await,
    }
}

async fn traffic(api: &Api, namespace: &str) -> Response {
    let nodes = api.nodes.status().await;
    let connected = nodes.iter().filter(|one| one.connected);
    let connected = Vec::from_iter(connected.map(|one| one.node.clone()));
    let responses = ask_nodes::<Vec<Traffic>>(&*api.nodes, connected, TRAFFIC).await;
    let mut sums = BTreeMap::<&str, [u64; 3]>::new();
    for traffic in responses.values().flatten() {
        let service = traffic.service.split(':').next().unwrap_or_default();
        if let Some((own, name)) = service.split_once('/')
            && own == namespace
        {
            let rates = [
                traffic.packets_per_second,
                traffic.bytes_per_second,
                traffic.connections_per_second,
            ];
            for (sum, rate) in sums.entry(name).or_default().iter_mut().zip(rates) {
                *sum = sum.saturating_add(rate);
            }
        }
    }
    let services = sums.iter().map(|(name, [packets, bytes, connections])| {
        json!({
            "name": name, "packetsPerSecond": packets, "bytesPerSecond": bytes,
            "connectionsPerSecond": connections,
        })
    });
    let silent = nodes.len() - responses.len();
    let body = json!({"services": Vec::from_iter(services), "silentNodes": silent});
    response::json_value(StatusCode::OK, &body)
}

async fn history_of_requests(
    api: &Api,
    query: &Query,
    namespace: &str,
) -> Result<Response, Status> {
    let span = match query.get("span") {
        None | Some("hour") => Span::Hour,
        Some("day") => Span::Day,
        Some(_) => return Err(Status::bad_request("span must be hour or day")),
    };
    let selection = json!(Selection {
        namespace: namespace.to_owned(),
        route: query.get("route").map(str::to_owned),
        services: query.all("service").map(str::to_owned).collect(),
        span,
    });
    if selection.to_string().len() > NAMES_BYTES_MAX {
        return Err(Status::bad_request(format!(
            "route and service may have {NAMES_BYTES_MAX} bytes together: name fewer Services"
        )));
    }
    let nodes = api.nodes.status().await;
    let connected = nodes.iter().filter(|one| one.connected);
    let asked = Vec::from_iter(connected.map(|one| (one.node.clone(), selection.clone())));
    let responses = ask_each::<History>(&*api.nodes, asked, requests::STREAM).await;
    let now = Timestamp::now().as_second();
    let mut sum = History::default();
    for history in responses.values().filter(|one| !one.steps.is_empty()) {
        sum.bounds_us.clone_from(&history.bounds_us);
        for (start, counts) in &history.steps {
            if (now - span.length_s()..=now).contains(start) {
                sum.add(*start, counts);
            }
        }
    }
    let body = json!({
        "now": now, "stepSeconds": span.step_s(), "boundsUs": sum.bounds_us, "steps": sum.steps,
        "silentNodes": nodes.len() - responses.len(),
    });
    Ok(response::json_value(StatusCode::OK, &body))
}
