//! DefaultStorageClass and DefaultIngressClass: an object that names no class gets the newest default one.

use std::cmp::Reverse;

use fairlead_api::{
    ingress::{CLASS_ANNOTATION, IS_DEFAULT_CLASS},
    json::text,
    kinds::storage_class,
    metadata,
};
use serde_json::Value;

use crate::Write;

/// The annotation by which claims named their class before `spec.storageClassName` existed.
pub(crate) const STORAGE_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

pub(crate) fn of_claim(write: &Write<'_>, claim: &mut Value) {
    let mut classes = write.list(("storage.k8s.io", "storageclasses"), None);
    classes.retain(storage_class::is_default);
    assign(
        claim,
        "storageClassName",
        STORAGE_CLASS_ANNOTATION,
        &classes,
    );
}

pub(crate) fn of_ingress(write: &Write<'_>, ingress: &mut Value) {
    let mut classes = write.list(("networking.k8s.io", "ingressclasses"), None);
    classes.retain(|class| class["metadata"]["annotations"][IS_DEFAULT_CLASS] == "true");
    assign(ingress, "ingressClassName", CLASS_ANNOTATION, &classes);
}

/// An empty name in `field` asks for no class, so it stays.
fn assign(object: &mut Value, field: &str, annotation: &str, defaults: &[Value]) {
    let has_class = !object["spec"][field].is_null()
        || !object["metadata"]["annotations"][annotation].is_null();
    let newest = defaults.iter().max_by_key(|class| {
        let created = text(class, "/metadata/creationTimestamp");
        (created, Reverse(metadata::name(class)))
    });
    if let (false, Some(class)) = (has_class, newest) {
        object["spec"][field] = metadata::name(class).into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{World, kind};

    #[test]
    fn object_without_a_class_gets_the_newest_default() {
        for (resource, classes, mark, field, annotation) in [
            (
                kind("", "persistentvolumeclaims"),
                "storageclasses",
                "storageclass",
                "storageClassName",
                "volume.beta.kubernetes.io/storage-class",
            ),
            (
                kind("networking.k8s.io", "ingresses"),
                "ingressclasses",
                "ingressclass",
                "ingressClassName",
                "kubernetes.io/ingress.class",
            ),
        ] {
            let class = |year: &str, is_default: &str| {
                let annotations =
                    json!({format!("{mark}.kubernetes.io/is-default-class"): is_default});
                json!({"metadata": {"creationTimestamp": year, "annotations": annotations}})
            };
            let world = World::default()
                .with(classes, "a", class("2020", "true"))
                .with(classes, "b", class("2021", "true"))
                .with(classes, "c", class("2021", "true"))
                .with(classes, "d", class("2022", "false"));
            let stored = json!({});
            for (old, object, expected) in [
                (None, json!({}), Some("b")),
                (None, json!({"spec": {field: ""}}), Some("")),
                (None, json!({"spec": {field: "d"}}), Some("d")),
                (
                    None,
                    json!({"metadata": {"annotations": {annotation: "d"}}}),
                    None,
                ),
                (Some(&stored), json!({}), None),
            ] {
                let (admitted, _) = world.admit(&resource, old, object).unwrap();
                assert_eq!(admitted["spec"][field].as_str(), expected, "{admitted}");
            }
        }
    }
}
