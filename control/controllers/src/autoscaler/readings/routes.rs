//! The requests of an Ingress or a route, as the nodes' proxies count them.

use std::collections::BTreeMap;

use fairlead_api::{gateway, ingress, proxy_settings::CONTROLLER, selector::LabelSelector};
use fairlead_objects::{Cache, ObjectName};
use fairlead_views::usage::RouteRate;

pub(super) const METRIC: &str = "requests-per-second";

/// Whether our proxies serve an object. An adapter may know [`METRIC`] for the objects of other controllers.
pub(super) fn is_served(cache: &Cache, group: &str, kind: &str, name: &ObjectName) -> bool {
    let is_ours = |reports: &gateway::Reports| reports.own_position.is_some();
    match (group, kind) {
        ("networking.k8s.io", "Ingress") => {
            let class = cache.ingresses.get(name);
            let class = class.and_then(|object| ingress::class_name(object));
            let class = class.and_then(|own| cache.ingress_classes.get(&ObjectName::cluster(own)));
            class.and_then(|class| class.spec.as_ref()?.controller.as_deref()) == Some(CONTROLLER)
        }
        (gateway::GROUP, "HTTPRoute") => {
            (cache.http_routes.get(name)).is_some_and(|route| is_ours(&route.reports))
        }
        (gateway::GROUP, "GRPCRoute") => {
            (cache.grpc_routes.get(name)).is_some_and(|route| is_ours(&route.reports))
        }
        _ => false,
    }
}

/// An object's thousandths of a request a second. `selector` chooses by the labels `rule` and `service`.
pub(super) fn millis<'a>(
    rates: impl Iterator<Item = &'a RouteRate>,
    kind: &str,
    name: &ObjectName,
    selector: &LabelSelector,
) -> u64 {
    let object = name.to_string();
    let own = rates.filter(|rate| rate.kind == kind && rate.object == object);
    let chosen = own.filter(|rate| {
        let port = rate.backend.split_once('/').map(|(_, port)| port);
        let service = port.and_then(|port| port.split(':').next());
        let mut labels = BTreeMap::from([("rule".to_owned(), rate.rule.clone())]);
        labels.extend(service.map(|service| ("service".to_owned(), service.to_owned())));
        selector.matches(&labels)
    });
    chosen.fold(0, |sum, rate| sum.saturating_add(rate.millis_per_second))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selector_chooses_among_the_objects_rules_and_services() {
        let rates = [
            ("HTTPRoute", "shop/web", "cart", "shop/cart:80", 1),
            ("HTTPRoute", "shop/web", "cart", "shop/canary:80", 10),
            ("HTTPRoute", "shop/web", "moved", "", 100),
            ("HTTPRoute", "other/web", "cart", "other/cart:80", 1000),
            ("Ingress", "shop/web", "cart", "shop/cart:80", 10_000),
        ];
        let rates = rates.map(|(kind, object, rule, backend, millis)| RouteRate {
            kind: kind.to_owned(),
            object: object.to_owned(),
            rule: rule.to_owned(),
            backend: backend.to_owned(),
            millis_per_second: millis,
        });
        for (labels, expected) in [
            (json!({}), 111),
            (json!({"rule": "cart"}), 11),
            (json!({"service": "canary"}), 10),
            (json!({"rule": "moved", "service": "cart"}), 0),
        ] {
            let selector = serde_json::from_value(json!({"matchLabels": labels})).unwrap();
            let selector = LabelSelector::from_object(&selector).unwrap();
            let name = ObjectName::new("shop", "web");
            let sum = millis(rates.iter(), "HTTPRoute", &name, &selector);
            assert_eq!(sum, expected, "{labels}");
        }
    }
}
