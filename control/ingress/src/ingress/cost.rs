//! What an Ingress adds to the proxies' state, told before its routes are made.

use std::collections::BTreeSet;

use fairlead_api::ingress::Path;
use prost::Message;

use super::{
    lookup::Lookup,
    reading::{Action, Reading},
};
use crate::budget::{Cost, ITEM_BYTES, PATTERN_BYTES};

/// A route repeats its host and its Ingress's name in its key, its origin and its attachments.
const NAME_COPIES: usize = 4;

pub(super) fn of(reading: &Reading, lookup: &Lookup<'_>) -> Cost {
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
            if let Action::Redirect(redirect) = &rule.action {
                of_paths += redirect.encoded_len();
            }
            of_upstreams += ITEM_BYTES;
        }
    }
    let certificates = secrets.into_iter().map(|one| lookup.certificate_bytes(one));
    let served = of_paths + of_upstreams + reading.copied_bytes + reading.part.bytes();
    Cost {
        created: reading.age.0,
        closed: of_sites + of_paths + certificates.sum::<usize>(),
        // Its paths count again, so that a canary's variants of them are counted.
        served: if reading.is_refused { 0 } else { served },
        repeats_routes: reading.is_canary() && reading.copied_bytes > 0,
    }
}
