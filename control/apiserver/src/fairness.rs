//! Applies priority and fairness to requests: their class, their width, and the response if they are refused.

mod aside;
pub(crate) mod decoding;

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use fairlead_access::{Action, Objects, User};
use fairlead_api::status::Status;
use fairlead_fairness::{Flow, Seats, WIDTH_MAX};
use fairlead_outbound::holding;
use fairlead_store::{Entry, Key};
use http::{HeaderName, HeaderValue, Method, header::ACCEPT};

pub(crate) use self::aside::{aside, detached};
use crate::{
    access,
    api::Api,
    paths::namespace_views,
    request::{ObjectPath, Request, Target},
    response::{self, Response},
};

const UID_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-kubernetes-pf-flowschema-uid"),
    HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid"),
];
/// A list takes one seat for this many objects.
const OBJECTS_PER_SEAT: usize = 100;
/// More objects take no more seats.
pub(crate) const OBJECTS_MAX: usize = WIDTH_MAX as usize * OBJECTS_PER_SEAT;
/// Decoding and checking this much JSON takes about a millisecond. A request that handles more steps aside.
const INLINE_BYTES_MAX: usize = 64 * 1024;
/// The same for an event, which thousands of watches may decode at once.
pub(crate) const INLINE_EVENT_BYTES_MAX: usize = 16 * 1024;

/// The class of a request.
pub(crate) fn classify(
    api: &Api,
    user: &User,
    method: &Method,
    target: Target<'_>,
    watch: bool,
) -> Flow {
    match target {
        Target::Path(path) => {
            let verb = method.as_str().to_ascii_lowercase();
            api.fairness.classify(user, &access::on_path(&verb, path))
        }
        Target::Object(path) => {
            let objects = Objects {
                group: path.group,
                resource: path.plural,
                subresource: path.subresource.unwrap_or_default(),
                namespace: path.namespace.unwrap_or_default(),
                name: path.name.unwrap_or_default(),
            };
            let action = Action::Resource(path.verb(method, watch), objects);
            api.fairness.classify(user, &action)
        }
    }
}

/// Runs `work` once the request has its seats, or answers 429. The response holds the seats until
/// [`release`], because encoding a list costs more than reading it.
pub(crate) async fn seated(
    api: &Api,
    flow: &Flow,
    request: &Request,
    target: Target<'_>,
    work: Pin<&mut impl Future<Output = Result<Response, Status>>>,
) -> Result<Response, Status> {
    let (width, stored_bytes, stored) = match target {
        Target::Object(path) => weigh(api, request, path),
        Target::Path(_) => (1, 0, Bytes::new()),
    };
    let seats = Arc::new(admit(api, flow, &request.user, width).await?);
    let unless_given_up = Arc::downgrade(&seats);
    holding(seats, async {
        let charge = match target {
            Target::Object(_) => decoding::charge(api, request, &stored).await?,
            Target::Path(_) => None,
        };
        // A short selector of devices can take long to compile.
        let compiles = matches!(request.method, Method::POST | Method::PUT | Method::PATCH)
            && matches!(target, Target::Object(path) if path.group == "resource.k8s.io");
        // Its sender chooses the groups, and so can have it read every subject of the namespace's bindings.
        let is_local_review =
            matches!(target, Target::Object(path) if path.plural == "localsubjectaccessreviews");
        // A deletion of many objects handles one at a time, and waits for each commit.
        let is_long = charge.is_some()
            || compiles
            || is_local_review
            || is_view(target)
            || (width > 1 && request.method != Method::DELETE)
            || stored_bytes + request.body.len() > INLINE_BYTES_MAX;
        let mut response = if is_long {
            aside(&request.user.name, work).await?
        } else {
            work.await?
        };
        if let Some(seats) = unless_given_up.upgrade() {
            response.extensions_mut().insert(seats);
        }
        Ok(response)
    })
    .await
}

/// A namespace's view decodes a node's response, and a trace also decodes all of the namespace's pods.
fn is_view(target: Target<'_>) -> bool {
    matches!(target, Target::Path(path) if namespace_views::Route::parse(path).is_some())
}

