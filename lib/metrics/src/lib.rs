//! Prometheus' text format, histograms that need no lock, and the metrics of a process.
//!
//! There is no global registry: the owner of a number keeps it, and writes it into a [`Page`] when
//! it is scraped.
//!
//! Refuses to know: HTTP, what is measured.

#![forbid(unsafe_code)]

mod histogram;
mod page;
mod process;

pub use histogram::Histogram;
pub use page::{CONTENT_TYPE, Family, Page, Type, labels};
pub use process::write_process;
