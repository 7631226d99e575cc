//! Pages for Prometheus, histograms that need no lock, and the metrics of a process.
//!
//! There is no global registry: the owner of a number keeps it, and writes it into a [`Page`] when
//! it is scraped. A series therefore ends with its object. `prometheus-client` encodes the page, always
//! in the text format 0.0.4, which Prometheus and Kubernetes' own parser both read.
//!
//! ```
//! use fairlead_metrics::{Page, Type};
//!
//! let mut page = Page::default();
//! let mut drops = page.family("drops_total", Type::Counter, "Dropped packets.");
//! drops.sample(&[("reason", "policy")], 7_u64);
//! page.family("up", Type::Gauge, "Whether it runs.").sample(&[], true);
//! assert!(page.finish().contains("drops_total{reason=\"policy\"} 7\n"));
//! ```
//!
//! Refuses to know: HTTP, what is measured.

#![forbid(unsafe_code)]

mod histogram;
mod number;
mod page;
mod process;
mod samples;
mod section;
mod shown;

pub use histogram::Histogram;
pub use number::Number;
pub use page::{Family, Page};
pub use process::write_process;
pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
pub use samples::{Label, Type};
pub use section::Section;
pub use shown::Shown;
