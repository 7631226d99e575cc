//! Through the test network: Fairlead, and nftables DNAT with the same hosts, links and client.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use testbed::cluster::{Baseline, CLIENT, Cluster, Host, Spec, TestCluster};
use testbed::table::Table;
use testbed::traffic::{FloodReport, Report, SinkReport};
use testbed::{Deadline, Launch, Progress, Workspace, percentile};

/// How often the two sides take turns. A host's speed changes for seconds at a time, so turns are short and many.
const ROUNDS: usize = 15;

/// How many requests of each kind a side sends in its turn.
const REQUESTS: u64 = 5_000;

/// How many clients send them at once: enough to keep two cores busy.
const CLIENTS: u32 = 8;

/// How long a side sends datagrams in its turn.
const FLOOD_S: u64 = 1;

/// The UDP port of the Service, and of the sinks in the pods.
const UDP_PORT: u16 = 9999;

/// What was measured of one way to reach the pods.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Measured {
    /// Requests a second, each on a connection of its own.
    new_connections_per_s: f64,
    /// The median time of such a request, in microseconds.
    new_connection_us_p50: u64,
    /// The 99th percentile.
    new_connection_us_p99: u64,
    /// Requests a second on connections that stay open.
    kept_connections_per_s: f64,
    /// The median time of such a request, in microseconds.
    kept_connection_us_p50: u64,
    /// Datagrams a second that reached the pods.
    datagrams_per_s: f64,
    /// Whether the pods saw the client's own address.
    client_address_kept: bool,
}

impl Measured {
    /// The median of each figure.
    fn median<'a>(turns: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let median = |figure: Figure| percentile(turns.clone().map(figure), 50);
        Self {
            new_connections_per_s: median(|turn| turn.new_connections_per_s),
            new_connection_us_p50: median(|turn| turn.new_connection_us_p50 as f64) as u64,
            new_connection_us_p99: median(|turn| turn.new_connection_us_p99 as f64) as u64,
            kept_connections_per_s: median(|turn| turn.kept_connections_per_s),
            kept_connection_us_p50: median(|turn| turn.kept_connection_us_p50 as f64) as u64,
            datagrams_per_s: median(|turn| turn.datagrams_per_s),
            client_address_kept: turns.clone().all(|turn| turn.client_address_kept),
        }
    }
}

/// Picks one number of a measurement.
type Figure = fn(&Measured) -> f64;

/// The table's rows of numbers.
const ROWS: [(&str, Figure); 6] = [
    ("requests/s, new connections", |m| m.new_connections_per_s),
    ("  median, us", |m| m.new_connection_us_p50 as f64),
    ("  99th percentile, us", |m| m.new_connection_us_p99 as f64),
    ("requests/s, kept connections", |m| m.kept_connections_per_s),
    ("  median, us", |m| m.kept_connection_us_p50 as f64),
    ("UDP datagrams/s at the pods", |m| m.datagrams_per_s),
];

/// One turn of each side.
#[derive(Clone, Debug, Serialize)]
struct Round {
    fairlead: Measured,
    nftables: Measured,
}

/// Each side's medians, and the rounds that they are from.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Comparison {
    fairlead: Measured,
    nftables: Measured,
    rounds: Vec<Round>,
}

impl Comparison {
    fn of(rounds: Vec<Round>) -> Self {
        Self {
            fairlead: Measured::median(rounds.iter().map(|round| &round.fairlead)),
            nftables: Measured::median(rounds.iter().map(|round| &round.nftables)),
            rounds,
        }
    }

    /// A percentile of the rounds' ratios. The host's speed cancels out within a round, but not between rounds.
    fn ratio(&self, figure: Figure, percent: usize) -> f64 {
        let ratio = |round: &Round| {
            figure(&round.fairlead) / figure(&round.nftables).max(f64::MIN_POSITIVE)
        };
        percentile(self.rounds.iter().map(ratio), percent)
    }