/// Runs work that reads so many objects outside of a request, with the seats of a list. It fails with 429.
pub(crate) async fn over_objects<F: Future>(
    api: &Api,
    flow: &Flow,
    user: &User,
    objects: usize,
    work: Pin<&mut F>,
) -> Result<F::Output, Status> {
    let width = objects.clamp(1, OBJECTS_MAX).div_ceil(OBJECTS_PER_SEAT) as u32;
    let seats = admit(api, flow, user, width).await?;
    let output = holding(seats, async {
        if width > 1 {
            aside(&user.name, work).await
        } else {
            work.await
        }
    });
    Ok(output.await)
}

/// Gives the seats back before the response is sent, so a client that reads slowly holds none.
pub(crate) fn release(response: &mut Response) {
    response.extensions_mut().remove::<Arc<Seats>>();
}

async fn admit(api: &Api, flow: &Flow, user: &User, width: u32) -> Result<Seats, Status> {
    api.fairness.admit(flow, width).await.map_err(|rejection| {
        tracing::debug!(?rejection, user = user.name, "too many requests");
        response::too_many_requests()
    })
}

/// Tells the client which FlowSchema and which priority level applied, also with a refusal.
pub(crate) fn mark(flow: &Flow, answered: Result<Response, Status>) -> Response {
    let mut response = answered.unwrap_or_else(|status| response::failure(&status));
    for (name, uid) in UID_HEADERS.into_iter().zip(flow.uids()) {
        if let Some(uid) = HeaderValue::try_from(uid)
            .ok()
            .filter(|uid| !uid.is_empty())
        {
            response.headers_mut().insert(name, uid);
        }
    }
    response
}

/// The seats of a request; its work on stored objects, as the bytes of JSON that take as long to decode; and the one
/// object that it decodes.
fn weigh(api: &Api, request: &Request, path: ObjectPath<'_>) -> (u32, usize, Bytes) {
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    let light = (1, 0, Bytes::new());
    if path.name.is_none() && request.method == Method::POST {
        return light;
    }
    let catalog = api.registry.catalog();
    let Some(resource) = path.resource(&catalog) else {
        return light;
    };
    // Most reads only copy the stored bytes, which is far cheaper than decoding them.
    let is_plain_read = is_read
        && path.subresource.is_none()
        && !request.header(ACCEPT).is_some_and(|it| it.contains("as="));
    if is_plain_read && path.name.is_some() && resource.storage.is_none() {
        return light;
    }
    let is_unchanged = resource.serves_unchanged();
    let is_copied = |entry: &Entry| is_plain_read && is_unchanged(&entry.index);
    let (stored, snapshot) = (resource.stored(), api.store.snapshot());
    if let Some(name) = path.name {
        let key = Key::object(&stored.group, &stored.plural, path.namespace, name);
        return match snapshot.get(&key) {
            Some(entry) if !is_copied(entry) => (1, entry.value.len(), entry.value.clone()),
            Some(_) | None => light,
        };
    }
    let query = &request.query;
    let has_selector = query
        .get("labelSelector")
        .or(query.get("fieldSelector"))
        .is_some();
    let most = match query.number("limit") {
        Ok(Some(limit @ 1..)) if !has_selector => OBJECTS_MAX.min(limit as usize),
        _ => OBJECTS_MAX,
    };
    let prefix = Key::prefix(&stored.group, &stored.plural, path.namespace);
    let entries = snapshot.range(&prefix, None).take(most);
    let (mut objects, mut work) = (0_usize, 0_usize);
    for entry in entries {
        let bytes = entry.value.len();
        objects += 1;
        work = match (is_read, is_copied(entry)) {
            (true, true) => work + bytes / 8,
            (true, false) => work + bytes,
            (false, _) => work.max(bytes),
        };
    }
    (
        objects.div_ceil(OBJECTS_PER_SEAT) as u32,
        work,
        Bytes::new(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespaces_views_are_large_work_and_probes_are_not() {
        for (path, expected) in [
            ("/fairlead/v1/namespaces/a/nodes/n/trace", true),
            ("/fairlead/v1/namespaces/a/nodes//n/flow-history/", true),
            ("/readyz", false),
        ] {
            assert_eq!(is_view(Target::Path(path)), expected, "{path}");
        }
    }
}
