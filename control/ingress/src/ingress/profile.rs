//! The defaults of ingress-nginx, for a class with that profile.

use fairlead_api::ingress::{Key, Options, Path};
use fairlead_proto_proxy::Route;

use super::snippets::header;

const STRICT_TRANSPORT_SECURITY: &str = "max-age=31536000; includeSubDomains";

/// Changes the route for `path`. `has_certificate` tells whether its host has one of its own.
pub(super) fn imitate_nginx(
    route: &mut Route,
    options: &Options,
    path: &Path,
    has_certificate: bool,
) {
    let filters = route.filters.get_or_insert_default();
    (filters.keeps_path, filters.adds_request_id) = (true, true);
    filters.collects_body = !options.is_off(Key::RequestBuffering);
    let schemes = ["x-forwarded-scheme", "x-scheme"].map(|name| header(name, "$scheme"));
    let for_pod = filters.request_headers.get_or_insert_default();
    for_pod.templates.splice(..0, schemes);
    let has_own_policy = filters.response_headers.as_ref().is_some_and(|all| {
        let fields = all.set.iter().chain(&all.add).chain(&all.templates);
        let mut names = fields.map(|one| &one.name).chain(&all.remove);
        names.any(|name| name.eq_ignore_ascii_case("strict-transport-security"))
    });
    if has_certificate && !has_own_policy {
        STRICT_TRANSPORT_SECURITY.clone_into(&mut filters.strict_transport_security);
    }
    let fits_cookie = |byte: u8| byte.is_ascii_graphic() && byte != b';';
    if let Some(affinity) = route.affinity.as_mut().filter(|own| own.path.is_empty())
        && !matches!(path, Path::Pattern(_))
        && path.text().bytes().all(fits_cookie)
    {
        path.text().clone_into(&mut affinity.path);
    }
}
