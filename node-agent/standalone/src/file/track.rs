//! The keys `track` and `notify` of a virtual router.

use serde::{Deserialize, Deserializer};
use serde_saphyr::Location;

use crate::field::{Milliseconds, Shorthand, short_or_long};

/// An interface, a script or a process that decides whether this machine is the master.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Track {
    /// An interface. It is up while it has a carrier.
    #[serde(default)]
    pub(crate) interface: Option<String>,
    /// A program and its arguments. It is up while it exits with status 0.
    #[serde(default)]
    pub(crate) script: Vec<String>,
    /// A name of processes, as `ps -e` shows it. It is up while one of them runs.
    #[serde(default)]
    pub(crate) process: Option<String>,
    /// From -254 to 254. A positive weight raises the priority while the tracked item is up. A negative weight lowers
    /// the priority while the item is down. With 0, this machine is never the master while the item is down.
    #[serde(default)]
    pub(crate) weight: i16,
    /// Swaps up and down.
    #[serde(default)]
    pub(crate) invert: bool,
    /// The time between two checks of a script or a process [default: `1s`].
    #[serde(default)]
    pub(crate) interval: Option<Milliseconds>,
    /// A script that takes longer is killed, and has failed [default: `interval`].
    #[serde(default)]
    pub(crate) timeout: Option<Milliseconds>,
    /// The tracked item counts as up again after this many successes in a row [default: `1`].
    #[serde(default)]
    pub(crate) rise: Option<u32>,
    /// The tracked item counts as down after this many failures in a row [default: `1`].
    #[serde(default)]
    pub(crate) fall: Option<u32>,
    /// The user who runs the script [default: the agent's].
    #[serde(default)]
    pub(crate) user: Option<String>,
}

/// The scripts for changes of a role.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Notify {
    /// A program and its arguments. It runs when this machine has become the master.
    #[serde(default)]
    pub(crate) master: Vec<String>,
    /// Runs when this machine has become a backup, also at the agent's start.
    #[serde(default)]
    pub(crate) backup: Vec<String>,
    /// Runs when this machine can no longer be the master.
    #[serde(default)]
    pub(crate) fault: Vec<String>,
    /// Runs when the agent stops, or a reload removes the router or the group.
    #[serde(default)]
    pub(crate) stop: Vec<String>,
    /// Runs after each of the scripts above, with four more arguments: `INSTANCE` or `GROUP`, the name, the role in
    /// capitals, and the priority.
    #[serde(default)]
    pub(crate) any: Vec<String>,
    /// The user who runs the scripts [default: the agent's].
    #[serde(default)]
    pub(crate) user: Option<String>,
}

/// A script of the section `failover`.
pub(crate) struct Script<'a> {
    /// The path of the `track` entry or of the `notify` that has it.
    pub(crate) at: String,
    /// Its key there.
    pub(crate) key: &'static str,
    pub(crate) location: Location,
    pub(crate) program: &'a str,
    pub(crate) user: Option<&'a str>,
}

impl Notify {
    /// Each key with its command, which may be empty.
    pub(crate) fn commands(&self) -> [(&'static str, &[String]); 5] {
        [
            ("master", &self.master),
            ("backup", &self.backup),
            ("fault", &self.fault),
            ("stop", &self.stop),
            ("any", &self.any),
        ]
    }
}

impl Shorthand for Track {
    const EXPECTED: &str = "an interface's name, or fields such as `script`";

    fn short(name: &str) -> Result<Self, String> {
        Ok(Self {
            interface: Some(name.to_owned()),
            ..Self::default()
        })
    }

    fn long<'de, D: Deserializer<'de>>(fields: D) -> Result<Self, D::Error> {
        Self::deserialize(fields)
    }
}

impl<'de> Deserialize<'de> for Track {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        short_or_long(deserializer)
    }
}
