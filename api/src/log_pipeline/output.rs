//! The receiver of a pipeline, and its references to Secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{field::path_of, network::is_default};

/// The values of [`Kafka::sasl_mechanism`].
pub const SASL_MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// A receiver. Exactly one of the first six fields is set, and at most one kind of credentials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogOutput", rename_all = "camelCase")]
pub struct Output {
    /// Loki.
    #[serde(skip_serializing_if = "is_default")]
    pub loki: Option<Loki>,
    /// Elasticsearch or OpenSearch.
    #[serde(skip_serializing_if = "is_default")]
    pub elasticsearch: Option<Elasticsearch>,
    /// Kafka.
    #[serde(skip_serializing_if = "is_default")]
    pub kafka: Option<Kafka>,
    /// An OpenTelemetry collector, by OTLP over HTTP.
    #[serde(skip_serializing_if = "is_default")]
    pub otlp: Option<Endpoint>,
    /// A syslog server, by RFC 5424 over TCP.
    #[serde(skip_serializing_if = "is_default")]
    pub syslog: Option<Syslog>,
    /// A server that takes JSON lines by POST.
    #[serde(skip_serializing_if = "is_default")]
    pub http: Option<Endpoint>,
    /// The settings of TLS. Kafka and syslog use TLS only if this is present.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: Option<Tls>,
    /// A user and a password. Kafka gets them by SASL.
    #[serde(skip_serializing_if = "is_default")]
    pub basic_auth: Option<BasicAuth>,
    /// A token for the header `Authorization: Bearer`.
    #[serde(skip_serializing_if = "is_default")]
    pub bearer_token: Option<SecretKey>,
    /// An encoded key for the header `Authorization: ApiKey`.
    #[serde(skip_serializing_if = "is_default")]
    pub api_key: Option<SecretKey>,
    /// Further headers of each HTTP request.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: Vec<Header>,
}

/// A Loki server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogLoki", rename_all = "camelCase")]
pub struct Loki {
    /// Required. Its base URL: `http://loki.monitoring:3100`.
    #[serde(skip_serializing_if = "is_default")]
    pub url: String,
    /// The value of `X-Scope-OrgID`.
    #[serde(skip_serializing_if = "is_default")]
    pub tenant: String,
    /// Up to 10 constant labels of every stream.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
}

/// An Elasticsearch or OpenSearch cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogElasticsearch", rename_all = "camelCase")]
pub struct Elasticsearch {
    /// Required. Its base URL: `https://search.example:9200`.
    #[serde(skip_serializing_if = "is_default")]
    pub url: String,
    /// An index, alias or data stream. `{namespace}` and `{date}` are replaced. Defaults to `fairlead-{date}`.
    #[serde(skip_serializing_if = "is_default")]
    pub index: String,
}

/// A Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogKafka", rename_all = "camelCase")]
pub struct Kafka {
    /// Required. The brokers to ask first, each as `host:port`.
    #[serde(skip_serializing_if = "is_default")]
    pub brokers: Vec<String>,
    /// Required. The topic, which must exist.
    #[serde(skip_serializing_if = "is_default")]
    pub topic: String,
    /// For basicAuth: `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`. Defaults to `PLAIN`.
    #[serde(skip_serializing_if = "is_default")]
    pub sasl_mechanism: String,
}

/// An HTTP server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogEndpoint", rename_all = "camelCase")]
pub struct Endpoint {
    /// Required. Its URL.
    #[serde(skip_serializing_if = "is_default")]
    pub url: String,
}

/// A syslog server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogSyslog", rename_all = "camelCase")]
pub struct Syslog {
    /// Required. Its `host:port`.
    #[serde(skip_serializing_if = "is_default")]
    pub address: String,
    /// The facility's number, from 1 to 23. Defaults to 1, for user.
    #[serde(skip_serializing_if = "is_default")]
    pub facility: Option<i32>,
    /// A longer record is sent as several messages. Defaults to 8096.
    #[serde(skip_serializing_if = "is_default")]
    pub max_message_bytes: Option<i32>,
    /// `OctetCounting` puts each message's length before it, and `Lines` a line feed after it. Defaults to `OctetCounting`.
    #[serde(skip_serializing_if = "is_default")]
    pub framing: String,
}

/// The settings of TLS towards a receiver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogTls", rename_all = "camelCase")]
pub struct Tls {
    /// The PEM authorities that the server is checked against. Defaults to those of the node's machine.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<SecretKey>,
    /// The client's PEM certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub certificate: Option<SecretKey>,
    /// The PEM key of that certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<SecretKey>,
    /// The name in the server's certificate. Defaults to the receiver's host.
    #[serde(skip_serializing_if = "is_default")]
    pub server_name: String,
    /// Whether any server's certificate is accepted.
    #[serde(skip_serializing_if = "is_default")]
    pub insecure_skip_verify: bool,
}

/// A user and a password.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BasicAuth {
    /// Required. The user's name.
    #[serde(skip_serializing_if = "is_default")]
    pub username: SecretKey,
    /// Required. The password.
    #[serde(skip_serializing_if = "is_default")]
    pub password: SecretKey,
}

/// A header of HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogHeader", rename_all = "camelCase")]
pub struct Header {
    /// Required. Its name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Its value, unless valueFrom is set.
    #[serde(skip_serializing_if = "is_default")]
    pub value: String,
    /// Its value, from a Secret.
    #[serde(skip_serializing_if = "is_default")]
    pub value_from: Option<SecretKey>,
}

/// One value of a Secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SecretKey {
    /// The Secret's namespace. Omit this field in a LogPipeline or a Trigger. In all other kinds, it is required.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Required. The Secret's name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Required. The key within the Secret.
    #[serde(skip_serializing_if = "is_default")]
    pub key: String,
}

impl Output {
    /// Every reference to a Secret, with the path of its field.
    pub fn secrets(&self) -> Vec<(String, &SecretKey)> {
        let (tls, basic) = (self.tls.as_ref(), self.basic_auth.as_ref());
        let named = [
            (path_of!(Self.tls.ca), tls.and_then(|tls| tls.ca.as_ref())),
            (
                path_of!(Self.tls.certificate),
                tls.and_then(|tls| tls.certificate.as_ref()),
            ),
            (path_of!(Self.tls.key), tls.and_then(|tls| tls.key.as_ref())),
            (
                path_of!(Self.basic_auth.username),
                basic.map(|basic| &basic.username),
            ),
            (
                path_of!(Self.basic_auth.password),
                basic.map(|basic| &basic.password),
            ),
            (path_of!(Self.bearer_token), self.bearer_token.as_ref()),
            (path_of!(Self.api_key), self.api_key.as_ref()),
        ];
        let headers = self.headers.iter().enumerate().map(|(index, header)| {
            let (list, field) = (path_of!(Self.headers), path_of!(Header.value_from));
            (
                format!("{list}[{index}].{field}"),
                header.value_from.as_ref(),
            )
        });
        let all = named.into_iter().chain(headers);
        all.filter_map(|(field, key)| Some((format!("spec.output.{field}"), key?)))
            .collect()
    }
}

impl SecretKey {
    /// The Secret's namespace, for a pipeline in `own`. That is empty for a ClusterLogPipeline.
    pub fn namespace_for<'a>(&'a self, own: &'a str) -> &'a str {
        if own.is_empty() { &self.namespace } else { own }
    }
}
