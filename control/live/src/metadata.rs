//! The parts of an object's metadata that a list reads.

use jiff::Timestamp;
use serde::{Deserialize, de::IgnoredAny};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    creation_timestamp: Option<Timestamp>,
    pub(crate) deletion_timestamp: Option<IgnoredAny>,
    owner_references: Vec<Owner>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Owner {
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    controller: Option<bool>,
}

impl Metadata {
    pub(crate) fn created(&self) -> i64 {
        self.creation_timestamp.map_or(0, Timestamp::as_second)
    }

    pub(crate) fn controller(&self) -> Option<&Owner> {
        (self.owner_references.iter()).find(|owner| owner.controller == Some(true))
    }
}
