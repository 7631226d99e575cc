//! Other threads fill the CPUs, while all three members live. Every election is then needless.

use std::hint::spin_loop;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use bench_api::load::{Clients, SMALL_BYTES, Write, percentile_ms};
use bench_api::{Kubernetes, Programs};
use serde::Serialize;
use testbed::table::{Table, grouped};

use crate::members::{self, MEMBERS, Members, Peer, healthy};

/// The members get so little of the CPUs that a higher rate would only measure their queues.
const WRITE_PERIOD: Duration = Duration::from_millis(100);

/// How the CPUs are filled.
#[derive(Clone, Copy, Serialize, clap::Args)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spinning {
    /// How long the CPUs are full, for each of the two systems.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=300))]
    busy_seconds: u64,
    /// The threads that spin meanwhile, for each CPU.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u8).range(1..))]
    busy_threads: u8,
}

#[derive(Serialize)]
pub(crate) struct Busy {
    #[serde(flatten)]
    spinning: Spinning,
    ours: Figures,
    peer: Option<Figures>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Figures {
    elections: u64,
    p50_ms: f64,
    max_ms: f64,
    writes: usize,
    failed: usize,
}

pub(crate) fn measure(programs: Option<&Programs>, spinning: Spinning) -> Result<Busy> {
    let control = members::start()?;
    let clients = Clients::new(control.host())?;
    eprintln!("measure: Fairlead: full CPUs");
    let ours = endure(&control, &clients, spinning)?;
    let of_peer = |programs| {
        let peer = Peer(Kubernetes::start(programs, &control, MEMBERS)?, &control);
        eprintln!("measure: Kubernetes: full CPUs");
        endure(&peer, &clients, spinning)
    };
    let peer = programs.map(of_peer).transpose()?;
    Ok(Busy {
        spinning,
        ours,
        peer,
    })
}

fn endure(members: &dyn Members, clients: &Clients, spinning: Spinning) -> Result<Figures> {
    let term = || members.term(healthy(members, clients)?, clients);
    let before = term()?;
    let logins = (0..MEMBERS).map(|member| members.login(member)).collect();
    let load = clients.load(logins, WRITE_PERIOD, SMALL_BYTES)?;
    spinning.fill_cpus()?;
    let writes = load.finish()?;
    let percentile = |percent| percentile_ms(writes.iter().map(Write::time), percent);
    Ok(Figures {
        elections: term()? - before,
        p50_ms: percentile(50),
        max_ms: percentile(100),
        writes: writes.len(),
        failed: writes.iter().filter(|it| !it.is_acknowledged).count(),
    })
}

impl Spinning {
    /// Each thread ends by its own look at the clock.
    fn fill_cpus(self) -> Result<()> {
        let threads = thread::available_parallelism()?.get() * usize::from(self.busy_threads);
        let end = Instant::now() + Duration::from_secs(self.busy_seconds);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while Instant::now() < end {
                        spin_loop();
                    }
                });
            }
        });
        Ok(())
    }
}

impl Busy {
    pub(crate) fn table(&self) -> Table {
        let columns = ["system", "elections", "p50 ms", "max ms", "failed writes"];
        let mut table = Table::new("While the CPUs are full", columns);
        let peer = self.peer.as_ref().map(|peer| ("Kubernetes", peer));
        for (name, figures) in [("Fairlead", &self.ours)].into_iter().chain(peer) {
            let [p50, max] = [figures.p50_ms, figures.max_ms].map(|ms| grouped(ms.round() as u64));
            let [failed, writes] = [figures.failed, figures.writes].map(|it| grouped(it as u64));
            let (elections, failed) = (grouped(figures.elections), format!("{failed} of {writes}"));
            table.add([name.to_owned(), elections, p50, max, failed]);
        }
        table
    }
}
