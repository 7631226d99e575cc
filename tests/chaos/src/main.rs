//! Puts real clusters through faults and through churn, and judges what their clients saw.
//!
//! [`plan`] turns a seed into faults, and [`nemesis`] inflicts them on the [`members`]. Meanwhile the clients of the
//! [`workload`] write a [`history`], which [`check`] judges. [`churn`] measures memory and disk instead.
//!
//! Refuses to know the programs' insides: it uses their commands and their API.

#![forbid(unsafe_code)]

mod api;
mod check;
mod churn;
mod history;
mod members;
mod nemesis;
mod plan;
mod run;
#[cfg(test)]
mod tests;
mod wire;
mod workload;

use std::time::Duration;

use anyhow::Result;
use clap::Parser;

use crate::run::Run;

/// Tests a cluster of the programs in this program's folder. Needs root.
#[derive(Debug, Parser)]
enum Command {
    /// Inflict faults on the members, and check every response that the clients get.
    Faults {
        /// Decides the faults [default: a random one].
        #[arg(long)]
        seed: Option<u64>,
        /// The number of members. Each number gets a cluster of its own.
        #[arg(long, value_delimiter = ',', default_value = "3,5")]
        members: Vec<u8>,
        /// The least number of faults in each cluster.
        #[arg(long, default_value_t = 250)]
        faults: usize,
        /// Begin with this release, which `cargo xtask skew` has built, and upgrade it under faults.
        #[arg(long, value_name = "COMMIT")]
        from: Option<String>,
    },
    /// Create and delete objects and pods, and check that memory, disk and open files stay flat.
    Churn {
        /// How long. The first third is for warming up, and must fill the members' 5 minutes of history.
        #[arg(long, default_value_t = 30)]
        minutes: u64,
    },
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Faults {
            seed,
            members,
            faults,
            from,
        } => {
            let seed = seed.unwrap_or_else(rand::random);
            let mut total = run::Summary::default();
            for members in members {
                let mut run = Run::start(members, 2, from.as_deref())?;
                total.add(run.inflict(seed, faults)?);
            }
            println!("{total}");
            Ok(())
        }
        Command::Churn { minutes } => churn::run(Duration::from_secs(minutes * 60)),
    }
}
