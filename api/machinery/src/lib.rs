//! What the API does with an object of any kind: decoding and encoding, schemas, patches, field ownership,
//! selectors, conversion between versions, tables, discovery and OpenAPI.
//!
//! Refuses to know: the rules of any one kind, which arrive as a [`resource::Definition`]; sockets, clocks, storage.

#![forbid(unsafe_code)]

pub mod catalog;
pub mod continuation;
pub mod conversion;
pub mod decode;
pub mod discovery;
pub mod encode;
#[cfg(test)]
mod fixture;
pub mod generation;
pub mod json;
pub mod json_path;
pub mod metadata;
pub mod object;
pub mod openapi;
pub mod ownership;
pub mod patch;
mod path;
pub mod ranges;
pub mod resource;
pub mod schema;
pub mod selector;
pub mod state;
pub mod status;
pub mod structural;
pub mod table;
pub mod validation;
