//! The ranges of ClusterIPs that ServiceCIDRs stand for.

use ipnetwork::IpNetwork;
use k8s_openapi::api::networking::v1::ServiceCIDR;

use crate::network::ranges;

/// The name of the ServiceCIDR that shows the configured ranges.
pub const CONFIGURED: &str = "kubernetes";

/// The ranges that a ServiceCIDR adds to the configured ones.
pub fn added_ranges(object: &ServiceCIDR) -> impl Iterator<Item = IpNetwork> {
    let is_added = object.metadata.name.as_deref() != Some(CONFIGURED);
    let spec = object.spec.as_ref().filter(|_| is_added);
    ranges(
        spec.and_then(|spec| spec.cidrs.as_deref())
            .unwrap_or_default(),
    )
}
