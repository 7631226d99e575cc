//! An APIService that names a Service.

use fairlead_api::{
    kinds::{API_SERVICE, api_service},
    metadata,
};
use fairlead_objects::ObjectName;
use fairlead_outbound::{Target, Trust};
use fairlead_store::Snapshot;
use serde_json::Value;

/// A version of a group that another server serves.
#[derive(Clone, Debug)]
pub struct Remote {
    /// The APIService's name: `VERSION.GROUP`.
    pub name: String,
    /// The stored condition `Available`; `None` before the first check.
    pub verdict: Option<Verdict>,
    pub(crate) uid: String,
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) group_priority: i64,
    pub(crate) version_priority: i64,
    pub(crate) server: Target,
}

/// The content of the condition `Available`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether requests are proxied.
    pub is_available: bool,
    /// The cause, in CamelCase.
    pub reason: String,
    /// The cause, for people.
    pub message: String,
}

impl Remote {
    /// The server that an APIService hands a version to, if there is one.
    pub fn find(snapshot: &Snapshot, group: &str, version: &str) -> Option<Self> {
        let key = ObjectName::cluster(format!("{version}.{group}")).key(&API_SERVICE);
        Self::of(&serde_json::from_slice(&snapshot.get(&key)?.value).ok()?)
    }

    /// `None` for a local APIService.
    pub(crate) fn of(object: &Value) -> Option<Self> {
        let spec = &object["spec"];
        // The fields `service` and `caBundle` are those of a webhook.
        let mut server = Target::from_client_config(spec).ok()?;
        let tls = server.tls.as_mut()?;
        tls.as_aggregator = true;
        if spec["insecureSkipTLSVerify"] == true {
            tls.trust = Trust::Anyone;
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Some(Self {
            name: metadata::name(object).to_owned(),
            verdict: api_service::available(object).map(|condition| Verdict {
                is_available: condition["status"] == "True",
                reason: text(&condition["reason"]),
                message: text(&condition["message"]),
            }),
            uid: text(&object["metadata"]["uid"]),
            group: text(&spec["group"]),
            version: text(&spec["version"]),
            group_priority: spec["groupPriorityMinimum"].as_i64()?,
            version_priority: spec["versionPriority"].as_i64()?,
            server,
        })
    }

    /// A path on its server. The server believes the `X-Remote-` headers of requests to it.
    pub fn target(&self, path: &str) -> Target {
        Target {
            path: path.to_owned(),
            ..self.server.clone()
        }
    }

    /// `apis/GROUP/VERSION`.
    pub(crate) fn version_path(&self) -> String {
        fairlead_api::openapi::group_version_path(&self.group, &self.version)
    }
}
