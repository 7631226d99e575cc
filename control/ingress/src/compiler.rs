//! Keeps a plan current.

use fairlead_objects::Cache;
use fairlead_proto_proxy::item::Value;

use crate::{
    Plan, PortUse,
    challenges::Challenges,
    changes::Changes,
    draft::{Draft, Held},
    gateway::Gateways,
    ingress::Ingresses,
    keys,
    part::Part,
    settings,
};

/// Compiles only what changed since its last run. The result depends on the cache alone, never on earlier caches.
#[derive(Default)]
pub struct Compiler {
    before: Cache,
    draft: Draft,
    ingresses: Ingresses,
    gateways: Gateways,
    challenges: Challenges,
    settings: Held,
}

impl Compiler {
    /// The plan for `cache`.
    pub fn update(&mut self, cache: &Cache) -> &Plan {
        let changes = Changes {
            before: &self.before,
            now: cache,
        };
        self.ingresses.update(changes, &mut self.draft);
        self.gateways.update(changes, &mut self.draft);
        self.challenges.update(changes, &mut self.draft);
        update_settings(changes, &mut self.settings, &mut self.draft);
        self.before = cache.clone();
        &self.draft.plan
    }
}

/// The plan has settings only while a proxy has a listener.
fn update_settings(changes: Changes<'_>, held: &mut Held, draft: &mut Draft) {
    let entrances = draft.plan.entrances.values();
    let mut ports = entrances.flat_map(|entrance| entrance.ports.values());
    let is_needed = ports.any(|port| matches!(port, PortUse::Proxy(_)));
    if is_needed == draft.plan.items.contains_key(keys::SETTINGS)
        && settings::spec(changes.before) == settings::spec(changes.now)
    {
        return;
    }
    let mut part = Part::default();
    if is_needed {
        let settings = settings::compile(changes.now);
        part.add(keys::SETTINGS.to_owned(), Value::Settings(settings));
    }
    draft.replace(held, part);
}
