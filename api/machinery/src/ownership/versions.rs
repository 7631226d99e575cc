//! The other versions of a written kind. An entry of `managedFields` spells its paths in the version that its
//! manager used, so a write is compared in each such version.
//!
//! The rules for a write do no I/O. If they need a conversion webhook, they record a [`WebhookCall`] and go on
//! without its result. The caller calls the webhook, and runs the rules again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use super::changes::Changes;
use super::field_set::FieldSet;
use super::layout::Layout;
use super::merge;
use crate::catalog::Catalog;
use crate::conversion::Conversion;
use crate::resource::Resource;

/// Converts objects for one write.
pub struct Versions {
    catalog: Arc<Catalog>,
    exchange: Mutex<Exchange>,
}

/// A conversion that only a webhook can do.
#[derive(PartialEq)]
pub struct WebhookCall {
    source: Resource,
    target: Resource,
    object: Value,
}

#[derive(Default)]
struct Exchange {
    open: Option<WebhookCall>,
    resolved: Vec<(WebhookCall, Option<Value>)>,
}

impl WebhookCall {
    /// The conversion to run.
    pub fn conversion(&self) -> Conversion<'_> {
        Conversion::between(&self.source, &self.target, self.object.clone())
    }
}

impl Versions {
    /// The versions that `catalog` serves.
    pub fn new(catalog: Arc<Catalog>) -> Self {
        Self {
            catalog,
            exchange: Mutex::default(),
        }
    }

    /// The first conversion that the rules have missed. If there is one, their result does not count.
    pub fn take_call(&self) -> Option<WebhookCall> {
        self.exchange().open.take()
    }

    /// Records the result of a call. Without one, the rules compare paths as if both versions had the same fields.
    pub fn resolve(&self, call: WebhookCall, converted: Option<Value>) {
        self.exchange().resolved.push((call, converted));
    }

    /// The version `api_version` of a kind, if its fields can differ from those of `resource`.
    pub(super) fn other(&self, resource: &Resource, api_version: &str) -> Option<&Resource> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let is_own = group == resource.group && version == resource.version;
        if is_own || resource.custom().is_some_and(|kind| kind.webhook.is_none()) {
            return None;
        }
        let other = self.catalog.by_path(group, version, &resource.plural)?;
        (other.stored().group == resource.stored().group).then_some(other)
    }

    /// The paths of `other` that differ between two objects of `resource`.
    pub(super) fn changes(
        &self,
        resource: &Resource,
        other: &Resource,
        old: &Value,
        new: &Value,
    ) -> Option<Changes> {
        let old = self.convert(resource, other, old)?;
        Some(Changes::between(
            other,
            Some(&old),
            &self.convert(resource, other, new)?,
        ))
    }

    /// Translates `fields` of the version `other` into paths of `object`. Those that the conversion moves are
    /// found by removing them there and converting back.
    pub(super) fn translate(
        &self,
        resource: &Resource,
        other: &Resource,
        object: &Value,
        fields: &FieldSet,
    ) -> Option<FieldSet> {
        let mut converted = self.convert(resource, other, object)?;
        let mut translated = fields.clone();
        Changes::between(other, Some(object), &converted).cut_from(&mut translated);
        if translated != *fields {
            merge::prune(Layout::of(other), &mut converted, fields, &[&translated]);
            let without = self.convert(other, resource, &converted)?;
            translated.extend(Changes::between(resource, Some(&without), object).written);
        }
        Some(translated)
    }

    fn convert(&self, source: &Resource, target: &Resource, object: &Value) -> Option<Value> {
        let call = WebhookCall {
            source: source.clone(),
            target: target.clone(),
            object: object.clone(),
        };
        if target.custom().is_none() {
            return call.conversion().finish().ok()?.pop();
        }
        let mut exchange = self.exchange();
        if let Some((_, converted)) = exchange.resolved.iter().find(|(made, _)| *made == call) {
            return converted.clone();
        }
        exchange.open.get_or_insert(call);
        None
    }

    fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.exchange.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
