mod properties;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::managers::Managers;
use super::*;
use crate::decode::{self, FieldValidation};
use crate::fixture::{CONFIG_MAP, DEPLOYMENT, NODE, POD, SERVICE};
use crate::resource::{Definition, Resource, Schema};
use crate::status::Status;

/// An object and its `managedFields`. It is normalised and defaulted, but not validated.
#[derive(Clone, Debug, PartialEq)]
struct Live {
    resource: Resource,
    object: Option<Value>,
    managed: String,
    /// The number of writes that changed something; also the clock.
    revision: i64,
}

impl Live {
    fn new(resource: &Resource) -> Self {
        Self {
            resource: resource.clone(),
            object: None,
            managed: String::new(),
            revision: 0,
        }
    }

    fn apply(&mut self, manager: &str, mut object: Value, force: bool) -> Result<(), Status> {
        let resource = self.resource.clone();
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.clone().into();
        let configuration = Configuration::new(&resource, object)?;
        let mut tracker = self.tracker(&resource, manager);
        let merged = tracker.apply(self.object.as_ref(), &configuration, force);
        self.store(tracker, merged)
    }

    fn patch(&mut self, manager: &str, patch: Value) {
        let resource = self.resource.clone();
        let mut next = crate::patch::merge(&self.at(""), &patch).unwrap();
        let mut tracker = self.tracker(&resource, manager);
        tracker.update(&mut next);
        self.store(tracker, next).unwrap();
    }

    fn tracker<'a>(&self, resource: &'a Resource, manager: &'a str) -> Tracker<'a> {
        let now = Timestamp::from_second(self.revision).unwrap();
        Tracker::new(resource, Manager::named(manager), now, &self.managed).unwrap()
    }

    fn store(&mut self, mut tracker: Tracker<'_>, next: Value) -> Result<(), Status> {
        let mut next = decode::value(&self.resource, next, FieldValidation::Strict)?.value;
        (self.resource.default)(&mut next);
        tracker.compare(self.object.as_ref(), &mut next)?;
        if let Some(managed) = tracker.finish(self.object.as_ref() != Some(&next))? {
            (self.object, self.managed) = (Some(next), managed);
            self.revision += 1;
        }
        Ok(())
    }

    fn at(&self, pointer: &str) -> Value {
        self.object
            .as_ref()
            .and_then(|object| object.pointer(pointer))
            .cloned()
            .unwrap_or_default()
    }

    fn owners(&self) -> Vec<String> {
        let entries = Managers::decode(&self.managed).unwrap().0;
        entries
            .iter()
            .map(|entry| format!("{entry}: {}", entry.fields.paths().join(" ")))
            .collect()
    }
}

fn yaml(text: &str) -> Value {
    decode::yaml_value(text.as_bytes()).unwrap()
}

fn widgets() -> Resource {
    let schema = yaml(
        "
        properties:
          free: {x-kubernetes-preserve-unknown-fields: true}
          whole: {x-kubernetes-map-type: atomic}
          tags: {x-kubernetes-list-type: set}
          parts:
            x-kubernetes-list-type: map
            x-kubernetes-list-map-keys: [zone, id]
            items: {properties: {id: {}, zone: {default: a}, size: {}, color: {}}}",
    );
    Resource::new(Definition::bare(
        "example.com",
        "v1",
        "Widget",
        "widgets",
        Schema::OpenApi(schema.into()),
    ))
}

/// Runs steps of the form `VERB MANAGER YAML`, until one fails.
fn run(resource: &Resource, steps: &[&str]) -> Result<Live, Status> {
    let mut live = Live::new(resource);
    for step in steps {
        let (verb, rest) = step.split_once(' ').unwrap();
        let (manager, body) = rest.split_once(' ').unwrap();
        match verb {
            "patch" => live.patch(manager, yaml(body)),
            _ => live.apply(manager, yaml(body), verb == "force")?,
        }
    }
    Ok(live)
}