    /// The comparison for people.
    pub(crate) fn table(&self) -> Table {
        let mut table = Table::new(
            "Through the test network",
            ["", "Fairlead", "nftables DNAT", "ratio", "middle half"],
        );
        for (what, figure) in ROWS {
            let [low, median, high] = [25, 50, 75].map(|percent| self.ratio(figure, percent));
            table.add(vec![
                what.to_owned(),
                format!("{:.0}", figure(&self.fairlead)),
                format!("{:.0}", figure(&self.nftables)),
                format!("{median:.2}"),
                format!("{low:.2} to {high:.2}"),
            ]);
        }
        let yes_no = |kept: bool| if kept { "yes" } else { "no" }.to_owned();
        table.add(vec![
            "client's address kept".to_owned(),
            yes_no(self.fairlead.client_address_kept),
            yes_no(self.nftables.client_address_kept),
            String::new(),
            String::new(),
        ]);
        table
    }
}

/// One way to reach the pods. Its launches start the program `traffic`.
struct Side<'a> {
    on_client: &'a dyn Fn() -> Result<Launch>,
    in_pods: &'a dyn Fn() -> Result<Vec<Launch>>,
    vip: &'a str,
    udp_vip: &'a str,
}

/// Measures both in turns, with three pods on three nodes each.
///
/// # Errors
/// A cluster does not come up, or requests fail.
pub(crate) fn compare(workspace: &Workspace, progress: &Progress) -> Result<Comparison> {
    let traffic = workspace.binary("traffic")?;
    progress.step("start: two test networks, with nftables DNAT and with Fairlead");
    let baseline = Baseline::up("bench-nft", workspace, UDP_PORT)?;
    let nftables = Side {
        on_client: &|| baseline.launch(Host::Client, &traffic),
        in_pods: &|| {
            (baseline.pods().iter())
                .map(|pod| Ok(Launch::new(&traffic).netns(pod.file()?)))
                .collect()
        },
        vip: baseline.vip(),
        udp_vip: baseline.vip(),
    };

    let cluster = TestCluster::up_in(workspace, Spec::named("bench-xdp"))?;
    let published = cluster.apply_hello(&Progress::quiet())?;
    let udp_vip = datagram_service(&cluster, published.pods)?;
    let pods = (cluster.pods_of("hello", "app=hello")?.iter())
        .map(|pod| cluster.pod_process(pod, Deadline::seconds(10)))
        .collect::<Result<Vec<_>>>()?;
    let fairlead = Side {
        on_client: &|| cluster.launch(Host::Client, &traffic),
        in_pods: &|| {
            (pods.iter())
                .map(|pod| cluster.launch_in_pod(pod, &traffic))
                .collect()
        },
        vip: &published.vip,
        udp_vip: &udp_vip,
    };

    let rounds = (1..=ROUNDS).map(|number| {
        progress.step(format!("measure: round {number} of {ROUNDS}"));
        Ok(Round {
            fairlead: fairlead.take_turn()?,
            nftables: nftables.take_turn()?,
        })
    });
    rounds.collect::<Result<_>>().map(Comparison::of)
}

/// A second Service of the same pods, for datagrams; answers its virtual address.
fn datagram_service(cluster: &Cluster, pods: u64) -> Result<String> {
    let manifest = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: datagrams, namespace: hello}}, spec: \
         {{type: LoadBalancer, selector: {{app: hello}}, ports: [{{port: {UDP_PORT}, protocol: \
         UDP}}]}}}}"
    );
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run_with("apply -f -", &manifest)?;
    ensure!(applied.success, "kubectl apply: {}", applied.stderr.trim());
    let deadline = Deadline::seconds(30);
    cluster.wait_for(deadline, "virtual address for datagrams", || {
        let service = kubectl.json("get service datagrams -n hello -o json")?;
        let Some(vip) = service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str() else {
            return Ok(None);
        };
        let everywhere = cluster.nodes_without(vip, pods)?.is_empty();
        Ok(everywhere.then(|| vip.to_owned()))
    })
}

