//! Real receivers of logs, for the tests of pipelines.

mod kafka;
mod opensearch;
mod rsyslog;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, Result};

pub use kafka::{KafkaMessage, MockKafka};
pub use opensearch::OpenSearch;
pub use rsyslog::{Rsyslog, RsyslogTls};

use crate::NetNsHandle;

/// A receiver's process. Dropping it kills the process.
struct Server {
    process: Child,
    log: PathBuf,
}

impl Server {
    /// Starts `command`, with everything that it prints in a new file at `log`.
    fn start(command: &mut Command, log: PathBuf) -> Result<Self> {
        let output = File::create(&log).with_context(|| format!("make {}", log.display()))?;
        let process = command.stdout(output.try_clone()?).stderr(output).spawn();
        let program = command.get_program().display();
        let process =
            process.with_context(|| format!("start {program} (run `cargo xtask setup`)"))?;
        Ok(Self { process, log })
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A command that runs in `netns`, or else in the test's own namespace.
fn command(netns: Option<&NetNsHandle>, program: impl AsRef<Path>) -> Result<Command> {
    let program = program.as_ref();
    netns.map_or_else(|| Ok(Command::new(program)), |netns| netns.command(program))
}
