//! The flags of Traefik.

use fairlead_api::ingress::DEFAULTS;

use super::plan::{Controller, Draft, items};
use crate::commands::import::objects::{subject_of, text};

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
}
