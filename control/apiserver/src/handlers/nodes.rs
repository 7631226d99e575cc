use fairlead_api::{NodeName, status::Status};
use fairlead_views::query::Relayed;
use http::StatusCode;
use serde_json::{Map, Value, json};

use crate::{
    api::Api,
    nodes::relay,
    request::Request,
    response::{self, Response},
};

/// `/fairlead/v1/status`: how far each node lags behind its desired state.
pub(crate) async fn status(api: &Api) -> Result<Response, Status> {
    api.require_leader()?;
    Ok(response::json_value(
        StatusCode::OK,
        &json!(api.nodes.status().await),
    ))
}

/// `/fairlead/v1/nodes/<node>/<view>`: a view of a node's dataplane.
pub(crate) async fn view(
    api: &Api,
    request: &Request,
    node: &str,
    view: &str,
) -> Result<Response, Status> {
    api.require_leader()?;
    let params: Map<String, Value> = request
        .query
        .iter()
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let query = json!(Relayed {
        view: view.to_owned(),
        params: params.into()
    });
    let stream = api.nodes.open(&NodeName::new(node), "query", query).await?;
    relay("application/json", stream, api.stopping.clone()).await
}
