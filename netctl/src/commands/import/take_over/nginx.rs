//! The flags and the ConfigMap of ingress-nginx.

use std::collections::BTreeMap;

use fairlead_api::{
    ingress::{ClassSettings, DEFAULTS, REQUEST_HEADERS, RESPONSE_HEADERS},
    proxy_settings,
};

use super::plan::{Controller, Draft, items};
use crate::commands::import::objects::{find, subject_of};

/// A key that is not carried over guards something if its name has one of these.
const GUARDING_WORDS: [&str; 10] = [
    "global-auth",
    "global-rate-limit",
    "-snippet",
    "modsecurity",
    "block-",
    "bind-address",
    "plugins",
    "source-range",
    "ssl-reject-handshake",
    "forwarded-for-header",
];

/// Keys, each with the field of the ProxySettings that does the like for all classes.
const OF_ALL_PROXIES: [(&str, &str); 8] = [
    ("use-gzip", "compression"),
    ("disable-access-log", "accessLog"),
    ("disable-http-access-log", "accessLog"),
    ("keep-alive", "clientIdleSeconds"),
    ("client-header-timeout", "headerTimeoutSeconds"),
    ("large-client-header-buffers", "maxHeaderBytes"),
    ("max-worker-connections", "maxConnections"),
    ("proxy-real-ip-cidr", "trustedNetworks"),
];

/// The keys of the ConfigMap that have not been read yet.
type Unread<'a> = BTreeMap<&'a str, &'a str>;

pub(super) fn read(controller: &Controller<'_>, draft: &mut Draft<'_>) {
    let workload = subject_of(controller.workload);
    let reference = controller.flag("configmap");
    let entries = reference.map(|name| draft.entries(&workload, "configmap", name));
    let mut keys = entries.unwrap_or_default();
    keys.retain(|_, value| !value.is_empty());
    let subject = format!("ConfigMap {}", reference.unwrap_or_default());
    read_flags(controller, draft);
    read_headers(&subject, &mut keys, draft);
    read_trust(&subject, &mut keys, draft);
    let denied = ["denylist-source-range", "block-cidrs"].map(|key| keys.remove(key));
    let denied = Vec::from_iter(denied.into_iter().flatten()).join(",");
    if !denied.is_empty()
        && let Err(why) = draft.add_line(DEFAULTS, "denylist-source-range", &denied)
    {
        draft.lose_guard(&subject, "denylist-source-range", &why);
    }
    keys.entry("proxy-body-size").or_insert("1m");
    for (key, value) in keys {
        read_key(&subject, key, value, draft);
    }
}

fn read_key(subject: &str, key: &str, value: &str, draft: &mut Draft<'_>) {
    let why = if ClassSettings::has_default_for(key) {
        match draft.add_line(DEFAULTS, key, value) {
            Ok(()) => return,
            Err(why) => why,
        }
    } else if let Some((_, field)) = OF_ALL_PROXIES.iter().find(|(own, _)| *own == key) {
        format!(
            "is not carried over; see spec.{field} of the ProxySettings, which hold for all classes"
        )
    } else {
        "is not carried over".to_owned()
    };
    let guards = match (key, value) {
        (_, "false") | ("allow-snippet-annotations", _) => false,
        ("forwarded-for-header", name) => !name.eq_ignore_ascii_case("x-forwarded-for"),
        ("ssl-protocols", versions) => !versions.contains("TLSv1.2"),
        ("proxy-body-size" | "force-ssl-redirect", _) => true,
        _ => GUARDING_WORDS.iter().any(|word| key.contains(word)),
    };
    if guards {
        draft.lose_guard(subject, key, &why);
    } else {
        draft.lose(subject, key, &why);
    }
}

