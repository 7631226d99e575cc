//! The annotations of Traefik that are honoured.

const ENTRY_POINTS: &str = "traefik.ingress.kubernetes.io/router.entrypoints";
const TLS: &str = "traefik.ingress.kubernetes.io/router.tls";
/// The annotation of a Service that names its pods' protocol: `http`, `https` or `h2c`.
pub const SERVERS_SCHEME: &str = "traefik.ingress.kubernetes.io/service.serversscheme";

/// The usual names of the entry points for the ports 80 and 443.
const PLAIN: [&str; 2] = ["web", "http"];
const SECURE: [&str; 3] = ["websecure", "web-secure", "https"];

/// Whether Traefik would serve an Ingress with this annotation only over HTTPS.
pub(super) fn demands_tls(annotation: &str, value: &str) -> bool {
    let has = |names: &[&str]| entry_points(value).any(|one| names.contains(&one));
    match annotation {
        ENTRY_POINTS => has(&SECURE) && !has(&PLAIN),
        TLS => value.eq_ignore_ascii_case("true"),
        _ => false,
    }
}

/// Whether [`demands_tls`] tells all that the annotation means.
pub(super) fn is_honoured(annotation: &str, value: &str) -> bool {
    match annotation {
        ENTRY_POINTS => {
            entry_points(value).all(|one| PLAIN.contains(&one) || SECURE.contains(&one))
        }
        TLS => ["true", "false"]
            .iter()
            .any(|one| one.eq_ignore_ascii_case(value)),
        _ => false,
    }
}

fn entry_points(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim)
}
