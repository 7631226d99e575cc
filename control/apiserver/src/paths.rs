//! The server's own paths that more than their handler must know: authorisation, the proxy to the leader, or metrics.

pub(crate) mod log_search;
pub(crate) mod namespace_usage;
pub(crate) mod namespace_views;
pub(crate) mod trigger;

/// A GET answers with a [`MemberList`](crate::MemberList). Each member answers itself, even without a quorum.
pub const MEMBERS_PATH: &str = "/fairlead/v1/members";
/// A POST makes a one-time link.
pub(crate) const LINK_PATH: &str = "/console/api/link";
/// The console signs in and out here.
pub(crate) const SESSION_PATH: &str = "/console/api/session";
/// The WebSocket of the console's live lists.
pub(crate) const LIVE_PATH: &str = "/fairlead/v1/live";
pub(crate) const STATE_METRICS_PATH: &str = "/metrics/state";
pub(crate) const TARGETS_PATH: &str = "/metrics/targets";

/// The paths that belong to no group.
pub(crate) const UNGROUPED: [&str; 11] = [
    "/.well-known/openid-configuration",
    "/api",
    "/apis",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
];

/// The namespace whose findings a path names. Authorisation and routing must both use this result.
pub(crate) fn namespace_of_findings(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/fairlead/v1/namespaces/")?;
    let namespace = rest.strip_suffix("/findings")?;
    (!namespace.is_empty() && !namespace.contains('/')).then_some(namespace)
}
