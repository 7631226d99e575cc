//! The machinery, run on the built-in kinds.

mod catalog;
mod discovery;
mod generation;
mod object;
mod openapi;
mod protobuf;
mod table;
