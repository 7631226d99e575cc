//! `cargo xtask up`: from sources to a running cluster.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use fairlead_types::terminal::{self, Layout};
use serde_json::Value;
use testbed::cluster::{
    Certificate, Cluster, DEFAULT_NAME, Host, NetworkLayout, Published, Remains, Spec, client_of,
};
use testbed::traffic::Report;
use testbed::{Progress, RouterKind, Workspace};

use crate::{build, setup};

/// The name under which an Ingress serves the example.
const HOST: &str = "hello.example";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The cluster's name; several run side by side.
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
    /// How many nodes run pods.
    #[arg(long, default_value_t = 3)]
    nodes: u8,
    /// How many hosts run the control plane: 1, 3 or 5.
    #[arg(long, default_value_t = 1)]
    controls: u8,
    /// How the hosts are connected.
    #[arg(long, value_enum, default_value_t, conflicts_with = "bgp")]
    layout: NetworkLayout,
    /// How many requests the client sends to the example.
    #[arg(long, default_value_t = 100)]
    requests: u64,
    /// Run FRR on the router, which then learns the VIPs by BGP.
    #[arg(long)]
    bgp: bool,
}

/// Builds, starts a cluster, deploys the example with kubectl, sends it requests and says who
/// answered. Then serves it by name over HTTPS.
///
/// # Errors
/// A step failed. What was started stays, for looking at.
pub(crate) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    let spec = Spec::named(&options.name)
        .nodes(options.nodes)
        .controls(options.controls)
        .network(options.layout);
    spec.validate()?;
    let name = &options.name;
    let remains = Remains::of(&Cluster::layout_of(workspace, name)?);
    ensure!(
        remains.is_empty(),
        "there is a cluster {name:?} already ({remains}): look at it with `cargo xtask status`, \
         remove it with `cargo xtask down --name {name}`, or choose another `--name`"
    );
    setup::ensure(workspace, progress)?;
    if options.bgp {
        setup::ensure_routers(workspace, progress)?;
    }
    build::cluster(workspace, progress)?;
    bring_up(spec, options, workspace, progress).with_context(|| {
        format!(
            "cluster {name} did not come up; the programs' logs are {folder}/*/log, and `cargo \
             xtask down --name {name}` removes what is there",
            folder = workspace.clusters().join(name).display()
        )
    })
}

fn bring_up(
    spec: Spec,
    options: &Options,
    workspace: &Workspace,
    progress: &Progress,
) -> Result<()> {
    let cluster = Cluster::up(spec, workspace, progress)?;
    let published = cluster.apply_hello(progress)?;
    if options.bgp {
        announce(&cluster, &published, progress)?;
    }
    if options.layout.filters_sources() && options.nodes > 1 {
        progress.step("wait until the nodes have found the filter on source addresses");
        let wait = "wait nodes --all --for condition=SourcesFiltered --timeout 60s";
        cluster.kubectl()?.ok(wait)?;
    }
    let requests = options.requests;
    for vip in &published.vips {
        let target = SocketAddr::from((*vip, 80));
        let client = client_of(*vip);
        progress.step(format!(
            "{requests} requests from the client ({client}) to http://{target}/"
        ));
        let report = cluster.traffic(Host::Client, &format!("{target} --requests {requests}"))?;
        println!("\n{}", who_answered(&report));
        ensure!(
            report.failed == 0,
            "{} of {requests} requests failed: {:?}",
            report.failed,
            report.errors
        );
        let is_foreign = |seen: &str| seen != client.to_string();
        ensure!(
            options.layout.filters_sources()
                || !report
                    .answers
                    .iter()
                    .any(|response| is_foreign(&response.client)),
            "a pod saw another address than the client's own, {client}"
        );
        progress.step(format!("up: {} of {requests} answered at {vip}", report.ok));
    }
    let certificate = cluster.make_certificate("hello", HOST)?;
    let ingress_vip = serve_by_name(&cluster, &certificate, progress)?;
    let next = what_next(&cluster, &published, &certificate, &ingress_vip);
    println!("\n{next}");
    let link = console_link(&cluster)?;
    println!(
        "\nThe console, by a link that works once within 5 minutes (`netctl console` makes another):\n  {link}"
    );
    Ok(())
}

fn console_link(cluster: &Cluster) -> Result<String> {
    let mut netctl = Command::new(cluster.workspace().binary("netctl")?);
    netctl.args(["console", "--no-open", "--kubeconfig"]);
    let done = netctl.arg(cluster.layout().kubeconfig()).output();
    let done = done.context("run netctl console")?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "netctl console: {errors}");
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

