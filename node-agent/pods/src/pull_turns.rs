//! Limits a tenant's pulls at a time, because each takes memory and a CPU outside its quota.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

pub(crate) const TENANTS_PULLS_MAX: usize = 2;

/// By namespace. Tenants share no turns, so a slow registry delays only the tenant that has named it.
#[derive(Default)]
pub(crate) struct PullTurns(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl PullTurns {
    pub(crate) fn of(&self, tenant: &str) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(tenant).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(TENANTS_PULLS_MAX)));
        all.insert(tenant.to_owned(), Arc::downgrade(&turns));
        turns
    }
}
