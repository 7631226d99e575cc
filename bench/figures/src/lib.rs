//! How benchmarks print and save their figures.
//!
//! Refuses to know: what is measured.

#![forbid(unsafe_code)]

mod output;
pub mod table;

pub use output::Output;
