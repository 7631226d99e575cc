//! One namespace drives the shared things of a node to their limits, while another's requests, names, rollouts and logs go on.

mod objects;
mod ports;

use std::collections::VecDeque;
use std::fs;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::{
    NameServer, Running, Scenario, Step, check_contains, check_lossless, hello_vip,
    programs_of_the_node,
};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, PodProcess, Spec};
use testbed::traffic::MixedReport;
use testbed::{Deadline, NetNsHandle, Progress, Registry};

use crate::dns::dns_processes;
use crate::{images, ingress};

#[test]
#[ignore = "stores 200 MB: cargo xtask test --long tenants"]
fn noisy_namespace_harms_no_other() {
    Scenario::new(Spec::named("noisy").nodes(1), STEPS).run();
}

const STEPS: &[Step] = &[
    Step::needed("two_namespaces_share_a_node", set_up),
    Step::new("pod_cannot_take_all_processes", processes),
    Step::new("tenant_cannot_take_all_processes", tenants_processes),
    Step::new("namespace_cannot_take_the_dns", dns),
    Step::new("image_cannot_have_endless_files", unpacked_images),
    Step::new("pod_cannot_take_kubelets_port", ports::kubelet),
    Step::new("namespace_cannot_fill_the_policies_maps", objects::policies),
    Step::new(
        "namespace_cannot_take_all_log_pipelines",
        objects::log_pipelines,
    ),
    Step::new("namespace_cannot_remove_others_kept_logs", kept_logs),
    Step::new("namespace_cannot_have_endless_triggers", triggers),
    Step::new("tenant_cannot_fill_the_proxies", proxies),
    Step::new("namespaces_cannot_take_all_listeners", objects::listeners),
    Step::new(
        "namespace_cannot_take_the_apis_connections_or_bodies",
        ports::api,
    ),
    Step::new("namespace_cannot_fill_the_nodes_state", state),
];

const NODE: Host = Host::Node(1);
/// It begins inside the table `[images]`.
const SETTINGS: &str = r#"unpacked_files_max = 500
registries."127.0.0.1:5000".plain_http = true
[pods]
processes = 200
tenant_processes = 300
kept_logs.size = "1Mi"
"#;
const DNS: &str = "10.96.0.10:53";
/// More than the DNS holds.
const CONNECTIONS: usize = 600;
/// The peak of the member, and that of the agent.
const MEMORY_KIB_MAX: u64 = 2 << 20;
/// The pages of a debug build's code, its stacks and its allocator's slack.
const PROGRAM_MIB: u64 = 128;
/// The proxies' budget is 192 MiB (docs/reference/http/ingress.md), and a proxy holds two states during a change.
const PROXY_KIB_MAX: u64 = (PROGRAM_MIB + 2 * 192) << 10;
/// 10,000 cached replies of 2 KiB, and a message of 64 KiB for each of 512 questions and 512 connections (docs/reference/network/dns.md).
const DNS_KIB_MAX: u64 = (PROGRAM_MIB << 10) + 10_000 * 2 + (512 + 512) * 64;
/// Each name is asked for once, so that no cache answers.
static NAMES: AtomicU16 = AtomicU16::new(1);

fn deadline() -> Deadline {
    Deadline::seconds(120)
}

fn set_up(cluster: &mut Cluster) -> Result<()> {
    images::configure(cluster, NODE, Registry::HOST, SETTINGS)?;
    NameServer::start(cluster)?;
    cluster.apply_hello(&Progress::quiet())?;
    let kubectl = cluster.kubectl()?;
    // A leaving pod must finish its open connections.
    kubectl.ok("-n hello set env deployment/hello DRAIN=25")?;
    kubectl.ok("-n hello rollout status deployment/hello --timeout=120s")?;
    kubectl.ok("create namespace noisy")?;
    run(cluster, "noisy", &pod("idle", "exec sleep 3600"))?;
    run(
        cluster,
        "hello",
        &pod("idle", "echo awake; exec sleep 3600"),
    )
}

fn processes(cluster: &mut Cluster) -> Result<()> {
    let script = "(for n in $(seq 400); do sleep 600 & done); exec sleep 600";
    run(cluster, "noisy", &pod("forks", script))?;
    cluster.wait_for_text(deadline(), "-n noisy logs forks", "fork")?;
    check_others_go_on(cluster)?;
    cluster.kubectl()?.ok("-n noisy delete pod forks")?;
    Ok(())
}

