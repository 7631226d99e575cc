//! Connections that stay idle for longer than their flow entries live.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::netctl_json;
use serde_json::{Value, json};
use testbed::Deadline;
use testbed::cluster::{CLIENT, Cluster, Host};

/// Enough for all pods to have some.
const CONNECTIONS: usize = 12;
/// These schedulers pick by turn and by load, so the packet does not determine the backend.
const SCHEDULERS: [&str; 2] = ["rr", "lc"];

pub(crate) fn connections_go_on(cluster: &mut Cluster) -> Result<()> {
    super::reset(cluster)?;
    let manifests = SCHEDULERS.map(|scheduler| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {
                "name": scheduler, "namespace": "hello",
                "annotations": {
                    "net.fairlead.io/scheduler": scheduler,
                    "net.fairlead.io/timeouts": "established=1s",
                },
            },
            "spec": {
                "type": "LoadBalancer", "selector": {"app": "hello"},
                "ports": [{"port": 80, "targetPort": 8080}],
            },
        })
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": manifests});
    let kubectl = cluster.kubectl()?;
    let applied = kubectl.run_with("apply -f -", &list.to_string())?;
    ensure!(applied.success, "{}", applied.stderr);

    let mut connections = Vec::new();
    for scheduler in SCHEDULERS {
        let path = "{.status.loadBalancer.ingress[0].ip}";
        let get = format!("get service {scheduler} -n hello -o jsonpath={path}");
        let vip = cluster.wait_for(Deadline::seconds(30), "an address", || {
            Ok(Some(kubectl.ok(&get)?).filter(|vip| !vip.is_empty()))
        })?;
        super::in_all_tables(cluster, &vip, 3)?;
        let target = SocketAddr::new(vip.parse()?, 80);
        for _ in 0..CONNECTIONS {
            let mut connection = Connection::open(cluster, scheduler, target)?;
            connection.pod = connection.ask()?;
            connections.push(connection);
        }
    }
    cluster.wait_for(Deadline::seconds(60), "flow entries to expire", || {
        let flows = netctl_json(
            cluster,
            &format!("flow ls --kind tracked --client {CLIENT}"),
        )?;
        let is_silent = |flow: &Value| {
            let service = flow["service"].as_str().unwrap_or_default();
            SCHEDULERS
                .iter()
                .any(|name| service.starts_with(&format!("hello/{name}")))
        };
        let flows = flows.as_array().context("flows are a list")?;
        Ok((!flows.iter().any(is_silent)).then_some(()))
    })?;
    for connection in &mut connections {
        let pod = connection.ask();
        let pod =
            pod.with_context(|| format!("a silent connection by {}", connection.scheduler))?;
        ensure!(
            pod == connection.pod,
            "{pod} answers for {}",
            connection.pod
        );
    }
    kubectl.ok(&format!("delete service {} -n hello", SCHEDULERS.join(" ")))?;
    Ok(())
}

struct Connection {
    scheduler: &'static str,
    stream: BufReader<TcpStream>,
    /// Who answered first.
    pod: String,
}

impl Connection {
    fn open(cluster: &Cluster, scheduler: &'static str, target: SocketAddr) -> Result<Self> {
        let limit = Duration::from_secs(5);
        let client = cluster.netns(Host::Client)?;
        let stream = client.run(|| TcpStream::connect_timeout(&target, limit))??;
        stream.set_read_timeout(Some(limit))?;
        Ok(Self {
            scheduler,
            stream: BufReader::new(stream),
            pod: String::new(),
        })
    }

    /// The pod that answers.
    fn ask(&mut self) -> Result<String> {
        let request = b"GET / HTTP/1.1\r\nHost: hello\r\n\r\n";
        self.stream.get_mut().write_all(request)?;
        let mut length = 0;
        loop {
            let mut line = String::new();
            let read = self.stream.read_line(&mut line)?;
            ensure!(read > 0, "the connection was closed");
            let line = line.trim().to_lowercase();
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body)?;
        let response: Value = serde_json::from_slice(&body)?;
        let pod = response["pod"].as_str();
        Ok(pod
            .with_context(|| format!("no pod in {response}"))?
            .to_owned())
    }
}
