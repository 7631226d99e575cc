//! The flags of Traefik, and its kinds that the proxy does not read.

use fairlead_api::ingress::{DEFAULTS, route::GROUPS};

use super::plan::{Controller, Draft, items};
use crate::commands::import::{
    imported::Loss,
    objects::{of_kind, subject_of, text},
};

/// A flag guards something if its name has one of these. A file may hold any setting.
const GUARDING_WORDS: [&str; 10] = [
    ".middlewares",
    ".tls.options",
    ".redirections.",
    ".trustedips",
    ".insecure",
    ".namespaces",
    ".labelselector",
    "providers.file",
    "configfile",
    "plugins",
];

/// The beginnings of the flags that concern only Traefik's own process.
const OF_THE_PROCESS: [&str; 5] = ["api", "global.", "log", "metrics", "ping"];

/// The kinds that take effect in Traefik although no Ingress or IngressRoute names them, and what replaces each.
const UNREAD: [(&str, &str); 4] = [
    (
        "IngressRouteTCP",
        "a TLSRoute, a TCPRoute, or a Service of the type LoadBalancer",
    ),
    (
        "IngressRouteUDP",
        "a UDPRoute, or a Service of the type LoadBalancer",
    ),
    (
        "TLSOption",
        "the annotation auth-tls-secret, if it asks for client certificates",
    ),
    ("TLSStore", "defaultCertificate in the ProxySettings"),
];

/// Those kinds, each with its collection in each of Traefik's groups.
pub(super) fn collections() -> impl Iterator<Item = (&'static str, String)> {
    UNREAD.into_iter().flat_map(|(kind, _)| {
        let plural = format!("{}s", kind.to_ascii_lowercase());
        GROUPS.map(|group| (kind, format!("/apis/{group}/v1alpha1/{plural}")))
    })
}

pub(super) fn read(controller: &Controller<'_>, draft: &mut Draft<'_>) {
    const REDIRECT: &str = "entrypoints.web.http.redirections.entrypoint.";
    let subject = subject_of(controller.workload);
    let redirects = controller.flag(&format!("{REDIRECT}to")).is_some()
        && draft
            .add_line(DEFAULTS, "force-ssl-redirect", "true")
            .is_ok();
    for (flag, value) in &controller.flags {
        let is_usual = matches!(
            flag.as_str(),
            "entrypoints.web.address"
                | "entrypoints.websecure.address"
                | "entrypoints.websecure.http.tls"
                | "entrypoints.traefik.address"
                | "entrypoints.metrics.address"
                | "providers.kubernetescrd"
                | "providers.kubernetesingress"
                | "providers.kubernetesingress.ingressclass"
                | "providers.kubernetesingress.ingressendpoint.publishedservice"
        );
        if is_usual
            || (redirects && flag.starts_with(REDIRECT))
            || OF_THE_PROCESS.iter().any(|start| flag.starts_with(start))
        {
            continue;
        }
        // The routers of a further entry point would be served at the class's address.
        let guards = flag.ends_with(".address")
            || GUARDING_WORDS
                .iter()
                .any(|word| flag.contains(word) && !flag.ends_with("skipverify"));
        if guards && value != "false" {
            draft.lose_guard(&subject, flag, "is not carried over");
        } else {
            draft.lose(&subject, flag, "is not carried over");
        }
    }
    let variables = items(&controller.container["env"]).map(|it| text(&it["name"]));
    for name in variables.filter(|name| name.starts_with("TRAEFIK_")) {
        draft.lose_guard(&subject, name, "is not read, and may guard something");
    }
    note_unread(draft);
}

fn note_unread(draft: &mut Draft<'_>) {
    for (kind, instead) in UNREAD {
        for object in of_kind(draft.all, kind) {
            let loss = match kind {
                // Any other one applies only to the routes that name it, and those are not served.
                "TLSOption" if object["metadata"]["name"] != "default" => continue,
                "TLSOption" => Loss::Opened,
                _ => Loss::LeftOut,
            };
            let why = format!("the proxy does not read this kind; use {instead}");
            draft.lose_object(object, loss, &why);
        }
    }
}
