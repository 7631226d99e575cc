//! Compiles and evaluates the CEL selectors of classes and requests.

use std::{
    collections::{HashMap, hash_map::Entry},
    ptr,
    sync::{Arc, Mutex, PoisonError},
};

use fairlead_api::device_selector::{Budget, Patterns, Selector};
use fairlead_objects::Object;
use k8s_openapi::api::resource::v1::DeviceSelector;

use super::{demand::Way, inventory::Offer};

/// When this many are kept, all are forgotten.
const KEPT_MAX: usize = 256;

/// Compiled selectors by their source, kept from one attempt to the next.
#[derive(Default)]
pub(crate) struct Selectors(Mutex<HashMap<String, Arc<Selector>>>);

impl Selectors {
    fn get(&self, source: &str, patterns: &Patterns) -> Result<Arc<Selector>, String> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = kept.get(source) {
            return Ok(Arc::clone(known));
        }
        let selector = Arc::new(Selector::compile(source, patterns)?);
        // A regular expression can take megabytes.
        if patterns.is_empty() {
            if kept.len() >= KEPT_MAX {
                kept.clear();
            }
            kept.insert(source.to_owned(), Arc::clone(&selector));
        }
        Ok(selector)
    }
}

/// Evaluates selectors for one attempt, within one budget, and each only once for a device.
pub(super) struct Judge<'a> {
    kept: &'a Selectors,
    patterns: Patterns,
    budget: Budget,
    /// By the selector's address in the cache: the program, and its results by offer.
    known: HashMap<*const DeviceSelector, (Arc<Selector>, HashMap<usize, bool>)>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(kept: &'a Selectors) -> Self {
        Self {
            kept,
            patterns: Patterns::default(),
            budget: Budget::for_request(),
            known: HashMap::new(),
        }
    }

    /// Whether a device meets the selectors of the class, and then those of the request.
    pub(super) fn selects(&mut self, way: &Way<'_>, offer: &Offer<'_>) -> Result<bool, String> {
        let class = way.class.spec.as_ref();
        let of_class = class.and_then(|spec| spec.selectors.as_deref());
        let in_class = self.all(of_class.unwrap_or_default(), offer);
        if !in_class.map_err(|why| format!("class {}: {why}", way.class.object_name()))? {
            return Ok(false);
        }
        self.all(way.selectors, offer)
            .map_err(|why| format!("claim {}: {why}", way.claim.object_name()))
    }

    fn all(&mut self, selectors: &[DeviceSelector], offer: &Offer<'_>) -> Result<bool, String> {
        for (position, selector) in selectors.iter().enumerate() {
            let matches = self.one(selector, offer);
            if !matches.map_err(|why| format!("selector #{position} on device {offer}: {why}"))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn one(&mut self, selector: &DeviceSelector, offer: &Offer<'_>) -> Result<bool, String> {
        let (program, results) = match self.known.entry(ptr::from_ref(selector)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let source = selector.cel.as_ref().map_or("", |cel| &cel.expression);
                let program = self.kept.get(source, &self.patterns);
                let program = program.map_err(|why| format!("CEL compile error: {why}"))?;
                vacant.insert((program, HashMap::new()))
            }
        };
        if let Some(known) = results.get(&offer.id) {
            return Ok(*known);
        }
        let matches = program.matches(offer.facts(), &mut self.budget);
        let matches = matches.map_err(|why| format!("CEL runtime error: {why}"))?;
        results.insert(offer.id, matches);
        Ok(matches)
    }
}
