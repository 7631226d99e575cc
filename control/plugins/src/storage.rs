//! StorageObjectInUseProtection and PersistentVolumeClaimResize.

use fairlead_api::{json::text, metadata, quantity::Quantity};
use serde_json::Value;

use crate::{Write, default_class::STORAGE_CLASS_ANNOTATION};

/// Adds a finalizer, which a controller removes when nothing uses the object any more.
pub(crate) fn protect(object: &mut Value, finalizer: &str) {
    let before = object.clone();
    let mut finalizers = metadata::finalizers(&before);
    if !finalizers.contains(&finalizer) {
        finalizers.push(finalizer);
        metadata::set_finalizers(object, &finalizers);
    }
}

/// Refuses to grow a claim unless its class allows that.
pub(crate) fn validate_resize(write: &Write<'_>, claim: &Value) -> Result<(), String> {
    let size = |claim: &Value| {
        Quantity::from_json(&claim["spec"]["resources"]["requests"]["storage"]).ok()
    };
    let Some(old) = write.old.filter(|old| size(claim) > size(old)) else {
        return Ok(());
    };
    let annotated = old["metadata"]["annotations"][STORAGE_CLASS_ANNOTATION].as_str();
    let name = annotated.unwrap_or(text(old, "/spec/storageClassName"));
    let class = Some(name).filter(|name| !name.is_empty());
    let class = class.and_then(|name| write.get(("storage.k8s.io", "storageclasses"), None, name));
    if class.is_some_and(|class| class["allowVolumeExpansion"] == true) {
        return Ok(());
    }
    Err("only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize".to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{World, kind};

    #[test]
    fn claim_grows_only_if_its_class_allows_it() {
        let world = World::default()
            .with(
                "storageclasses",
                "growing",
                json!({"allowVolumeExpansion": true}),
            )
            .with("storageclasses", "fixed", json!({}));
        let claims = kind("", "persistentvolumeclaims");
        for (class, size, is_allowed) in [
            ("growing", "2Gi", true),
            ("fixed", "2Gi", false),
            ("", "2Gi", false),
            ("fixed", "1024Mi", true),
        ] {
            let claim = |size| json!({"spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}}});
            let admitted = world.admit(&claims, Some(&claim("1Gi")), claim(size));
            assert_eq!(admitted.is_ok(), is_allowed, "{class} {size}");
        }
    }
}
