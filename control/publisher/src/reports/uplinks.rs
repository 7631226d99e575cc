//! Agents' reports about their uplinks.

use fairlead_api::announcement::{UPLINKS, Uplink, uplinks_of, uplinks_text};
use fairlead_objects::{ObjectName, annotate};
use fairlead_proto_node::UplinkReport;
use k8s_openapi::api::core::v1::Node;

use super::{Error, Reports};

/// These limits keep the annotation within the size that the API allows.
const UPLINKS_MAX: usize = 64;
const SUBNETS_MAX: usize = 64;

impl Reports {
    /// Writes the node's uplinks to the Node, or that they are unknown.
    pub(crate) async fn uplinks(&self, report: &UplinkReport) -> Result<(), Error> {
        let reported: Option<Vec<Uplink>> = match &report.uplinks_json[..] {
            [] => None,
            json => Some(self.decode("the list of uplinks", json)?),
        };
        let change = |node: &mut Node| {
            if let Some(reported) = &reported {
                let uplinks = merged(reported, &uplinks_of(node).unwrap_or_default());
                annotate(node, UPLINKS, &uplinks_text(&uplinks));
            } else if let Some(annotations) = &mut node.metadata.annotations {
                annotations.remove(UPLINKS);
            }
        };
        let name = ObjectName::cluster(&self.node);
        self.done(self.writer.update::<Node>(&name, None, change).await)
    }
}

/// An uplink without a carrier keeps its earlier subnets. Network daemons remove its addresses, and its VIPs would
/// then count as routed ones, which any node may hold.
fn merged(reported: &[Uplink], earlier: &[Uplink]) -> Vec<Uplink> {
    let merge = |uplink: &Uplink| {
        let kept = earlier
            .iter()
            .filter(|it| !uplink.carrier && it.name == uplink.name);
        let subnets = uplink.subnets.iter().chain(kept.flat_map(|it| &it.subnets));
        Uplink {
            name: uplink.name.clone(),
            carrier: uplink.carrier,
            subnets: subnets.take(SUBNETS_MAX).copied().collect(),
        }
    };
    reported.iter().take(UPLINKS_MAX).map(merge).collect()
}
