//! What a route costs, told before anything is repeated for its listeners.

use fairlead_api::gateway::{Filter, Match, Method, RouteSpec};
use prost::length_delimiter_len;

use super::{Group, Sketch};
use crate::{
    endpoints::Endpoints,
    expansion::{self, ACTION_BYTES, ENTRY_BYTES, PATTERN_BYTES},
};

/// A parent's entry in the route's status.
const PARENT_BYTES: usize = 4 << 10;
/// The leader remembers each listener of a route, and each pair of a Service and a Gateway, with their names.
const LINK_BYTES: usize = 2 << 10;

/// What it takes to make a route's [`Sketch`], by its spec alone.
pub(super) fn of_reading(spec: &RouteSpec) -> usize {
    let hostnames = spec.hostnames.iter().map(|name| ENTRY_BYTES + name.len());
    let mut bytes = spec.parent_refs.len() * (PARENT_BYTES + hostnames.sum::<usize>());
    for rule in &spec.rules {
        let of_backends = rule.backend_refs.iter().flat_map(|one| &one.filters);
        let has_backend =
            |filter: &&Filter| filter.request_mirror.is_some() || filter.external_auth.is_some();
        let further = rule.filters.iter().chain(of_backends).filter(has_backend);
        let patterns: usize = rule.matches.iter().map(patterns_in).sum();
        bytes += (1 + rule.backend_refs.len() + further.count()) * ACTION_BYTES
            + rule.matches.len() * ENTRY_BYTES
            + patterns * PATTERN_BYTES;
    }
    bytes
}

/// What it adds to the proxies' state. A tenant's also pays for its [`expansion`].
pub(super) fn of(sketch: &Sketch<'_>, endpoints: &Endpoints) -> usize {
    let groups = sketch.groups.iter();
    let mut bytes = sketch.part.bytes() + groups.map(|one| of_group(sketch, one)).sum::<usize>();
    if sketch.is_tenants {
        let listeners = sketch.listeners().count();
        let upstreams = sketch.part.upstreams.values();
        let direct = sketch.direct.iter().flat_map(|direct| &direct.backends);
        let direct = direct.map(|(port, _)| ACTION_BYTES + 2 * endpoints.cost(&port.service));
        bytes += expansion::of_part(&sketch.part)
            + (listeners + sketch.services.len() * sketch.gateways().len()) * LINK_BYTES
            + (upstreams.map(|port| endpoints.cost(&port.service))).sum::<usize>()
            + listeners * direct.sum::<usize>();
    }
    bytes
}

/// What the attachments add to the routes of one group.
fn of_group(sketch: &Sketch<'_>, group: &Group<'_>) -> usize {
    let field = |length: usize| 1 + length_delimiter_len(length) + length;
    let (mut encoded, mut sites, mut texts) = (0, 0, 0);
    for (site, slot) in &group.sites {
        let (mut length, mut names) = (field(site.len()), 0_usize);
        for name in sketch.route.hostnames_on(slot) {
            length += field(name.len());
            texts += name.len();
            names += 1;
        }
        encoded += field(length);
        sites += names.max(1);
        texts += names.max(1) * site.len();
    }
    let mut bytes = group.routes.len() * encoded;
    if sketch.is_tenants {
        for (_, matches) in &group.routes {
            // The route and the index each have a site's texts.
            bytes += sites * (1 + matches.max(&1)) * ENTRY_BYTES + 2 * texts;
        }
    }
    bytes
}

fn patterns_in(one: &Match) -> usize {
    let fields = one.headers.iter().chain(&one.query_params);
    let kinds = fields.map(|field| &field.r#type);
    let kinds = kinds.chain(one.path.iter().map(|path| &path.r#type));
    let is_pattern = |kind: &Option<String>| kind.as_deref() == Some("RegularExpression");
    let of_method = matches!(&one.method, Some(Method::Grpc(method))
        if is_pattern(&method.r#type) || method.service.is_empty());
    kinds.filter(|kind| is_pattern(kind)).count() + usize::from(of_method)
}
