//! How long a client waits for a Service that sleeps, with the real control plane, agents and pods.

use std::net::{IpAddr, SocketAddr};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench_api::{Call, Connection, Login};
use fairlead_client::Kubeconfig;
use serde::Serialize;
use serde_json::{Value, json};
use testbed::cluster::{Host, Spec, TestCluster};
use testbed::table::{Table, grouped};
use testbed::{Workspace, traffic};
use tokio::runtime::{Builder, Runtime};

use crate::scale::rank;

/// They wake in turn, so each has some seconds to fall asleep again. Every second one has a readiness probe.
const SERVICES: usize = 20;
const PLAIN_STARTS_MAX: usize = 50;
const AIM_MS: f64 = 250.0;
/// A wake-up that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);
const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    what: &'static str,
    count: usize,
    failed: usize,
    median_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// `None` for a row without an aim.
    is_met: Option<bool>,
}

struct Api {
    runtime: Runtime,
    connection: Connection,
}

/// Starts a cluster of two nodes, and wakes Services `count` times by their VIPs.
pub(crate) fn measure(workspace: &Workspace, count: usize) -> Result<Vec<Row>> {
    let cluster = TestCluster::up_in(workspace, Spec::named("bench-sleep").nodes(2))?;
    fairlead_pki::install_crypto_provider();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let login = Login {
        kubeconfig: Kubeconfig::load(&cluster.layout().kubeconfig())?,
        token: None,
    };
    let connection = runtime.block_on(Connection::open(&login))?;
    let mut api = Api {
        runtime,
        connection,
    };
    for number in 0..SERVICES {
        api.call(Call::post(format!("{CORE}/services"), service(number)))?;
        api.call(Call::post(DEPLOYMENTS, deployment(number)))?;
    }
    let vips = (0..SERVICES).map(|number| api.wait_until_asleep(number));
    let vips = vips.collect::<Result<Vec<_>>>()?;

    eprintln!("measure: plain starts of a pod");
    let starts = (0..count.min(PLAIN_STARTS_MAX)).map(|number| api.start_pod(number).map(Some));
    let starts = starts.collect::<Result<Vec<_>>>()?;

    eprintln!("measure: {count} wake-ups");
    let client = cluster.netns(Host::Client)?;
    let mut times = [Vec::new(), Vec::new()];
    for number in (0..SERVICES).cycle().take(count) {
        api.wait_until_asleep(number)?;
        let time = client.run(|| wake(vips[number]))?;
        let time = time.inspect_err(|error| eprintln!("failed: web-{number}: {error:#}"));
        times[number % 2].push(time.ok());
    }
    let mut all = row("wake-up", &times.concat());
    all.is_met = Some(all.failed == 0 && all.median_ms <= AIM_MS);
    Ok(vec![
        all,
        row("of them, without a probe", &times[0]),
        row("of them, with a readiness probe", &times[1]),
        row("plain start of a pod", &starts),
    ])
}

/// The milliseconds from the SYN to the response, which is one segment.
fn wake(vip: IpAddr) -> Result<f64> {
    let began = Instant::now();
    let response = traffic::get(SocketAddr::new(vip, 80), "/", TIMEOUT)?;
    ensure!(response.status == 200, "the status is {}", response.status);
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

impl Api {
    fn call(&mut self, call: Call) -> Result<Value> {
        self.runtime.block_on(self.connection.json(call))
    }

    fn wait_for(&mut self, path: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let began = Instant::now();
        loop {
            let object = self.call(Call::get(path))?;
            if holds(&object) {
                return Ok(object);
            }
            ensure!(began.elapsed() < WAIT_MAX, "{path} stays at {object}");
            sleep(POLL);
        }
    }

    /// Waits until a Service sleeps and its last pod has gone. Returns its VIP.
    fn wait_until_asleep(&mut self, number: usize) -> Result<IpAddr> {
        let vip = |service: &Value| {
            service["status"]["loadBalancer"]["ingress"][0]["ip"]
                .as_str()?
                .parse::<IpAddr>()
                .ok()
        };
        let service = self.wait_for(&format!("{CORE}/services/web-{number}"), |service| {
            has_condition(service, "reason", "Asleep") && vip(service).is_some()
        })?;
        self.wait_until_gone(&format!("web-{number}"))?;
        vip(&service).context("the Service has no VIP")
    }

    fn wait_until_gone(&mut self, app: &str) -> Result<()> {
        let pods = format!("{CORE}/pods?labelSelector=app%3D{app}");
        self.wait_for(&pods, |list| list["items"][0].is_null())
            .map(drop)
    }

    /// The milliseconds from the request for a pod until the API shows it as ready.
    fn start_pod(&mut self, number: usize) -> Result<f64> {
        let (name, began) = (format!("plain-{number}"), Instant::now());
        let metadata = json!({"name": name, "labels": {"app": "plain"}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(false)});
        self.call(Call::post(format!("{CORE}/pods"), pod))?;
        let path = format!("{CORE}/pods/{name}");
        self.wait_for(&path, |pod| has_condition(pod, "type", "Ready"))?;
        let time = began.elapsed().as_secs_f64() * 1e3;
        self.call(Call::delete(&path))?;
        self.wait_until_gone("plain")?;
        Ok(time)
    }
}

fn has_condition(object: &Value, key: &str, value: &str) -> bool {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions.any(|condition| condition[key] == value && condition["status"] == "True")
}

fn service(number: usize) -> Value {
    let name = format!("web-{number}");
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "annotations": {"net.fairlead.io/sleep-after": "1s"}},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]},
    })
}

fn deployment(number: usize) -> Value {
    let name = format!("web-{number}");
    let template =
        json!({"metadata": {"labels": {"app": name}}, "spec": pod_spec(number % 2 == 1)});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template},
    })
}

fn pod_spec(has_probe: bool) -> Value {
    let mut container = json!({"name": "web", "image": "fairlead/hello:0.1"});
    if has_probe {
        container["readinessProbe"] = json!({"httpGet": {"path": "/healthz", "port": 8080}});
    }
    json!({"containers": [container]})
}

/// A time of `None` is a failure.
fn row(what: &'static str, outcomes: &[Option<f64>]) -> Row {
    let mut times = Vec::from_iter(outcomes.iter().flatten().copied());
    times.sort_by(f64::total_cmp);
    let [median_ms, p99_ms, max_ms] = [50, 99, 100].map(|percent| rank(&times, percent));
    Row {
        what,
        count: outcomes.len(),
        failed: outcomes.len() - times.len(),
        median_ms,
        p99_ms,
        max_ms,
        is_met: None,
    }
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let columns = ["", "count", "failed", "median, ms", "p99", "max"];
    let mut table = Table::new(
        "A sleeping Service, from the first SYN to the first byte",
        columns,
    );
    for row in rows {
        table.add([
            row.what.to_owned(),
            grouped(row.count as u64),
            row.failed.to_string(),
            format!("{:.0}", row.median_ms),
            format!("{:.0}", row.p99_ms),
            format!("{:.0}", row.max_ms),
        ]);
    }
    table
}
