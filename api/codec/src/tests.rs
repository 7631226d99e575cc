use std::{collections::BTreeMap, fmt::Debug};

use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::json;

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
enum Shape {
    Point,
    Circle(f64),
    Line(i8, i8),
    Named { name: String },
}

#[derive(Debug, PartialEq, Deserialize)]
struct Drawing {
    shapes: Vec<Shape>,
    corner: Option<(u8, u8)>,
    layers: Option<BTreeMap<i8, u8>>,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// Decodes the value both as it is and as bytes.
fn decode<T: DeserializeOwned + PartialEq + Debug>(value: &Value) -> Result<T, DecodeError> {
    let decoded = from_value(value);
    assert_eq!(decoded, from_slice(value.to_string().as_bytes()));
    decoded
}

#[test]
fn result_is_that_of_serde_json() {
    let pod = json!({
        "metadata": {"name": "a\"\n", "creationTimestamp": "2026-01-02T03:04:05Z", "labels": null},
        "unknown": [{"a": [[], {}]}, 1],
        "spec": {"priority": -1, "containers": [{
            "name": "web", "tty": true, "resources": {"limits": {"cpu": "1"}},
            "livenessProbe": {"tcpSocket": {"port": 80}}, "startupProbe": {"tcpSocket": {"port": "http"}},
        }]},
    });
    assert_eq!(
        decode::<Pod>(&pod).unwrap(),
        Pod::deserialize(&pod).unwrap()
    );
    let drawing = json!({
        "shapes": ["Point", {"Point": null}, {"Circle": 1.5}, {"Line": [-1, 2]}, {"Named": {"name": "a"}}],
        "corner": [1, 2], "layers": {"-1": 2, "3": 4}, "more": {"a": [null, u64::MAX]},
    });
    assert_eq!(
        decode::<Drawing>(&drawing).unwrap(),
        Drawing::deserialize(&drawing).unwrap()
    );
}

#[test]
fn list_of_values_stands_for_a_struct() {
    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Port {
        number: u16,
    }
    assert_eq!(decode(&json!([80])), Ok(Port { number: 80 }));
    assert_eq!(decode(&json!([])), Ok(Port::default()));
}

#[test]
fn error_names_its_field() {
    let containers = json!([{"args": ["a"]}, {"ports": [{"containerPort": "80"}]}]);
    assert_eq!(
        decode::<Pod>(&json!({"spec": {"containers": containers}}))
            .unwrap_err()
            .to_string(),
        r#"spec.containers[1].ports[0].containerPort: invalid type: string "80", expected i32"#
    );
    for (drawing, expected) in [
        (json!({}), "missing field `shapes`"),
        (json!([[]]), "invalid type: sequence"),
        (json!({"shapes": null}), "shapes: invalid type: null"),
        (
            json!({"shapes": ["Point", "Cube"]}),
            "shapes[1]: unknown variant `Cube`",
        ),
        (json!({"shapes": ["Circle"]}), "shapes[0]: expected a map"),
        (json!({"shapes": [{}]}), "shapes[0]: invalid type: nothing"),
        (
            json!({"shapes": [{"Named": {}}]}),
            "shapes[0].Named: missing field `name`",
        ),
        (
            json!({"shapes": [{"Named": {"age": {}}}]}),
            "shapes[0].Named.age: unknown field",
        ),
        (
            json!({"shapes": [{"Line": [1, 200]}]}),
            "shapes[0].Line[1]: invalid value",
        ),
        (
            json!({"layers": {"1": "2"}}),
            "layers.1: invalid type: string",
        ),
        (
            json!({"layers": {"a": 2}}),
            "layers.a: invalid type: string",
        ),
        (json!({"corner": [1]}), "corner: invalid length 1"),
        (json!({"corner": [1, 2, 3]}), "corner[2]: expected no more"),
    ] {
        let error = decode::<Drawing>(&drawing).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn malformed_json_is_refused() {
    for json in ["", "{", "{} 1", &"[".repeat(10_000)] {
        assert!(Pod::from_json(json.as_bytes()).is_err(), "{json:.9}");
    }
}
