use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::network::{NatGateway, NatGatewayStatus, READY, SILENT_SINCE};
use fairlead_objects::{About, Cache, Change, Changed, Object, ObjectName};
use fairlead_writer::{EventType, WriteError};
use k8s_openapi::api::core::v1::Node;
use tracing::info;

use super::conditions::{Finding, set};
use crate::controller::{Context, Controller, Outcome, everything};

/// Assigns NAT gateways to nodes. It reconciles all gateways at once, so that they spread.
pub(crate) struct GatewayController;

impl Controller for GatewayController {
    const NAME: &'static str = "nat-gateway";
    const WORKERS: usize = 1;

    fn objects_read(cache: &Cache) -> usize {
        cache.nodes.count()
    }

    fn affected(&self, change: &Change, _: &Cache) -> Vec<ObjectName> {
        let is_concerned = match &change.changed {
            Changed::NatGateway(_) => true,
            Changed::Vpc(delta) => delta.sides().count() == 1,
            Changed::Node(delta) => {
                let mut sides = delta
                    .sides()
                    .map(|node| (can_serve(node), &node.metadata.labels));
                let first = sides.next();
                // Heartbeats change nodes as well.
                sides.next().is_none_or(|other| Some(other) != first)
            }
            _ => false,
        };
        if is_concerned {
            everything()
        } else {
            Vec::new()
        }
    }

    async fn reconcile(&self, context: &Context, _: &ObjectName) -> Result<Outcome, WriteError> {
        let cache = context.cache();
        let nodes: Vec<&Node> = cache.nodes.iter().map(|node| &**node).collect();
        let mut outcome = Outcome::default();
        let mut gateways: Vec<&NatGateway> = Vec::new();
        for gateway in cache.nat_gateways.iter() {
            let Some(awaited) = cache.awaited_vpc(&gateway.spec.vpc) else {
                gateways.push(gateway);
                continue;
            };
            let (name, finding) = (gateway.object_name(), Finding::from(awaited));
            let change = |stored: &mut NatGateway| {
                let generation = stored.metadata.generation;
                set(&mut stored.status.conditions, READY, &finding, generation);
            };
            let written = context.writer.update(&name, Some(gateway.uid()), change);
            outcome.wrote(written.await?);
        }
        for (gateway, placement) in gateways.iter().zip(plan(&gateways, &nodes)) {
            if status(gateway, &placement) == gateway.status {
                continue;
            }
            let name = gateway.object_name();
            let change = |gateway: &mut NatGateway| gateway.status = status(gateway, &placement);
            let written = context.writer.update(&name, Some(gateway.uid()), change);
            outcome.wrote(written.await?);
            tell(context, gateway, &placement).await;
        }
        Ok(outcome)
    }
}

/// A gateway's new node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Placement {
    /// Empty: nowhere.
    node: String,
    /// Whether the node can do it.
    serves: bool,
}

/// Whether a node is ready, heard of, and stays.
fn can_serve(node: &Node) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    let is_silent = annotations.is_some_and(|all| all.contains_key(SILENT_SINCE));
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref());
    let mut conditions = conditions.unwrap_or_default().iter();
    let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
    is_ready && !is_silent && !node.is_terminating()
}

fn is_selected(node: &Node, gateway: &NatGateway) -> bool {
    let labels = node.metadata.labels.as_ref();
    let has = |(key, value): (&String, &String)| labels.and_then(|all| all.get(key)) == Some(value);
    gateway.spec.node_selector.iter().all(has)
}

/// A node for each gateway, in the gateways' order. A gateway stays as long as its node can serve, and a new one
/// goes to the node with the fewest. If no node can take over, the gateway stays, because its node may still
/// forward.
fn plan(gateways: &[&NatGateway], nodes: &[&Node]) -> Vec<Placement> {
    let able: BTreeMap<String, &Node> = nodes
        .iter()
        .filter(|node| can_serve(node))
        .map(|node| (node.object_name().name, *node))
        .collect();
    let known: BTreeSet<String> = nodes.iter().map(|node| node.object_name().name).collect();
    let stays = |gateway: &NatGateway| {
        let node = able.get(&gateway.status.node);
        node.is_some_and(|node| is_selected(node, gateway))
    };
    let mut load: BTreeMap<&str, usize> = able.keys().map(|node| (node.as_str(), 0)).collect();
    for gateway in gateways.iter().filter(|gateway| stays(gateway)) {
        *load.entry(gateway.status.node.as_str()).or_default() += 1;
    }
    let mut placements = Vec::new();
    for gateway in gateways {
        let held = &gateway.status.node;
        if stays(gateway) {
            placements.push(Placement {
                node: held.clone(),
                serves: true,
            });
            continue;
        }
        let candidates = able.iter().filter(|(_, node)| is_selected(node, gateway));
        let best = candidates.min_by_key(|(name, _)| (load[name.as_str()], *name));
        if let Some((name, _)) = best {
            *load.entry(name.as_str()).or_default() += 1;
        }
        placements.push(match best {
            Some((name, _)) => Placement {
                node: name.clone(),
                serves: true,
            },
            None => Placement {
                node: known.get(held).cloned().unwrap_or_default(),
                serves: false,
            },
        });
    }
    placements
}

