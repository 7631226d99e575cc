//! The speaker's real process against Debian's FRR and BIRD, in network namespaces.

mod network;
mod restarts;
mod sessions;
mod tables;
