//! How soon a changed route is live on all nodes, with the real control plane, agents, proxies and pods.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench_api::{Call, Connection, Login, send_all};
use fairlead_client::Kubeconfig;
use serde::Serialize;
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Spec, TestCluster};
use testbed::table::{Table, grouped};
use testbed::{Deadline, Progress, Workspace};
use tokio::runtime::{Builder, Runtime};

use crate::scale::rank;

const INGRESSES: usize = 1_000;
const PATHS: usize = 10;
const CHANGES: usize = 50;
const AIM_MS: f64 = 200.0;
/// Between two changes. Together they span several of the proxies' saves.
const PAUSE: Duration = Duration::from_millis(50);
/// Connections by which the cluster is filled.
const CONNECTIONS: usize = 16;
const COLLECTION: &str = "/apis/networking.k8s.io/v1/namespaces/hello/ingresses";

/// The times from the API's response to the last node's first response by the new route.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    ingresses: usize,
    routes: usize,
    median_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    is_met: bool,
}

/// Changes the first Ingress.
struct Changer<'a> {
    cluster: &'a Cluster,
    runtime: &'a Runtime,
    login: &'a Login,
    proxies: Vec<SocketAddr>,
    version: usize,
}

/// Starts a cluster of three nodes, and measures with one Ingress and with many.
pub(crate) fn measure(workspace: &Workspace) -> Result<[Row; 2]> {
    let cluster = TestCluster::up_in(workspace, Spec::named("bench-ingress"))?;
    cluster.apply_hello(&Progress::quiet())?;
    fairlead_pki::install_crypto_provider();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let login = Login {
        kubeconfig: Kubeconfig::load(&cluster.layout().kubeconfig())?,
        token: None,
    };
    let create = |from: usize, to: usize| {
        let calls = (from..to).map(|number| vec![Call::post(COLLECTION, ingress(number, 0))]);
        runtime.block_on(send_all(&login, "Ingresses", calls.collect(), CONNECTIONS))?;
        wait_for_statuses(&cluster, to)
    };
    create(0, 1)?;
    let mut changer = Changer {
        cluster: &cluster,
        runtime: &runtime,
        login: &login,
        proxies: cluster.proxy_addresses("ingress-fairlead")?,
        version: 0,
    };
    let few = changer.measure(1)?;
    create(1, INGRESSES)?;
    Ok([few, changer.measure(INGRESSES)?])
}

impl Changer<'_> {
    fn measure(&mut self, ingresses: usize) -> Result<Row> {
        eprintln!("measure: a change among {} routes", ingresses * PATHS);
        let mut api = self.runtime.block_on(Connection::open(self.login))?;
        // Once this is live, the proxies have all earlier routes too.
        self.change(&mut api)?;
        let times = (0..CHANGES).map(|_| self.change(&mut api));
        let mut times = times.collect::<Result<Vec<_>>>()?;
        times.sort_by(f64::total_cmp);
        let [median_ms, p99_ms, max_ms] = [50, 99, 100].map(|percent| rank(&times, percent));
        Ok(Row {
            ingresses,
            routes: ingresses * PATHS,
            median_ms,
            p99_ms,
            max_ms,
            is_met: max_ms <= AIM_MS,
        })
    }

    /// Returns its milliseconds.
    fn change(&mut self, api: &mut Connection) -> Result<f64> {
        sleep(PAUSE);
        self.version += 1;
        let patch = Call::patch(format!("{COLLECTION}/web-0"), ingress(0, self.version));
        self.runtime.block_on(api.send(patch))?;
        let began = Instant::now();
        let path = format!("/version-{}", self.version);
        self.cluster.wait_for_route(&self.proxies, &path)?;
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }
}

/// One of its paths has the version. The first Ingress has no host, so that it answers at a node's address.
fn ingress(number: usize, version: usize) -> Value {
    let backend = json!({"service": {"name": "hello", "port": {"name": "http"}}});
    let paths = (1..PATHS).map(|path| format!("/path-{path}"));
    let paths = paths.chain([format!("/version-{version}")]);
    let paths = paths.map(|path| json!({"path": path, "pathType": "Prefix", "backend": backend}));
    let mut rule = json!({"http": {"paths": Vec::from_iter(paths)}});
    if number > 0 {
        rule["host"] = format!("host-{number}.example").into();
    }
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": format!("web-{number}")}, "spec": {"rules": [rule]},
    })
}

/// Only an Ingress that is served gets an address.
fn wait_for_statuses(cluster: &Cluster, count: usize) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(120), "all Ingresses' addresses", || {
        let list = kubectl.json(&format!("get --raw {COLLECTION}"))?;
        let items = list["items"].as_array().into_iter().flatten();
        let served = items.filter(|one| one["status"]["loadBalancer"]["ingress"][0].is_object());
        let served = served.count();
        ensure!(served == count, "{served} of {count} have one");
        Ok(Some(()))
    })
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let columns = ["Ingresses", "routes", "median, ms", "p99", "max"];
    let mut table = Table::new("A changed route, until it is live on three nodes", columns);
    for row in rows {
        table.add([
            grouped(row.ingresses as u64),
            grouped(row.routes as u64),
            format!("{:.0}", row.median_ms),
            format!("{:.0}", row.p99_ms),
            format!("{:.0}", row.max_ms),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_version_changes_one_path_of_ten() {
        let [old, new] = [1, 2].map(|version| ingress(0, version));
        let [old, new] = [&old, &new].map(|one| &one["spec"]["rules"][0]["http"]["paths"]);
        let changed = (0..PATHS).filter(|&at| old[at] != new[at]);
        assert_eq!(Vec::from_iter(changed), [PATHS - 1]);
        assert_eq!(new[PATHS - 1]["path"], "/version-2");
    }
}
