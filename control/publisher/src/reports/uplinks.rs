//! Agents' reports about their uplinks.

use fairlead_api::announcement::{UPLINKS, Uplink, uplinks_of, uplinks_text};
use fairlead_objects::{ObjectName, annotate};
use fairlead_proto_node::UplinkReport;
use k8s_openapi::api::core::v1::Node;

use super::{Error, Reports};

/// These limits keep the annotation within the size that the API allows.
const UPLINKS_MAX: usize = 64;
const SUBNETS_MAX: usize = 64;
/// One more than an interface's name can have. Every node's state repeats the names for each VIP that the node holds.
const NAME_BYTES_MAX: usize = 16;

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
        let name = &uplink.name[..uplink.name.floor_char_boundary(NAME_BYTES_MAX)];
        let kept = earlier
            .iter()
            .filter(|it| !uplink.carrier && it.name == name);
        let subnets = uplink.subnets.iter().chain(kept.flat_map(|it| &it.subnets));
        Uplink {
            name: name.to_owned(),
            carrier: uplink.carrier,
            subnets: subnets.take(SUBNETS_MAX).copied().collect(),
        }
    };
    reported.iter().take(UPLINKS_MAX).map(merge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_no_interface_can_have_is_cut() {
        let names = ["enx0123456789ab".to_owned(), "€".repeat(80_000)];
        let reported = names.map(|name| Uplink {
            name,
            ..Uplink::default()
        });
        let stored = merged(&reported, &[]).into_iter().map(|it| it.name);
        assert_eq!(Vec::from_iter(stored), ["enx0123456789ab", "€€€€€"]);
    }
}
