//! Plans the lists of sources, the rate limits and the thresholds for SYN cookies.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_dataplane_common::guard::{self, NODE_SLOT};
use fairlead_dataplane_common::{SERVICE_COOKIES, SERVICE_GUARDED, maps};
use fairlead_types::ServiceId;
use fairlead_types::balancing::SynCookies;
use fairlead_types::floods::Guard;

use super::Planner;
use crate::action::Action;
use crate::left_out::Full;
use crate::tables::guards::Image;
use crate::tables::sources::Sources;

/// The flags of the services that the image describes.
const IN_IMAGE: u32 = SERVICE_GUARDED | SERVICE_COOKIES;

impl Planner<'_> {
    /// Writes a new image if any guard or list has changed. Call it once all services have their slots, and before the
    /// bank flips. A list that does not fit counts as empty.
    pub(super) fn plan_guards(&mut self) -> Result<(), Full> {
        let (desired, in_force) = (self.desired, &self.observed.guards);
        let gains_one = || {
            self.services
                .values()
                .any(|entry| entry.flags & IN_IMAGE != 0)
        };
        if in_force.is_empty() && !desired.guard.drops() && !gains_one() {
            return Ok(());
        }
        let guards = self.guards();
        let guards = BTreeMap::from_iter(guards.iter().map(|(slot, guard)| (*slot, guard)));
        let cluster = if desired.guard.drops() {
            desired.cluster_sources()
        } else {
            Sources::default()
        };
        let names = || guards.values().flat_map(|guard| guard.lists());
        let mut words =
            guard::offset_of(maps::SERVICES_MAX) as usize + names().count() + 1 + cluster.words();
        let mut wanted = Vec::from_iter(
            BTreeSet::from_iter(names())
                .into_iter()
                .filter_map(|name| Some((name.as_str(), desired.lists.get(name)?))),
        );
        // The longest lists are left out first.
        wanted.sort_by_key(|(_, sources)| sources.words());
        let mut lists = BTreeMap::new();
        for (name, sources) in wanted {
            words += sources.words();
            match Full::check("words for lists of sources", words, maps::GUARD_IMAGE_MAX) {
                Ok(()) => lists.extend([(name, sources)]),
                Err(full) => self.leave_out(&format!("list {name}"), full)?,
            }
        }
        let image = Image::new(&guards, &lists, &cluster).beside(in_force);
        if image != *in_force {
            self.plan.enter.push(Action::WriteGuards { image });
            self.plan.leave.push(Action::FreeGuards);
        }
        Ok(())
    }

    /// The guards that may drop or answer packets, by the slots that they have after this plan. A service's guard gets
    /// the settings for cookies that are in effect.
    fn guards(&self) -> BTreeMap<u32, Guard> {
        let desired = self.desired;
        let held = self.observed.services(self.observed.active()).iter();
        let kept = held.filter(|(slot, _)| !self.services.contains_key(slot));
        let changed = self.services.iter().map(|(slot, entry)| (*slot, entry));
        let flagged = kept
            .chain(changed)
            .filter(|(_, entry)| entry.flags & IN_IMAGE != 0);
        let of_services = flagged.filter_map(|(slot, entry)| {
            let service = desired.services.get(&ServiceId(entry.id))?;
            let (when, syn_cookie_threshold) = desired.syn_cookies(service);
            let guard = Guard {
                syn_cookies: Some(when),
                syn_cookie_threshold,
                ..service.guard.clone()
            };
            (guard.drops() || when != SynCookies::Off).then_some((slot, guard))
        });
        let of_node = desired
            .guard
            .drops()
            .then(|| (NODE_SLOT, desired.guard.clone()));
        of_services.chain(of_node).collect()
    }
}
