//! Whether a GatewayClass is ours, and its status.

use fairlead_api::gateway::{CONTROLLER, GatewayClass};
use serde_json::{Value, json};

use super::condition::{Conditions, Problem};

/// The names of upstream's conformance features. The API asks for them in ascending order.
///
/// Those of `retry` are left out, because the definitions of the standard channel drop that field.
pub(super) const FEATURES: &[&str] = &[
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayFrontendClientCertificateValidationInsecureFallback",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayInfrastructurePropagation",
    "GatewayPort8080",
    "GatewayStaticAddresses",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ListenerSet",
    "ReferenceGrant",
    "TCPRoute",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
    "UDPRoute",
];

pub(super) fn is_ours(class: &GatewayClass) -> bool {
    class.spec.controller_name == CONTROLLER
}

/// Why one of our classes is not accepted.
pub(super) fn refusal(class: &GatewayClass) -> Option<Problem> {
    if class.spec.parameters_ref.is_some() {
        let message =
            "a GatewayClass cannot have a parametersRef: remove it, and use ProxySettings";
        return Some(Problem::new("InvalidParameters", message));
    }
    let field = class.unknown_fields.first()?;
    Some(Problem::unsupported("Unsupported", field))
}

/// `None` for another controller's class.
pub(super) fn status(class: &GatewayClass) -> Option<Value> {
    if !is_ours(class) {
        return None;
    }
    let mut conditions = Conditions::at(class.metadata.generation);
    conditions.add_unless("Accepted", refusal(class).as_ref());
    let features = Vec::from_iter(FEATURES.iter().map(|name| json!({"name": name})));
    Some(json!({"conditions": conditions.list, "supportedFeatures": features}))
}
