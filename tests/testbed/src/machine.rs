//! What a virtual machine and whoever runs it say to each other, over the machine's serial console: one request a line,
//! and one reply. `machine-init` is the machine's side.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// What the lines of a machine begin with that are for whoever runs it: the kernel writes there too.
pub const MARK: &str = "@machine ";

/// A program to run in the machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The program, and its arguments.
    pub command: Vec<String>,
    /// The network namespace to run it in; the machine's first one if none is named.
    #[serde(default)]
    pub netns: Option<PathBuf>,
    /// Where its output goes while it runs on; without one, its end is waited for.
    #[serde(default)]
    pub log: Option<PathBuf>,
}

/// What became of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// What it printed on standard output.
    pub output: String,
    /// Why it failed, with what it printed on standard error.
    pub error: Option<String>,
}
