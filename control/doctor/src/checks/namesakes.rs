//! What may be meant by the name of an object that does not exist.

use fairlead_objects::ObjectName;
use fairlead_store::Key;
use fairlead_views::doctor::Subject;

use super::traffic::nearest;
use crate::facts::Facts;

const NAMESPACES_MAX: usize = 256;

impl Facts {
    /// For a missing Secret, ConfigMap, claim or ServiceAccount.
    ///
    /// A finding's reader need not be allowed to list Secrets, so neither a Secret's name nor its location is told.
    pub(super) fn namesake(&self, missing: &Subject) -> Option<String> {
        let (kind, own, name) = (&*missing.kind, &*missing.namespace, &*missing.name);
        let is_secret = kind == "Secret";
        let twin = if is_secret { "ConfigMap" } else { "Secret" };
        if matches!(kind, "Secret" | "ConfigMap") && self.has_object(twin, own, name) {
            return Some(format!("A {twin} has that name, so the kind may be wrong."));
        }
        if let Some(near) = self.near_name(kind, own, name) {
            let near = if is_secret { "A similar Secret" } else { near };
            return Some(format!("{near} exists, so the name may be wrong."));
        }
        let other = self.namespace_with(own, |it| self.has_object(kind, it, name))?;
        let location = match is_secret {
            true => "Another namespace".to_owned(),
            false => format!("The namespace {other}"),
        };
        Some(format!(
            "{location} has a {kind} of that name, but it must be in {own}."
        ))
    }

    /// Of those that a finding in `own` may name.
    pub(super) fn namespace_with(&self, own: &str, exists: impl Fn(&str) -> bool) -> Option<&str> {
        let names = self.objects.namespaces.iter().take(NAMESPACES_MAX);
        let mut names = names.filter_map(|it| it.metadata.name.as_deref());
        names.find(|it| exists(it) && self.may_name(own, it))
    }

    fn has_object(&self, kind: &str, namespace: &str, name: &str) -> bool {
        let (objects, full) = (&self.objects, || ObjectName::new(namespace, name));
        match kind {
            "PersistentVolumeClaim" => objects.persistent_volume_claims.get(&full()).is_some(),
            "ServiceAccount" => objects.service_accounts.get(&full()).is_some(),
            _ => {
                let key = Key::object("", plural(kind), Some(namespace), name);
                objects.others.get(&key).is_some()
            }
        }
    }

    fn near_name<'a>(&'a self, kind: &str, namespace: &'a str, name: &str) -> Option<&'a str> {
        let objects = &self.objects;
        match kind {
            "PersistentVolumeClaim" => {
                let all = objects.persistent_volume_claims.in_namespace(namespace);
                nearest(name, all.filter_map(|it| it.metadata.name.as_deref()))
            }
            "ServiceAccount" => {
                let all = objects.service_accounts.in_namespace(namespace);
                nearest(name, all.filter_map(|it| it.metadata.name.as_deref()))
            }
            _ => {
                let prefix = Key::prefix("", plural(kind), Some(namespace));
                nearest(name, objects.others.under(&prefix).map(|it| it.0.name()))
            }
        }
    }
}

fn plural(kind: &str) -> &'static str {
    match kind {
        "Secret" => "secrets",
        _ => "configmaps",
    }
}
