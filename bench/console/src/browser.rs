//! The script `console/bench/pods.mjs`, which drives Chromium and prints two lines of JSON.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The running script. It closes Chromium and ends when its input ends.
pub(crate) struct Browser {
    script: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

/// From an empty cache to the first row of a pod.
#[derive(Deserialize, Serialize)]
pub(crate) struct FirstLoad {
    pub(crate) bytes: f64,
    pub(crate) ms: f64,
}

/// The tab since its first load.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tab {
    pub(crate) received_bytes: f64,
    pub(crate) private_bytes: f64,
    pub(crate) heap_bytes: f64,
    /// The private memory after a garbage collection.
    pub(crate) collected_bytes: f64,
    /// The time of each pod's first frame, in milliseconds since 1970.
    pub(crate) seen_ms: HashMap<String, f64>,
}

impl Browser {
    pub(crate) fn start(mut command: Command) -> Result<Self> {
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut script = started.context("start node")?;
        let output = script.stdout.take().expect("the output is piped");
        let lines = BufReader::new(output).lines();
        Ok(Self { script, lines })
    }

    pub(crate) fn first_load(&mut self) -> Result<FirstLoad> {
        self.read()
    }

    pub(crate) fn finish(&mut self) -> Result<Tab> {
        drop(self.script.stdin.take());
        self.read()
    }

    fn read<T: DeserializeOwned>(&mut self) -> Result<T> {
        let line = self
            .lines
            .next()
            .context("the browser's script has failed")??;
        serde_json::from_str(&line).with_context(|| format!("read the script's line {line:?}"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // `wait` closes the script's input first.
        let _ended = self.script.wait();
    }
}
