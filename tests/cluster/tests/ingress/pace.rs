//! Slow start and bandwidth limits, as a user sets them with kubectl.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Running, check_contains, check_lives, netctl, netctl_json};
use jiff::Timestamp;
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host};
use testbed::traffic::{KeptReport, Rate, Report, Transport};
use testbed::{Deadline, NetNsHandle};

use super::{apply, ingress_vip, vip};

const REQUESTS: u32 = 300;
const GATEWAY: &str = "gateways.gateway.networking.k8s.io/door";

pub(super) fn new_pod_starts_slowly(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let annotate = |value: &str| {
        kubectl.run(&format!(
            "annotate --overwrite service inner -n hello net.fairlead.io/{value}"
        ))
    };
    let warm = pods(cluster)?;
    let ready_at = warm.iter().filter_map(|pod| {
        let state = &pod["status"]["containerStatuses"][0]["state"];
        state["running"]["startedAt"]
            .as_str()?
            .parse::<Timestamp>()
            .ok()
    });
    // The longest ramp that the three pods have behind them. They take up to 2 s to become ready.
    let age = Timestamp::now().as_second() - ready_at.max().context("no pod runs")?.as_second();
    let annotated = annotate(&format!("slow-start={}s", (age - 2).max(5)))?;
    ensure!(annotated.success, "{}", annotated.stderr);
    check_contains(&annotate("scheduler=rr")?.stderr, &["has no weights"])?;

    let (http, door) = (
        ingress_vip(cluster)?,
        vip(cluster, GATEWAY, "/status/addresses/0/value")?,
    );
    let cluster_ip = kubectl.ok("get service inner -n hello -o jsonpath={.spec.clusterIP}")?;
    let client = cluster.pod_process(name(&warm[0]), Deadline::seconds(10))?;
    let keep =
        || Running::<KeptReport>::start(cluster, &format!("kept {door}:81 --connections 32"));
    let before = keep()?;
    kubectl.ok("scale deployment hello -n hello --replicas 4")?;
    kubectl.ok("rollout status deployment hello -n hello --timeout 90s")?;
    let all = pods(cluster)?;
    let is_new = |pod: &&Value| warm.iter().all(|old| name(old) != name(pod));
    let new = all.iter().find(is_new).context("there is no new pod")?;
    let shown = netctl(cluster, "service show hello/inner")?;
    ensure!(
        shown.contains(" of 1") || percent(cluster, new)? == 100,
        "{shown}"
    );
    let during = keep()?;

    let count = |way: &str| {
        let requests = |to: &str, port| format!("{}:{port} --requests {REQUESTS}", to.trim());
        let report: Report = match way {
            "Ingress" => cluster.traffic(Host::Client, &requests(&http, 80))?,
            "TCPRoute" => cluster.traffic(Host::Client, &requests(&door, 81))?,
            _ => cluster.traffic_from_pod(&client, &requests(&cluster_ip, 80))?,
        };
        ensure!(report.failed == 0, "{way}: {:?}", report.errors);
        let own = report.answers.iter().filter(|it| it.pod == name(new));
        Ok(own.map(|response| response.count as f64).sum::<f64>())
    };
    let ways = ["Ingress", "TCPRoute", "ClusterIP"];
    let mut total = 0.0;
    for way in ways {
        let counted = count(way)?;
        // The weight only grows, so its value after the count bounds the share, however slow this machine is.
        let percent = f64::from(percent(cluster, new)?);
        let most = f64::from(REQUESTS) * percent / (300.0 + percent);
        println!("{way}: {counted} of {REQUESTS}, at up to {percent} %");
        ensure!(counted <= most + 5.0 * most.sqrt(), "{way}: {counted}");
        total += counted;
    }
    ensure!(total > 0.0, "the new pod got nothing");
    let finish = || {
        check_lives(&before.finish()?, |_| true)?;
        check_lives(&during.finish()?, |_| true)
    };
    // The rest waits for ramps to end, and tries each scheduler.
    if testbed::by_suite(true, false) {
        return finish();
    }

    annotate("slow-start=5s")?;
    for way in ways {
        cluster.wait_for(Deadline::seconds(60), "the full share", || {
            let is_full = percent(cluster, new)? == 100;
            Ok((is_full && count(way)? >= f64::from(REQUESTS) / 5.0).then_some(()))
        })?;
    }

    // A slice of its own holds the pod at the first step, so the counts have a tight bound on any machine.
    let held = format!("{}=10", new["status"]["podIP"].as_str().unwrap_or_default());
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "endpoints": [],
        "metadata": {
            "name": "held", "labels": {"kubernetes.io/service-name": "inner"},
            "annotations": {"net.fairlead.io/slow-start-percents": held},
        },
    });
    apply(cluster, &[slice])?;
    for way in ways {
        cluster.wait_for(Deadline::seconds(60), "3 % of the requests", || {
            Ok((1.0..20.0).contains(&count(way)?).then_some(()))
        })?;
    }
    for scheduler in ["wrr", "wlc", "sed", "nq"] {
        annotate(&format!("scheduler={scheduler}"))?;
        cluster.wait_for(Deadline::seconds(60), scheduler, || {
            let shown = netctl_json(cluster, "service show hello/inner")?;
            let is_set = shown.to_string().contains(&format!("\"{scheduler}\""));
            Ok((is_set && (1.0..20.0).contains(&count("ClusterIP")?)).then_some(()))
        })?;
    }
    // Without a ramp, `sed` finds the heaviest pod the least loaded, however many sockets have connected to it.
    annotate("scheduler=sed")?;
    let weigh = |change: &str| {
        let pod = name(new);
        kubectl.ok(&format!(
            "annotate pod {pod} -n hello net.fairlead.io/weight{change}"
        ))
    };
    weigh("=2")?;
    kubectl.ok("delete endpointslice held -n hello")?;
    cluster.wait_for(Deadline::seconds(60), "sockets at every pod", || {
        let shown = netctl_json(cluster, "service show hello/inner")?.to_string();
        let is_set = shown.contains("\"weight\":2") && !shown.contains("slowStartPercent");
        Ok((is_set && (40.0..150.0).contains(&count("ClusterIP")?)).then_some(()))
    })?;
    weigh("-")?;
    finish()
}

