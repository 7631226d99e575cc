//! `net.fairlead.io/v1alpha1` Mute, typed.

use k8s_openapi::{
    NamespaceResourceScope,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

use crate::network::{GROUP, VERSION, is_default, kind};
use crate::readiness::AcceptedStatus;

/// The namespace whose Mutes also cover the subjects that have no namespace.
pub const CLUSTER_NAMESPACE: &str = "kube-system";

kind! {
    /// Stops the alerts for selected findings of `netctl doctor` in the Mute's namespace, for a limited time. A Mute in
    /// `kube-system` also covers findings about things that have no namespace, such as nodes and members of the control
    /// plane. [topic: docs/reference/doctor.md#mute-a-finding]
    Mute, "mutes", MuteSpec, AcceptedStatus, NamespaceResourceScope
}

/// The findings, the time and the reason.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MuteSpec {
    /// Required. The name of the doctor's check.
    #[serde(skip_serializing_if = "is_default")]
    pub check: String,
    /// The kind of the object that the finding is about, as the doctor prints it. Upper and lower case are treated
    /// alike. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// The name of the object that the finding is about. If you set it, you must also set `kind`. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Required. When the Mute expires. If the finding still exists at that time, it alerts again.
    #[serde(skip_serializing_if = "is_default")]
    pub until: Option<Time>,
    /// Required. Why nobody needs to act. This text is shown with the finding.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
}

impl Mute {
    /// Whether it names the findings of this check about this subject. Its end does not count here.
    pub fn covers(&self, check: &str, kind: &str, namespace: &str, name: &str) -> bool {
        let spec = &self.spec;
        self.metadata.namespace.as_deref() == Some(namespace_for(namespace))
            && spec.check == check
            && (spec.kind.is_empty() || spec.kind.eq_ignore_ascii_case(kind))
            && (spec.name.is_empty() || spec.name == name)
    }
}

/// The namespace of the Mutes for a subject in `namespace`, which may be empty.
pub fn namespace_for(namespace: &str) -> &str {
    match namespace {
        "" => CLUSTER_NAMESPACE,
        own => own,
    }
}
