use fairlead_api::{metadata, status::Status};
use fairlead_connect::output;
use fairlead_registry::Subject;
use http::header::UPGRADE;
use http_body_util::BodyExt;
use serde_json::{Map, Value, json};

use super::connect;
use crate::{api::Api, nodes::relay, pod, query::Query, request::Request, response::Response};

/// `pods/log`: what a container wrote, from the node that runs it.
pub(crate) async fn log(
    api: &Api,
    request: &Request,
    subject: Subject<'_>,
) -> Result<Response, Status> {
    let pod = pod::read(api, &subject).await?;
    let previous = request.query.flag("previous")?.unwrap_or(false);
    let container = pod::container(&pod, request.query.get("container"))?;
    if previous {
        has_predecessor(&pod, container)?;
    } else {
        has_started(&pod, container)?;
    }
    let node = pod::node(&pod)?;
    let wanted = wanted(&subject, &pod, container, &request.query)?;
    api.require_leader()?;
    let is_websocket = request
        .header(UPGRADE)
        .is_some_and(|to| to.eq_ignore_ascii_case("websocket"));
    let handshake = is_websocket.then(|| output::negotiate(&request.headers));
    let handshake = handshake.transpose().map_err(connect::refuse)?;
    let stream = api.nodes.open(&node, "logs", wanted).await?;
    let response = relay("text/plain; charset=utf-8", stream, api.stopping.clone()).await?;
    let Some(handshake) = handshake else {
        return Ok(response);
    };
    let log = response.into_body().into_data_stream();
    connect::upgrade(api, request, handshake.headers, |io| output::serve(io, log))
}

/// A container that waits for its first start has no log, so the error gives the reason for the wait.
fn has_started(pod: &Value, container: &str) -> Result<(), Status> {
    for status in statuses(pod, container) {
        let ran_before = status.pointer("/lastState/terminated").is_some();
        if let (Some(waiting), false) = (status.pointer("/state/waiting"), ran_before) {
            return Err(Status::bad_request(format!(
                "container {container:?} in pod {:?} is waiting to start: {}",
                metadata::name(pod),
                waiting["reason"].as_str().unwrap_or("unknown")
            )));
        }
    }
    Ok(())
}

/// A container that runs for the first time has no run before it.
fn has_predecessor(pod: &Value, container: &str) -> Result<(), Status> {
    let ran_before = |status: &Value| status.pointer("/lastState/terminated").is_some();
    if statuses(pod, container).any(ran_before) {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "previous terminated container {container:?} in pod {:?} not found",
        metadata::name(pod)
    )))
}

fn statuses<'a>(pod: &'a Value, container: &'a str) -> impl Iterator<Item = &'a Value> {
    [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ]
    .into_iter()
    .filter_map(|field| pod.get("status")?.get(field)?.as_array())
    .flatten()
    .filter(move |status| status["name"] == container)
}

/// The request as the node's agent reads it.
fn wanted(
    subject: &Subject<'_>,
    pod: &Value,
    container: &str,
    query: &Query,
) -> Result<Value, Status> {
    let mut wanted = Map::new();
    let mut put = |name: &str, value: Value| wanted.insert(name.to_owned(), value);
    put("namespace", subject.namespace.into());
    put("pod", subject.name.into());
    put("uid", json!(metadata::text(pod, "uid")));
    put("container", container.into());
    for name in ["follow", "timestamps", "previous"] {
        put(name, query.flag(name)?.unwrap_or(false).into());
    }
    for name in ["tailLines", "sinceSeconds", "limitBytes"] {
        if let Some(number) = query.number(name)? {
            put(name, number.into());
        }
    }
    if let Some(time) = query.get("sinceTime") {
        put("sinceTime", time.into());
    }
    Ok(Value::Object(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> Value {
        json!({
            "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "i"}]},
            "status": {"containerStatuses": [
                {"name": "a", "state": {"running": {}}},
                {"name": "b", "state": {"waiting": {"reason": "ErrImagePull"}}},
            ]},
        })
    }

    #[test]
    fn container_without_a_predecessor_has_no_previous_log() {
        let mut pod = pod();
        let refused = has_predecessor(&pod, "a").unwrap_err();
        assert_eq!(
            refused.message,
            "previous terminated container \"a\" in pod \"p\" not found"
        );
        pod["status"]["containerStatuses"][0]["lastState"] = json!({"terminated": {}});
        has_predecessor(&pod, "a").unwrap();
    }

    #[test]
    fn container_that_never_started_says_why() {
        has_started(&pod(), "a").unwrap();
        let refused = has_started(&pod(), "b").unwrap_err();
        assert_eq!(
            refused.message,
            "container \"b\" in pod \"p\" is waiting to start: ErrImagePull"
        );
    }
}