fn status(gateway: &NatGateway, placement: &Placement) -> NatGatewayStatus {
    let finding = if placement.serves {
        Finding::fine("Placed")
    } else {
        let message = match gateway.spec.node_selector.is_empty() {
            true => "no node is ready",
            false => "no node that spec.nodeSelector selects is ready",
        };
        Finding::lacking("NoNode", message)
    };
    let mut status = NatGatewayStatus {
        node: placement.node.clone(),
        ..gateway.status.clone()
    };
    let generation = gateway.metadata.generation;
    set(&mut status.conditions, READY, &finding, generation);
    status
}

/// Records an event about a gateway's new node.
async fn tell(context: &Context, gateway: &NatGateway, placement: &Placement) {
    let (before, now) = (&gateway.status.node, &placement.node);
    let recorder = context.recorder.speaking_as("nat-gateway-controller", None);
    let addresses = gateway.spec.addresses.join(", ");
    let (event_type, reason, message) = if !placement.serves {
        let message = format!("no node can take over {addresses}");
        (EventType::Warning, "NoNode", message)
    } else if before == now {
        return;
    } else if before.is_empty() {
        let message = format!("{now} has {addresses}");
        (EventType::Normal, "GatewayPlaced", message)
    } else {
        let message = format!("{now} has {addresses} instead of {before}");
        (EventType::Normal, "GatewayMoved", message)
    };
    info!(gateway = %gateway.object_name(), reason, "{message}");
    recorder
        .record(&About::object(gateway), event_type, reason, message)
        .await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `a`, `b!` (not ready), `c?` (silent), `d+` (labelled role=edge).
    fn node(text: &str) -> Node {
        let name = text.trim_end_matches(['!', '?', '+']);
        let ready = if text.ends_with('!') {
            "Unknown"
        } else {
            "True"
        };
        let mut node = json!({
            "metadata": {"name": name, "labels": {}, "annotations": {}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        if text.ends_with('?') {
            node["metadata"]["annotations"][SILENT_SINCE] = "2026-01-01T00:00:00Z".into();
        }
        if text.ends_with('+') {
            node["metadata"]["labels"]["role"] = "edge".into();
        }
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn gateway_stays_where_it_is_served_and_others_spread() {
        let any = json!({});
        let edge = json!({"role": "edge"});
        for (held, selector, nodes, expected) in [
            (vec!["", "", ""], &any, "a b", "a b a"),
            (vec!["b", ""], &any, "a b", "b a"),
            (vec!["a", "a"], &any, "a b", "a a"),
            // Its node is silent, not ready, or gone.
            (vec!["a", "b"], &any, "a? b c", "c b"),
            (vec!["a"], &any, "a! b", "b"),
            (vec!["a"], &any, "b", "b"),
            (vec!["a"], &edge, "a b+", "b"),
            // Nobody can take over.
            (vec!["a"], &any, "a?", "a!"),
            (vec!["a"], &edge, "b", "!"),
            (vec![""], &edge, "a b", "!"),
        ] {
            let gateway = |node: &&str| -> NatGateway {
                let spec = json!({"vpc": "shop", "nodeSelector": selector});
                let status = json!({"node": node});
                let metadata = json!({"name": "out"});
                let gateway = json!({"metadata": metadata, "spec": spec, "status": status});
                serde_json::from_value(gateway).unwrap()
            };
            let gateways: Vec<_> = held.iter().map(gateway).collect();
            let there: Vec<_> = nodes.split(' ').map(node).collect();
            let gateways: Vec<&NatGateway> = gateways.iter().collect();
            let placements = plan(&gateways, &there.iter().collect::<Vec<_>>());
            let text = |placement: &Placement| {
                let mark = if placement.serves { "" } else { "!" };
                format!("{}{mark}", placement.node)
            };
            let placements: Vec<_> = placements.iter().map(text).collect();
            assert_eq!(
                placements.join(" "),
                expected,
                "{held:?} {selector} {nodes}"
            );
        }
    }
}
