//! The annotations `custom-http-errors` and `default-backend`.

use std::collections::BTreeSet;

use fairlead_api::ingress::{ClassSettings, Key, Options};
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{ErrorPages, Filters, Route};

use super::{
    backend::{Backend, Speech},
    lookup::Lookup,
    snippets::header,
};
use crate::{Notice, part::Part};

/// Changes the filters that all routes of `ingress` share. The upstream goes into `part`.
pub(super) fn apply(
    ingress: &ObjectName,
    options: &Options,
    class: &ClassSettings,
    filters: &mut Filters,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Option<Notice> {
    let statuses = options.list(Key::CustomErrors).unwrap_or_default();
    if filters.error_pages.is_some() && (!statuses.is_empty() || options.is_on(Key::DefaultBackend))
    {
        let why = "ignored: the Middleware errors replaces it and default-backend";
        return Some(Notice {
            reason: "Ignored",
            message: format!("{}: {why}", Key::CustomErrors.field()),
        });
    }
    let own = options.text(Key::DefaultBackend);
    let service = match (own, &class.default_backend) {
        (Some(name), _) => Some(ObjectName::new(&ingress.namespace, name)),
        (None, Some((namespace, name))) if !statuses.is_empty() => {
            Some(ObjectName::new(namespace, name))
        }
        (None, _) => None,
    };
    let found = service
        .map(|service| lookup.first_port(service))
        .transpose();
    let speech = Speech {
        name: format!("Ingress/{ingress}/errors"),
        ..Speech::default()
    };
    let upstream = match &found {
        Ok(Some(backend)) => backend.add_to(part, &speech),
        Ok(None) | Err(_) => String::new(),
    };
    // The class's Service may be another namespace's, so it gets only the proxy's own questions.
    if own.is_some() {
        filters.spare_upstream.clone_from(&upstream);
    }
    if !statuses.is_empty() {
        let statuses =
            BTreeSet::from_iter(statuses.iter().filter_map(|one| one.parse::<u32>().ok()));
        filters.error_pages = Some(ErrorPages {
            statuses: Vec::from_iter(statuses),
            upstream,
            headers: vec![
                header("x-namespace", &ingress.namespace),
                header("x-ingress-name", &ingress.name),
            ],
            spares_targets: options.is_on(Key::SparesPodsErrors),
            ..ErrorPages::default()
        });
    }
    let whose = if own.is_some() {
        "the Ingress"
    } else {
        "its class"
    };
    found.err().map(|why| Notice {
        reason: "BadBackend",
        message: format!("the default-backend of {whose}: {why}"),
    })
}

/// Tells the server of the pages which Service `route` leads to.
pub(super) fn name_service(backend: &Backend, route: &mut Route) {
    let pages = route
        .filters
        .as_mut()
        .and_then(|all| all.error_pages.as_mut())
        .filter(|pages| pages.target.is_empty());
    if let (Some(pages), Backend::Pods(found)) = (pages, backend) {
        pages.headers.extend([
            header("x-service-name", &found.port.service.name),
            header("x-service-port", &found.number.to_string()),
        ]);
    }
}
