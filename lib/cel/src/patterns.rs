//! The regular expressions of one definition, policy or webhook configuration.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use crate::pattern::{AUTOMATON_BYTES_MAX, Pattern};

/// The memory of all of them.
const BYTES_MAX: usize = 32 << 20;

/// Compiles each pattern once, and limits the memory of all. Clones share the patterns and the limit.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    compiled: Arc<Mutex<Compiled>>,
    is_stored: bool,
}

#[derive(Debug, Default)]
struct Compiled {
    by_source: HashMap<String, Result<Arc<Pattern>, String>>,
    bytes: usize,
}

impl Patterns {
    /// For an object that is stored already. It stays in force even if it was accepted before the limits on the
    /// total and on repetitions existed.
    pub fn of_stored() -> Self {
        Self {
            is_stored: true,
            ..Self::default()
        }
    }

    /// Compiles a pattern, unless that was done before.
    ///
    /// # Errors
    /// [`Pattern::compile`] refuses it, or all patterns together exceed 32 MiB.
    pub fn compile(&self, source: &str) -> Result<Arc<Pattern>, String> {
        let mut compiled = self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = compiled.by_source.get(source) {
            return known.clone();
        }
        let pattern = if self.is_stored {
            Pattern::compile_stored(source)
        } else {
            compiled.charge(source)
        };
        let pattern = pattern.map(Arc::new);
        compiled
            .by_source
            .insert(source.to_owned(), pattern.clone());
        pattern
    }
}

impl Compiled {
    fn charge(&mut self, source: &str) -> Result<Pattern, String> {
        if self.bytes <= BYTES_MAX {
            let pattern = Pattern::compile(source);
            // A failure can take as long as the largest success.
            self.bytes += pattern.as_ref().map_or(AUTOMATON_BYTES_MAX, Pattern::bytes);
            if pattern.is_err() || self.bytes <= BYTES_MAX {
                return pattern;
            }
        }
        Err(format!(
            "the regular expressions of this object need more than {} MiB together: use fewer or lower repetition counts",
            BYTES_MAX >> 20
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_compile_a_pattern_once() {
        let patterns = Patterns::default();
        let [one, other] = [patterns.clone(), patterns].map(|all| all.compile("a+").unwrap());
        assert!(Arc::ptr_eq(&one, &other));
    }
}
