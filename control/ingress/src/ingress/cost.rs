//! What an Ingress adds to the proxies' state, told before its routes are made.

use std::collections::BTreeSet;

use fairlead_api::ingress::{Key, Path};
use fairlead_proto_proxy::{Match, r#match};
use prost::Message;

use super::{
    backend::Backend,
    extent,
    lookup::Lookup,
    reading::{Action, Reading},
};
use crate::{
    budget::{Cost, ITEM_BYTES, PATTERN_BYTES, ROUTES_MAX},
    endpoints::Endpoints,
    expansion::{self, ELEMENT_BYTES},
};

/// A route repeats its host and its Ingress's name in its key, its origin and its attachments.
const NAME_COPIES: usize = 4;
/// The route, with its pattern, that keeps a host's ACME challenges from a guest's path.
const SHIELD_BYTES: usize = 8 << 10;

pub(super) fn of(reading: &Reading, lookup: &Lookup<'_>, endpoints: &Endpoints) -> Cost {
    let name = reading.name();
    let name_bytes = name.namespace.len() + name.name.len();
    let clients = reading.clients.as_ref().map_or(0, Message::encoded_len);
    let (mut of_sites, mut of_paths, mut of_upstreams) = (0, 0, 0);
    let mut secrets = BTreeSet::new();
    for (host, request) in &reading.hosts {
        let item = ITEM_BYTES + NAME_COPIES * (host.len() + name_bytes);
        of_sites += 2 * item + clients;
        for secret in request.certificates.iter().flatten() {
            of_sites += secret.namespace.len() + secret.name.len();
            secrets.insert(secret);
        }
        for rule in &request.rules {
            of_paths += item + 2 * rule.path.text().len();
            if matches!(rule.path, Path::Pattern(_)) {
                of_paths += PATTERN_BYTES;
            }
            if let Some(conditions) = rule.conditions.as_deref() {
                of_paths += conditions.encoded_len() + patterns(conditions) * PATTERN_BYTES;
            }
            if let Action::Redirect(redirect) = &rule.action {
                of_paths += redirect.encoded_len();
            }
            of_upstreams += ITEM_BYTES;
        }
    }
    let certificates = secrets.into_iter().map(|one| lookup.certificate_bytes(one));
    let served = of_paths + of_upstreams + reading.copied_bytes + reading.part.bytes();
    let mut cost = Cost {
        created: reading.age.0,
        closed: of_sites + of_paths + certificates.sum::<usize>(),
        // Its paths count again, so that a canary's variants of them are counted.
        served,
        repeatable: served,
        repeats_routes: reading.is_canary() && reading.copied_bytes > 0,
    };
    if reading.is_tenants {
        add_expansion(&mut cost, reading, endpoints);
    }
    if reading.follows_scheme() {
        cost.served = 2 * cost.served + cost.closed;
        cost.repeatable *= 2;
    }
    if reading.is_refused {
        (cost.served, cost.repeatable) = (0, 0);
    }
    cost
}

fn patterns(conditions: &Match) -> usize {
    let fields = conditions.headers.iter().chain(&conditions.query);
    fields.filter(|field| field.is_pattern).count()
        + usize::from(matches!(conditions.path, Some(r#match::Path::Pattern(_))))
        + conditions.unless.iter().map(patterns).sum::<usize>()
}

/// See [`expansion`].
fn add_expansion(cost: &mut Cost, reading: &Reading, endpoints: &Endpoints) {
    let clients = reading.clients.as_ref();
    let of_clients = expansion::of_revocations(clients.and_then(|all| all.revocations.as_ref()));
    let tls = reading.speech.tls.as_ref();
    let of_speech = expansion::of_revocations(tls.and_then(|tls| tls.revocations.as_ref()));
    let of_template = expansion::of_route(&reading.template) + of_speech;
    let has_header_pattern = reading.is_canary() && reading.options.is_on(Key::CanaryHeaderPattern);
    let mut ports = BTreeSet::new();
    let (mut of_routes, mut of_endpoints) = (0, 0);
    for request in reading.hosts.values() {
        cost.closed += of_clients;
        let headers = (request.forward.as_ref()).map_or(0, |all| all.response_headers.len());
        for rule in &request.rules {
            if matches!(rule.path, Path::Pattern(_)) {
                cost.closed += expansion::PATTERN_BYTES;
                cost.repeatable += expansion::PATTERN_BYTES;
            }
            cost.closed += usize::from(extent::may_span_challenges(&rule.path)) * SHIELD_BYTES;
            cost.served += usize::from(has_header_pattern) * expansion::PATTERN_BYTES;
            // A canary's target has filters, which name the main upstream.
            cost.served += usize::from(reading.is_canary()) * ROUTES_MAX * expansion::ACTION_BYTES;
            of_routes += of_template + headers * ELEMENT_BYTES;
            // A canary's backend gets an upstream for each Ingress that it takes a share from.
            if let Action::Forward(Backend::Pods(found)) = &rule.action
                && (ports.insert(&found.port) || reading.is_canary())
            {
                of_endpoints += endpoints.cost(&found.port.service);
            }
        }
    }
    let upstreams = reading.part.upstreams.values();
    of_endpoints += (upstreams.map(|port| endpoints.cost(&port.service))).sum::<usize>();
    cost.served += of_routes + of_endpoints + expansion::of_part(&reading.part);
    cost.repeatable += of_routes;
}
