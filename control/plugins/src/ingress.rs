//! Warns of the parts of an Ingress that the proxy does not honour. That depends on the Ingress's class.

use fairlead_api::{ingress, json::text};
use serde_json::Value;

use crate::Write;

pub(crate) fn warnings(write: &Write<'_>, object: &Value) -> Vec<String> {
    ingress::warnings(write.namespace.unwrap_or_default(), object, |name| {
        let class = write.get(("networking.k8s.io", "ingressclasses"), None, name)?;
        Some(text(&class, "/spec/controller").to_owned())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{World, kind};

    #[test]
    fn snippet_is_named_if_the_class_is_ours() {
        const SNIPPET: &str = "nginx.ingress.kubernetes.io/server-snippet";
        let ingresses = kind("networking.k8s.io", "ingresses");
        let annotations = json!({"kubernetes.io/ingress.class": "nginx", SNIPPET: "deny all;"});
        for (controller, is_named) in [("fairlead.io/proxy", true), ("a.example/b", false)] {
            let class = json!({"spec": {"controller": controller}});
            let world = World::default().with("ingressclasses", "nginx", class);
            let ingress = json!({"metadata": {"annotations": annotations}, "spec": {}});
            let (_, remarks) = world.admit(&ingresses, None, ingress).unwrap();
            assert_eq!(remarks.warnings.concat().contains(SNIPPET), is_named);
        }
    }
}