fn tenants_processes(cluster: &mut Cluster) -> Result<()> {
    // Its shells come from the node.
    let labels =
        json!({"fairlead.io/tenant": "true", "pod-security.kubernetes.io/enforce": "privileged"});
    let metadata = json!({"name": "forks", "labels": labels});
    let tenant = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    create(cluster, "default", &tenant)?;
    let script = "(for n in $(seq 400); do sleep 601 & done); exec sleep 601";
    for name in ["first", "second"] {
        // The tenant's quota may not count yet.
        cluster.wait_for(deadline(), "a pod of the tenant", || {
            create(cluster, "forks", &pod(name, script)).map(Some)
        })?;
        cluster.wait_for_text(deadline(), &format!("-n forks logs {name}"), "fork")?;
    }
    let commands = fs::read_dir("/proc")?.flatten();
    let commands = commands.filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
    let count = commands.filter(|it| it == b"sleep\x00601\x00").count();
    ensure!(
        (200..=300).contains(&count),
        "the tenant has {count} processes"
    );
    check_others_go_on(cluster)?;
    cluster
        .kubectl()?
        .ok("delete namespace forks --wait=false")?;
    Ok(())
}

fn unpacked_images(cluster: &mut Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let command = cluster.launch(NODE, Registry::program(cluster.workspace()))?;
    let _registry = Registry::start_open(command.command()?, folder.path())?;
    let push = |name: &str| -> Result<Value> {
        let image = format!("{}/{name}:1", Registry::HOST);
        images::pack(
            cluster,
            folder.path(),
            &format!("-t {image} --push --plain-http"),
        )?;
        let spec = json!({"containers": [{"name": "a", "image": image}], "terminationGracePeriodSeconds": 1});
        Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pulled"}, "spec": spec}))
    };
    let small = push("small")?;
    for number in 0..1_000 {
        fs::write(folder.path().join(format!("root/{number}")), "")?;
    }
    create(cluster, "noisy", &push("large")?)?;
    run(cluster, "hello", &small)?;
    let events = "-n noisy get events --field-selector involvedObject.name=pulled";
    cluster.wait_for_text(deadline(), events, "more than 500 files")?;
    check_others_go_on(cluster)?;
    for namespace in ["noisy", "hello"] {
        cluster
            .kubectl()?
            .ok(&format!("-n {namespace} delete pod pulled --wait=false"))?;
    }
    Ok(())
}

fn dns(cluster: &mut Cluster) -> Result<()> {
    let noisy = cluster.process_of("noisy", "idle")?;
    let quiet = cluster.process_of("hello", "idle")?;
    let network = NetNsHandle::open(format!("/proc/{}/ns/net", noisy.process.pid))?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let noise = scope.spawn(|| network.run(|| hold_the_dns(&is_over)));
        let checked = (|| {
            let name = cluster.wait_for(deadline(), "a refused question", || {
                let name = new_name();
                let is_refused = dig(cluster, &noisy, &name)?.contains("SERVFAIL");
                Ok(is_refused.then_some(name))
            })?;
            check_contains(&dig(cluster, &quiet, &name)?, &["NOERROR"])?;
            cluster.wait_for(deadline(), "a refused connection", || {
                let response = dig(cluster, &noisy, "+tcp hello.hello.svc.cluster.local")?;
                Ok((!response.contains("NOERROR")).then_some(()))
            })?;
            check_others_go_on(cluster)
        })();
        is_over.store(true, Ordering::Relaxed);
        noise.join().expect("the noise does not panic")??;
        checked
    })
}

/// Keeps idle connections open, and asks for names that no server answers: 500 of each in a second, for at most
/// five minutes.
fn hold_the_dns(is_over: &AtomicBool) -> Result<()> {
    let (socket, mut held) = (UdpSocket::bind("0.0.0.0:0")?, VecDeque::new());
    let mut number = 0;
    let pace = Deadline::seconds(300).every_ms(40);
    pace.wait_for("the end of the noise", || {
        for _ in 0..20 {
            number += 1;
            let name = Name::from_ascii(format!("{number}.silent.example.org."))?;
            let mut message = Message::query();
            message.metadata.recursion_desired = true;
            message.add_query(Query::query(name, RecordType::A));
            socket.send_to(&message.to_vec()?, DNS)?;
            let stream =
                TcpStream::connect_timeout(&DNS.parse::<SocketAddr>()?, Duration::from_secs(5))?;
            held.push_back(stream);
        }
        held.retain(is_open);
        held.truncate(CONNECTIONS);
        Ok(is_over.load(Ordering::Relaxed).then_some(()))
    })
}

