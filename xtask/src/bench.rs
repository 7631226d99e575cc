//! `cargo xtask bench`: what it costs, against what a user would pick instead.

mod machine;
mod network;
mod pods;
mod volumes;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use testbed::table::Style;
use testbed::{Progress, Workspace};

use crate::{build, cargo, dist, image, setup};

#[derive(Debug, Subcommand)]
pub(crate) enum Subject {
    /// Requests a second of the API server, also beside kube-apiserver with etcd; the cost of access control,
    /// admission and audit; the delay of watch events; and a member's memory.
    Api {
        /// `--part comparison,memory`, `--members 3`, `--request get`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// The console's first load; the traffic, memory and delay of its pod list with 30,000 pods and 50 changes a second.
    Console {
        /// `--nodes 200`, `--seconds 10`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Nanoseconds a packet in the loaded programs; packets a second through a node; how long tables
    /// take to program; requests and datagrams a second through the test network, against nftables
    /// DNAT in the same topology.
    Dataplane(DataplaneOptions),
    /// How long writes wait when the leader dies or restarts, and the elections on full CPUs, beside kube-apiserver
    /// with etcd; writes during a backup of 1 GB.
    Failover {
        /// `--part faults`, `--rounds 3`, `--store-mb 200`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// The memory and CPU time of an idle node with 100 pods, and of a whole idle machine, beside Kubernetes.
    Idle {
        /// `--part node`, `--seconds 60`, `--programs FOLDER`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Pods to pods on one node and across two, natively and in VXLAN, and to ClusterIPs, against the same
    /// hosts with the kernel's own routing, VXLAN and kube-proxy's nftables rules; what policies cost; how soon
    /// one pod's change is in the maps of fifty nodes, and a changed route in all proxies.
    Network {
        /// `--part policies,changes`, `--json`, `--markdown`, `--rounds 5`, `--services 1,10000`; `-- --help`
        /// lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// How fast pods start and what they cost a node, in the embedded runtime and in containerd.
    Pods(pods::Options),
    /// Requests a second, delays and memory of the proxy for HTTP, beside nginx, HAProxy and Traefik; the cost of
    /// 10,000 routes.
    Proxy {
        /// `--part rates`, `--row tls-new`, `--proxy fairlead,nginx`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Pods a second that the scheduler binds to 5,000 simulated nodes, and the time of a decision.
    Scheduler {
        /// `--workload basic,spread`, `--nodes 500`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// A control plane with up to 5,000 simulated nodes: the time, CPU and memory of each size, the delay of a change, and
    /// the leader's death.
    Scale {
        /// `--nodes 100,1000`, `--one-member`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// The log follower beside rsyslog, scrapes of a node and of a member, and the cost of flow history.
    Signals {
        /// `--part logs`, `--follower FILE`, `--programs FOLDER`, `--json`, `--markdown`; `-- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Under qemu: synced writes to two copies beside DRBD set up by hand, a backup beside plain restic, and the memory
    /// for each volume.
    Volumes(volumes::Options),
    /// Packets a second and latencies on real network cards: bench/nic.md.
    Nic {
        /// `--iface NAME --role gen|lb|sink`, what the role needs, and what is to be measured and
        /// printed, as of `dataplane`; `-- --help` lists it.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DataplaneOptions {
    /// Print the rows of packets and rates as one JSON array, and nothing else: only these are measured,
    /// unless --part says otherwise.
    #[arg(long, conflicts_with = "markdown")]
    json: bool,
    /// Print tables as bench/results.md has them.
    #[arg(long)]
    markdown: bool,
    /// Measure these parts only.
    #[arg(long, value_enum, value_delimiter = ',')]
    part: Vec<Part>,
    /// What else the program takes, such as `--case established_dr --services 1 --trials 5`; `--help`
    /// lists it.
    #[arg(last = true)]
    arguments: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// How long tables take to build and to program.
    Tables,
    /// Packets a second through a node.
    Rates,
    /// Nanoseconds a packet.
    Packets,
    /// Requests and datagrams through clusters.
    Network,
    /// Nanoseconds a packet, beside Katran. It runs only if named, and needs `-- --katran FILE`.
    Katran,
}

impl Part {
    /// As bench-dataplane calls it, if it is what measures it.
    const fn argument(self) -> Option<&'static str> {
        match self {
            Self::Tables => Some("tables"),
            Self::Rates => Some("rates"),
            Self::Packets => Some("packets"),
            Self::Katran => Some("katran"),
            Self::Network => None,
        }
    }
}

/// Measures, prints tables, and writes JSON to `target/bench`.
///
/// # Errors
/// Something does not build, or a measurement failed.
pub(crate) fn run(subject: &Subject, workspace: &Workspace, progress: &Progress) -> Result<()> {
    let with_control =
        |name, arguments| separate(&[name, "fairlead-control"], workspace, progress, arguments);
    let with_packaged = |name, arguments| packaged(name, workspace, progress, arguments);
    let with_peer = |name, part, arguments| {
        // The benchmark runs without its peer too.
        if compares(arguments, part)
            && let Err(error) = setup::ensure_kube_apiserver(workspace, progress)
        {
            progress.step(format!("{error:#}"));
        }
        with_packaged(name, arguments)
    };
    match subject {
        Subject::Console { arguments } => {
            crate::console::install(workspace, progress)?;
            with_control("bench-console", arguments)
        }
        Subject::Dataplane(options) => dataplane(workspace, progress, options),
        Subject::Idle { arguments } => idle(workspace, progress, arguments),
        Subject::Pods(options) => pods::run(options, workspace, progress),
        Subject::Volumes(options) => volumes::run(options, workspace, progress),
        Subject::Proxy { arguments } => proxy(workspace, progress, arguments),
        Subject::Signals { arguments } => signals(workspace, progress, arguments),
        Subject::Nic { arguments } => separate(&["bench-nic"], workspace, progress, arguments),
        Subject::Api { arguments } => with_peer("bench-api", "comparison", arguments),
        Subject::Failover { arguments } => with_peer("bench-failover", "faults", arguments),
        Subject::Network { arguments } if starts_nodes(arguments) => {
            setup::ensure(workspace, progress)?;
            build::ebpf(workspace, progress)?;
            cargo::run_unwrapped(workspace, "build --release --workspace --bins")?;
            image::build(workspace, progress)?;
            run_built("bench-network", "release", workspace, progress, arguments)
        }
        Subject::Network { arguments } => with_control("bench-network", arguments),
        Subject::Scheduler { arguments } => with_control("bench-scheduler", arguments),
        Subject::Scale { arguments } => with_packaged("bench-scale", arguments),
    }
}

/// Whether these arguments of a benchmark include its `part` that compares with Kubernetes.
fn compares(arguments: &[OsString], part: &str) -> bool {
    let has = |text| mention(arguments, text);
    !has("--help") && !has("--kubernetes") && (!has("--part") || has(part))
}

/// Whether these arguments of `bench network` include the part that needs all programs and the example's image.
fn starts_nodes(arguments: &[OsString]) -> bool {
    let has = |text| mention(arguments, text);
    !has("--help")
        && !has("--programs")
        && (!has("--part") || has("ingress") || has("tiers") || has("sleep"))
}

fn mention(arguments: &[OsString], text: &str) -> bool {
    (arguments.iter()).any(|one| one.to_string_lossy().contains(text))
}

fn proxy(workspace: &Workspace, progress: &Progress, arguments: &[OsString]) -> Result<()> {
    let has = |text: &str| mention(arguments, text);
    let mut arguments = arguments.to_vec();
    if !has("--help") && !has("--peers") {
        setup::ensure_proxies(workspace, progress, |name| !has("--proxy") || has(name))?;
        arguments.extend(["--peers".into(), workspace.tools().into()]);
    }
    // As it is shipped, like its peers. The whole workspace would also give its tokio a test clock.
    let packages = "--package fairlead-proxy --package bench-proxy";
    cargo::run_unwrapped(
        workspace,
        &format!("build --profile {} {packages}", dist::PROFILE),
    )?;
    progress.step(format!("measure: {}", machine::describe(workspace)));
    run_built(
        "bench-proxy",
        dist::PROFILE,
        workspace,
        progress,
        &arguments,
    )
}

fn idle(workspace: &Workspace, progress: &Progress, arguments: &[OsString]) -> Result<()> {
    let has = |text: &str| mention(arguments, text);
    let mut arguments = arguments.to_vec();
    if !has("--help") {
        setup::ensure_tests(workspace, progress)?;
        setup::ensure_whole_kubernetes(workspace, progress)?;
        image::build(workspace, progress)?;
    }
    if !has("--help") && !has("--programs") {
        dist::build(&dist::PROGRAMS, workspace, progress)?;
        let packaged = workspace.target().join(dist::PROFILE);
        arguments.extend(["--programs".into(), packaged.into()]);
    }
    // No figure depends on the speed of the benchmark's own code.
    cargo::run(workspace, "build --workspace --bin bench-idle")?;
    progress.step(format!("measure: {}", machine::describe(workspace)));
    run_built("bench-idle", "debug", workspace, progress, &arguments)
}

/// Builds only the programs that the chosen parts need, and that the arguments do not name.
fn signals(workspace: &Workspace, progress: &Progress, arguments: &[OsString]) -> Result<()> {
    let has = |text: &str| mention(arguments, text);
    let words = Vec::from_iter(arguments.iter().map(|one| one.to_string_lossy()));
    let wants = |part: &str| {
        let mut words = words.iter().flat_map(|word| word.split([',', '=']));
        !has("--help") && (!has("--part") || words.any(|word| word == part))
    };
    let builds = |part: &str| wants(part) && !has("--programs");
    let mut arguments = arguments.to_vec();
    if !has("--help") {
        setup::ensure_tests(workspace, progress)?;
    }
    if builds("logs") && !has("--follower") {
        // As it is shipped, like rsyslog.
        let (profile, name) = (dist::PROFILE, "fairlead-follower");
        cargo::run_unwrapped(
            workspace,
            &format!("build --profile {profile} --package {name}"),
        )?;
        let follower = workspace.clone().with_profile(profile).binary(name)?;
        arguments.extend(["--follower".into(), follower.into()]);
    }
    if builds("member") && !has("--member") {
        arguments.extend([
            "--member".into(),
            packaged_member(workspace, progress)?.into(),
        ]);
    }
    if wants("node") {
        image::build(workspace, progress)?;
    }
    if wants("flows") {
        build::ebpf(workspace, progress)?;
    }
    let mut programs = String::new();
    for (part, needed) in [
        ("node", "fairlead-control fairlead-agent netctl traffic"),
        ("flows", "bench-dataplane"),
    ] {
        if builds(part) {
            programs.extend(needed.split(' ').map(|name| format!(" --bin {name}")));
        }
    }
    // Only the part `member` depends on the speed of the benchmark's own code.
    let build = format!("build --workspace --bin bench-signals{programs}");
    let profile = if programs.is_empty() && !wants("member") {
        cargo::run(workspace, &build)?;
        "debug"
    } else {
        cargo::run_unwrapped(workspace, &format!("{build} --release"))?;
        "release"
    };
    progress.step(format!("measure: {}", machine::describe(workspace)));
    run_built("bench-signals", profile, workspace, progress, &arguments)
}

/// Where figures are written as JSON.
fn results_folder(workspace: &Workspace) -> Result<PathBuf> {
    let folder = workspace.target().join("bench");
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    Ok(folder)
}

/// Builds a program that measures by itself, and others that it needs; runs the first.
fn separate(
    programs: &[&'static str],
    workspace: &Workspace,
    progress: &Progress,
    arguments: &[OsString],
) -> Result<()> {
    build_release(programs, workspace, progress)?;
    run_built(programs[0], "release", workspace, progress, arguments)
}

/// Runs a benchmark of the control plane. The member is built as it is shipped, like its peer, unless
/// `FAIRLEAD_CONTROL` names another build.
fn packaged(
    name: &'static str,
    workspace: &Workspace,
    progress: &Progress,
    arguments: &[OsString],
) -> Result<()> {
    const VARIABLE: &str = "FAIRLEAD_CONTROL";
    build_release(&[name], workspace, progress)?;
    let mut program = Command::new(workspace.clone().with_profile("release").binary(name)?);
    if env::var_os(VARIABLE).is_none() && !mention(arguments, "--help") {
        program.env(VARIABLE, packaged_member(workspace, progress)?);
    }
    measure(program, name, workspace, progress, arguments)
}

fn packaged_member(workspace: &Workspace, progress: &Progress) -> Result<PathBuf> {
    const MEMBER: &str = "fairlead-control";
    dist::build(&[MEMBER], workspace, progress)?;
    workspace.clone().with_profile(dist::PROFILE).binary(MEMBER)
}

fn build_release(programs: &[&str], workspace: &Workspace, progress: &Progress) -> Result<()> {
    setup::ensure(workspace, progress)?;
    build::ebpf(workspace, progress)?;
    // Of the whole workspace, so that all benchmarks share the same builds of their dependencies.
    let chosen = programs.join(" --bin ");
    cargo::run_unwrapped(
        workspace,
        &format!("build --release --workspace --bin {chosen}"),
    )
}

fn run_built(
    name: &str,
    profile: &str,
    workspace: &Workspace,
    progress: &Progress,
    arguments: &[OsString],
) -> Result<()> {
    let program = Command::new(workspace.clone().with_profile(profile).binary(name)?);
    measure(program, name, workspace, progress, arguments)
}

fn measure(
    mut program: Command,
    name: &str,
    workspace: &Workspace,
    progress: &Progress,
    arguments: &[OsString],
) -> Result<()> {
    let results = results_folder(workspace)?;
    program.arg("--output").arg(&results);
    // Whoever writes `--` between ours and the program's arguments means no more by it.
    let arguments = arguments.iter().filter(|argument| *argument != "--");
    cargo::run_to_end(program.args(arguments), name)?;
    progress.step(format!("measured: {}", results.display()));
    Ok(())
}

fn dataplane(workspace: &Workspace, progress: &Progress, options: &DataplaneOptions) -> Result<()> {
    let parts: &[Part] = match (options.part.as_slice(), options.json) {
        ([], true) => &[Part::Rates, Part::Packets],
        ([], false) => &[Part::Tables, Part::Rates, Part::Packets, Part::Network],
        (chosen, _) => chosen,
    };
    let has_network = parts.contains(&Part::Network);
    setup::ensure(workspace, progress)?;
    build::ebpf(workspace, progress)?;
    progress.step("build: programs, in release mode");
    if has_network {
        cargo::run_unwrapped(workspace, "build --release --workspace --bins")?;
        image::build(workspace, progress)?;
    } else {
        cargo::run_unwrapped(workspace, "build --release --package bench-dataplane")?;
    }
    let release = workspace.clone().with_profile("release");
    let results = results_folder(workspace)?;
    let machine = machine::describe(workspace);
    if options.json {
        progress.step(format!("measure: {machine}"));
    } else {
        println!("{machine}");
    }
    let arguments: Vec<&str> = parts.iter().filter_map(|part| part.argument()).collect();
    if !arguments.is_empty() {
        let mut program = Command::new(release.binary("bench-dataplane")?);
        program.arg("--part").arg(arguments.join(","));
        program.arg("--output").arg(&results);
        for (flag, is_set) in [("--json", options.json), ("--markdown", options.markdown)] {
            program.args(is_set.then_some(flag));
        }
        cargo::run_to_end(program.args(&options.arguments), "bench-dataplane")?;
    }
    if has_network {
        let comparison = network::compare(&release, progress)?;
        if !options.json {
            let style = if options.markdown {
                Style::Markdown
            } else {
                Style::Plain
            };
            print!("{}", comparison.table().text(style));
        }
        let path = results.join("network.json");
        let json = serde_json::to_vec_pretty(&comparison).context("write the results as JSON")?;
        fs::write(&path, json).with_context(|| format!("write {}", path.display()))?;
    }
    progress.step(format!("measured: {}", results.display()));
    Ok(())
}
