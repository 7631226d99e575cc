//! The specs of the Gateway API's kinds. All five kinds of routes share one.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};

macro_rules! parts {
    ($($part:item)+) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $part
    )+};
}

parts! {
    pub struct Reference {
        pub group: Option<String>,
        pub kind: Option<String>,
        pub namespace: Option<String>,
        pub name: String,
        pub section_name: Option<String>,
        pub port: Option<u16>,
    }

    pub struct ClassSpec {
        pub controller_name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub description: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub parameters_ref: Option<Reference>,
    }

    pub struct GatewaySpec {
        pub gateway_class_name: String,
        pub listeners: Vec<Listener>,
        pub addresses: Vec<Address>,
        pub infrastructure: Infrastructure,
        pub allowed_listeners: AllowedListeners,
        pub tls: GatewayTls,
        pub default_scope: Option<String>,
    }

    pub struct Address {
        pub r#type: Option<String>,
        pub value: String,
    }

    pub struct Infrastructure {
        pub labels: BTreeMap<String, String>,
        pub annotations: BTreeMap<String, String>,
        pub parameters_ref: Option<Reference>,
    }

    pub struct AllowedListeners {
        pub namespaces: Namespaces,
    }

    pub struct Namespaces {
        pub from: Option<String>,
        pub selector: Option<LabelSelector>,
    }

    pub struct GatewayTls {
        pub frontend: FrontendTls,
        pub backend: BackendTls,
    }

    pub struct FrontendTls {
        pub default: PortTls,
        pub per_port: Vec<PerPort>,
    }

    pub struct PerPort {
        pub port: u16,
        pub tls: PortTls,
    }

    pub struct PortTls {
        pub validation: Option<ClientValidation>,
    }

    pub struct ClientValidation {
        pub ca_certificate_refs: Vec<Reference>,
        pub mode: String,
    }

    pub struct BackendTls {
        pub client_certificate_ref: Option<Reference>,
    }

    pub struct ListenerSetSpec {
        pub parent_ref: Reference,
        pub listeners: Vec<Listener>,
    }

    pub struct Listener {
        pub name: String,
        pub port: u16,
        pub protocol: String,
        pub hostname: String,
        pub tls: ListenerTls,
        pub allowed_routes: AllowedRoutes,
    }

    pub struct ListenerTls {
        pub mode: String,
        pub certificate_refs: Vec<Reference>,
        pub options: BTreeMap<String, String>,
    }

    pub struct AllowedRoutes {
        pub namespaces: Namespaces,
        pub kinds: Vec<Reference>,
    }

    pub struct RouteSpec {
        pub parent_refs: Vec<Reference>,
        pub use_default_gateways: Option<String>,
        pub hostnames: Vec<String>,
        pub rules: Vec<Rule>,
    }

    pub struct Rule {
        pub name: String,
        pub matches: Vec<Match>,
        pub filters: Vec<Filter>,
        pub backend_refs: Vec<BackendRef>,
        pub timeouts: Option<Timeouts>,
        pub retry: Option<Retry>,
    }

    pub struct Match {
        pub path: Option<PathMatch>,
        pub method: Option<Method>,
        pub headers: Vec<FieldMatch>,
        pub query_params: Vec<FieldMatch>,
    }

    pub struct PathMatch {
        pub r#type: Option<String>,
        pub value: Option<String>,
    }

    pub struct GrpcMethod {
        pub r#type: Option<String>,
        pub service: String,
        pub method: String,
    }

    pub struct FieldMatch {
        pub r#type: Option<String>,
        pub name: String,
        pub value: String,
    }

    pub struct BackendRef {
        #[serde(flatten)]
        pub target: Reference,
        pub weight: Option<u32>,
        pub filters: Vec<Filter>,
    }

    pub struct Timeouts {
        pub request: Option<String>,
        pub backend_request: Option<String>,
    }

    pub struct Retry {
        pub attempts: Option<u64>,
        pub codes: Vec<u32>,
        pub backoff: Option<String>,
    }

    pub struct Filter {
        pub r#type: String,
        pub request_header_modifier: Option<HeaderChanges>,
        pub response_header_modifier: Option<HeaderChanges>,
        pub request_mirror: Option<Mirror>,
        pub request_redirect: Option<Redirect>,
        pub url_rewrite: Option<Rewrite>,
        pub cors: Option<Cors>,
        pub external_auth: Option<ExternalAuth>,
    }

    pub struct ExternalAuth {
        pub protocol: String,
        pub backend_ref: Reference,
        pub http: HttpAuth,
        pub forward_body: ForwardBody,
    }

    pub struct HttpAuth {
        pub path: String,
        pub allowed_headers: Vec<String>,
        pub allowed_response_headers: Vec<String>,
    }

    pub struct ForwardBody {
        pub max_size: i64,
    }

    pub struct HeaderChanges {
        pub set: Vec<Header>,
        pub add: Vec<Header>,
        pub remove: Vec<String>,
    }

    pub struct Header {
        pub name: String,
        pub value: String,
    }

    pub struct Mirror {
        pub backend_ref: Reference,
        pub percent: Option<u32>,
        pub fraction: Option<Fraction>,
    }

    pub struct Fraction {
        pub numerator: u32,
        pub denominator: Option<u32>,
    }

    pub struct Redirect {
        pub scheme: String,
        pub hostname: String,
        pub port: Option<u16>,
        pub path: Option<PathChange>,
        pub status_code: Option<u32>,
    }

    pub struct Rewrite {
        pub hostname: String,
        pub path: Option<PathChange>,
    }

    pub struct PathChange {
        pub r#type: String,
        pub replace_full_path: String,
        pub replace_prefix_match: String,
    }

    pub struct Cors {
        pub allow_origins: Vec<String>,
        pub allow_methods: Vec<String>,
        pub allow_headers: Vec<String>,
        pub expose_headers: Vec<String>,
        pub allow_credentials: bool,
        pub max_age: Option<u32>,
    }

    pub struct GrantSpec {
        pub from: Vec<Reference>,
        pub to: Vec<Reference>,
    }

    pub struct PolicySpec {
        pub target_refs: Vec<Reference>,
        pub validation: BackendValidation,
        pub options: BTreeMap<String, String>,
    }

    pub struct BackendValidation {
        pub hostname: String,
        pub subject_alt_names: Vec<SubjectName>,
        pub ca_certificate_refs: Vec<Reference>,
        #[serde(rename = "wellKnownCACertificates")]
        pub well_known_ca_certificates: Option<String>,
    }

    pub struct SubjectName {
        pub r#type: String,
        pub hostname: String,
        pub uri: String,
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Method {
    Http(String),
    Grpc(GrpcMethod),
}
