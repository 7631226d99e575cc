//! `net.fairlead.io/v1alpha1` Notifier, typed.

use k8s_openapi::{
    ClusterResourceScope,
    apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use crate::field::path_of;
pub use crate::log_pipeline::{BasicAuth, SecretKey};
use crate::network::{GROUP, VERSION, is_default, kind};

/// The annotation of a Notifier whose every new value sends a test message.
pub const TEST: &str = "net.fairlead.io/test";

kind! {
    /// Reports changes in the findings of `netctl doctor`, and selected Events, to a webhook or by e-mail.
    /// [topic: docs/reference/observability/notifiers.md]
    Notifier, "notifiers", NotifierSpec, NotifierStatus
}

/// What is sent, to which receiver, and how often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NotifierSpec {
    /// The doctor's findings to send. `{}` selects all findings of the severities `warning` and `critical`. If the
    /// field is absent, no finding is sent.
    #[serde(skip_serializing_if = "is_default")]
    pub findings: Option<Findings>,
    /// The Events to send. `{}` selects all Events of the type `Warning`. If the field is absent, no Event is sent.
    #[serde(skip_serializing_if = "is_default")]
    pub events: Option<Events>,
    /// A receiver of HTTP requests. Set this or email.
    #[serde(skip_serializing_if = "is_default")]
    pub webhook: Option<Webhook>,
    /// A mail server and the recipients. Set this or webhook.
    #[serde(skip_serializing_if = "is_default")]
    pub email: Option<Email>,
    /// A user and a password for the webhook or the mail server.
    #[serde(skip_serializing_if = "is_default")]
    pub basic_auth: Option<BasicAuth>,
    /// A token for the webhook.
    #[serde(skip_serializing_if = "is_default")]
    pub bearer_token: Option<SecretKey>,
    /// The PEM authorities that the receiver is checked against. Defaults to the authorities that the machine of the
    /// control plane's leader trusts.
    #[serde(skip_serializing_if = "is_default")]
    pub ca: Option<SecretKey>,
    /// A name for this cluster, which every message shows.
    #[serde(skip_serializing_if = "is_default")]
    pub cluster_name: String,
    /// How long the Notifier waits after a change, so that it can send further changes in the same message. Defaults
    /// to 30.
    #[serde(skip_serializing_if = "is_default")]
    pub group_wait_seconds: Option<i32>,
    /// The rate limit, after a burst of up to 5 messages. Defaults to 30.
    #[serde(skip_serializing_if = "is_default")]
    pub max_messages_per_hour: Option<i32>,
}

/// A filter for findings. An empty list allows everything.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "NotifierFindings", rename_all = "camelCase")]
pub struct Findings {
    /// The lowest severity that is sent: `info`, `warning` or `critical`. Defaults to `warning`.
    #[serde(skip_serializing_if = "is_default")]
    pub min_severity: String,
    /// The names of the doctor's checks whose findings are sent. You cannot name a check that only netctl reports, such
    /// as `NoQuorum`. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: Vec<String>,
    /// Only findings about objects in these namespaces are sent. By default, the findings of all namespaces are sent,
    /// and so are findings about things that have no namespace, such as nodes and members of the control plane.
    #[serde(skip_serializing_if = "is_default")]
    pub namespaces: Vec<String>,
}

/// A filter for Events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "NotifierEvents", rename_all = "camelCase")]
pub struct Events {
    /// `Normal`, `Warning` or both. Defaults to `Warning`.
    #[serde(skip_serializing_if = "is_default")]
    pub types: Vec<String>,
    /// The reasons of the Events. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub reasons: Vec<String>,
    /// The kinds of the objects that the Events are about. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub kinds: Vec<String>,
    /// The namespaces of the Events. Events about nodes are in the namespace `default`. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub namespaces: Vec<String>,
}

