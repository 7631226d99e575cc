//! Decides which secondary interfaces a pod gets, from its annotation, its namespace's grant and the networks' definitions.

use std::collections::BTreeMap;

use fairlead_api::attachment::{
    DEFAULT_NETWORK, GRANT, KIND, NETWORKS, NetworkGrant, Selection, check_default_network,
    plugin_list, selections,
};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::is_static;

/// The objects behind the secondary networks of a node's pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkObjects {
    /// NetworkAttachmentDefinitions, by namespace and name.
    pub definitions: BTreeMap<(String, String), Value>,
    /// By the namespace that holds them.
    pub grants: BTreeMap<String, String>,
}

/// One secondary interface of a pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Attachment {
    /// What the pod asks for.
    pub selection: Selection,
    /// The CNI's list of plugins that make it.
    pub list: Value,
}

impl Attachment {
    /// Whether one of the plugins declares a capability of the CNI, such as `ips`.
    pub fn declares(&self, capability: &str) -> bool {
        let mut plugins = self.list["plugins"].as_array().into_iter().flatten();
        plugins.any(|plugin| plugin["capabilities"][capability] == true)
    }

    /// Whether a DHCP server chooses its routes, and not its definition.
    pub fn uses_dhcp(&self) -> bool {
        let mut plugins = self.list["plugins"].as_array().into_iter().flatten();
        plugins.any(|plugin| plugin["ipam"]["type"] == "dhcp")
    }
}

impl NetworkObjects {
    /// The pod's secondary interfaces, in the order of its annotation.
    ///
    /// # Errors
    /// Why the pod cannot have the networks that it names, and so must not start.
    pub fn attachments(&self, pod: &Pod, is_of_tenant: bool) -> Result<Vec<Attachment>, String> {
        let is_on_host = pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true);
        let annotations = pod.metadata.annotations.as_ref().filter(|_| !is_on_host);
        let written = |key: &str| Some(annotations?.get(key)?.as_str());
        check_default_network(written(DEFAULT_NETWORK))?;
        let Some(text) = written(NETWORKS) else {
            return Ok(Vec::new());
        };
        let holder = pod.metadata.namespace.as_deref().unwrap_or_default();
        let all =
            selections(text, holder).map_err(|why| format!("annotation {NETWORKS}: {why}"))?;
        if is_static(pod) && !all.is_empty() {
            return Err(format!(
                "a static pod cannot use objects of the API: remove its annotation {NETWORKS}"
            ));
        }
        let attachments = all.into_iter().map(|selection| {
            let network = format!("{}/{}", selection.namespace, selection.name);
            let found = self.attachment(holder, selection, is_of_tenant);
            found.map_err(|why| format!("network {network}: {why}"))
        });
        attachments.collect()
    }

    fn attachment(
        &self,
        holder: &str,
        selection: Selection,
        is_of_tenant: bool,
    ) -> Result<Attachment, String> {
        let key = (selection.namespace.clone(), selection.name.clone());
        let text = self.grants.get(holder).map_or("", String::as_str);
        // First, so that no response tells of another namespace's definitions.
        if !(NetworkGrant { holder, text }).covers(&key.0, &key.1) {
            return Err(format!(
                "it is not granted to the namespace {holder}: ask an administrator to list it in that namespace's \
                 annotation {GRANT}"
            ));
        }
        if let Some(why) = selection.unsupported() {
            return Err(why);
        }
        let definition = self.definitions.get(&key);
        let definition = definition.ok_or_else(|| format!("its {KIND} does not exist"))?;
        let list = plugin_list(definition).map_err(|why| format!("its spec.config {why}"))?;
        let choices = [
            ("ips", !selection.ips.is_empty()),
            ("mac", !selection.mac.is_empty()),
        ];
        let attachment = Attachment { selection, list };
        for (key, is_chosen) in choices {
            if is_chosen && is_of_tenant && !attachment.declares(key) {
                return Err(format!(
                    "a tenant's pod can choose its {key} only if the definition declares the capability {key:?}"
                ));
            }
        }
        Ok(attachment)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(named: &str, is_on_host: bool, is_of_tenant: bool) -> String {
        let plain = json!({"type": "macvlan"}).to_string();
        let open = json!({"type": "macvlan", "capabilities": {"ips": true}}).to_string();
        let definitions = [
            ("lan", &*plain),
            ("open", &*open),
            ("empty", ""),
            ("secret", &*plain),
        ];
        let definitions = definitions.map(|(name, config)| {
            let definition = json!({"metadata": {"name": name}, "spec": {"config": config}});
            (("home".to_owned(), name.to_owned()), definition)
        });
        let objects = NetworkObjects {
            definitions: definitions.into(),
            grants: [("home".to_owned(), "lan,open,empty,missing".to_owned())].into(),
        };
        let pod = json!({
            "metadata": {"namespace": "home", "annotations": {NETWORKS: named}},
            "spec": {"containers": [], "hostNetwork": is_on_host},
        });
        match objects.attachments(&serde_json::from_value(pod).unwrap(), is_of_tenant) {
            Ok(all) => format!("{} interfaces", all.len()),
            Err(why) => why,
        }
    }

    #[test]
    fn pod_gets_all_its_networks_or_none() {
        for (named, expected) in [
            ("lan,open", "2 interfaces"),
            ("lan,secret", "network home/secret: it is not granted"),
            ("other/lan", "network other/lan: it is not granted"),
            ("missing", "does not exist"),
            ("empty", "its spec.config must hold"),
            ("lan@eth0", "two interfaces"),
            (r#"[{"name": "lan", "cni-args": {}}]"#, "not supported"),
            (
                r#"[{"name": "lan", "mac": "10:00:00:00:00:01"}]"#,
                "1 interfaces",
            ),
        ] {
            let told = outcome(named, false, false);
            assert!(told.contains(expected), "{named}: {told}");
        }
        assert_eq!(outcome("secret", true, false), "0 interfaces");
    }

    #[test]
    fn tenant_chooses_only_what_the_definition_offers() {
        for (name, choice, is_allowed) in [
            ("lan", r#""ips": ["192.0.2.7"]"#, false),
            ("open", r#""ips": ["192.0.2.7"]"#, true),
            ("open", r#""mac": "02:00:00:00:00:07""#, false),
        ] {
            let named = format!(r#"[{{"name": "{name}", {choice}}}]"#);
            assert_eq!(outcome(&named, false, false), "1 interfaces");
            let told = outcome(&named, false, true);
            assert_eq!(told == "1 interfaces", is_allowed, "{told}");
        }
    }
}
