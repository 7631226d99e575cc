//! The leader of three members fails, while clients write through the other two.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::load::{Clients, SMALL_BYTES, Write, percentile_ms};
use bench_api::{Kubernetes, Programs};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use testbed::table::{Table, grouped};
use testbed::{Deadline, NetNs};

use crate::members::{self, MEMBERS, Members, Peer, RECOVERY_MAX_S, healthy};

const WRITE_PERIOD: Duration = Duration::from_millis(10);
/// How long the writes go on before a fault, and after the cluster has got over it.
const MARGIN: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Fault {
    /// Its kernel closes its connections, and refuses new ones.
    Kill,
    /// As a machine without power, it sends nothing, not even a reset.
    Silence,
    /// SIGTERM, and a new start.
    Restart,
}

#[derive(Serialize)]
pub(crate) struct Faults {
    /// The versions of its programs.
    peer: Option<String>,
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    fault: Fault,
    ours: Figures,
    peer: Option<Figures>,
}

/// The times run from the fault to the next acknowledged write. For a restart, they are those of the slowest
/// acknowledged write.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Figures {
    p50_ms: f64,
    max_ms: f64,
    writes: usize,
    failed: usize,
}

impl Fault {
    const ALL: [Self; 3] = [Self::Kill, Self::Silence, Self::Restart];

    fn title(self) -> &'static str {
        match self {
            Self::Kill => "kill -9",
            Self::Silence => "silent death",
            Self::Restart => "clean restart",
        }
    }
}

pub(crate) fn measure(programs: Option<&Programs>, rounds: u8) -> Result<Faults> {
    let mut control = members::start()?;
    let host = NetNs::open(control.host().name())?;
    let clients = Clients::new(&host)?;
    let mut rows = Vec::new();
    for fault in Fault::ALL {
        eprintln!("measure: Fairlead: {}", fault.title());
        let ours = repeat(&mut control, &host, &clients, fault, rounds)?;
        let peer = None;
        rows.push(Row { fault, ours, peer });
    }
    if let Some(programs) = programs {
        let mut peer = Peer(Kubernetes::start(programs, &control, MEMBERS)?, &control);
        for row in &mut rows {
            eprintln!("measure: Kubernetes: {}", row.fault.title());
            row.peer = Some(repeat(&mut peer, &host, &clients, row.fault, rounds)?);
        }
    }
    let peer = programs.map(Programs::versions).transpose()?;
    Ok(Faults { peer, rows })
}

fn repeat(
    members: &mut dyn Members,
    host: &NetNs,
    clients: &Clients,
    fault: Fault,
    rounds: u8,
) -> Result<Figures> {
    let (mut times, mut writes) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let (time, of_round) = round(members, host, clients, fault)?;
        times.push(time);
        writes.extend(of_round);
    }
    Ok(Figures {
        p50_ms: percentile_ms(times.iter().copied(), 50),
        max_ms: percentile_ms(times, 100),
        writes: writes.len(),
        failed: writes.iter().filter(|it| !it.is_acknowledged).count(),
    })
}

fn round(
    members: &mut dyn Members,
    host: &NetNs,
    clients: &Clients,
    fault: Fault,
) -> Result<(Duration, Vec<Write>)> {
    let leader = healthy(members, clients)?;
    let others = (0..MEMBERS).filter(|member| *member != leader);
    let load = clients.load(
        others.map(|it| members.login(it)).collect(),
        WRITE_PERIOD,
        SMALL_BYTES,
    )?;
    sleep(MARGIN);
    let process = Pid::from_raw(members.process_id(leader).cast_signed());
    let signal = match fault {
        Fault::Kill => Signal::SIGKILL,
        Fault::Silence => Signal::SIGSTOP,
        Fault::Restart => Signal::SIGTERM,
    };
    kill(process, signal).context("signal the leader")?;
    let struck = Instant::now();
    match fault {
        Fault::Kill => {}
        Fault::Silence => drop_packets(host, &members.login(leader).kubeconfig.server)?,
        Fault::Restart => {
            members.revive(leader)?;
            healthy(members, clients)?;
        }
    }
    // A signal takes a moment, in which the leader may still acknowledge a write.
    let next = || Ok(load.acknowledged_after(struck + WRITE_PERIOD));
    let next = Deadline::seconds(RECOVERY_MAX_S).wait_for("a write after the fault", next)?;
    sleep(MARGIN);
    let writes = load.finish()?;
    if fault == Fault::Restart {
        let acknowledged = writes.iter().filter(|write| write.is_acknowledged);
        let slowest = acknowledged.map(Write::time).max().unwrap_or_default();
        return Ok((slowest, writes));
    }
    if fault == Fault::Silence {
        kill(process, Signal::SIGKILL).context("end the silent leader")?;
        nft(host, "delete table ip silence")?;
    }
    members.revive(leader)?;
    Ok((next - struck, writes))
}

/// Drops whatever arrives at the host of the URL `server`.
fn drop_packets(host: &NetNs, server: &str) -> Result<()> {
    let address = server
        .trim_start_matches("https://")
        .trim_end_matches(":6443");
    let rules = format!(
        "add table ip silence; \
         add chain ip silence arriving {{ type filter hook input priority 0; }}; \
         add rule ip silence arriving ip daddr {address} drop"
    );
    nft(host, &rules)
}

fn nft(host: &NetNs, rules: &str) -> Result<()> {
    let status = host
        .command("nft")?
        .arg(rules)
        .status()
        .context("run nft")?;
    ensure!(status.success(), "nft refuses: {rules}");
    Ok(())
}

impl Faults {
    pub(crate) fn table(&self) -> Table {
        let columns = ["fault of the leader", "p50 ms", "max ms", "failed writes"];
        let of_peer = ["Kubernetes: p50 ms", "max ms", "failed writes"];
        let mut table = Table::new("Until writes go on", columns.into_iter().chain(of_peer));
        let cells = |figures: &Figures| {
            let [p50, max] = [figures.p50_ms, figures.max_ms].map(|ms| grouped(ms.round() as u64));
            let [failed, writes] = [figures.failed, figures.writes].map(|it| grouped(it as u64));
            [p50, max, format!("{failed} of {writes}")]
        };
        for row in &self.rows {
            let peer = row.peer.as_ref().map(cells).unwrap_or_default();
            let title = [row.fault.title().to_owned()].into_iter();
            table.add(title.chain(cells(&row.ours)).chain(peer));
        }
        table
    }
}
