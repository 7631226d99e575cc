//! The way from an Ingress or a Gateway to the nodes' proxies, and from a client through its VIP to pods.

mod firewall;
mod pace;

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    Scenario, Step, check_clients_own_address, check_datagrams, check_responses, netctl,
    netctl_json,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use testbed::{
    Deadline, Progress, cgroup,
    cluster::{CLIENT, Cluster, Host, Spec},
};

#[test]
#[ignore = "cargo xtask test --long ingress"]
fn ingresses_and_gateways_are_served_by_the_nodes() {
    Scenario::new(Spec::named("ingress").nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed(
        "ingress_starts_proxies_that_see_the_clients_own_address",
        ingress_answers,
    ),
    Step::new(
        "netctl_prometheus_and_an_autoscaler_see_the_requests",
        requests_are_seen,
    ),
    Step::new(
        "pods_behind_an_ingress_get_the_gate_and_become_ready",
        pods_are_gated,
    )
    .long(),
    Step::new(
        "proxy_is_adopted_by_the_next_agent_and_restarted_after_a_crash",
        proxy_is_kept,
    )
    .long(),
    Step::new("node_policy_leaves_the_vip_open", nodes_are_isolated).long(),
    Step::new(
        "node_names_its_closed_ports_and_its_remedy_opens_them",
        firewall::closed_ports_are_named,
    )
    .long(),
    Step::needed(
        "gateway_serves_http_tcp_and_udp_routes_at_one_address",
        gateway_answers,
    ),
    Step::new(
        "new_pod_starts_slowly_at_both_layers",
        pace::new_pod_starts_slowly,
    ),
    Step::new(
        "annotation_limits_a_running_pods_bandwidth",
        pace::annotation_limits_bandwidth,
    ),
    Step::new(
        "no_proxy_and_no_service_outlives_the_last_listener",
        nothing_is_left,
    )
    .long(),
    Step::new(
        "doctor_finds_a_small_mtu_and_a_blocked_tunnel",
        firewall::doctor_tries_the_paths,
    ),
];

pub(crate) fn apply(cluster: &Cluster, objects: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let outcome = cluster
        .kubectl()?
        .run_with("apply -n hello -f -", &list.to_string())?;
    ensure!(outcome.success, "{}", outcome.stderr);
    Ok(())
}

/// The ids of all nodes' proxies, those of the first node first.
pub(crate) fn proxies(cluster: &Cluster) -> Vec<i32> {
    processes_named(cluster, "fairlead-proxy")
}

/// The ids of the processes with this name that the cluster's agents have started.
pub(crate) fn processes_named(cluster: &Cluster, program: &str) -> Vec<i32> {
    let groups = cluster
        .spec()
        .node_hosts()
        .map(|node| cluster.layout().process_cgroup(node));
    let mut pids = Vec::from_iter(groups.flat_map(|group| cgroup::processes_below(&group)));
    pids.retain(|pid| {
        let name = fs::read_to_string(format!("/proc/{pid}/comm"));
        name.is_ok_and(|name| name.trim() == program)
    });
    pids
}

/// Waits until an object has an address at `pointer`.
fn vip(cluster: &Cluster, object: &str, pointer: &str) -> Result<String> {
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(60), "the status has an address", || {
        let object = kubectl.json(&format!("get {object} -n hello -o json"))?;
        Ok(object
            .pointer(pointer)
            .and_then(Value::as_str)
            .map(str::to_owned))
    })
}

fn ingress_vip(cluster: &Cluster) -> Result<String> {
    vip(cluster, "ingress web", "/status/loadBalancer/ingress/0/ip")
}

/// Waits until a request from `host` gets `status`.
fn wait_for_status(cluster: &Cluster, host: Host, url: &str, status: &str) -> Result<()> {
    let options = "--silent --noproxy * --max-time 2 --output /dev/null --write-out %{http_code}";
    let arguments = Vec::from_iter(options.split(' ').chain([url]));
    cluster.wait_for(
        Deadline::seconds(60),
        &format!("{url} gives {host} {status}"),
        || {
            let seen = cluster.exec(host, "curl", &arguments)?;
            ensure!(seen.trim() == status, "it gives {seen}");
            Ok(Some(()))
        },
    )
}

/// Waits until each node's proxy is an endpoint of a Service, and then until they all answer.
fn wait_for_proxies(cluster: &Cluster, service: &str, vip: &str) -> Result<()> {
    cluster.proxy_addresses(service)?;
    cluster.wait_for(
        Deadline::seconds(60),
        "all pods answer through the proxies",
        || {
            let report = cluster.traffic(Host::Client, &format!("{vip}:80 --requests 60"))?;
            check_responses(&report, 60, 3).map(Some)
        },
    )
}

