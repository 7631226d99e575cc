//! An address of the outside that stands for one pod.

use fairlead_api::field::at;
use fairlead_api::names;
use fairlead_api::network::{FloatingIp, FloatingIpSpec};
use fairlead_api::readiness;
use fairlead_api::resource::{Column, Definition};
use fairlead_api::status::FieldError;
use serde_json::Value;

use super::columns::{AGE, NAME, column, or_none, text, wide};
use super::definition::{Builtin, builtin};
use super::network::world::{self, World};
use super::network::{READY_COLUMN, fixed};
use super::own;
use super::part::Part;
use super::validation::{ip, metadata, special_ip};

/// The kind FloatingIp.
pub static FLOATING_IP: Builtin = Builtin::new(|| {
    let definition = Definition {
        short_names: vec!["fip".into()],
        columns: COLUMNS.to_vec(),
        validate: Box::new(validate),
        checks_take_long: |_| true,
        admit: Box::new(|write, new| world::admit_spec(write, new, World::check_floating_ip)),
        ..builtin::<FloatingIp>()
    };
    own::resource::<FloatingIp>(definition, readiness::reported)
});

const COLUMNS: &[Column] = &[
    NAME,
    column("Address", |floating, _| {
        text(floating, "/spec/address").into()
    }),
    column("Pod", |floating, _| {
        let (namespace, name) = (
            text(floating, "/spec/pod/namespace"),
            text(floating, "/spec/pod/name"),
        );
        format!("{namespace}/{name}").into()
    }),
    column("VPC", |floating, _| or_none(text(floating, "/status/vpc"))),
    column("Node", |floating, _| {
        or_none(text(floating, "/status/node"))
    }),
    READY_COLUMN,
    AGE,
    wide("Pod-Address", |floating, _| {
        or_none(text(floating, "/status/podAddress"))
    }),
];

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Part::<FloatingIpSpec>::spec(new);
    let address = at!(spec.address);
    let missing = address.not_empty("give the address that is to stand for the pod");
    errors.extend(
        missing
            .or_else(|| ip(address.text(), &address.path))
            .or_else(|| special_ip(address.text(), &address.path)),
    );
    errors.extend(at!(spec.pod.namespace).not_empty("name the namespace of the pod"));
    errors.extend(at!(spec.pod.name).not_empty("name the pod"));
    errors.extend(fixed(new, old, &[address.location]));
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::network::{check, errors_of};
    use super::*;

    #[test]
    fn address_is_one_that_others_reach_and_stays_while_the_pod_may_change() {
        let of = |address: &str, pod: &str| json!({"address": address, "pod": {"namespace": "a", "name": pod}});
        check(
            &FLOATING_IP,
            &[
                (of("203.0.113.7", "web"), &[]),
                (
                    json!({}),
                    &[
                        "spec.address: Required",
                        "spec.pod.namespace: Required",
                        "spec.pod.name: Required",
                    ],
                ),
                (
                    of("203", "web"),
                    &[r#"spec.address: Invalid value: "203": must be a valid IP"#],
                ),
                (
                    of("::1", "web"),
                    &[r#"spec.address: Invalid value: "::1": may not be in the"#],
                ),
            ],
        );
        let before = of("203.0.113.7", "web");
        let changed = |spec: &Value| errors_of(&FLOATING_IP, "a", spec, Some(&before)).len();
        assert_eq!(changed(&of("203.0.113.7", "other")), 0);
        assert_eq!(changed(&of("203.0.113.8", "web")), 1);
    }
}