pub(super) fn annotation_limits_bandwidth(cluster: &mut Cluster) -> Result<()> {
    const LIMIT: u64 = 8_000_000;
    let (kubectl, all) = (cluster.kubectl()?, pods(cluster)?);
    let annotate = |value: &str| {
        kubectl.run(&format!(
            "annotate --overwrite pod {} -n hello kubernetes.io/egress-bandwidth{value}",
            name(&all[0])
        ))
    };
    let network = |pod: &Value| {
        let process = cluster.pod_process(name(pod), Deadline::seconds(10))?;
        NetNsHandle::open(format!("/proc/{}/ns/net", process.process.pid))
    };
    let (client, server) = (network(&all[0])?, network(&all[1])?);
    let address = all[1]["status"]["podIP"].as_str().context("no address")?;
    let rate = Rate {
        client: &client,
        server: (&server, 9000),
        to: SocketAddr::new(address.parse()?, 9000),
        is_download: false,
        transport: Transport::Tcp,
        expected: LIMIT,
        warm_up: Duration::ZERO,
        time: Duration::from_millis(300),
    };
    let has_queues = || -> Result<bool> {
        let mut links = String::new();
        for node in cluster.spec().node_hosts() {
            links += &cluster.netns(node)?.ip("-brief link")?;
        }
        Ok(links.contains("-e@"))
    };
    let refusal = annotate("=8Mbit")?.stderr;
    check_contains(&refusal, &["annotations[kubernetes.io/egress-bandwidth]"])?;
    annotate("=8M")?;
    cluster.wait_for(Deadline::seconds(30), "the limit", || {
        Ok((has_queues()? && rate.measure()? < 1.1 * LIMIT as f64).then_some(()))
    })?;
    let node = all[0]["spec"]["nodeName"].as_str().context("no node")?;
    let page = kubectl.ok(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics"))?;
    check_contains(&page, &["fairlead_pod_bandwidth_dropped_packets_total{"])?;
    annotate("-")?;
    cluster.wait_for(Deadline::seconds(30), "the end of the limit", || {
        Ok((!has_queues()? && rate.measure()? > 2.0 * LIMIT as f64).then_some(()))
    })
}

/// The example's pods that are not terminating.
fn pods(cluster: &Cluster) -> Result<Vec<Value>> {
    let list = cluster.kubectl()?.json("get pods -n hello -o json")?;
    let pods = list["items"].as_array().into_iter().flatten();
    let staying = pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    Ok(staying.cloned().collect())
}

fn name(pod: &Value) -> &str {
    pod["metadata"]["name"].as_str().unwrap_or_default()
}

/// The percentage that the control plane gives a pod now.
fn percent(cluster: &Cluster, pod: &Value) -> Result<u32> {
    let asked = "get endpointslices -n hello -l kubernetes.io/service-name=inner -o json";
    let slices = cluster.kubectl()?.json(asked)?;
    let text =
        &slices["items"][0]["metadata"]["annotations"]["net.fairlead.io/slow-start-percents"];
    let pairs = text.as_str().unwrap_or_default().split(',');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    match pairs.find(|(address, _)| pod["status"]["podIP"] == *address) {
        Some((_, percent)) => Ok(percent.parse()?),
        None => Ok(100),
    }
}
