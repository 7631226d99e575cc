//! What the leader and a proxy build from an item, beyond its encoding. Only tenants pay for it: other namespaces
//! keep the capacity that they have always had.

use fairlead_proto_proxy::{
    Filters, Guards, Match, Revocations, Route, Upstream, item::Value, r#match::Path,
};

use crate::part::Part;

/// The largest regular expression that the API admits, compiled forwards and backwards. A proxy's threads bound the
/// caches themselves.
pub(crate) const PATTERN_BYTES: usize = 64 << 10;
/// A match, a host name at a site, and each pair of the two in a proxy's index.
pub(crate) const ENTRY_BYTES: usize = 512;
/// A decoded element of a list, without its text.
pub(crate) const ELEMENT_BYTES: usize = 64;
/// A decoded backend, or a set of filters.
pub(crate) const ACTION_BYTES: usize = 1024;
/// The settings of one end of a TLS connection.
const TLS_BYTES: usize = 2 << 10;
/// An upstream's copy of the node's certificate authorities.
const SYSTEM_AUTHORITIES_BYTES: usize = 128 << 10;

/// Without what its routes add by their attachments.
pub(crate) fn of_part(part: &Part) -> usize {
    let items = part.items.values().map(|item| match &item.value {
        Some(Value::Route(route)) => of_route(route),
        Some(Value::Upstream(upstream)) => of_upstream(upstream),
        Some(Value::Site(site)) => ELEMENT_BYTES * site.certificates.len(),
        _ => 0,
    });
    let trusts = part.trusts.values();
    let trusts = trusts.map(|trust| TLS_BYTES + trust.expansion());
    items.chain(trusts).sum()
}

/// Without its attachments.
pub(crate) fn of_route(route: &Route) -> usize {
    let of_targets = route.targets.iter().flat_map(|target| &target.filters);
    let filters = route.filters.iter().chain(of_targets).map(of_filters);
    route.matches.iter().map(of_match).sum::<usize>()
        + route.targets.len() * ACTION_BYTES
        + filters.sum::<usize>()
        + route.guards.as_ref().map_or(0, of_guards)
}

pub(crate) fn of_revocations(revocations: Option<&Revocations>) -> usize {
    revocations.map_or(0, |all| {
        let lists = all.lists.iter();
        let elements = lists.map(|list| 4 + list.serials.len() + list.points.len());
        ELEMENT_BYTES * (all.authorities.len() + elements.sum::<usize>())
    })
}

/// The regular expressions of a match.
pub(crate) fn patterns_in(one: &Match) -> usize {
    let fields = one.headers.iter().chain(&one.query).chain(&one.cookies);
    let is_pattern = matches!(one.path, Some(Path::Pattern(_)));
    usize::from(is_pattern) + fields.filter(|field| field.is_pattern).count()
}

fn of_upstream(upstream: &Upstream) -> usize {
    upstream.tls.as_ref().map_or(0, |tls| {
        TLS_BYTES
            + usize::from(tls.system_authorities) * SYSTEM_AUTHORITIES_BYTES
            + of_revocations(tls.revocations.as_ref())
    })
}

fn of_match(one: &Match) -> usize {
    let fields = one.headers.len() + one.query.len() + one.cookies.len();
    ENTRY_BYTES + 2 * fields * ELEMENT_BYTES + patterns_in(one) * PATTERN_BYTES
}

fn of_filters(filters: &Filters) -> usize {
    let changes = (filters.request_headers.iter()).chain(&filters.response_headers);
    let changes = changes.map(|all| 2 * (all.set.len() + all.add.len()) + all.remove.len());
    let cors = filters.cors.iter().map(|all| {
        all.origins.len() + all.methods.len() + all.headers.len() + all.exposed_headers.len()
    });
    ELEMENT_BYTES * (filters.mirrors.len() + changes.chain(cors).sum::<usize>())
}

fn of_guards(guards: &Guards) -> usize {
    let exempt = (guards.rate_limit.iter()).map(|limit| limit.exempt_networks.len());
    let users = guards.basic.iter().map(|basic| 2 * basic.users.len());
    let networks = guards.allowed_networks.len() + guards.denied_networks.len();
    let headers = guards.forward.iter().map(|server| {
        let sent = server
            .external
            .as_ref()
            .map_or(0, |all| all.request_headers.len());
        sent + server.response_headers.len()
    });
    ELEMENT_BYTES * (networks + exempt.chain(users).chain(headers).sum::<usize>())
}
