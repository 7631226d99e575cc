//! Pods on one node: the embedded runtime, and containerd behind the same agent.

mod pull;

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, Spec, TestCluster};
use testbed::table::{Style, Table};
use testbed::{Deadline, Progress, Workspace};

use self::pull::Upstream;
use super::programs::{self, CLUSTER};
use crate::{build, cargo, image, setup};

const NODE: Host = Host::Node(1);
const PODS: &str = "/api/v1/namespaces/default/pods";
const IDLE: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Print JSON, and nothing else.
    #[arg(long, conflicts_with = "markdown")]
    json: bool,
    /// Print the table as bench/results.md has it.
    #[arg(long)]
    markdown: bool,
    /// How many pods the embedded runtime has started and removed before leaks are counted.
    #[arg(long, default_value_t = 1000)]
    churn: usize,
    /// How many pods start one by one, and how many at once.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(2..=100))]
    pods: u8,
    /// The size of the image that is pulled, in MB after compression.
    #[arg(long, default_value_t = 26)]
    image_mb: usize,
    /// Use the debug binaries: to try the benchmark, not to measure.
    #[arg(long)]
    debug: bool,
}

#[derive(Default, Serialize)]
struct Measured {
    start_ms_p50: f64,
    start_ms_p99: f64,
    hundred_pods_s: f64,
    exec_ms_p50: f64,
    /// `kubectl version --client`, which sends nothing.
    kubectl_start_ms_p50: f64,
    pull_ms_p50: f64,
    pulled_mb: f64,
    agent_mb: f64,
    agent_anonymous_mb: f64,
    /// Its code and constants, which the shims and the DNS share, and the eBPF maps that it has mapped.
    agent_file_mb: f64,
    shim_mb_per_pod: f64,
    idle_percent: f64,
    leaks: f64,
}

/// Measures both runtimes, prints them, and writes `pods.json`.
pub(super) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    setup::ensure_tests(workspace, progress)?;
    build::ebpf(workspace, progress)?;
    let built = if options.debug {
        cargo::run(workspace, "build --workspace --bins")?;
        workspace.clone().with_profile("debug")
    } else {
        programs::gather(CLUSTER, &["traffic"], workspace, progress)?
    };
    image::build(workspace, progress)?;
    let mut cluster = TestCluster::up_in(&built, Spec::named("bench-pods").nodes(1))?;
    cluster.reconfigure(NODE, &Upstream::settings())?;
    let upstream = Upstream::start(&cluster, options.image_mb)?;
    let api = Api::open(&cluster)?;
    progress.step("measure: the embedded runtime");
    let count = usize::from(options.pods);
    let mut ours = measure(&cluster, &api, "fairlead/hello:0.1", count, options.churn)?;
    (ours.pull_ms_p50, ours.pulled_mb) =
        (upstream.pull_ms(&cluster, &api, None)?, upstream.megabytes);
    progress.step("measure: containerd");
    let settings = cluster.containerd_settings(NODE) + "default_runtime = \"containerd\"\n";
    cluster.reconfigure(NODE, &settings)?;
    Deadline::seconds(30).until("the CNI's list", || {
        cluster
            .layout()
            .host_folder(NODE)
            .join("cri/net.d")
            .exists()
    })?;
    let daemon = cluster.start_containerd(NODE)?;
    let mut theirs = measure(&cluster, &api, Cluster::FOREIGN_HELLO, count, 0)?;
    (theirs.pull_ms_p50, theirs.pulled_mb) = (
        upstream.pull_ms(&cluster, &api, Some(&daemon))?,
        upstream.megabytes,
    );
    drop((daemon, api, upstream));
    cluster.down()?;

    let json = format!("{:#}", json!({"embedded": ours, "containerd": theirs}));
    fs::write(super::results_folder(workspace)?.join("pods.json"), &json)?;
    let style = if options.markdown {
        Style::Markdown
    } else {
        Style::Plain
    };
    println!(
        "{}",
        if options.json {
            json
        } else {
            table([&ours, &theirs], count).text(style)
        }
    );
    Ok(())
}

