//! A `rewrite` in `server-snippet` that is no redirect. nginx chooses the location by the new path, and the proxy
//! chooses the route by the old one. So the rewrite is honoured only if both must lead to the same route.

use k8s_openapi::api::networking::v1::Ingress;

use super::{Rewrite, Snippet, directive::quoted};
use crate::ingress::{Key, Options, Path, at_start, pattern::first_match};

/// Of all new paths together. Each is matched against the snippet's patterns.
const PATHS_BYTES_MAX: usize = 256;

impl Snippet {
    /// Whether it has a `rewrite` that is no redirect.
    pub fn changes_paths(&self) -> bool {
        self.rewrites.iter().any(|one| one.status == 0)
    }

    /// Checks that nginx would apply nothing else of this snippet to a new path.
    pub(super) fn check_new_paths(&self) -> Result<(), String> {
        let refusal =
            |path: &str, why: &str| format!("the directive \"rewrite\": {} {why}", quoted(path));
        let paths = new_paths(&self.rewrites);
        if paths.is_empty() {
            return Ok(());
        }
        if paths.iter().map(|path| path.len()).sum::<usize>() > PATHS_BYTES_MAX {
            return Err(format!(
                "may rewrite to paths of {PATHS_BYTES_MAX} bytes in all; remove some"
            ));
        }
        if let Some(path) = paths.iter().find(|path| !is_fixed(path)) {
            return Err(refusal(
                path,
                "must be a fixed, plain path here; move it into configuration-snippet, with break",
            ));
        }
        let of_locations = self.locations.iter().map(|location| {
            let mut all = paths.iter().copied();
            match &location.path {
                Path::Exact(text) => all.find(|path| *path == text.as_str()),
                Path::Prefix(text) | Path::TextPrefix(text) => {
                    all.find(|path| path.starts_with(text.as_str()))
                }
                Path::Pattern(text) => first_match(&at_start(text), &paths),
            }
        });
        let rewrites = self.rewrites.iter().enumerate();
        let of_rewrites = rewrites
            .map(|(at, later)| first_match(&later.pattern, &new_paths(&self.rewrites[..at])));
        match of_locations.chain(of_rewrites).flatten().next() {
            Some(path) => Err(refusal(
                path,
                "must match no location and no later rewrite, because the proxy chooses a route only once",
            )),
            None => Ok(()),
        }
    }

    /// Checks that the Ingress of this `server-snippet` treats every path alike.
    pub(in crate::ingress) fn check_sole_route(
        &self,
        ingress: &Ingress,
        options: &Options,
    ) -> Result<(), &'static str> {
        if !self.changes_paths() {
            return Ok(());
        }
        let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
        let mut paths = rules
            .flat_map(|rule| &rule.http)
            .flat_map(|http| &http.paths);
        let has_only_root = paths.all(|one| {
            one.path_type != "Exact" && matches!(one.path.as_deref(), None | Some("" | "/"))
        });
        let of_paths = options.snippet(Key::ConfigurationSnippet);
        let rewrites_again = options.is_on(Key::RewriteTarget)
            || !options.middlewares().is_empty()
            || of_paths.is_some_and(|one| !one.rewrites.is_empty())
            || (options.is_on(Key::AppRoot) && new_paths(&self.rewrites).contains(&"/"));
        if has_only_root && !rewrites_again {
            return Ok(());
        }
        Err(
            "the directive \"rewrite\": needs an Ingress with only the path /, and without other rewrites or \
             Middlewares; move it into configuration-snippet, with break; this stops its hosts' other Ingresses too",
        )
    }
}

/// Without their queries.
fn new_paths(rewrites: &[Rewrite]) -> Vec<&str> {
    let inner = rewrites.iter().filter(|one| one.status == 0);
    inner
        .filter_map(|one| one.template.split('?').next())
        .collect()
}

/// Whether it has no variable, and only one spelling.
fn is_fixed(path: &str) -> bool {
    path.chars()
        .all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c))
        && !path.contains("//")
        && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}
