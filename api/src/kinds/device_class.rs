//! A named selection of devices, which claims refer to.

use fairlead_cel::Patterns;
use serde_json::Value;

use super::defaults::object;
use super::definition::Builtin;
use super::device::{self, ITEMS_MAX, selector::selectors};
use super::is_extended;
use super::located::Located;
use super::validation::metadata;
use crate::resource::{Definition, Resource, Scope};
use crate::status::FieldError;
use crate::{generation, names};

/// The kind DeviceClass.
pub static DEVICE_CLASS: Builtin = Builtin::new(|| {
    Resource::new(Definition {
        scope: Scope::Cluster,
        generation: Some(generation::content),
        default: Box::new(|class| _ = object(class, "spec")),
        validate: Box::new(validate),
        ..device::kind("DeviceClass", "deviceclasses")
    })
});

fn validate(new: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = metadata(new, old, names::dns_1123_subdomain);
    let spec = Located::root(new).get("spec");
    errors.extend(selectors(&spec.get("selectors"), &Patterns::default()));
    errors.extend(device::each(
        &spec.get("config"),
        ITEMS_MAX,
        device::configuration,
    ));
    errors.extend(spec.get("extendedResourceName").follows(|name| {
        let fits = is_extended(name) && names::qualified_name(name).is_empty();
        (!fits).then(|| "must be a valid extended resource name".to_owned())
    }));
    errors
}
