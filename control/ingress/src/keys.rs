//! The keys of the plan's items. Each begins with the item's type.

use fairlead_objects::ObjectName;

use crate::{EntranceName, ServicePort, Source};

/// The key of the proxies' settings.
pub const SETTINGS: &str = "settings";

/// `listener/IngressClass/fairlead/443`, `listener/Gateway/shop/front/443`.
pub(crate) fn listener(entrance: &EntranceName, port: u16) -> String {
    format!("listener/{}/{port}", owner(entrance))
}

/// `site/IngressClass/fairlead/443/shop.example`. The site without a name ends in `/`.
pub(crate) fn site(entrance: &EntranceName, port: u16, hostname: &str) -> String {
    format!("site/{}/{port}/{hostname}", owner(entrance))
}

/// `route/Ingress/shop/web/0.1`. `rule` tells an object's routes apart.
pub(crate) fn route(source: &Source, rule: &str) -> String {
    format!("route/{}/{}/{rule}", source.kind, source.name)
}

/// `upstream/shop/web/http`, and then `/VARIANT` unless that is empty. Upstreams of one port that differ in anything
/// need different variants. The empty one is for plain HTTP/1.1.
pub(crate) fn upstream(port: &ServicePort, variant: &str) -> String {
    let separator = if variant.is_empty() { "" } else { "/" };
    let ServicePort { service, port_name } = port;
    format!("upstream/{service}/{port_name}{separator}{variant}")
}

/// `certificate/shop/web-tls`.
pub(crate) fn certificate(secret: &ObjectName) -> String {
    format!("certificate/{secret}")
}

fn owner(entrance: &EntranceName) -> String {
    match entrance {
        EntranceName::Class(name) => format!("IngressClass/{name}"),
        EntranceName::Gateway(name) => format!("Gateway/{name}"),
    }
}
