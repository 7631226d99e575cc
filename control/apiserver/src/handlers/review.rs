//! Reviews: requests about identities and permissions. The response is the request's object with a status.

use fairlead_access::{Action, Objects, User, node, token::ISSUER};
use fairlead_api::{
    decode::Decoded,
    decoded,
    kinds::POD,
    metadata,
    resource::{Resource, Review},
    schema::{self, as_served},
    selector::FieldSelector,
    status::Status,
};
use http::{Method, StatusCode, header::ACCEPT};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    accept,
    api::Api,
    body,
    request::{ObjectPath, Request},
    response::{self, Response},
    write,
};

/// A review of rules lists this much of them, by [`decoded::bytes`]. Bindings can repeat a role hundreds of times.
const RULES_BYTES_MAX: usize = 4 << 20;

pub(crate) async fn review(
    api: &Api,
    request: &Request,
    resource: &Resource,
    review: Review,
    path: ObjectPath<'_>,
) -> Result<Response, Status> {
    if path.name.is_some() || resource.is_namespaced() != path.namespace.is_some() {
        return Err(Status::unknown_path());
    }
    if request.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    let mut posted = read_unstored(request, resource, path.namespace)?;
    if matches!(review, Review::OwnIdentity) {
        let now = metadata::timestamp(jiff::Timestamp::now());
        metadata::set(&mut posted.value, "creationTimestamp", Some(now.into()));
    }
    let spec = &posted.value["spec"];
    let status = match review {
        Review::OwnIdentity => json!({"userInfo": request.user}),
        Review::OwnAccess => access(api, &request.user, spec).await?,
        Review::OwnRules => rules(api, &request.user, spec).await?,
        Review::Access => access(api, &typed(spec)?, spec).await?,
        Review::Token => token(api, spec).await?,
    };
    Ok(respond(resource, posted, status))
}

/// Decodes and validates an object that is not stored.
pub(super) fn read_unstored(
    request: &Request,
    resource: &Resource,
    namespace: Option<&str>,
) -> Result<Decoded, Status> {
    accept::object_only(request.header(ACCEPT))?;
    let mut decoded = body::object(request, resource)?;
    let object = &mut decoded.value;
    write::check_namespace(object, namespace)?;
    metadata::set(object, "namespace", namespace.map(Value::from));
    (resource.default)(object);
    let errors = (resource.validate)(object, None);
    if !errors.is_empty() {
        return Err(resource.invalid("", errors));
    }
    Ok(decoded)
}

pub(super) fn respond(resource: &Resource, mut posted: Decoded, status: Value) -> Response {
    // The empty lists of a status stay lists, as in Kubernetes.
    posted.value["status"] = status;
    if let Some(kind) = resource.go_type() {
        schema::spell_as_go(kind, &mut posted.value);
    }
    let status = posted.value["status"].take();
    let mut object = as_served(resource.served_type(), posted.value);
    object["status"] = status;
    let response = response::json_value(StatusCode::CREATED, &object);
    response::with_warnings(response, &posted.warnings)
}

pub(super) fn typed<'a, T: Deserialize<'a>>(spec: &'a Value) -> Result<T, Status> {
    T::deserialize(spec).map_err(|error| Status::bad_request(format!("spec: {error}")))
}

async fn access(api: &Api, user: &User, spec: &Value) -> Result<Value, Status> {
    if user.is_administrator() {
        return Ok(json!({"allowed": true}));
    }
    let action = match (
        spec.get("resourceAttributes"),
        &spec["nonResourceAttributes"],
    ) {
        (Some(asked), _) => Action::Resource(text(&asked["verb"]), typed::<Objects<'_>>(asked)?),
        (None, asked) => Action::Path(text(&asked["verb"]), text(&asked["path"])),
    };
    let snapshot = api.latest().await?;
    let policy = api.authorizer.policy()?;
    if let Some(grant) = policy.grant_for(user, &action) {
        return Ok(json!({"allowed": true, "reason": format!("RBAC: allowed by {grant}")}));
    }
    let mut reason = policy.missing_roles(user, action.namespace());
    if let Some(name) = user.node_name() {
        let pods = api.registry.rules().of(&POD);
        let selected = selected_node(pods, &spec["resourceAttributes"]["fieldSelector"]);
        match node::authorize(name, &action, selected.as_deref(), &snapshot) {
            Ok(()) => return Ok(json!({"allowed": true})),
            Err(why) => reason = Some(why).filter(|why| !why.is_empty()).or(reason),
        }
    }
    Ok(match reason {
        Some(reason) => json!({"allowed": false, "reason": reason}),
        None => json!({"allowed": false}),
    })
}

/// The `spec.nodeName` that a review's field selector requires.
fn selected_node(pods: &Resource, selector: &Value) -> Option<String> {
    const FIELD: &str = "spec.nodeName";
    let Some(requirements) = selector["requirements"].as_array() else {
        let parsed = FieldSelector::parse(pods, text(&selector["rawSelector"])).ok()?;
        return parsed.required_value(FIELD).map(str::to_owned);
    };
    requirements
        .iter()
        .find_map(|one| match &one["values"].as_array()?[..] {
            [value] if one["key"] == FIELD && one["operator"] == "In" => {
                Some(text(value).to_owned())
            }
            _ => None,
        })
}

async fn rules(api: &Api, user: &User, spec: &Value) -> Result<Value, Status> {
    let namespace = text(&spec["namespace"]);
    api.latest().await?;
    let policy = api.authorizer.policy()?;
    let is_set = |list: &Option<Vec<String>>| list.as_ref().is_some_and(|list| !list.is_empty());
    let mut bytes = 0_usize;
    let resources: Vec<Value> = policy
        .rules(user, namespace)
        .filter(|rule| is_set(&rule.resources))
        .map(|rule| json!(rule))
        .take_while(|rule| {
            bytes += decoded::bytes(rule);
            bytes <= RULES_BYTES_MAX
        })
        .collect();
    // A RoleBinding grants no paths.
    let paths = policy
        .rules(user, "")
        .filter(|rule| is_set(&rule.non_resource_urls));
    let mut status = json!({
        "resourceRules": resources,
        "nonResourceRules": Vec::from_iter(paths),
        // The rights of a node depend on its pods.
        "incomplete": user.node_name().is_some() || bytes > RULES_BYTES_MAX,
    });
    if let Some(error) = policy.missing_roles(user, namespace) {
        status["evaluationError"] = error.into();
    }
    Ok(status)
}

async fn token(api: &Api, spec: &Value) -> Result<Value, Status> {
    let token = text(&spec["token"]);
    if token.is_empty() {
        return Err(Status::bad_request(
            "token is required for TokenReview in authentication",
        ));
    }
    let mut audiences: Vec<&str> = spec["audiences"]
        .as_array()
        .into_iter()
        .flatten()
        .map(text)
        .collect();
    if audiences.is_empty() {
        audiences.push(ISSUER);
    }
    let snapshot = api.latest().await?;
    Ok(
        match api
            .authenticator
            .identify(token, &audiences, &snapshot)
            .await
        {
            Ok((user, audiences)) => {
                json!({"authenticated": true, "user": *user, "audiences": audiences})
            }
            Err(rejection) => json!({"user": {}, "error": rejection.to_string()}),
        },
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
