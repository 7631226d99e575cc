//! `/`: the paths that this server has.

use std::collections::BTreeSet;

use fairlead_api::openapi::group_version_path;
use http::StatusCode;
use serde_json::json;

use crate::{
    api::Api,
    paths::UNGROUPED,
    response::{self, Response},
};

pub(crate) fn index(api: &Api) -> Response {
    let catalog = api.registry.catalog();
    let mut paths = BTreeSet::from(UNGROUPED.map(str::to_owned));
    paths.extend(
        catalog
            .named_groups()
            .iter()
            .map(|group| format!("/apis/{group}")),
    );
    for (group, version) in catalog.group_versions() {
        paths.insert(format!("/{}", group_version_path(group, version)));
    }
    paths.extend(super::health::paths());
    response::json_value(StatusCode::OK, &json!({"paths": paths}))
}