impl Side<'_> {
    /// Sends everything to the virtual addresses and counts.
    fn take_turn(&self) -> Result<Measured> {
        let new = self.request(&[])?;
        let kept = self.request(&["--keep-alive"])?;
        let own_address = CLIENT.to_string();
        Ok(Measured {
            new_connections_per_s: new.per_second(),
            new_connection_us_p50: new.latency_us_p50,
            new_connection_us_p99: new.latency_us_p99,
            kept_connections_per_s: kept.per_second(),
            kept_connection_us_p50: kept.latency_us_p50,
            datagrams_per_s: self.flood()?,
            client_address_kept: (new.answers.iter())
                .all(|response| response.client == own_address),
        })
    }

    fn request(&self, options: &[&str]) -> Result<Report> {
        let target = format!("{}:80", self.vip);
        let load = format!("http {target} --requests {REQUESTS} --clients {CLIENTS}");
        let launch = (self.on_client)()?.arguments(load.split(' '));
        let report: Report = run(launch.arguments(options))?;
        ensure!(
            report.failed == 0,
            "{} of {REQUESTS} requests to {target} failed: {:?}",
            report.failed,
            report.errors
        );
        Ok(report)
    }

    /// How many datagrams a second reach the pods.
    fn flood(&self) -> Result<f64> {
        let sinks = (self.in_pods)()?.into_iter().map(Sink::start);
        let sinks = sinks.collect::<Result<Vec<_>>>()?;
        let flood = format!("udp-flood {}:{UDP_PORT} --seconds {FLOOD_S}", self.udp_vip);
        let _: FloodReport = run((self.on_client)()?.arguments(flood.split(' ')))?;
        let received = sinks.into_iter().map(Sink::finish).sum::<Result<u64>>()?;
        Ok(received as f64 / FLOOD_S as f64)
    }
}

fn run<T: DeserializeOwned>(launch: Launch) -> Result<T> {
    let done = launch.command()?.output().context("run traffic")?;
    ensure!(
        done.status.success(),
        "traffic: {}",
        String::from_utf8_lossy(&done.stderr).trim()
    );
    serde_json::from_slice(&done.stdout).context("understand the traffic report")
}

/// A process in a pod that counts datagrams.
struct Sink {
    process: Child,
}

impl Sink {
    /// Starts counting; returns when the port is open.
    fn start(launch: Launch) -> Result<Self> {
        let address = format!("0.0.0.0:{UDP_PORT}");
        let mut process = launch
            .arguments(["udp-sink", &address])
            .command()?
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("start a sink for datagrams")?;
        let errors = process.stderr.take().expect("it is a pipe");
        let mut line = String::new();
        BufReader::new(errors)
            .read_line(&mut line)
            .context("wait for a sink")?;
        ensure!(line.trim() == "ready", "a sink did not start: {line}");
        Ok(Self { process })
    }

    /// The number of datagrams it received.
    fn finish(self) -> Result<u64> {
        let done = self
            .process
            .wait_with_output()
            .context("wait for a sink to end")?;
        let report: SinkReport =
            serde_json::from_slice(&done.stdout).context("understand a sink's report")?;
        Ok(report.received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn(datagrams_per_s: f64) -> Measured {
        Measured {
            new_connections_per_s: 1.0,
            new_connection_us_p50: 1,
            new_connection_us_p99: 1,
            kept_connections_per_s: 1.0,
            kept_connection_us_p50: 1,
            datagrams_per_s,
            client_address_kept: true,
        }
    }

    #[test]
    fn a_host_that_slows_down_within_one_round_does_not_move_the_ratio() {
        let rounds = [(100.0, 100.0), (50.0, 100.0), (50.0, 50.0)].map(|(ours, theirs)| Round {
            fairlead: turn(ours),
            nftables: turn(theirs),
        });
        let json = serde_json::to_value(Comparison::of(rounds.to_vec())).expect("JSON");
        assert_eq!(json["fairlead"]["datagrams_per_s"], 50.0);
        assert_eq!(json["nftables"]["datagrams_per_s"], 100.0);

        let table = Comparison::of(rounds.to_vec()).table();
        let text = table.text(testbed::table::Style::Markdown);
        let row = "| UDP datagrams/s at the pods | 50 | 100 | 1.00 | 0.50 to 1.00 |";
        assert!(text.contains(row), "{text}");
    }
}