fn read_flags(controller: &Controller<'_>, draft: &mut Draft<'_>) {
    let subject = subject_of(controller.workload);
    for (flag, value) in &controller.flags {
        match (flag.as_str(), value.as_str()) {
            (_, "" | "false") | ("annotations-prefix", "nginx.ingress.kubernetes.io") => {}
            ("annotations-prefix", _) => {
                let why = "annotations with that prefix have no effect, not even those for access checks; rename them to nginx.ingress.kubernetes.io";
                draft.lose_guard(&subject, flag, why);
            }
            ("disable-catch-all", _) => {
                let why = "Ingresses with spec.defaultBackend are served";
                draft.lose_guard(&subject, flag, why);
            }
            ("disable-svc-external-name", _) => {
                let why = "an ExternalName Service can be a backend, if it stands for a Service or for one of spec.externalHosts of the ProxySettings";
                draft.lose(&subject, flag, why);
            }
            ("ingress-class", name) if find(draft.all, "IngressClass", name).is_none() => {
                let why = format!(
                    "there is no IngressClass {name}, so an Ingress with that name in kubernetes.io/ingress.class is not served; give it spec.ingressClassName"
                );
                draft.lose(&subject, flag, &why);
            }
            ("default-backend-service", service) => {
                let why = draft.add_line(DEFAULTS, "default-backend", service).err();
                let usual = "serves only error pages; for requests that match no rule, create an Ingress with spec.defaultBackend";
                draft.lose(&subject, flag, why.as_deref().unwrap_or(usual));
            }
            ("default-ssl-certificate", _) => {
                let why = "is not carried over; set spec.defaultCertificate of the ProxySettings";
                draft.lose(&subject, flag, why);
            }
            ("watch-ingress-without-class", _) => {
                draft.lose(
                    &subject,
                    flag,
                    "an Ingress without a class is not served; give each one",
                );
            }
            ("watch-namespace" | "watch-namespace-selector", _) => {
                draft.lose_guard(
                    &subject,
                    flag,
                    "the class's Ingresses of all namespaces are served",
                );
            }
            _ => {}
        }
    }
}

fn read_headers(subject: &str, keys: &mut Unread<'_>, draft: &mut Draft<'_>) {
    let mut flag = |key: &str, usual: bool| keys.remove(key).map_or(usual, |it| it == "true");
    let shows_server = [
        flag("server-tokens", false),
        flag("allow-backend-server-header", false),
    ];
    let has_policy = flag("hsts", true);
    let subdomains = if flag("hsts-include-subdomains", true) {
        "; includeSubDomains"
    } else {
        ""
    };
    let preload = if flag("hsts-preload", false) {
        "; preload"
    } else {
        ""
    };
    let age = keys.remove("hsts-max-age").unwrap_or("31536000");
    let policy = format!("max-age={age}{subdomains}{preload}");
    let policy = if has_policy { policy.as_str() } else { "" };
    let mut lines = vec![(
        "hsts",
        RESPONSE_HEADERS,
        "Strict-Transport-Security",
        policy,
    )];
    if shows_server != [true; 2] {
        lines.push(("server-tokens", RESPONSE_HEADERS, "Server", ""));
    }
    for name in keys
        .remove("hide-headers")
        .unwrap_or_default()
        .split_terminator(',')
    {
        lines.push(("hide-headers", RESPONSE_HEADERS, name.trim(), ""));
    }
    for (key, annotation) in [
        ("add-headers", RESPONSE_HEADERS),
        ("proxy-set-headers", REQUEST_HEADERS),
    ] {
        if let Some(reference) = keys.remove(key) {
            let entries = draft.entries(subject, key, reference).into_iter();
            lines.extend(entries.map(|(name, value)| (key, annotation, name, value)));
        }
    }
    let key = "compute-full-forwarded-for";
    if keys.remove(key) == Some("true") && keys.get("use-forwarded-headers") == Some(&"true") {
        lines.push((
            key,
            REQUEST_HEADERS,
            "X-Forwarded-For",
            "$proxy_add_x_forwarded_for",
        ));
    }
    // A header may tell a browser what to refuse, or keep a client's own claim from a pod.
    for (key, annotation, name, value) in lines {
        if let Err(why) = draft.add_line(annotation, name, value) {
            draft.lose_guard(subject, key, &why);
        }
    }
}

/// Unless the proxy believes a balancer before it, source ranges see that balancer's address instead of the client's.
fn read_trust(subject: &str, keys: &mut Unread<'_>, draft: &mut Draft<'_>) {
    let spec = find(draft.all, "ProxySettings", proxy_settings::NAME).map(|it| &it["spec"]);
    let trusts = spec.is_some_and(|it| items(&it["trustedNetworks"]).next().is_some());
    let accepts = trusts && spec.is_some_and(|it| it["proxyProtocol"] == true);
    for (key, is_set, fields) in [
        ("use-forwarded-headers", trusts, "spec.trustedNetworks"),
        ("enable-real-ip", trusts, "spec.trustedNetworks"),
        (
            "use-proxy-protocol",
            accepts,
            "spec.trustedNetworks and spec.proxyProtocol",
        ),
    ] {
        if keys.remove(key) == Some("true") && !is_set {
            let why = format!(
                "source ranges would see the balancer's address; first set {fields} of the ProxySettings"
            );
            draft.lose_guard(subject, key, &why);
        }
    }
}
