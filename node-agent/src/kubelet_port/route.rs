//! The paths of kubelet's port, and the permissions that they need.

use fairlead_views::usage::{NodeLogRequest, Page, PageRequest};
use http::Uri;
use percent_encoding::percent_decode_str;

pub(super) const PLAIN: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// The page that a request names.
#[derive(Debug)]
pub(super) enum Route {
    Health,
    Pods,
    Probes,
    Page(PageRequest),
    Log(NodeLogRequest),
}

impl Route {
    /// # Errors
    /// A message that lists the known paths.
    pub(super) fn of(uri: &Uri) -> Result<Self, String> {
        // Decoded only afterwards, so that the route is the one that `subresources` has seen.
        if let Some(NodeLogRequest { path }) = NodeLogRequest::of(uri.path()) {
            let path = percent_decode_str(&path).decode_utf8_lossy().into_owned();
            return Ok(Self::Log(NodeLogRequest { path }));
        }
        let path = uri.path().trim_matches('/');
        match path {
            "healthz" => return Ok(Self::Health),
            "pods" => return Ok(Self::Pods),
            "metrics/probes" => return Ok(Self::Probes),
            _ => {}
        }
        let Some((page, _)) = Page::PATHS.into_iter().find(|(_, known)| *known == path) else {
            let pages = Page::PATHS.map(|(_, path)| path).join(", /");
            return Err(format!(
                "/{path} is not served: this port has /healthz, /pods, /logs/, /metrics/probes, /{pages}"
            ));
        };
        let [namespace, pod] = ["namespace", "pod"].map(|wanted| {
            let mut pairs = form_urlencoded::parse(uri.query()?.as_bytes());
            pairs.find_map(|(key, value)| (key == wanted).then(|| value.into_owned()))
        });
        Ok(Self::Page(PageRequest {
            page,
            namespace,
            pod,
        }))
    }

    pub(super) fn media_type(&self) -> &'static str {
        match self {
            Self::Health => PLAIN,
            Self::Pods => JSON,
            Self::Log(request) => request.media_type(),
            Self::Page(request) if request.page.is_json() => JSON,
            Self::Page(_) | Self::Probes => fairlead_metrics::CONTENT_TYPE,
        }
    }
}

/// The subresources of `nodes` that give access to a path; any one is enough.
///
/// Source: `GetRequestAttributes` in `k8s.io/kubernetes/pkg/kubelet/server`.
pub(super) fn subresources(path: &str) -> &'static [&'static str] {
    match path.trim_start_matches('/').split('/').next() {
        Some("stats") => &["stats"],
        Some("metrics") => &["metrics"],
        Some("logs") => &["log"],
        Some("pods" | "runningpods") => &["pods", "proxy"],
        Some("healthz") => &["healthz", "proxy"],
        _ => &["proxy"],
    }
}