fn ingress_answers(cluster: &mut Cluster) -> Result<()> {
    cluster.apply_hello(&Progress::start())?;
    ensure!(
        proxies(cluster).is_empty(),
        "a proxy runs without an Ingress"
    );
    let path = |path: &str| {
        let backend = json!({"service": {"name": "inner", "port": {"number": 80}}});
        json!({"http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}})
    };
    let ingress = |name: &str, rule: Value, allowed: &str| {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": name, "annotations": {"nginx.ingress.kubernetes.io/whitelist-source-range": allowed}},
            "spec": {"rules": [rule]},
        })
    };
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "inner"},
        "spec": {"selector": {"app": "hello"}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    let open = ingress("web", path("/"), "0.0.0.0/0");
    let private = ingress("private", path("/healthz"), &format!("{CLIENT}/32"));
    apply(cluster, &[service, open, private])?;
    let vip = ingress_vip(cluster)?;
    wait_for_proxies(cluster, "ingress-fairlead", &vip)?;
    ensure!(proxies(cluster).len() == 2, "{:?}", proxies(cluster));

    let private = format!("http://{vip}/healthz");
    wait_for_status(cluster, Host::Client, &private, "200")?;
    for node in cluster.spec().node_hosts() {
        wait_for_status(cluster, node, &private, "403")?;
        wait_for_status(cluster, node, &format!("http://{vip}/"), "200")?;
    }
    let pods = cluster.kubectl()?.json("get pods -n hello -o json")?;
    let name = pods["items"][0]["metadata"]["name"]
        .as_str()
        .context("there is no pod")?;
    let pod = cluster.pod_process(name, Deadline::seconds(10))?;
    let report = cluster.traffic_from_pod(&pod, &format!("{vip}:80 --requests 60"))?;
    check_responses(&report, 60, 3)
}

fn requests_are_seen(cluster: &mut Cluster) -> Result<()> {
    let (kubectl, vip) = (cluster.kubectl()?, ingress_vip(cluster)?);
    let routes = netctl_json(cluster, "http show hello/web")?;
    let (traffic, pods) = (
        &routes[0]["traffic"],
        &routes[0]["backends"][0]["endpoints"],
    );
    ensure!(traffic["statuses"][1].as_u64() >= Some(120), "{routes}");
    ensure!(pods[2]["requests"].as_u64() > Some(0), "{routes}");
    let trace = netctl(
        cluster,
        &format!("trace http://{vip}/healthz?a=1&b --client 192.0.2.1"),
    )?;
    ensure!(
        trace.contains("Ingress hello/private") && trace.contains("403 Forbidden"),
        "{trace}"
    );

    let series = r#"fairlead_proxy_requests_total{kind="Ingress",namespace="hello",name="web","#;
    let mut pages = String::new();
    for node in cluster.spec().node_hosts() {
        pages += &kubectl.ok(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics"))?;
    }
    ensure!(pages.contains(series), "{pages}");

    let source = json!({
        "describedObject": {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "web"},
        "metric": {"name": "requests-per-second", "selector": {"matchLabels": {"service": "inner"}}},
        "target": {"type": "Value", "value": "1"},
    });
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "hello"},
            "minReplicas": 3, "maxReplicas": 3, "metrics": [{"type": "Object", "object": source}],
        },
    });
    apply(cluster, &[autoscaler])?;
    cluster.wait_for(Deadline::seconds(90), "the autoscaler reads a rate", || {
        cluster.traffic(
            Host::Client,
            &format!("{vip}:80 --requests 10 --per-second 10"),
        )?;
        let seen = kubectl.json("get hpa web -n hello -o json")?;
        let rate = seen["status"]["currentMetrics"][0]["object"]["current"]["value"].as_str();
        ensure!(rate.is_some_and(|rate| rate != "0"), "{}", seen["status"]);
        Ok(Some(()))
    })?;
    kubectl.ok("delete hpa web -n hello").map(drop)
}

fn pods_are_gated(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    // Only the Ingress calls for the gate now.
    kubectl.ok("delete service hello -n hello")?;
    kubectl.ok("rollout restart deployment hello -n hello")?;
    kubectl.ok("rollout status deployment hello -n hello --timeout 90s")?;
    let pods = kubectl.json("get pods -n hello -o json")?;
    for pod in pods["items"].as_array().into_iter().flatten() {
        let gate = &pod["spec"]["readinessGates"][0]["conditionType"];
        ensure!(gate == "net.fairlead.io/in-load-balancer", "{pod}");
    }
    let vip = ingress_vip(cluster)?;
    let report = cluster.traffic(Host::Client, &format!("{vip}:80 --requests 60"))?;
    ensure!(report.failed == 0, "{:?}", report.errors);
    Ok(())
}

