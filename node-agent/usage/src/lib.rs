//! Reads the usage of a node and its pods from the kernel, keeps a day of it, and renders kubelet's and
//! node-exporter's pages.
//!
//! The caller says where each pod is ([`PodLocation`]). A [`Sample`] reads all counters once, and a [`Recorder`] turns
//! consecutive samples into rates and history.
//!
//! Refuses to know: pods' specs, runtimes, HTTP, timers.

#![deny(unsafe_code)] // `machine::clock` is the exception

mod disk;
mod folders;
mod group;
mod history;
mod kept_files;
mod kernel_file;
mod location;
mod machine;
mod pages;
mod recorder;
mod running;
mod sample;
mod summary;
mod transfers;

pub use disk::{Filesystem, tree_bytes, tree_size, tree_size_while};
pub use folders::filled_folders;
pub use group::{Counters, Group};
pub use history::PERIOD;
pub use kept_files::KeptFiles;
pub use location::{ContainerLocation, PodLocation, VolumeLocation};
pub use machine::{Mount, MountTable};
pub use recorder::Recorder;
pub use sample::{MachineSample, PodSample, Sample};
