//! Translates a request into the permission that it needs.

use fairlead_access::{Action, Objects};
use fairlead_api::{catalog::Catalog, selector::FieldSelector};
use http::Method;

use crate::{
    paths::{self, log_search, namespace_usage, namespace_views, trigger},
    query::Query,
    request::ObjectPath,
};

/// A request's field selector. If it requires one name, `resourceNames` can allow a list.
pub(super) fn selector(
    catalog: &Catalog,
    path: &ObjectPath<'_>,
    query: &Query,
) -> Option<FieldSelector> {
    // A request for one object ignores its selector, so the selector must not allow it.
    let text = query.get("fieldSelector").filter(|_| path.name.is_none())?;
    FieldSelector::parse(path.resource(catalog)?, text).ok()
}

/// A path that names no resource is a permission of its own, unless it shows a namespace's findings, logs,
/// usage or views, or starts a Trigger's run.
pub(crate) fn on_path<'a>(verb: &'a str, path: &'a str) -> Action<'a> {
    if let Some(namespace) = paths::namespace_of_findings(path) {
        let pods = Objects {
            resource: "pods",
            namespace,
            ..Objects::default()
        };
        return Action::Resource("list", pods);
    }
    if let Some(route) = trigger::Route::of_run(path) {
        return route.action("run");
    }
    if let Some(route) = namespace_usage::Route::parse(path) {
        return route.action();
    }
    if let Some(route) = namespace_views::Route::parse(path) {
        return route.action();
    }
    log_search::Route::parse(path).map_or(Action::Path(verb, path), log_search::Route::action)
}

pub(super) fn on_objects<'a>(
    path: ObjectPath<'a>,
    method: &Method,
    watch: bool,
    selected_name: Option<&'a str>,
) -> Action<'a> {
    let verb = match (path.group, path.plural, path.subresource) {
        // A WebSocket opens with GET, but permission to read must not give a shell.
        ("", "pods", Some("exec" | "attach" | "portforward")) => "create",
        (_, _, Some(_)) => path.verb(method, false),
        (_, _, None) => path.verb(method, watch),
    };
    // A namespace's RoleBindings also apply to the Namespace object.
    let itself = path
        .name
        .filter(|_| (path.group, path.plural) == ("", "namespaces"));
    let selected_name = selected_name.filter(|_| matches!(verb, "list" | "watch"));
    let objects = Objects {
        group: path.group,
        resource: path.plural,
        subresource: path.subresource.unwrap_or_default(),
        namespace: path.namespace.or(itself).unwrap_or_default(),
        name: path.name.or(selected_name).unwrap_or_default(),
    };
    Action::Resource(verb, objects)
}
