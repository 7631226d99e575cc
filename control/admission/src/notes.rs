use std::{
    collections::BTreeMap,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The warnings and audit annotations that admission gives a request, whether or not it admits it.
#[derive(Debug, Default)]
pub struct Notes(Mutex<Collected>);

#[derive(Debug, Default)]
struct Collected {
    warnings: Vec<String>,
    annotations: BTreeMap<String, String>,
}

impl Notes {
    /// Takes the warnings for the client.
    pub fn take_warnings(&self) -> Vec<String> {
        mem::take(&mut self.lock().warnings)
    }

    /// Takes the annotations for the audit log.
    pub fn take_annotations(&self) -> BTreeMap<String, String> {
        mem::take(&mut self.lock().annotations)
    }

    /// Adds a warning once, although a write that loses a race passes admission again.
    pub(crate) fn warn(&self, warning: String) {
        let warnings = &mut self.lock().warnings;
        if !warning.is_empty() && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Adds an annotation. The first value of a key stays.
    pub(crate) fn annotate(&self, key: String, value: String) {
        self.lock().annotations.entry(key).or_insert(value);
    }

    fn lock(&self) -> MutexGuard<'_, Collected> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
