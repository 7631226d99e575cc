//! Keeps the proxies' state within what they can take. If all namespaces together ask for more, the largest gives way.
//!
//! A cost is told by arithmetic, and an object's items are built only once they fit. Telling it takes work too, such as
//! compiling patterns. So a tenant's Ingresses and routes first pass a *screen*: a [`Budget`] of its own for that work.

use std::{collections::BTreeMap, mem};

use fairlead_api::{host_rights::HostRights, shares::sort_in_turns};

use crate::Source;

/// A whole state must pass as one message of 256 MiB, together with the endpoints.
const BYTES_MAX: usize = 192 << 20;
pub(crate) const TENANT_BYTES_MAX: usize = 32 << 20;
/// What an item costs a proxy beside its encoding.
pub(crate) const ITEM_BYTES: usize = 512;
/// What a usual regular expression costs when it is compiled.
pub(crate) const PATTERN_BYTES: usize = 4096;
/// A route and its canary's variants.
pub(crate) const ROUTES_MAX: usize = 5;

/// The reason of the event and of the conditions.
pub(crate) const REASON: &str = "OverBudget";
/// Their message.
pub(crate) const MESSAGE: &str = "not served, because its namespace takes too much of the proxies' state: a tenant may \
    take 32 MiB, and all namespaces together 192 MiB; remove rules, regular expressions, hosts or listeners in this \
    namespace, or shorten the lists and Secrets that they repeat";

/// What an object adds to the state, in bytes. It must not depend on any [`Cut`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Cost {
    /// The oldest objects of a namespace keep their place longest.
    pub(crate) created: i64,
    /// Of an Ingress's hosts and paths, if they only answer 503.
    pub(crate) closed: usize,
    /// What serving it adds to that.
    pub(crate) served: usize,
    /// What a canary's variant of all its routes adds.
    pub(crate) repeatable: usize,
    /// Whether it is a canary that makes variants of other Ingresses' routes.
    pub(crate) repeats_routes: bool,
}

/// How an object gives way.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Cut {
    /// It is not served. An Ingress keeps its paths, so that no other route gets their requests.
    Closed,
    /// Not even its paths fit. No object of its namespace is served then, so none of them gets its requests.
    Removed,
}

/// The costs of all objects, and which of them give way.
#[derive(Default)]
pub(crate) struct Budget {
    accounts: BTreeMap<String, Account>,
    cuts: BTreeMap<Source, Cut>,
    has_changed: bool,
}

/// The costs of one namespace, with their sums.
#[derive(Default)]
struct Account {
    costs: BTreeMap<Source, Cost>,
    bytes: usize,
    /// The part of `bytes` that a canary may repeat.
    repeatable_bytes: usize,
    canaries: usize,
}

/// A part of an object's cost, and what becomes of the object without it.
struct Step<'a> {
    source: &'a Source,
    bytes: usize,
    without: Cut,
}

impl Cost {
    /// Of an object of the Gateway API, which leaves nothing behind if it gives way.
    pub(crate) fn of(created: i64, served: usize) -> Self {
        Self {
            created,
            served,
            ..Self::default()
        }
    }
}

impl Budget {
    /// Replaces an object's cost.
    pub(crate) fn set(&mut self, source: &Source, cost: Option<Cost>) {
        let namespace = &source.name.namespace;
        let account = self.accounts.entry(namespace.clone()).or_default();
        let earlier = account.costs.remove(source);
        self.has_changed |= earlier != cost;
        if let Some(cost) = earlier {
            account.bytes -= cost.closed + cost.served;
            account.repeatable_bytes -= cost.repeatable;
            account.canaries -= usize::from(cost.repeats_routes);
        }
        if let Some(cost) = cost {
            account.bytes += cost.closed + cost.served;
            account.repeatable_bytes += cost.repeatable;
            account.canaries += usize::from(cost.repeats_routes);
            account.costs.insert(source.clone(), cost);
        } else if account.costs.is_empty() {
            self.accounts.remove(namespace);
        }
    }

    /// How an object gives way, by the last [`settle`](Self::settle).
    pub(crate) fn cut(&self, source: &Source) -> Option<Cut> {
        self.cuts.get(source).copied()
    }

