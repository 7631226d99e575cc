//! The store as its users see it: members of one cluster, over real sockets and real disks.

mod cluster;
mod elections;
mod encryption;
mod joining;
mod merging;
mod metrics;
mod reading;
mod restoring;
mod sizes;
mod support;
mod survival;
mod watch;
