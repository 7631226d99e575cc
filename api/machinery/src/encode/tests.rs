use serde_json::json;

use super::*;

#[test]
fn list_has_its_metadata_and_items() {
    let list = json!({
        "kind": "SecretList", "apiVersion": "v1",
        "metadata": { "resourceVersion": "7" },
        "items": [{ "type": "a" }, { "type": "b" }],
    });
    let expected = b"k8s\0\x0a\x10\x0a\x02v1\x12\x0aSecretList\
        \x12\x0f\x0a\x03\x12\x017\x12\x03\x1a\x01a\x12\x03\x1a\x01b";
    assert_eq!(protobuf(&list).unwrap(), expected);
}

#[test]
fn event_is_framed_by_its_length() {
    let event =
        json!({ "type": "ERROR", "object": { "kind": "Status", "apiVersion": "v1", "code": 7 } });
    let expected = b"\0\0\0\x21\x0a\x05ERROR\x12\x18\x0a\x16\
        k8s\0\x0a\x0c\x0a\x02v1\x12\x06Status\x12\x02\x30\x07";
    assert_eq!(protobuf_event(&event).unwrap(), expected);
}

#[test]
fn kinds_without_tags_and_wrong_types_have_no_form() {
    for object in [
        json!({ "kind": "Vpc", "apiVersion": "net.fairlead.io/v1alpha1" }),
        json!({ "kind": "Widget", "apiVersion": "example.com/v1" }),
        json!({ "kind": "Deployment", "apiVersion": "apps.example.com/v1" }),
        json!({ "kind": "Secret", "apiVersion": "v1", "type": 1 }),
    ] {
        assert_eq!(protobuf(&object), None, "{object}");
    }
}
