//! Where packets for some destinations go that a VPC's pods send.

use std::net::IpAddr;

use ipnetwork::IpNetwork;
use serde_json::Value;

use super::columns::{AGE, NAME, column, count, number, selector, text, wide};
use super::defaults::{object, set};
use super::definition::{ALL_METADATA, Builtin, builtin};
use super::network::world::{self, World};
use super::network::{READY_COLUMN, addresses, fixed, named, range, texts, through};
use super::subnet::OF_VPC;
use super::validation::{label_selector, metadata, not_negative};
use crate::generation;
use crate::names;
use crate::network::VpcRoute;
use crate::resource::{Column, Definition, Resource, Subresource};
use crate::status::FieldError;

/// The kind VpcRoute.
pub static VPC_ROUTE: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        subresources: vec![Subresource::Status],
        status_keeps: ALL_METADATA,
        generation: Some(generation::content),
        selectable_fields: vec![OF_VPC],
        columns: COLUMNS.to_vec(),
        normalize: Box::new(through::<VpcRoute>),
        default: Box::new(default),
        validate: Box::new(validate),
        checks_take_long: |_| true,
        admit: Box::new(|write, new| world::admit_spec(write, new, World::check_route)),
        ..builtin::<VpcRoute>()
    })
});

const METRIC: i64 = 100;
const VIA: [&str; 4] = ["addresses", "pods", "natGateway", "blackhole"];

const COLUMNS: &[Column] = &[
    NAME,
    column("VPC", |route, _| text(route, "/spec/vpc").into()),
    column("Destination", |route, _| {
        text(route, "/spec/destination").into()
    }),
    column("Via", |route, _| via(route)),
    count("Metric", |route, _| number(route, "/spec/metric").into()),
    READY_COLUMN,
    AGE,
    wide("Next-Hops", |route, _| texts(route, "/status/nextHops")),
];

fn via(route: &Value) -> Value {
    match given(route).first() {
        Some(&"addresses") => texts(route, "/spec/via/addresses"),
        Some(&"pods") => {
            let namespace = text(route, "/spec/via/pods/namespace");
            let selector = selector(route, "/spec/via/pods/selector");
            let selector = selector.as_str().unwrap_or_default();
            format!("pods {namespace}/{selector}").into()
        }
        Some(&"natGateway") => format!("natgateway/{}", text(route, "/spec/via/natGateway")).into(),
        Some(&"blackhole") => "blackhole".into(),
        _ => "<none>".into(),
    }
}

/// Which ways the route names.
fn given(route: &Value) -> Vec<&'static str> {
    let via = route.pointer("/spec/via");
    let is_given = |name: &&str| via.is_some_and(|via| via.get(*name).is_some());
    VIA.into_iter().filter(is_given).collect()
}

fn default(route: &mut Value) {
    if let Some(spec) = object(route, "spec") {
        set(spec, "metric", METRIC);
    }
}

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    errors.extend(named(
        new,
        "/spec/vpc",
        "spec.vpc",
        "name the Vpc whose pods follow the route",
    ));
    let (destination, field) = (text(new, "/spec/destination"), "spec.destination");
    let destination = if destination.is_empty() {
        let hint = "give the range that the route leads to, as 192.168.0.0/16";
        errors.push(FieldError::required(field, hint));
        None
    } else {
        range(destination, field)
            .map_err(|error| errors.push(error))
            .ok()
    };
    errors.extend(not_negative(new, "/spec/metric", "spec.metric"));
    match given(new)[..] {
        [] => {
            let hint = format!("say where to: one of {}", VIA.join(", "));
            errors.push(FieldError::required("spec.via", &hint));
        }
        ["addresses"] => errors.extend(next_hops(new, destination)),
        ["pods"] => {
            errors.extend(named(
                new,
                "/spec/via/pods/namespace",
                "spec.via.pods.namespace",
                "name the namespace of the pods",
            ));
            let (pointer, field) = ("/spec/via/pods/selector", "spec.via.pods.selector");
            label_selector(new, pointer, field, &mut errors);
        }
        [_] => {}
        ref several => {
            let why = format!("leads to one of {}, not to several", several.join(", "));
            errors.push(FieldError::forbidden("spec.via", &why));
        }
    }
    errors.extend(fixed(new, old, &["vpc"]));
    errors
}

/// The addresses that packets go by, of the family of what they are for.
fn next_hops(route: &Value, destination: Option<IpNetwork>) -> Vec<FieldError> {
    let (pointer, field) = ("/spec/via/addresses", "spec.via.addresses");
    let mut errors = Vec::new();
    let hops = addresses(route, pointer, field, &mut errors);
    let is_other = |hop: &&IpAddr| destination.is_some_and(|to| to.is_ipv4() != hop.is_ipv4());
    for hop in hops.iter().filter(is_other) {
        let rule = "is not of the destination's family";
        errors.push(FieldError::invalid(field, hop.to_string(), rule));
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::network::check;
    use super::*;

    fn spec(destination: &str, via: Value) -> Value {
        json!({"vpc": "a", "destination": destination, "via": via})
    }

    #[test]
    fn route_leads_to_one_thing_of_its_family() {
        let pods = json!({"pods": {"namespace": "a", "selector": {"matchLabels": {"app": "vpn"}}}});
        check(
            &VPC_ROUTE,
            &[
                (spec("192.168.0.0/16", pods), &[]),
                (spec("::/0", json!({"natGateway": "out"})), &[]),
                (spec("10.9.0.0/16", json!({"blackhole": true})), &[]),
                (
                    json!({}),
                    &[
                        "spec.vpc: Required",
                        "spec.destination: Required",
                        "spec.via: Required",
                    ],
                ),
                (
                    spec("0.0.0.0/0", json!({"natGateway": "out", "blackhole": true})),
                    &["spec.via: Forbidden: leads to one of natGateway, blackhole, not to several"],
                ),
                (
                    spec(
                        "0.0.0.0/0",
                        json!({"addresses": ["fd00::1", "10.0.0.1", "10.0.0.1"]}),
                    ),
                    &[
                        r#"spec.via.addresses[2]: Duplicate value: "10.0.0.1""#,
                        r#"spec.via.addresses: Invalid value: "fd00::1": is not of the destination's"#,
                    ],
                ),
                (
                    spec("0.0.0.0/0", json!({"pods": {}})),
                    &["spec.via.pods.namespace: Required value"],
                ),
            ],
        );
    }

    #[test]
    fn table_says_where_a_route_leads() {
        let pods = json!({"pods": {"namespace": "a", "selector": {"matchLabels": {"app": "vpn"}}}});
        for (way, expected) in [
            (
                json!({"addresses": ["10.0.0.1", "10.0.0.2"]}),
                "10.0.0.1,10.0.0.2",
            ),
            (pods, "pods a/app=vpn"),
            (json!({"natGateway": "out"}), "natgateway/out"),
            (json!({"blackhole": true}), "blackhole"),
        ] {
            assert_eq!(via(&json!({"spec": {"via": way}})), expected);
        }
    }
}
