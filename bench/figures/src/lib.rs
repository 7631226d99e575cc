//! How benchmarks choose, sum up, print and save their figures.
//!
//! Refuses to know: what is measured.

#![forbid(unsafe_code)]

mod choice;
mod output;
mod rank;
pub mod table;

pub use choice::chosen;
pub use output::Output;
pub use rank::percentile;