#[track_caller]
fn check(resource: &Resource, steps: &[&str], pointer: &str, expected: &str) {
    assert_eq!(
        run(resource, steps).unwrap().at(pointer),
        yaml(expected),
        "{steps:?}"
    );
}

#[track_caller]
fn check_error(resource: &Resource, steps: &[&str], code: u16, ending: &str) {
    let error = run(resource, steps).unwrap_err();
    assert!(
        error.code == code && error.message.ends_with(ending),
        "{error:?}"
    );
}

#[test]
fn dropped_field_goes_with_its_last_owner() {
    for (between, expected) in [
        ("apply b {}", "null"),
        ("apply b data: {k: one}", "{k: one}"),
        ("apply b data: {l: null}", "{l: ''}"),
        ("force b data: {k: two}", "{k: two}"),
        ("patch b data: {k: two}", "{k: two}"),
        ("patch b data: {k: one}", "null"),
        ("patch a data: {l: two}", "{l: two}"),
    ] {
        for last in ["apply a {}", "apply a data: {}", "apply a data: null"] {
            check(
                &CONFIG_MAP,
                &["apply a data: {k: one}", between, last],
                "/data",
                expected,
            );
        }
    }
}

#[test]
fn dropped_struct_takes_its_defaults_along() {
    let steps = [
        "apply a spec: {containers: [{name: c, livenessProbe: {tcpSocket: {port: 1}}}]}",
        "apply a spec: {containers: [{name: c}]}",
    ];
    check(&POD, &steps, "/spec/containers/0/livenessProbe", "null");
    check(
        &DEPLOYMENT,
        &["apply a spec: {replicas: 3}", "apply a {}"],
        "/spec/replicas",
        "1",
    );
}

#[test]
fn item_goes_even_if_an_updater_owns_a_field_of_it() {
    let steps = [
        "apply a parts: [{id: 1}, {id: 2}]",
        "patch b parts: [{id: 1, size: 5}, {id: 2}]",
        "apply a parts: [{id: 2}]",
    ];
    check(&widgets(), &steps, "/parts", "[{id: 2}]");
    assert_eq!(run(&widgets(), &steps).unwrap().owners().len(), 1);
}

#[test]
fn applied_items_are_ordered_among_the_others() {
    for (applied, expected) in [
        ("[9]", "[1, 2, 3, 9]"),
        ("[9, 1]", "[9, 1, 2, 3]"),
        ("[1, 9, 3]", "[1, 2, 9, 3]"),
        ("[2, 1]", "[2, 1, 3]"),
    ] {
        check(
            &widgets(),
            &[
                "apply a tags: [1, 2, 3]",
                &format!("apply b tags: {applied}"),
            ],
            "/tags",
            expected,
        );
    }
}

#[test]
fn applied_item_replaces_all_items_with_its_key() {
    let twice = "patch a parts: [{id: 1, size: 1}, {id: 1, size: 2}]";
    check(
        &widgets(),
        &[twice, "apply b parts: [{id: 2}]"],
        "/parts/1/size",
        "2",
    );
    check(
        &widgets(),
        &[twice, "force b parts: [{id: 1}]"],
        "/parts",
        "[{id: 1}]",
    );
    check_error(
        &widgets(),
        &[twice, "apply b parts: [{id: 1}]"],
        409,
        r#".parts[id=1,zone="a"]"#,
    );
}

