//! Settings that are served as written, but seldom mean what their author wanted.

use fairlead_api::ingress::{Key, Options, Path, Url};

use super::{backend::Backend, profile::looks_like_https};

/// The reason of their events.
pub(super) const REASON: &str = "Doubtful";

/// A target without a group replaces the whole path, and not only the prefix.
pub(super) fn of_path(options: &Options, path: &Path) -> Option<String> {
    let target = options.text(Key::RewriteTarget)?;
    let (Path::Prefix(prefix) | Path::TextPrefix(prefix)) = path else {
        return None;
    };
    let (prefix, start) = (prefix.trim_end_matches('/'), target.trim_end_matches('/'));
    (target.starts_with('/') && !target.contains('$') && prefix != start).then(|| {
        format!(
            "every request below it reaches the pod as {target}; to keep the rest of the path, \
             use the ImplementationSpecific path {prefix}(/|$)(.*) and rewrite-target {start}/$2"
        )
    })
}

/// A pod answers plain HTTP on its port for TLS with an error, or with a redirect that loops.
pub(super) fn of_backend(options: &Options, backend: &Backend) -> Option<&'static str> {
    let Backend::Pods(found) = backend else {
        return None;
    };
    let is_stated = found.scheme.is_some()
        || !found.app_protocol.is_empty()
        || options.is_on(Key::BackendProtocol)
        || options.is_on(Key::SslPassthrough);
    (looks_like_https(found) && !is_stated).then_some(
        "the port looks like one for TLS, but gets plain HTTP; set backend-protocol to HTTPS, or to HTTP if that is right",
    )
}

/// Most servers redirect such a path, and a redirect admits nobody.
pub(super) fn of_login(options: &Options) -> Option<&'static str> {
    let url = Url::parse(options.text(Key::AuthUrl)?).ok()?;
    let path = url.path.split(['?', '$']).next()?;
    path.contains("//")
        .then_some("its path has two slashes in a row; remove one")
}
