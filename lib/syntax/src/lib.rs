//! How Kubernetes spells names and quantities. Both the kinds' validation and the functions of
//! CEL read them; `fairlead-api` exports these modules again.
//!
//! Refuses to know: objects, and the fields in which these texts appear.

#![forbid(unsafe_code)]

pub mod names;
pub mod quantity;
