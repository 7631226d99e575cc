//! The pods of a node that press against their limits.

use serde::{Deserialize, Serialize};

use super::Disk;

/// Each list is bounded. The worst come first, and the namespaces take turns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Strains {
    /// The containers that reach their CPU limit in most periods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub throttled: Vec<Throttled>,
    /// The writable claims that are at least half full.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<ClaimSpace>,
    /// The pods whose claims are all empty, and which have written files elsewhere.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsaved: Vec<Unsaved>,
}

/// A container that its CPU limit holds back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Throttled {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// The throttled share of the periods in which it ran between the last two samples.
    pub percent: u8,
}

/// The file system of a mounted claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimSpace {
    /// The claim's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its figures, without a path.
    pub disk: Disk,
}

/// Files that end with their pod. They lie in a container's own layer, or in an `emptyDir`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unsaved {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name; empty for an `emptyDir`.
    pub container: String,
    /// The path of the files' folder in that container.
    pub folder: String,
    /// The name of the `emptyDir`; empty for a container's layer.
    pub volume: String,
}

impl Unsaved {
    /// Whether the location is named like one that holds a program's state.
    pub fn is_data(&self) -> bool {
        suggests_data(&self.folder) || suggests_data(&self.volume)
    }
}

/// Whether a path or a volume's name has a word that people use for a program's state.
pub fn suggests_data(name: &str) -> bool {
    #[rustfmt::skip]
    const WORDS: [&str; 14] = [
        "data", "pgdata", "datadir", "db", "database", "storage", "uploads", "mysql", "mariadb", "postgres", "postgresql", "mongodb",
        "redis", "rabbitmq",
    ];
    name.split(['/', '-', '_']).any(|it| WORDS.contains(&it))
}