    /// Decides anew, and returns the objects whose cut has changed.
    pub(crate) fn settle(&mut self, rights: &HostRights, have_rights_changed: bool) -> Vec<Source> {
        if !mem::take(&mut self.has_changed) && !have_rights_changed {
            return Vec::new();
        }
        let cuts = self.decide(rights);
        let earlier = mem::replace(&mut self.cuts, cuts);
        let gone = earlier.keys().filter(|one| !self.cuts.contains_key(*one));
        let new = self.cuts.iter();
        let new = new.filter(|(one, cut)| earlier.get(*one) != Some(*cut));
        gone.chain(new.map(|(one, _)| one)).cloned().collect()
    }

    fn decide(&self, rights: &HostRights) -> BTreeMap<Source, Cut> {
        let limit = |namespace: &str| match rights.is_tenant(namespace) {
            true => TENANT_BYTES_MAX,
            false => usize::MAX,
        };
        let accounts = self.accounts.iter();
        let demands = accounts.map(|(namespace, account)| account.demand().min(limit(namespace)));
        let is_full = demands.sum::<usize>() > BYTES_MAX;
        let (mut steps, mut lost) = (Vec::new(), Vec::new());
        for (namespace, account) in &self.accounts {
            if is_full || account.demand() > limit(namespace) {
                let mut own = account.steps();
                lost.extend(split_off_beyond(&mut own, limit(namespace)));
                steps.extend(own);
            }
        }
        sort_in_turns(&mut steps, |step: &Step<'_>| {
            (step.source.name.namespace.clone(), step.bytes)
        });
        lost.extend(split_off_beyond(&mut steps, BYTES_MAX));
        let mut cuts = BTreeMap::new();
        for step in lost {
            let cut = cuts.entry(step.source.clone()).or_insert(step.without);
            if step.without == Cut::Removed {
                *cut = Cut::Removed;
            }
        }
        cuts
    }
}

impl Account {
    /// How many further copies of its Ingresses' routes there may be.
    fn copies(&self) -> usize {
        if self.canaries > 0 { ROUTES_MAX - 1 } else { 0 }
    }

    fn demand(&self) -> usize {
        self.bytes + self.repeatable_bytes * self.copies()
    }

    /// What it should keep longest comes first.
    fn steps(&self) -> Vec<Step<'_>> {
        let mut costs = Vec::from_iter(&self.costs);
        costs.sort_by_key(|(_, cost)| cost.created);
        let with_paths = costs.iter().filter(|(_, cost)| cost.closed > 0);
        let closed = with_paths.map(|&(source, cost)| Step {
            source,
            bytes: cost.closed,
            without: Cut::Removed,
        });
        let served = costs.iter().map(|&(source, cost)| Step {
            source,
            bytes: cost.served + cost.repeatable * self.copies(),
            without: Cut::Closed,
        });
        closed.chain(served).collect()
    }
}

/// Takes the steps away from the first one on that does not fit.
fn split_off_beyond<'a>(steps: &mut Vec<Step<'a>>, bytes_max: usize) -> Vec<Step<'a>> {
    let mut bytes = 0;
    let first = steps.iter().position(|step| {
        bytes += step.bytes;
        bytes > bytes_max
    });
    first.map_or_else(Vec::new, |first| steps.split_off(first))
}

#[cfg(test)]
mod tests {
    use fairlead_objects::ObjectName;

    use super::*;

    /// Each Ingress has a namespace, and its costs in MiB. Its name is its index in the list.
    fn cuts(ingresses: &[(&str, usize, usize)]) -> String {
        let mut budget = Budget::default();
        for (&(namespace, closed, served), created) in ingresses.iter().zip(0_i64..) {
            let name = ObjectName::new(namespace, created.to_string());
            let cost = Cost {
                closed: closed << 20,
                ..Cost::of(created, served << 20)
            };
            budget.set(
                &Source {
                    kind: "Ingress",
                    name,
                },
                Some(cost),
            );
        }
        let changed = budget.settle(&HostRights::default(), false);
        let cuts = changed.iter();
        let cuts = cuts.map(|one| format!("{} {:?}", one.name, budget.cut(one).unwrap()));
        Vec::from_iter(cuts).join(", ")
    }

    #[test]
    fn the_youngest_objects_of_the_largest_namespace_give_way() {
        assert_eq!(cuts(&[("a", 1, 100), ("a", 1, 90)]), "");
        assert_eq!(
            cuts(&[("a", 1, 100), ("a", 1, 90), ("b", 1, 9)]),
            "a/1 Closed"
        );
        let with_many_paths = [("a", 1, 1), ("a", 190, 1), ("b", 1, 9)];
        assert_eq!(cuts(&with_many_paths), "a/0 Closed, a/1 Removed");
    }
}