/// A receiver of HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "NotifierWebhook", rename_all = "camelCase")]
pub struct Webhook {
    /// Its URL. A host name of the form NAME.NAMESPACE.svc refers to a Service.
    #[serde(skip_serializing_if = "is_default")]
    pub url: String,
    /// Its URL, from a Secret.
    #[serde(skip_serializing_if = "is_default")]
    pub url_from: Option<SecretKey>,
    /// `JSON`, `Slack`, `Discord`, `GoogleChat`, `Teams` or `Alertmanager`. Defaults to `JSON`.
    #[serde(skip_serializing_if = "is_default")]
    pub format: String,
}

/// A mail server and the recipients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "NotifierEmail", rename_all = "camelCase")]
pub struct Email {
    /// Required. Its `host:port`. A host name of the form NAME.NAMESPACE.svc refers to a Service.
    #[serde(skip_serializing_if = "is_default")]
    pub server: String,
    /// `StartTLS`, `TLS` or `None`. Defaults to `StartTLS`.
    #[serde(skip_serializing_if = "is_default")]
    pub security: String,
    /// Required. The sender's address.
    #[serde(skip_serializing_if = "is_default")]
    pub from: String,
    /// Required. The recipients' addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub to: Vec<String>,
    /// Logs in as the sender by XOAUTH2, instead of by basicAuth.
    #[serde(skip_serializing_if = "is_default")]
    pub oauth2: Option<OAuth2>,
}

/// A client that gets a token for the mail server with its own credentials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "NotifierOAuth2", rename_all = "camelCase")]
pub struct OAuth2 {
    /// Required. The provider's `https` URL for tokens.
    #[serde(skip_serializing_if = "is_default")]
    pub token_url: String,
    /// Required. The client's id.
    #[serde(skip_serializing_if = "is_default")]
    pub client_id: String,
    /// Required. The client's secret.
    #[serde(skip_serializing_if = "is_default")]
    pub client_secret: SecretKey,
    /// The token's scopes, with spaces between them.
    #[serde(skip_serializing_if = "is_default")]
    pub scope: String,
}

/// The outcome of the deliveries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NotifierStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The messages that the receiver has accepted.
    pub sent_messages: u64,
    /// The attempts that failed.
    pub failed_attempts: u64,
    /// The number of findings and Events that were never delivered, because they were left out of the messages or a
    /// recipient did not accept them.
    pub left_out: u64,
    /// The number of findings that the Notifier has reported, and has not yet reported as resolved.
    pub open_findings: u64,
    /// When the receiver last accepted a message.
    #[serde(skip_serializing_if = "is_default")]
    pub last_success_time: Option<Time>,
    /// The newest error. It stays after the Notifier has recovered.
    #[serde(skip_serializing_if = "is_default")]
    pub last_error: String,
    /// The time of that error.
    #[serde(skip_serializing_if = "is_default")]
    pub last_error_time: Option<Time>,
    /// The value that the annotation `net.fairlead.io/test` had for the last test message that the receiver accepted.
    #[serde(skip_serializing_if = "is_default")]
    pub last_test: String,
    /// Ready: False while it cannot deliver.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

impl NotifierSpec {
    /// Every reference to a Secret, with the path of its field.
    pub fn secrets(&self) -> Vec<(String, &SecretKey)> {
        let (webhook, basic) = (self.webhook.as_ref(), self.basic_auth.as_ref());
        let oauth2 = self.email.as_ref().and_then(|it| it.oauth2.as_ref());
        let named = [
            (
                path_of!(Self.email.oauth2.client_secret),
                oauth2.map(|it| &it.client_secret),
            ),
            (
                path_of!(Self.webhook.url_from),
                webhook.and_then(|it| it.url_from.as_ref()),
            ),
            (
                path_of!(Self.basic_auth.username),
                basic.map(|basic| &basic.username),
            ),
            (
                path_of!(Self.basic_auth.password),
                basic.map(|basic| &basic.password),
            ),
            (path_of!(Self.bearer_token), self.bearer_token.as_ref()),
            (path_of!(Self.ca), self.ca.as_ref()),
        ];
        named
            .into_iter()
            .filter_map(|(field, key)| Some((format!("spec.{field}"), key?)))
            .collect()
    }
}
