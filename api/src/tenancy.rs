//! The labels of namespaces that keep users apart who distrust each other.
//!
//! No role of a namespace can change a Namespace, so only an administrator writes these labels.

/// With the value `true`, this label makes a namespace a tenant's.
pub const TENANT: &str = "fairlead.io/tenant";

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
