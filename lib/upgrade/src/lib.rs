//! The files through which a member or an agent has its machine upgraded or rebooted.
//!
//! The program writes an [`Order`] into a folder of its own. The runner, `fairlead-upgrade.service`, obeys it as root,
//! and writes a [`Report`] where all may read it. The two sides differ in version during an upgrade, so both ignore keys
//! that they do not know.

#![forbid(unsafe_code)]

mod machine;
mod order;
pub mod relay;
mod skew;
mod version;

pub use machine::{Facts, Machine, RUNNER_DIR, Report, State};
pub use order::{ORDER_FILE, Order, Step};
pub use version::Version;
