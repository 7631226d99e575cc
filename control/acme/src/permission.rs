//! Decides which hosts a namespace may prove by DNS-01.
//!
//! The other challenges pass only at the namespace's own listener. This one passes for whatever host an object names, and
//! any namespace can name any host in a Gateway. So only an administrator's word counts, and no first claim.

use fairlead_api::{
    acme::dns::{Zone, zone_of},
    host_grant,
    host_rights::{HostRights, Right},
};

/// The error says what to change.
pub(crate) fn may_prove(
    zones: &[Zone],
    rights: &HostRights,
    namespace: &str,
    host: &str,
) -> Result<(), String> {
    let Some((zone, _)) = zone_of(zones, host) else {
        return Err("no zone in spec.acme.dnsZones of the ProxySettings covers it".to_owned());
    };
    match rights.right(namespace, host) {
        Right::Denied(why) => Err(why),
        Right::Granted | Right::Open if rights.covers_others(namespace, host) => {
            Err("it covers a host that is granted to another namespace".to_owned())
        }
        Right::Granted => Ok(()),
        Right::Open if zone.namespaces.iter().any(|listed| listed == namespace) => Ok(()),
        Right::Open => Err(format!(
            "dns-01 needs a grant; ask an administrator to add the host to the annotation {} of the namespace {namespace}",
            host_grant::ANNOTATION
        )),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn host_needs_a_zone_and_an_administrators_word() {
        let zones: Vec<Zone> =
            from_value(json!([{"name": "a.test", "namespaces": ["edge"]}])).unwrap();
        let grants = [
            ("shop", "*.shop.a.test,*.apps.a.test,b.test"),
            ("bank", "pay.apps.a.test"),
            ("any", "*"),
        ];
        let namespaces: [ObjectMeta; 3] = grants.map(|(name, hosts)| {
            let annotations = json!({host_grant::ANNOTATION: hosts});
            from_value(json!({"name": name, "annotations": annotations})).unwrap()
        });
        let rights = HostRights::of(&namespaces);
        for (namespace, host, expected) in [
            ("shop", "*.shop.a.test", true),
            ("shop", "x.shop.a.test", true),
            ("shop", "shop.a.test", false),
            ("shop", "b.test", false),
            ("shop", "pay.apps.a.test", false),
            ("shop", "*.apps.a.test", false),
            ("bank", "pay.apps.a.test", true),
            ("any", "free.a.test", false),
            ("edge", "*.free.a.test", true),
            ("edge", "x.shop.a.test", false),
            ("edge", "*.a.test", false),
        ] {
            let outcome = may_prove(&zones, &rights, namespace, host);
            assert_eq!(outcome.is_ok(), expected, "{namespace} {host} {outcome:?}");
        }
    }
}