fn proxy_is_kept(cluster: &mut Cluster) -> Result<()> {
    let (before, vip) = (proxies(cluster), ingress_vip(cluster)?);
    let node = cluster
        .spec()
        .node_hosts()
        .next()
        .context("there is no node")?;
    cluster.kill(node)?;
    cluster.restart(node)?;
    cluster.wait_for(Deadline::seconds(60), "the agent adopts the proxy", || {
        let log = fs::read_to_string(cluster.layout().log(node))?;
        Ok(log.contains("adopted the proxy").then_some(()))
    })?;
    ensure!(
        proxies(cluster) == before,
        "{before:?} became {:?}",
        proxies(cluster)
    );

    let crashed = *before.first().context("no proxy runs")?;
    kill(Pid::from_raw(crashed), Signal::SIGKILL)?;
    cluster.wait_for(Deadline::seconds(60), "another proxy runs", || {
        let now = proxies(cluster);
        Ok((now.len() == 2 && !now.contains(&crashed)).then_some(()))
    })?;
    wait_for_proxies(cluster, "ingress-fairlead", &vip)
}

fn nodes_are_isolated(cluster: &mut Cluster) -> Result<()> {
    let policy = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "NodePolicy", "metadata": {"name": "closed"},
        "spec": {"nodeSelector": {}, "policyTypes": ["Ingress"]},
    });
    apply(cluster, &[policy])?;
    let isolated = cluster.wait_for(Deadline::seconds(60), "both nodes are isolated", || {
        let subjects = netctl(cluster, "policy ls")?;
        Ok((subjects.matches("node/node-").count() == 2).then_some(()))
    });
    let served = isolated.and_then(|()| {
        let arguments = format!("{}:80 --requests 60", ingress_vip(cluster)?);
        check_responses(&cluster.traffic(Host::Client, &arguments)?, 60, 3)
    });
    cluster.kubectl()?.ok("delete nodepolicy closed")?;
    served
}

fn gateway_answers(cluster: &mut Cluster) -> Result<()> {
    let object = |kind: &str, spec: Value| json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": "door"}, "spec": spec});
    let route = |kind: &str, listener: &str, service: &str| {
        let rule = json!({"backendRefs": [{"name": service, "port": 80}]});
        object(
            kind,
            json!({"parentRefs": [{"name": "door", "sectionName": listener}], "rules": [rule]}),
        )
    };
    let listeners = json!([
        {"name": "http", "port": 80, "protocol": "HTTP"},
        {"name": "tcp", "port": 81, "protocol": "TCP"},
        {"name": "udp", "port": 81, "protocol": "UDP"},
    ]);
    let objects = [
        object(
            "GatewayClass",
            json!({"controllerName": "fairlead.io/proxy"}),
        ),
        object(
            "Gateway",
            json!({"gatewayClassName": "door", "listeners": listeners}),
        ),
        route("HTTPRoute", "http", "inner"),
        route("TCPRoute", "tcp", "inner"),
        route("UDPRoute", "udp", "datagrams"),
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "datagrams"},
            "spec": {"selector": {"app": "hello"}, "ports": [{"port": 80, "targetPort": 8080, "protocol": "UDP"}]},
        }),
    ];
    apply(cluster, &objects)?;
    let gateway = "gateways.gateway.networking.k8s.io/door";
    cluster.kubectl()?.ok(&format!(
        "wait -n hello {gateway} --for condition=Programmed --timeout 60s"
    ))?;
    let vip = vip(cluster, gateway, "/status/addresses/0/value")?;
    wait_for_proxies(cluster, "gateway-door", &vip)?;
    let report = cluster.traffic(Host::Client, &format!("{vip}:81 --requests 60"))?;
    check_responses(&report, 60, 3)?;
    check_clients_own_address(&report)?;
    cluster.wait_for(Deadline::seconds(60), "all pods answer datagrams", || {
        let report = cluster.datagrams(Host::Client, &format!("{vip}:81 --flows 60 --each 1"))?;
        check_datagrams(&report, 3, CLIENT.into()).map(Some)
    })
}

fn nothing_is_left(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete -n hello ingresses,gateways.gateway.networking.k8s.io --all")?;
    cluster.wait_for(
        Deadline::seconds(90),
        "proxies and Services are gone",
        || {
            let services = kubectl.ok("get services -A -l net.fairlead.io/entrance -o name")?;
            let route = kubectl.json("get httproute door -n hello -o json")?;
            let conditions = route["status"]["parents"][0]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            let mut accepted =
                conditions.filter(|one| one["type"] == "Accepted" && one["status"] == "True");
            let is_gone = services.trim().is_empty() && proxies(cluster).is_empty();
            Ok((is_gone && accepted.next().is_none()).then_some(()))
        },
    )
}