fn table(both: [&Measured; 2], count: usize) -> Table {
    let mut table = Table::new("Pods on one node", ["", "embedded", "containerd"]);
    let mut row = |what: &str, of: fn(&Measured) -> f64| {
        table.add(
            [what.to_owned()]
                .into_iter()
                .chain(both.map(|one| format!("{:.1}", of(one)))),
        );
    };
    row("created to Running, p50, ms", |one| one.start_ms_p50);
    row("created to Running, p99, ms", |one| one.start_ms_p99);
    row(&format!("{count} pods at once, s"), |one| {
        one.hundred_pods_s
    });
    row("kubectl exec, p50, ms", |one| one.exec_ms_p50);
    row("of that, kubectl's own start", |one| {
        one.kubectl_start_ms_p50
    });
    row("of that, the rest", |one| {
        one.exec_ms_p50 - one.kubectl_start_ms_p50
    });
    let pulled = format!(
        "pull and unpack {:.0} MB in {} layers, p50, ms",
        both[0].pulled_mb,
        pull::LAYERS
    );
    row(&pulled, |one| one.pull_ms_p50);
    row(&format!("agent with {count} pods, resident MB"), |one| {
        one.agent_mb
    });
    row("of that, anonymous", |one| one.agent_anonymous_mb);
    row("of that, mapped files", |one| one.agent_file_mb);
    row("shim, proportional MB a pod", |one| one.shim_mb_per_pod);
    row(
        &format!("idle agent with {count} pods, % of a core"),
        |one| one.idle_percent,
    );
    row("leaked directories, mounts, cgroups, veths", |one| {
        one.leaks
    });
    table
}

fn measure(
    cluster: &Cluster,
    api: &Api,
    image: &str,
    count: usize,
    churn: usize,
) -> Result<Measured> {
    let mut watch = api.watch()?;
    // The first pod waits for the image.
    api.start(&mut watch, image, &["first".to_owned()])?;
    let starts = (0..count).map(|index| api.start(&mut watch, image, &[format!("single-{index}")]));
    let starts = sorted(starts)?;
    let mut hundred = 0.0;
    for round in (0..churn.div_ceil(count).max(2) - 1).rev() {
        api.clear(cluster)?;
        let mut watch = api.watch()?;
        let names = Vec::from_iter((0..count).map(|index| format!("burst-{round}-{index}")));
        let begun = Instant::now();
        api.start(&mut watch, image, &names)?;
        hundred = begun.elapsed().as_secs_f64();
    }
    let kubectl = cluster.kubectl()?;
    let time_ms = |arguments: &str| {
        let begun = Instant::now();
        kubectl.ok(arguments)?;
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    };
    // In turns, so that both see the same machine.
    let pairs = (0..21).map(|_| {
        (
            time_ms("exec burst-0-0 -- /hello --version"),
            time_ms("version --client"),
        )
    });
    let (execs, floors): (Vec<_>, Vec<_>) = pairs.unzip();
    let (execs, floors) = (sorted(execs.into_iter())?, sorted(floors.into_iter())?);
    let agent = PathBuf::from(format!(
        "/proc/{}",
        cluster.process(NODE).context("no agent")?.pid
    ));
    let before = cpu_s(&agent)?;
    std::thread::sleep(IDLE);
    let idle_percent = (cpu_s(&agent)? - before) / IDLE.as_secs_f64() * 100.0;
    let (agent_mb, shims_mb) = (megabytes(&agent, "Rss:"), shims_mb(cluster)?);
    let agent_anonymous_mb = megabytes(&agent, "Anonymous:");
    api.clear(cluster)?;
    Ok(Measured {
        start_ms_p50: starts[count / 2],
        start_ms_p99: starts[count * 99 / 100 - 1],
        hundred_pods_s: hundred,
        exec_ms_p50: execs[execs.len() / 2],
        kubectl_start_ms_p50: floors[floors.len() / 2],
        agent_mb,
        agent_anonymous_mb,
        agent_file_mb: agent_mb - agent_anonymous_mb,
        shim_mb_per_pod: shims_mb / count as f64,
        idle_percent,
        leaks: cluster.traces_of_pods(NODE)?.len() as f64,
        ..Measured::default()
    })
}

