//! The errors of loading programs and opening maps.

use std::io;
use std::path::{Path, PathBuf};

use aya::EbpfError;
use aya::maps::MapError;
use aya::programs::ProgramError;

use crate::hooks::links;
use crate::object;

/// Programs or maps could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The binary was built without programs.
    #[error(transparent)]
    Object(#[from] object::Missing),
    /// The object was not accepted.
    #[error("load the eBPF object")]
    Load(#[source] Box<EbpfError>),
    /// The verifier refused a program, or the kernel cannot run it.
    #[error("load program {name}")]
    Program {
        /// The program's name.
        name: &'static str,
        /// The error, including the verifier's log.
        #[source]
        source: Box<ProgramError>,
    },
    /// The object lacks something this binary expects: they were not built together.
    #[error("the eBPF object has no {name}")]
    Absent {
        /// The missing program or map.
        name: &'static str,
    },
    /// A map is of another kind or size than this binary expects.
    #[error("open map {name}")]
    Map {
        /// The map's name.
        name: &'static str,
        /// The mismatch.
        #[source]
        source: Box<MapError>,
    },
    /// A pinned map was made for another layout under the same schema version.
    #[error("map {name} was pinned with a layout of {found}, not {expected}")]
    Layout {
        /// The map's name.
        name: &'static str,
        /// The pinned map's capacity.
        found: String,
        /// The capacity that this binary expects.
        expected: String,
    },
    /// Larger maps could not be created. The node keeps the ones it has.
    #[error("enlarge the maps for more services; check that the node has free memory")]
    Growth(#[source] Box<Error>),
    /// A larger flow table could not be created. The node keeps the one it has.
    #[error("enlarge the flow table to {cells} entries; check that the node has free memory")]
    FlowGrowth {
        /// The size that was wanted.
        cells: u32,
        /// Why it failed.
        #[source]
        source: Box<Error>,
    },
    /// A directory of the bpffs could not be made or read.
    #[error("{operation} {}", path.display())]
    Files {
        /// The failed operation.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// The cookie that distinguishes the node's network namespace from pods' could not be read.
    #[error("name the node's network namespace")]
    Namespace(#[source] io::Error),
    /// A program could not be attached.
    #[error(transparent)]
    Link(#[from] links::Error),
}

pub(crate) fn files(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Files {
        operation,
        path: path.to_owned(),
        source,
    }
}

/// Names the map that an error is about.
pub(super) fn of(name: &'static str) -> impl FnOnce(MapError) -> Error {
    move |source| Error::Map {
        name,
        source: Box::new(source),
    }
}
