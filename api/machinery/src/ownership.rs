//! Field ownership (`metadata.managedFields`) and server-side apply.
//!
//! A [`Tracker`] follows one write. An update owns the fields that it changes. An apply owns the fields of its
//! [`Configuration`], and fails if it would change a field of another manager.
//!
//! Objects pass through this module without `managedFields`. The list travels beside them as JSON text (see
//! [`object::encode`](crate::object::encode)), so other code never copies or compares it.
//!
//! Source: KEP-555, and `k8s.io/apimachinery/pkg/util/managedfields` for names, limits and messages.

mod changes;
mod configuration;
mod conflict;
mod field_set;
mod last_applied;
mod layout;
mod managers;
mod merge;
mod tracker;
mod versions;

pub use configuration::Configuration;
pub use managers::Manager;
pub use tracker::Tracker;
pub use versions::{Versions, WebhookCall};

#[cfg(test)]
mod tests;
