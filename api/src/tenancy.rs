//! The labels of namespaces that keep users apart who distrust each other.
//!
//! No role of a namespace can change a Namespace, so only an administrator writes these labels.

/// With the value `true`, this label makes a namespace a tenant's.
pub const TENANT: &str = "fairlead.io/tenant";

/// With the value `true`, this label lets nodes show their static pods in a namespace. Any other value forbids that.
pub const STATIC_PODS: &str = "fairlead.io/static-pods";

/// The namespace whose label [`SEPARATION`] holds for the whole cluster.
pub const SETTINGS_NAMESPACE: &str = "kube-system";
/// With the value [`STRICT`], this label separates all namespaces. A new cluster has it, and an upgraded one does not.
pub const SEPARATION: &str = "fairlead.io/separation";
/// The value of [`SEPARATION`] that separates all namespaces.
pub const STRICT: &str = "strict";
/// The value of [`SEPARATION`] that separates only tenants. A missing label means the same.
pub const TENANTS_ONLY: &str = "tenants";

/// Whether a namespace with this value of the label [`TENANT`] is a tenant's.
#[must_use]
pub fn is_tenant(tenant: Option<&str>) -> bool {
    tenant == Some("true")
}

/// Whether the rules that could stop an object of an earlier release hold for a namespace. The arguments are the
/// values of its own label [`TENANT`] and of the cluster's label [`SEPARATION`].
#[must_use]
pub fn is_separated(tenant: Option<&str>, separation: Option<&str>) -> bool {
    is_tenant(tenant) || separation == Some(STRICT)
}

/// The user and group ids that are reserved for the daemons of a node. The kernel counts processes, locked memory and
/// watches of files for each user, so a pod with one of these ids could use up what a daemon needs.
pub const DAEMON_IDS: std::ops::RangeInclusive<u32> = 65_520..=65_529;

/// Which rules hold for a namespace. Each value has the rules of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrustLevel {
    /// The rules of earlier releases.
    Trusted,
    /// It is [separated](is_separated), and no tenant's.
    Separated,
    /// It is a tenant's.
    Tenant,
}

impl TrustLevel {
    /// The trust level of a namespace at one revision of the store.
    #[must_use]
    pub fn of(state: &dyn crate::state::State, namespace: &str) -> Self {
        let label = |namespace: &str, key: &str| {
            let stored = state.object("", "namespaces", None, namespace)?;
            let json = crate::object::without_managed_fields(stored.value);
            let object: serde_json::Value = serde_json::from_slice(&json).ok()?;
            Some(object["metadata"]["labels"][key].as_str()?.to_owned())
        };
        Self::by_labels(
            label(namespace, TENANT).as_deref(),
            label(SETTINGS_NAMESPACE, SEPARATION).as_deref(),
        )
    }

    /// The arguments are those of [`is_separated`].
    #[must_use]
    pub fn by_labels(tenant: Option<&str>, separation: Option<&str>) -> Self {
        if is_tenant(tenant) {
            Self::Tenant
        } else if is_separated(tenant, separation) {
            Self::Separated
        } else {
            Self::Trusted
        }
    }
}