/// Lets the router learn the VIPs from the nodes, and shows the sessions and the routes.
fn announce(cluster: &Cluster, published: &Published, progress: &Progress) -> Result<()> {
    let router = cluster.start_bgp(RouterKind::Frr, progress)?;
    router.await_nodes(
        &published.vips,
        &Vec::from_iter(cluster.spec().node_hosts()),
    )?;
    // It is in the cluster's cgroup, so `down` ends it.
    router.keep();
    progress.step("netctl bgp ls; on the router: ip route");
    let sessions = Command::new(cluster.workspace().binary("netctl")?)
        .args(["bgp", "ls", "--kubeconfig"])
        .arg(cluster.layout().kubeconfig())
        .status();
    ensure!(sessions.context("run netctl")?.success(), "netctl failed");
    let show = format!("route show {}", published.vip);
    println!("\n{}", cluster.netns(Host::Router)?.ip(&show)?);
    Ok(())
}

/// Gives the example an Ingress with TLS, checks that a pod answers through it, and returns its VIP.
fn serve_by_name(
    cluster: &Cluster,
    certificate: &Certificate,
    progress: &Progress,
) -> Result<String> {
    let create = format!("-n hello create ingress hello --rule {HOST}/*=hello:80,tls=hello-tls");
    progress.step(format!("kubectl {create}"));
    cluster.store_certificate("hello", "hello-tls", certificate)?;
    cluster.kubectl()?.ok(&create)?;
    let vip = cluster.wait_for_ingress("hello", "hello")?;
    let body = cluster.wait_for_https(certificate, &vip, "/")?;
    let response: Value = serde_json::from_str(&body).unwrap_or_default();
    let pod = response["pod"].as_str();
    let pod = pod.with_context(|| format!("https://{HOST}/ answered {body:?}"))?;
    progress.step(format!("up: {pod} answered https://{HOST}/ at {vip}"));
    Ok(vip)
}

fn who_answered(report: &Report) -> String {
    let rows: Vec<_> = report
        .answers
        .iter()
        .map(|response| {
            vec![
                response.pod.clone(),
                response.node.clone(),
                response.client.clone(),
                response.count.to_string(),
            ]
        })
        .collect();
    let total = report.ok + report.failed;
    format!(
        "{}{} of {total} answered by {} pods, {:.1} ms median, {:.1} ms at most",
        terminal::table(
            Layout::TEXT,
            ["POD", "NODE", "CLIENT IT SAW", "ANSWERS"],
            &rows
        ),
        report.ok,
        report.pods().len(),
        report.latency_us_p50 as f64 / 1000.0,
        report.latency_us_max as f64 / 1000.0,
    )
}

fn what_next(
    cluster: &Cluster,
    published: &Published,
    certificate: &Certificate,
    ingress_vip: &str,
) -> String {
    let kubeconfig = cluster.layout().kubeconfig();
    let workspace = cluster.workspace();
    let relative = |path: &std::path::Path| match path.strip_prefix(workspace.root()) {
        Ok(below) => format!("$PWD/{}", below.display()),
        Err(_) => path.display().to_string(),
    };
    let in_url = |address: &str| {
        if address.contains(':') {
            format!("[{address}]")
        } else {
            address.to_owned()
        }
    };
    let name = match cluster.spec().name.as_str() {
        DEFAULT_NAME => String::new(),
        name => format!(" --name {name}"),
    };
    format!(
        "The cluster is running. Try:\n  \
         export KUBECONFIG={kubeconfig} PATH={tools}:{binaries}:$PATH\n  \
         kubectl get pods,services,ingresses -n hello -o wide\n  \
         kubectl scale deployment/hello -n hello --replicas 5\n  \
         netctl status\n  \
         netctl service ls\n  \
         cargo xtask exec{name} client -- curl -s http://{vip}/\n  \
         cargo xtask exec{name} client -- curl -s --resolve {HOST}:443:{ingress_vip} --cacert {certificate} https://{HOST}/\n  \
         cargo xtask status\n  \
         cargo xtask down{name}",
        kubeconfig = relative(&kubeconfig),
        tools = relative(&workspace.tools()),
        binaries = relative(workspace.binaries()),
        vip = in_url(&published.vip),
        ingress_vip = in_url(ingress_vip),
        certificate = relative(&certificate.file),
    )
}
