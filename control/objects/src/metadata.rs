//! Annotations and owners of typed objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::Object;

/// The value of an annotation.
pub fn annotation<'a>(object: &'a impl Object, key: &str) -> Option<&'a str> {
    object
        .metadata()
        .annotations
        .as_ref()?
        .get(key)
        .map(String::as_str)
}

/// Sets an annotation.
pub fn annotate(object: &mut impl Object, key: &str, value: &str) {
    let annotations = object.metadata_mut().annotations.get_or_insert_default();
    annotations.insert(key.to_owned(), value.to_owned());
}

/// The owner that controls an object, whatever it is.
pub fn any_controller(object: &impl Object) -> Option<&OwnerReference> {
    let owners = object
        .metadata()
        .owner_references
        .as_deref()
        .unwrap_or_default();
    owners.iter().find(|owner| owner.controller == Some(true))
}
