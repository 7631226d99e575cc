//! Ports of a node that lead to one pod, and addresses that two Services share.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Holding, check_client_seen, check_responses};
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host, address, address_v6};

/// The port that two pods ask for.
const PORT: u16 = 8888;

pub(crate) fn host_port_answers(cluster: &mut Cluster) -> Result<()> {
    apply(
        cluster,
        &pod("first", json!({"containerPort": 8080, "hostPort": PORT})),
    )?;
    let kubectl = cluster.kubectl()?;
    kubectl.ok("wait pod/first -n hello --for=condition=Ready --timeout=60s")?;
    let node = Host::Node(1);
    let own = [
        address(node).map(IpAddr::from),
        address_v6(node).map(IpAddr::from),
    ];
    let inside = cluster.pods_of("hello", "app=hello")?;
    for ip in own.into_iter().flatten() {
        let at = std::net::SocketAddr::new(ip, PORT);
        let arguments = format!("{at} --requests 10");
        for host in [Host::Client, node, Host::Node(2)] {
            let report = cluster.traffic(host, &arguments)?;
            check_responses(&report, 10, 1).with_context(|| format!("{at} from {host}"))?;
            if host == Host::Client && ip.is_ipv4() {
                check_client_seen(&report, &CLIENT.to_string())?;
            }
        }
        for name in &inside {
            let pod = cluster.pod_process(name, Deadline::seconds(10))?;
            let report = cluster.traffic_from_pod(&pod, &arguments)?;
            check_responses(&report, 10, 1).with_context(|| format!("{at} from {name}"))?;
        }
    }
    let loopback = format!("127.0.0.1:{PORT} --requests 10");
    check_responses(&cluster.traffic(node, &loopback)?, 10, 1)?;
    let elsewhere = cluster.traffic(Host::Node(2), &loopback)?;
    ensure!(elsewhere.ok == 0, "a host port is its own node's alone");

    let second = json!({"containerPort": 8080, "hostPort": PORT});
    apply(cluster, &pod("second", second))?;
    let path = "{.items[*].message}";
    let events = format!(
        "get events -n hello --field-selector involvedObject.name=second,type=Warning -o jsonpath={path}"
    );
    cluster.wait_for(Deadline::seconds(30), "the event", || {
        let told = kubectl.ok(&events)?;
        let expected = format!("host port {PORT}/TCP is taken by pod hello/first");
        Ok(told.contains(&expected).then_some(()))
    })?;
    controllers_pod_fails(cluster)?;
    kubectl.ok("delete pod first -n hello --wait")?;
    kubectl.ok("wait pod/second -n hello --for=condition=Ready --timeout=60s")?;
    check_responses(&cluster.traffic(node, &loopback)?, 10, 1)?;
    kubectl.ok("delete pod second -n hello --wait")?;
    let closed = cluster.traffic(node, &loopback)?;
    ensure!(closed.ok == 0, "the port of a pod that has gone answers");
    Ok(())
}

/// Checks that a Job's pod does not wait for a host port that is taken.
fn controllers_pod_fails(cluster: &Cluster) -> Result<()> {
    let mut spec = pod("third", json!({"containerPort": 8080, "hostPort": PORT}))["spec"].take();
    spec["restartPolicy"] = "Never".into();
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "third", "namespace": "hello"},
        "spec": {"backoffLimit": 0, "template": {"spec": spec}},
    });
    apply(cluster, &job)?;
    let kubectl = cluster.kubectl()?;
    kubectl.ok("wait job/third -n hello --for=condition=Failed --timeout=60s")?;
    let reason =
        kubectl.ok("get pods -n hello -l job-name=third -o jsonpath={.items[0].status.reason}")?;
    ensure!(reason.trim() == "NodePorts", "the pod failed as {reason:?}");
    kubectl.ok("delete job third -n hello --cascade=foreground --wait")?;
    Ok(())
}

/// On the first node, whatever the scheduler would say.
fn pod(name: &str, port: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "hello"},
        "spec": {
            "nodeName": "node-1", "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "web", "image": "fairlead/hello:0.1", "ports": [port],
                "env": [{"name": "POD_NAME", "value": name}],
                "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 1},
            }],
        },
    })
}

pub(crate) fn address_is_shared(cluster: &mut Cluster) -> Result<()> {
    const SHARED: &str = "198.18.100.53";
    let service = |name: &str, protocol: &str| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {
                "name": name, "namespace": "hello",
                "annotations": {"metallb.universe.tf/allow-shared-ip": "dns"},
            },
            "spec": {
                "type": "LoadBalancer", "loadBalancerIP": SHARED, "selector": {"app": "hello"},
                "ports": [{"port": 53, "protocol": protocol, "targetPort": 8080}],
            },
        })
    };
    for (name, protocol) in [("tcp", "TCP"), ("udp", "UDP"), ("late", "UDP")] {
        apply(cluster, &service(name, protocol))?;
    }
    let kubectl = cluster.kubectl()?;
    let holds = |name: &str| {
        let path = "{.status.loadBalancer.ingress[0].ip}";
        let ip = kubectl.ok(&format!("get service {name} -n hello -o jsonpath={path}"))?;
        anyhow::Ok(ip == SHARED)
    };
    cluster.wait_for(Deadline::seconds(30), "one address for two", || {
        Ok((holds("tcp")? && holds("udp")?).then_some(()))
    })?;
    cluster.wait_for(Deadline::seconds(30), "what is told of the third", || {
        let told = kubectl.ok("describe service late -n hello")?;
        Ok(told.contains("both have port 53/UDP").then_some(()))
    })?;
    let tcp = format!("{SHARED}:53 --requests 10 --timeout 1");
    let udp = format!("{SHARED}:53 --flows 10 --each 1");
    cluster.wait_for(Deadline::seconds(30), "answers in both protocols", || {
        let connected = cluster.traffic(Host::Client, &tcp)?.ok == 10;
        Ok((connected && cluster.datagrams(Host::Client, &udp)?.lost() == 0).then_some(()))
    })?;
    let before = Holding::of(cluster, Host::Control(1), SHARED)?;
    kubectl.ok("delete service tcp late -n hello")?;
    cluster.wait_for(
        Deadline::seconds(30),
        "a Lease of the one that is left",
        || {
            let lease = kubectl.ok(&format!("get lease vip-{SHARED} -n kube-system -o yaml"))?;
            Ok((!lease.contains("hello/tcp")).then_some(()))
        },
    )?;
    let after = Holding::of(cluster, Host::Control(1), SHARED)?;
    ensure!(after.node == before.node, "the address has moved");
    ensure!(holds("udp")?, "the one that is left has lost its address");
    let report = cluster.datagrams(Host::Client, &udp)?;
    ensure!(report.lost() == 0, "{report:?}");
    kubectl.ok("delete service udp -n hello")?;
    Ok(())
}

fn apply(cluster: &Cluster, manifest: &Value) -> Result<()> {
    let applied = cluster
        .kubectl()?
        .run_with("apply -f -", &manifest.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);
    Ok(())
}