fn is_open(stream: &TcpStream) -> bool {
    let peeked = stream
        .set_nonblocking(true)
        .and_then(|()| stream.peek(&mut [0]));
    peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

fn kept_logs(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let writers = [
        ("hello", "gone", 1),
        ("noisy", "loud-1", 150),
        ("noisy", "loud-2", 150),
    ];
    for (namespace, name, lines) in writers {
        let script = format!("seq -f %04000.0f {lines}; echo written; exec sleep 600");
        run(cluster, namespace, &pod(name, &script))?;
        let logs = format!("-n {namespace} logs {name} --tail=1");
        cluster.wait_for_text(deadline(), &logs, "written")?;
        kubectl.ok(&format!("-n {namespace} delete pod {name}"))?;
    }
    let has_log = |prefix: &str| -> Result<bool> {
        let mut folders = fs::read_dir(cluster.layout().pod_logs(NODE))?.flatten();
        Ok(folders.any(|folder| {
            folder.file_name().to_string_lossy().starts_with(prefix)
                && folder.path().join("shell/0.log").exists()
        }))
    };
    cluster.wait_for(deadline(), "the removal of a noisy log", || {
        Ok((!has_log("noisy_loud-1_")?).then_some(()))
    })?;
    ensure!(has_log("hello_gone_")?, "the oldest log has gone too");
    check_others_go_on(cluster)
}

fn triggers(cluster: &mut Cluster) -> Result<()> {
    let trigger = |number: u32| {
        let container = json!({"name": "a", "image": "fairlead/hello:0.1"});
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
        json!({
            "apiVersion": "net.fairlead.io/v1alpha1", "kind": "Trigger", "metadata": {"name": format!("t{number}")},
            "spec": {"serviceAccountName": "default", "actions": [{"job": {"spec": {"template": template}}}]},
        })
    };
    create(cluster, "noisy", &list((0..200).map(trigger)))?;
    let refusal = create(cluster, "noisy", &trigger(200)).err();
    let refusal = refusal.context("one more Trigger is accepted")?;
    check_contains(&refusal.to_string(), &["at most 200 Triggers"])?;
    create(cluster, "hello", &trigger(0))?;
    check_others_go_on(cluster)?;
    cluster
        .kubectl()?
        .ok("-n noisy delete triggers --all --wait=false")?;
    Ok(())
}

fn proxies(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let metadata = json!({
        "name": "routes", "labels": {"fairlead.io/tenant": "true"},
        "annotations": {"fairlead.io/hosts": "*.routes.example"},
    });
    let tenant = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
    create(cluster, "default", &tenant)?;
    let ingress = |name: &str, host: &str, paths: u32| {
        let backend = json!({"service": {"name": "hello", "port": {"number": 80}}});
        let path = |number: u32| json!({"path": format!("/{number}"), "pathType": "Prefix", "backend": backend});
        let rule = json!({"host": host, "http": {"paths": Vec::from_iter((0..paths).map(path))}});
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name},
            "spec": {"rules": [rule]},
        })
    };
    for number in 0..20 {
        let host = format!("{number}.routes.example");
        let large = ingress(&format!("large-{number}"), &host, 1_000);
        // The tenant's quota may not count yet.
        cluster.wait_for(deadline(), "an Ingress of the tenant", || {
            create(cluster, "routes", &large).map(Some)
        })?;
    }
    let events = "-n routes get events --field-selector reason=OverBudget";
    cluster.wait_for_text(deadline(), events, "32 MiB")?;
    create(cluster, "hello", &ingress("hello", "hello.example", 1))?;
    let url = format!("http://{}/0", cluster.wait_for_ingress("hello", "hello")?);
    let arguments = [
        "--noproxy",
        "*",
        "-fsS",
        "-m",
        "5",
        "-H",
        "Host: hello.example",
        &url,
    ];
    cluster.wait_for(deadline(), "the answer of the other Ingress", || {
        cluster.exec(Host::Client, "curl", &arguments).map(Some)
    })?;
    ensure!(
        !ingress::proxies(cluster).is_empty(),
        "no proxy is found, so its memory is not checked"
    );
    check_others_go_on(cluster)?;
    kubectl.ok("delete namespace routes --wait=false")?;
    Ok(())
}

