//! Requests for a Trigger's run: `/hooks/NAMESPACE/NAME`, whose sender shows a signature instead of credentials, and
//! `/fairlead/v1/namespaces/NAMESPACE/triggers/NAME/run`.

mod arrivals;

use std::{net::IpAddr, pin::pin, sync::Arc, time::Duration};

use fairlead_access::User;
use fairlead_admission::Notes;
use fairlead_api::{codec::Codec, error_chain, kinds::TRIGGER, status::Status, trigger::Trigger};
use fairlead_objects::{Object, secret_text};
use fairlead_trigger::{
    Delivery, Receipt, enqueue,
    hook::{self, Refusal},
};
use fairlead_writer::{WriteError, Writer};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use serde_json::json;
use tokio::sync::Semaphore;

use self::arrivals::Arrivals;
use crate::{
    api::Api,
    audit::Trail,
    fairness,
    forecaster::DryRuns,
    forwarding::Passage,
    paths::trigger::Route,
    query::Query,
    request::{Request, Target},
    response::{self, Response},
    whole_body,
};

/// Anybody can make a member hold a webhook's body, so their number and their time are limited.
static ARRIVALS: Arrivals = Arrivals::new(32);
/// The permits of requests whose body is complete.
static HOOKS: Semaphore = Semaphore::const_new(32);
const BODY_WAIT: Duration = Duration::from_secs(10);

/// Answers a webhook's request. It counts as an anonymous user's, in the audit log and for fairness.
pub(crate) async fn hook(
    api: &Api,
    source: IpAddr,
    route: Route<'_>,
    head: &Parts,
    incoming: Incoming,
) -> Result<Response, Status> {
    let (user, target) = (Arc::new(User::anonymous()), Target::Path(head.uri.path()));
    if let Some(trail) = Trail::of(&head.extensions) {
        trail.identify(Some(&user), &route.action("hook"), target);
    }
    if head.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    let displaced = ARRIVALS.enter(source);
    let body = tokio::select! {
        biased;
        body = whole_body::read(incoming, Some(BODY_WAIT)) => body?,
        _ = displaced => return Err(response::too_many_requests()),
    };
    let _permit = HOOKS
        .try_acquire()
        .map_err(|_| response::too_many_requests())?;
    let flow = fairness::classify(api, &user, &head.method, target, false);
    let request = Request {
        user,
        method: Method::POST,
        query: Query::parse(None),
        headers: head.headers.clone(),
        body,
        upgrade: None,
        session: None,
        passage: Passage::default(),
        notes: Notes::default(),
        dry_runs: DryRuns::default(),
    };
    let work = pin!(async {
        // All of these give the same response, so that a stranger does not learn which Triggers exist.
        let trigger = read(api, route).await?.ok_or_else(Status::unauthorized)?;
        let webhook = trigger
            .spec
            .webhook
            .as_ref()
            .ok_or_else(Status::unauthorized)?;
        let key = &webhook.secret;
        let secret = secret_text(&api.store.snapshot(), route.namespace, &key.name, &key.key);
        let secret = secret.map_err(|_| Status::unauthorized())?;
        let delivery = hook::read(&trigger.spec, &secret, &request.headers, &request.body);
        deliver(api, &trigger, delivery).await
    });
    let answered = fairness::seated(api, &flow, &request, target, work).await;
    Ok(fairness::mark(&flow, answered))
}

/// Starts a run for an authorised user.
pub(crate) async fn run(
    api: &Api,
    request: &Request,
    route: Route<'_>,
) -> Result<Response, Status> {
    if request.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    if request.query.has("dryRun") {
        return Err(Status::bad_request("dryRun: a run cannot be tried out"));
    }
    let trigger = read(api, route)
        .await?
        .ok_or_else(|| TRIGGER.not_found(route.name))?;
    deliver(
        api,
        &trigger,
        hook::read_manual(&request.user.name, &request.body),
    )
    .await
}

async fn read(api: &Api, route: Route<'_>) -> Result<Option<Trigger>, Status> {
    let snapshot = api.latest().await?;
    let entry = snapshot.get(&route.object_name().key(&TRIGGER));
    let trigger = entry
        .map(|entry| Trigger::from_json(&entry.value))
        .transpose();
    trigger.map_err(|error| Status::internal(error.to_string()))
}

async fn deliver(
    api: &Api,
    trigger: &Trigger,
    delivery: Result<Delivery, Refusal>,
) -> Result<Response, Status> {
    let ignored = |why: String| {
        Ok(response::json_value(
            StatusCode::OK,
            &json!({"ignored": why}),
        ))
    };
    let delivery = match delivery {
        Ok(delivery) => delivery,
        Err(Refusal::Signature) => return Err(Status::unauthorized()),
        Err(Refusal::Malformed(why)) => return Err(Status::bad_request(why)),
        Err(Refusal::Ignored(why)) => return ignored(why),
    };
    let (name, mut receipt) = (trigger.object_name(), Receipt::Suspended);
    let queue = |stored: &mut Trigger| receipt = enqueue(stored, &delivery, jiff::Timestamp::now());
    let writer =
        Writer::new(api.store.clone(), api.registry.rules()).with_manager("fairlead-trigger");
    writer
        .update(&name, Some(trigger.uid()), queue)
        .await
        .map_err(|error| match error {
            WriteError::Refused(status) => *status,
            other => Status::unavailable(format!("{}: repeat the request", error_chain(&other))),
        })?;
    match receipt {
        Receipt::Queued(run) => Ok(response::json_value(
            StatusCode::ACCEPTED,
            &json!({"run": run}),
        )),
        Receipt::Repeated(run) => Ok(response::json_value(StatusCode::OK, &json!({"run": run}))),
        Receipt::Forgotten(number) => ignored(format!(
            "it has started run {number}, which has left the status"
        )),
        // GitLab disables a hook that fails, and Distribution would repeat the push until the Trigger resumes.
        Receipt::Suspended if !delivery.awaits_response() => {
            ignored(format!("the Trigger {name} is suspended"))
        }
        Receipt::Suspended => Err(Status {
            code: 409,
            reason: "Conflict",
            message: format!("the Trigger {name} is suspended: unset spec.suspend"),
            details: None,
        }),
    }
}