#[test]
fn conflict_names_the_unit_of_ownership() {
    let widgets = widgets();
    for (resource, first, second, path) in [
        (&*CONFIG_MAP, "data: {k: a}", "data: {k: b}", ".data.k"),
        (
            &SERVICE,
            "spec: {selector: {a: b}}",
            "spec: {selector: {c: d}}",
            ".spec.selector",
        ),
        (
            &SERVICE,
            "spec: {ports: [{port: 80, name: a}]}",
            "spec: {ports: [{port: 80, protocol: TCP, name: b}]}",
            r#".spec.ports[port=80,protocol="TCP"].name"#,
        ),
        (
            &DEPLOYMENT,
            "spec: {selector: {matchLabels: {a: b}}}",
            "spec: {selector: {matchLabels: {c: d}}}",
            ".spec.selector",
        ),
        (
            &POD,
            "spec: {tolerations: [{key: a}]}",
            "spec: {tolerations: []}",
            ".spec.tolerations",
        ),
        (
            &POD,
            "spec: {hostname: a}",
            "spec: {hostname: null}",
            ".spec.hostname",
        ),
        (&widgets, "whole: {a: 1}", "whole: {b: 1}", ".whole"),
        (&widgets, "free: {a: [1]}", "free: {a: [2]}", ".free.a"),
        (&widgets, "free: 1", "free: {a: 1}", ".free"),
        (&widgets, "free: {a: 1}", "free: 1", ".free"),
    ] {
        let message = format!("Apply failed with 1 conflict: conflict with \"a\": {path}");
        check_error(
            resource,
            &[&format!("apply a {first}"), &format!("apply b {second}")],
            409,
            &message,
        );
    }
}

#[test]
fn several_conflicts_are_grouped_by_manager() {
    let steps = [
        "apply b data: {k: a, l: a}",
        "patch a data: {m: a}",
        "apply c data: {k: c, l: c, m: c}",
    ];
    let message = "Apply failed with 3 conflicts: conflicts with \"a\" using v1:\n- .data.m\n\
                   conflicts with \"b\":\n- .data.k\n- .data.l";
    check_error(&CONFIG_MAP, &steps, 409, message);
}

#[test]
fn equal_quantities_do_not_conflict() {
    let steps = [
        "apply a spec: {overhead: {cpu: 1}}",
        "apply b spec: {overhead: {cpu: 1000m}}",
    ];
    check(&POD, &steps, "/spec/overhead/cpu", "'1'");
}

#[test]
fn malformed_configuration_is_refused() {
    for (body, ending) in [
        (
            "spec: {portz: 1}",
            "(/; /v1, Kind=Service): .spec.portz: field not declared in schema",
        ),
        (
            "spec: {ports: [{port: 1}, {port: 1, protocol: TCP}]}",
            r#".spec.ports: duplicate entries for key [port=1,protocol="TCP"]"#,
        ),
        (
            "spec: {ports: [{}]}",
            r#"omits key field "port" (and doesn't have default value)"#,
        ),
        (
            "metadata: {finalizers: [a, a]}",
            r#"duplicate entries for key [="a"]"#,
        ),
        (
            "metadata: {managedFields: []}",
            "metadata.managedFields must be nil",
        ),
        ("spec: {ports: {a: b}}", "of type []v1.ServicePort"),
        ("metadata: 1", "of type v1.ObjectMeta"),
    ] {
        check_error(&SERVICE, &[&format!("apply a {body}")], 400, ending);
    }
}

#[test]
fn entries_have_the_form_of_fields_v1() {
    let steps =
        ["patch a {metadata: {name: x, finalizers: [f]}, status: {conditions: [{type: T}]}}"];
    let expected = r#"
        - {manager: a, operation: Update, apiVersion: v1, time: "1970-01-01T00:00:00Z", fieldsType: FieldsV1,
           fieldsV1: {"f:metadata": {"f:finalizers": {".": {}, 'v:"f"': {}}}}}
        - {manager: a, operation: Update, apiVersion: v1, time: "1970-01-01T00:00:00Z", fieldsType: FieldsV1,
           subresource: status,
           fieldsV1: {"f:status": {"f:conditions": {".": {},
             'k:{"type":"T"}': {".": {}, "f:status": {}, "f:type": {}}}}}}"#;
    assert_eq!(yaml(&run(&NODE, &steps).unwrap().managed), yaml(expected));
}

