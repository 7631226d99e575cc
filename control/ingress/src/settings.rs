//! The proxies' settings.

use fairlead_api::proxy_settings::{self, ProxySettingsSpec};
use fairlead_objects::{Cache, ObjectName};
use fairlead_proto_proxy::Settings;

/// The spec of the cluster's ProxySettings, if it has them.
pub(crate) fn spec(cache: &Cache) -> Option<&ProxySettingsSpec> {
    let name = ObjectName::cluster(proxy_settings::NAME);
    cache.proxy_settings.get(&name).map(|object| &object.spec)
}

pub(crate) fn compile(cache: &Cache) -> Settings {
    let spec = spec(cache).cloned().unwrap_or_default();
    let number = |given: Option<i32>| given.map_or(0, i32::unsigned_abs);
    Settings {
        trusted_networks: spec.trusted_networks,
        accepts_proxy_protocol: spec.proxy_protocol.unwrap_or(false),
        header_bytes_max: number(spec.max_header_bytes),
        header_timeout_ms: number(spec.header_timeout_seconds).saturating_mul(1000),
        client_idle_ms: number(spec.client_idle_seconds).saturating_mul(1000),
        logs_requests: spec.access_log.unwrap_or(true),
        compresses: spec.compression.unwrap_or(false),
        connections_max: number(spec.max_connections),
        node_addresses: Vec::new(),
    }
}