fn sorted(figures: impl Iterator<Item = Result<f64>>) -> Result<Vec<f64>> {
    let mut figures = figures.collect::<Result<Vec<_>>>()?;
    figures.sort_by(f64::total_cmp);
    Ok(figures)
}

/// User and system time, which /proc counts in hundredths of a second.
fn cpu_s(process: &std::path::Path) -> Result<f64> {
    let stat = fs::read_to_string(process.join("stat"))?;
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    fields
        .skip(11)
        .take(2)
        .map(|ticks| Ok(ticks.parse::<f64>()? / 100.0))
        .sum()
}

fn megabytes(process: &std::path::Path, field: &str) -> f64 {
    let text = fs::read_to_string(process.join("smaps_rollup")).unwrap_or_default();
    let kibibytes = text.lines().find_map(|line| {
        line.strip_prefix(field)?
            .split_whitespace()
            .next()?
            .parse::<f64>()
            .ok()
    });
    kibibytes.unwrap_or_default() * 1024.0 / 1e6
}

/// Both runtimes' shims have a path of the node among their arguments.
fn shims_mb(cluster: &Cluster) -> Result<f64> {
    let folder = cluster.layout().host_folder(NODE).display().to_string();
    let processes = fs::read_dir("/proc")?.flatten().map(|entry| entry.path());
    let shims = processes.filter(|process| {
        let command = fs::read_to_string(process.join("cmdline")).unwrap_or_default();
        command.contains("-shim") && command.contains(&folder)
    });
    Ok(shims.map(|shim| megabytes(&shim, "Pss:")).sum())
}

/// The API by way of `kubectl proxy`, so that no start of kubectl is in the times.
struct Api {
    proxy: Child,
    folder: tempfile::TempDir,
}

impl Api {
    fn open(cluster: &Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let socket = folder.path().join("api");
        let mut command = cluster.kubectl()?.command(["proxy", "--unix-socket"]);
        let proxy = command.arg(&socket).stdout(Stdio::null()).spawn()?;
        let api = Self { proxy, folder };
        Deadline::seconds(30).until("kubectl proxy", || socket.exists())?;
        Ok(api)
    }

    /// Returns the body of a successful response.
    fn send(&self, method: &str, path: &str, body: &str) -> Result<impl Read + use<>> {
        let mut stream = UnixStream::connect(self.folder.path().join("api"))?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes())?;
        let (mut response, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && response.read_line(&mut head)? > 0 {}
        ensure!(head.contains(" 20"), "{method} {path}: {head}");
        Ok(response)
    }

    fn watch(&self) -> Result<Lines<impl BufRead + use<>>> {
        Ok(BufReader::new(self.send("GET", &format!("{PODS}?watch=1"), "")?).lines())
    }

    /// Deletes all pods, and waits until they are gone.
    fn clear(&self, cluster: &Cluster) -> Result<()> {
        self.send("DELETE", PODS, "")?
            .read_to_end(&mut Vec::new())?;
        cluster.wait_gone("pods", Deadline::seconds(300))
    }

    /// Creates pods, and returns the milliseconds from the last response until all are running.
    fn start(&self, watch: &mut Lines<impl BufRead>, image: &str, names: &[String]) -> Result<f64> {
        for name in names {
            let container =
                json!({"name": "a", "image": image, "env": [{"name": "PORT", "value": "8081"}]});
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [container]}});
            self.send("POST", PODS, &pod.to_string())?;
        }
        let (answered, mut waiting) = (
            Instant::now(),
            BTreeSet::from_iter(names.iter().map(String::as_str)),
        );
        for line in watch {
            let pod =
                serde_json::from_str::<Value>(&line.context("a pod does not start")?)?["object"]
                    .take();
            if pod["status"]["phase"] == "Running" {
                waiting.remove(pod["metadata"]["name"].as_str().unwrap_or_default());
            }
            if waiting.is_empty() {
                return Ok(answered.elapsed().as_secs_f64() * 1e3);
            }
        }
        bail!("the watch has ended")
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.proxy.kill();
        let _ = self.proxy.wait();
    }
}
