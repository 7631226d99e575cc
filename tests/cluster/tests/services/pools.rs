//! A pool of MetalLB that is imported into a running cluster.

use std::fs;

use anyhow::{Result, ensure};
use cluster_tests::netctl;
use testbed::Deadline;
use testbed::cluster::{Cluster, Host};

/// The router sends these addresses to the nodes, because they are a part of `--vip-pool`.
const METALLB: &str = "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: public, namespace: metallb-system}
spec:
  addresses: [198.18.100.200-198.18.100.203]
  autoAssign: false
  serviceAllocation: {namespaces: [hello]}
";

const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata: {name: pooled, annotations: {metallb.io/address-pool: public}}
spec: {type: LoadBalancer, selector: {app: hello}, ports: [{port: 80, targetPort: 8080}]}
";

pub(crate) fn imported_pool_serves(cluster: &mut Cluster) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(file.path(), METALLB)?;
    let pool = netctl(cluster, &format!("import {}", file.path().display()))?;
    let kubectl = cluster.kubectl()?;
    for (arguments, manifest) in [
        ("apply -f -", pool.as_str()),
        ("apply -n default -f -", SERVICE),
        ("apply -n hello -f -", SERVICE),
    ] {
        let applied = kubectl.run_with(arguments, manifest)?;
        ensure!(applied.success, "{}", applied.stderr);
    }
    cluster.wait_for(
        Deadline::seconds(30),
        "answers at the pool's address",
        || {
            let report =
                cluster.traffic(Host::Client, "198.18.100.200:80 --requests 10 --timeout 1")?;
            Ok((report.ok == 10).then_some(()))
        },
    )?;
    cluster.wait_for(
        Deadline::seconds(30),
        "a refusal and the pool's use",
        || {
            let told = kubectl.ok("describe service pooled -n default")?;
            let free = kubectl.ok("get addresspool public -o jsonpath={.status.available}")?;
            Ok((told.contains("is not for this namespace") && free == "3").then_some(()))
        },
    )?;
    kubectl.ok("delete service pooled -n default")?;
    kubectl.ok("delete service pooled -n hello")?;
    kubectl.ok("delete addresspool public --timeout=30s")?;
    Ok(())
}