fn state(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let (names, data) = (0..205, "x".repeat(1_000_000));
    let names = Vec::from_iter(names.map(|number| format!("large-{number}")));
    for some in names.chunks(20) {
        let map = |name: &String| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": data}});
        create(cluster, "noisy", &list(some.iter().map(map)))?;
    }
    let all = names.iter();
    let all = Vec::from_iter(all.map(|name| json!({"configMapRef": {"name": name}})));
    let mut large = pod("large", "exec sleep 600");
    large["spec"]["containers"][0]["envFrom"] = json!(all);
    create(cluster, "noisy", &large)?;
    let status = |name: &str| format!("-n noisy get pod {name} -o jsonpath={{.status}}");
    cluster.wait_for_text(deadline(), &status("large"), "NodeStateFull")?;
    check_contains(&kubectl.ok(&status("large"))?, &["Pending", "192 MiB"])?;

    // A running pod grows by an ephemeral container.
    run(cluster, "noisy", &pod("grown", "exec sleep 600"))?;
    let running = cluster.process_of("noisy", "grown")?;
    let added = json!({"name": "more", "image": "fairlead/hello:0.1", "envFrom": all});
    let patch = json!({"spec": {"ephemeralContainers": [added]}});
    kubectl.ok(&format!(
        "-n noisy patch pod grown --subresource=ephemeralcontainers -p {patch}"
    ))?;
    cluster.wait_for_text(deadline(), &status("grown"), "Evicted")?;
    running.process.wait_for_end(deadline())?;

    // A new session begins with the whole state.
    cluster.kill(NODE)?;
    cluster.restart(NODE)?;
    check_others_go_on(cluster)?;
    check_contains(&kubectl.ok(&status("idle"))?, &["Running"])?;
    kubectl.ok("-n noisy delete pod large grown --timeout=60s")?;
    Ok(())
}

/// The namespace `hello` replaces its pods under load, resolves names and reads a log.
fn check_others_go_on(cluster: &Cluster) -> Result<()> {
    let (kubectl, vip) = (cluster.kubectl()?, hello_vip(cluster)?);
    let load = Running::<MixedReport>::start(cluster, &format!("mixed {vip}:80 --slower 10"))?;
    kubectl.ok("-n hello rollout restart deployment/hello")?;
    kubectl.ok("-n hello rollout status deployment/hello --timeout=120s")?;
    let quiet = cluster.process_of("hello", "idle")?;
    for transport in ["+notcp", "+tcp"].repeat(5) {
        for name in [new_name(), "hello.hello.svc.cluster.local".to_owned()] {
            let response = dig(cluster, &quiet, &format!("{transport} {name}"))?;
            check_contains(&response, &["NOERROR", "ANSWER: 1"])?;
        }
    }
    check_contains(&kubectl.ok("-n hello logs idle")?, &["awake"])?;
    check_lossless(&load.finish()?)?;
    check_memory(cluster)
}

fn check_memory(cluster: &Cluster) -> Result<()> {
    for (name, host) in [("the member", Host::Control(1)), ("the agent", NODE)] {
        let pid = cluster.process(host).context("a program has ended")?.pid;
        check_peak(name, pid, MEMORY_KIB_MAX)?;
    }
    for process in dns_processes(cluster, NODE)? {
        check_peak("the DNS", process.pid, DNS_KIB_MAX)?;
    }
    // A proxy runs only while the node has a listener.
    for pid in ingress::proxies(cluster) {
        check_peak("the proxy", pid, PROXY_KIB_MAX)?;
    }
    Ok(())
}

fn check_peak(name: &str, pid: i32, kib_max: u64) -> Result<()> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
    let peak_kib = peak.context("a process has a peak of memory")?;
    ensure!(
        peak_kib <= kib_max,
        "{name} took {peak_kib} KiB, and may take {kib_max}"
    );
    Ok(())
}

fn new_name() -> String {
    let number = NAMES.fetch_add(1, Ordering::Relaxed);
    format!("{number}.hosts.example.org")
}

fn dig(cluster: &Cluster, pod: &PodProcess, arguments: &str) -> Result<String> {
    let output = cluster
        .launch_in_pod(pod, "dig")?
        .arguments(["@10.96.0.10", "+time=6", "+tries=1"])
        .arguments(arguments.split_whitespace())
        .command()?
        .output()
        .context("run dig")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn pod(name: &str, script: &str) -> Value {
    let (volumes, mounts) = programs_of_the_node();
    let container = json!({
        "name": "shell", "image": "fairlead/hello:0.1", "volumeMounts": mounts,
        // Kubernetes expands `$(NAME)` in a command, and `$$` stands for `$`.
        "command": ["/bin/sh", "-c", script.replace('$', "$$")],
        "env": [{"name": "PATH", "value": "/usr/bin"}],
    });
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes},
    })
}

fn list(items: impl Iterator<Item = Value>) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)})
}

fn create(cluster: &Cluster, namespace: &str, object: &Value) -> Result<()> {
    let arguments = format!("-n {namespace} create --validate=false -f -");
    let outcome = cluster
        .kubectl()?
        .run_with(&arguments, &object.to_string())?;
    ensure!(outcome.success, "{}", outcome.stderr);
    Ok(())
}

/// Creates a pod, and waits until it runs.
fn run(cluster: &Cluster, namespace: &str, pod: &Value) -> Result<()> {
    create(cluster, namespace, pod)?;
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let phase = format!("-n {namespace} get pod {name} -o jsonpath={{.status.phase}}");
    cluster.wait_for_text(deadline(), &phase, "Running")
}
