//! What a thread has learned about the subjects of metered patterns. Other patterns keep that themselves.

use std::{cell::RefCell, collections::HashMap};

use regex_automata::meta::{Cache, Regex};

/// For all patterns together, on each thread.
const BYTES_MAX: usize = 8 << 20;

thread_local! {
    static CACHES: RefCell<Caches> = RefCell::default();
}

#[derive(Default)]
struct Caches {
    /// By the pattern's id, each with its size.
    by_id: HashMap<u64, (Box<Cache>, usize), foldhash::fast::RandomState>,
    bytes: usize,
}

/// Runs `search` with this thread's cache for `regex`. No other pattern may have its `id`.
pub(super) fn with<T>(id: u64, regex: &Regex, search: impl FnOnce(&mut Cache) -> T) -> T {
    CACHES.with_borrow_mut(|caches| {
        let new = || (Box::new(regex.create_cache()), 0);
        let (cache, bytes) = caches.by_id.entry(id).or_insert_with(new);
        let found = search(cache);
        caches.bytes -= *bytes;
        *bytes = size_of::<Cache>() + cache.memory_usage();
        caches.bytes += *bytes;
        if caches.bytes > BYTES_MAX {
            caches.drop_largest();
        }
        found
    })
}

impl Caches {
    fn drop_largest(&mut self) {
        while self.bytes > BYTES_MAX / 2 {
            let mean = self.bytes / self.by_id.len();
            self.by_id.retain(|_, (_, bytes)| *bytes < mean);
            self.bytes = self.by_id.values().map(|(_, bytes)| bytes).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use regex_automata::Input;

    use super::*;

    #[test]
    fn patterns_together_keep_no_more_than_the_limit() {
        let regex = Regex::new("a+").unwrap();
        for id in 0..20_000 {
            let search = |cache: &mut Cache| regex.search_half_with(cache, &Input::new("a"));
            assert!(with(id, &regex, search).is_some());
        }
        let kept = CACHES.with_borrow(|caches| caches.by_id.len());
        assert!(kept * size_of::<Cache>() <= BYTES_MAX, "{kept}");
    }
}