#[test]
fn untracked_object_gets_owners_at_its_first_apply() {
    let steps = [
        "patch a data: {k: a}",
        "patch a metadata: {managedFields: [{}]}",
        "patch b data: {k: b}",
        "apply c data: {k: c}",
    ];
    assert_eq!(run(&CONFIG_MAP, &steps[..3]).unwrap().managed, "");
    check_error(
        &CONFIG_MAP,
        &steps,
        409,
        r#""before-first-apply" using v1: .data.k"#,
    );
}

#[test]
fn kubectl_takes_over_its_client_side_fields() {
    const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let manifest = |data| json!({"apiVersion": "v1", "data": yaml(data), "kind": "ConfigMap"});
    let mut created = manifest("{k: a, l: a}");
    created["metadata"]["annotations"][ANNOTATION] = created.to_string().into();
    let mut live = Live::new(&CONFIG_MAP);
    live.patch("kubectl-client-side-apply", created);
    live.patch("editor", manifest("{l: edited}"));
    for (manager, data, succeeds) in [
        ("helm", "{k: b}", false),
        ("kubectl", "{l: b}", false),
        ("kubectl", "{k: b}", true),
    ] {
        assert_eq!(
            live.apply(manager, manifest(data), false).is_ok(),
            succeeds,
            "{manager} {data}"
        );
    }
    assert_eq!(
        live.at("/metadata/annotations")[ANNOTATION],
        format!("{}\n", manifest("{k: b}"))
    );
    assert!(live.owners()[1].contains(ANNOTATION));
}

#[test]
fn oldest_updaters_merge_into_one_entry() {
    let mut live = run(&CONFIG_MAP, &["apply z data: {z: z}"]).unwrap();
    for name in ('a'..='m').map(String::from) {
        live.patch(&name, json!({"data": {&name: ""}}));
    }
    assert_eq!(live.owners().len(), 11);
    assert_eq!(
        live.owners()[1],
        r#""ancient-changes" using v1: .data.a .data.b .data.c .data.d"#
    );
}

#[test]
fn oversized_list_refuses_an_apply_but_not_an_update() {
    let wide = json!({"k".repeat(managers::SIZE_BYTES_MAX): 1});
    let deep = (0..managers::DEPTH_MAX).fold(json!(1), |inner, _| json!({"k": inner}));
    for free in [wide, deep] {
        let mut live = run(&widgets(), &["apply a tags: [1]"]).unwrap();
        assert_eq!(
            live.apply("b", json!({"free": free}), false)
                .unwrap_err()
                .code,
            413
        );
        live.patch("b", json!({"free": free}));
        assert_eq!((live.revision, live.managed.as_str()), (2, ""));
    }
}

#[test]
fn conflicts_are_all_counted_and_the_first_are_named() {
    let key = "k".repeat(100_000);
    let free = |value: u8| {
        let members: Value = (0..1500).map(|name| (name.to_string(), value)).collect();
        json!({"free": {&key: members}})
    };
    let mut live = Live::new(&widgets());
    live.apply("a", free(1), false).unwrap();
    let message = live.apply("b", free(2), false).unwrap_err().message;
    assert!(message.starts_with("Apply failed with 1500 conflicts"));
    assert_eq!(message.lines().count(), 1001);
    assert!(message.lines().all(|line| line.len() < 600));
}

#[test]
fn whole_number_with_a_fraction_is_the_same_item() {
    let mut live = Live::new(&widgets());
    live.patch("a", json!({"tags": [2], "parts": [{"id": 3}]}));
    let applied = json!({"tags": [2.0], "parts": [{"id": 3.0}]});
    live.apply("b", applied, true).unwrap();
    for list in ["/tags", "/parts"] {
        assert_eq!(live.at(list).as_array().unwrap().len(), 1, "{live:?}");
    }
}
