//! `exec`, `cp`, `attach`, `port-forward` and the proxy with both kubectls, through a follower.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_contains, follower, kubectls, programs_of_the_node};
use nix::pty::{Winsize, openpty};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, Spec};
use testbed::{Deadline, Kubectl};

const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
#[ignore = "cargo xtask test --long client-go"]
fn both_kubectls_stream_through_a_follower() {
    Scenario::new(Spec::named("streams").controls(3).nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed("pod_with_a_terminal_starts", start_pod),
    Step::new("exec_returns_both_outputs_and_the_exit_code", |cluster| {
        with_each(cluster, exec)
    }),
    Step::new("pod_reaches_the_api_with_its_token", |cluster| {
        ask_api(&cluster.kubectl()?)
    }),
    Step::new("cp_copies_a_file_in_and_out", |cluster| {
        with_each(cluster, copy)
    }),
    Step::new("terminals_get_their_size_and_ctrl_c", |cluster| {
        with_each(cluster, terminals)
    }),
    Step::new("command_and_its_children_end_with_the_client", |cluster| {
        with_each(cluster, client_leaves)
    }),
    Step::new("attach_pipes_a_file_through_a_container", |cluster| {
        with_each(cluster, attach)
    }),
    Step::new("port_forward_serves_parallel_connections", |cluster| {
        with_each(cluster, port_forward)
    }),
    Step::new("proxy_reaches_the_pods_own_address", |cluster| {
        with_each(cluster, proxy)
    }),
    Step::new("pod_is_debugged_and_resized", |cluster| {
        debug_and_resize(&cluster.kubectl()?)
    }),
    Step::new("stateful_sets_pod_finds_its_data_again", keep_data),
];

fn with_each(cluster: &Cluster, check: fn(&Kubectl) -> Result<()>) -> Result<()> {
    let follower = follower(cluster)?;
    for &name in kubectls() {
        check(&cluster.kubectl_of(name, follower)?).context(name)?;
    }
    Ok(())
}

fn create_pod(kubectl: &Kubectl, name: &str, mut containers: Vec<Value>) -> Result<()> {
    let (volumes, mounts) = programs_of_the_node();
    for container in &mut containers {
        container["image"] = "fairlead/hello:0.1".into();
        container["volumeMounts"] = json!(mounts);
    }
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": containers, "volumes": volumes, "restartPolicy": "Never"},
    });
    let created = kubectl.run_with("create -f -", &pod.to_string())?;
    ensure!(created.success, "{}", created.stderr);
    kubectl.ok(&format!(
        "wait pod/{name} --for=condition=Ready --timeout=60s"
    ))?;
    Ok(())
}

fn start_pod(cluster: &mut Cluster) -> Result<()> {
    let web = json!({"name": "web"});
    let shell = json!({"name": "shell", "command": ["sh"], "stdin": true, "tty": true});
    create_pod(&cluster.kubectl()?, "p", vec![web, shell])
}

fn shell(kubectl: &Kubectl, script: &str) -> Command {
    kubectl.command(["exec", "p", "-c", "shell", "--", "sh", "-c", script])
}

/// Writes a file that is larger than a tunnel's window.
fn write_large(path: &Path) -> Result<Vec<u8>> {
    let data: Vec<_> = (0..1u32 << 20).flat_map(u32::to_le_bytes).collect();
    fs::write(path, &data)?;
    Ok(data)
}

fn exec(kubectl: &Kubectl) -> Result<()> {
    // `yes` complains if it inherits an ignored SIGPIPE.
    let done = shell(kubectl, "yes | head -1; echo err >&2; exit 7").output()?;
    ensure!(done.status.code() == Some(7), "{done:?}");
    ensure!(
        done.stdout == b"y\n" && done.stderr.starts_with(b"err\n"),
        "{done:?}"
    );
    // The log shows every request. A second one would be a fallback from WebSocket to SPDY.
    let counted = kubectl.run_with("exec -v=6 -i p -c web -- wc -c", "four")?;
    ensure!(counted.success && counted.stdout == "4\n", "{counted:?}");
    ensure!(counted.stderr.matches("/exec?").count() == 1, "{counted:?}");
    let missing = kubectl.run("exec p -c web -- missing")?;
    check_contains(
        &missing.stderr,
        &[r#""missing": executable file not found"#],
    )
}

/// Client libraries use the address, and discovery documents the name.
fn ask_api(kubectl: &Kubectl) -> Result<()> {
    let script = r#"cd /var/run/secrets/kubernetes.io/serviceaccount
        for host in $KUBERNETES_SERVICE_HOST kubernetes.default.svc.cluster.local; do
            curl -sS -m 10 --cacert ca.crt -H "Authorization: Bearer $(cat token)" \
                https://$host/api/v1/namespaces/$(cat namespace)/pods
        done"#;
    let done = shell(kubectl, script).output()?;
    let refusal = "system:serviceaccount:default:default";
    let responses = String::from_utf8_lossy(&done.stdout);
    ensure!(responses.matches(refusal).count() == 2, "{done:?}");
    Ok(())
}

fn copy(kubectl: &Kubectl) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (sent, received) = (folder.path().join("a"), folder.path().join("b"));
    let data = write_large(&sent)?;
    kubectl.ok(&format!("cp -c web {} p:/dev/shm/a", sent.display()))?;
    kubectl.ok(&format!("cp -c web p:/dev/shm/a {}", received.display()))?;
    ensure!(fs::read(received)? == data, "the copy differs");
    kubectl.ok("exec p -c web -- rm /dev/shm/a").map(drop)
}

fn terminals(kubectl: &Kubectl) -> Result<()> {
    for arguments in ["exec -it p -c web -- sh", "attach -it p -c shell"] {
        let size = Winsize {
            ws_row: 31,
            ws_col: 97,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        let terminal = openpty(&size, None)?;
        let mut keyboard = File::from(terminal.master);
        let mut command = kubectl.command(arguments.split(' '));
        command
            .stdin(terminal.slave.try_clone()?)
            .stdout(terminal.slave);
        let client = Client::new(command.spawn()?, keyboard.try_clone()?);
        let script =
            "until stty size | grep '31 97'; do :; done; echo is-$TERM; exec tail -f /dev/null";
        writeln!(keyboard, "({script})")?;
        client.line_with("is-xterm").context(arguments)?;
        keyboard.write_all(b"\x03")?;
        client.line_with("^C").context(arguments)?;
        writeln!(keyboard, "echo code-$?; stty rows 1")?;
        client.line_with("code-130").context(arguments)?;
    }
    check_contains(&kubectl.ok("logs p -c shell")?, &["is-xterm"])
}

fn debug_and_resize(kubectl: &Kubectl) -> Result<()> {
    let web = json!({"name": "web", "resources": {"limits": {"memory": "64Mi"}}});
    create_pod(kubectl, "sized", vec![web])?;
    // The image has no shell, so the debugger borrows the node's.
    let custom = tempfile::NamedTempFile::new()?;
    fs::write(
        custom.path(),
        json!({"volumeMounts": programs_of_the_node().1}).to_string(),
    )?;
    let arguments = format!(
        "debug -it sized --image fairlead/hello:0.1 --target web -c debugger --custom {} -- sh",
        custom.path().display()
    );
    let terminal = openpty(None, None)?;
    let mut keyboard = File::from(terminal.master);
    let mut command = kubectl.command(arguments.split(' '));
    command
        .stdin(terminal.slave.try_clone()?)
        .stdout(terminal.slave);
    let client = Client::new(command.spawn()?, keyboard.try_clone()?);
    writeln!(keyboard, "echo first-$(basename $(readlink /proc/1/exe))")?;
    client.line_with("first-hello")?;
    check_contains(&kubectl.ok("logs sized -c debugger")?, &["first-hello"])?;
    writeln!(keyboard, "exit 3")?;
    let code = "{.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=3";
    kubectl.ok(&format!(
        "wait pod/sized --for=jsonpath={code} --timeout=60s"
    ))?;

    let web = json!({"name": "web", "resources": {"limits": {"memory": "96Mi"}}});
    let patch = json!({"spec": {"containers": [web]}});
    kubectl.ok(&format!("patch pod sized --subresource resize -p {patch}"))?;
    let limit = "{.status.containerStatuses[0].resources.limits.memory}=96Mi";
    kubectl.ok(&format!(
        "wait pod/sized --for=jsonpath={limit} --timeout=60s"
    ))?;
    let script = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes";
    let read = kubectl
        .command(["exec", "sized", "--", "sh", "-c", script])
        .output()?;
    ensure!(read.stdout == b"100663296\n", "{read:?}");
    Ok(())
}

fn client_leaves(kubectl: &Kubectl) -> Result<()> {
    let script = "trap '' HUP; tail -f /dev/null & echo /proc/$$/cwd /proc/$!/cwd; wait";
    let client = Client::start(shell(kubectl, script))?;
    let list_living = format!("readlink {}; true", client.line_with("/proc")?);
    let living = || anyhow::Ok(shell(kubectl, &list_living).output()?);
    ensure!(living()?.stdout == b"/\n/\n", "the processes do not run");
    drop(client);
    Deadline::after(TIMEOUT).until("the processes' end", || {
        living().is_ok_and(|done| done.status.success() && done.stdout.is_empty())
    })
}

fn attach(kubectl: &Kubectl) -> Result<()> {
    let cat = json!({"name": "cat", "command": ["cat"], "stdin": true, "stdinOnce": true});
    create_pod(kubectl, "cat", vec![cat])?;
    let file = tempfile::NamedTempFile::new()?;
    let data = write_large(file.path())?;
    let done = kubectl
        .command(["attach", "-i", "cat"])
        .stdin(file.reopen()?)
        .output()?;
    ensure!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    ensure!(done.stdout == data, "{} bytes came back", done.stdout.len());
    kubectl.ok("delete pod cat").map(drop)
}

fn port_forward(kubectl: &Kubectl) -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let mut command = kubectl.command("port-forward -v=6 --address=127.0.0.1 p :8080".split(' '));
    command.stderr(log.reopen()?);
    let client = Client::start(command)?;
    let line = client.line_with("Forwarding from")?;
    let address = line.split(' ').nth(2).context("kubectl named no address")?;
    let sockets: Vec<_> = (0..8).map(|_| TcpStream::connect(address)).collect();
    for socket in sockets.into_iter().rev() {
        let (mut socket, mut reply) = (socket?, String::new());
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(b"GET / HTTP/1.1\r\nHost: p\r\n\r\n")?;
        socket.shutdown(Shutdown::Write)?;
        socket.read_to_string(&mut reply)?;
        check_contains(&reply, &["200 OK", "127.0.0.1"])?;
    }
    let log = fs::read_to_string(log.path())?;
    let upgrades = log
        .lines()
        .filter(|line| line.contains("round_trippers") && line.contains("/portforward"));
    ensure!(upgrades.count() == 1, "kubectl fell back to SPDY: {log}");
    Ok(())
}

fn proxy(kubectl: &Kubectl) -> Result<()> {
    let pod = kubectl.json("get pod p -o json")?;
    let address = pod["status"]["podIP"].as_str().context("no address")?;
    // The reply names the client, which connects from within the pod.
    let reply = kubectl.ok("get --raw /api/v1/namespaces/default/pods/p:8080/proxy/")?;
    check_contains(&reply, &[address])?;
    let refused = kubectl.run("get --raw /api/v1/namespaces/default/pods/p:9/proxy/")?;
    ensure!(!refused.success, "{refused:?}");
    Ok(())
}

/// A running kubectl. Dropping it kills the process.
struct Client {
    process: Child,
    lines: mpsc::Receiver<String>,
}

impl Client {
    fn start(mut command: Command) -> Result<Self> {
        let mut process = command.stdout(Stdio::piped()).spawn()?;
        let output = process.stdout.take().expect("it is a pipe");
        Ok(Self::new(process, output))
    }

    fn new(process: Child, output: impl Read + Send + 'static) -> Self {
        let (sender, lines) = mpsc::channel();
        let mut output = BufReader::new(output).lines().map_while(Result::ok);
        thread::spawn(move || output.try_for_each(|line| sender.send(line)));
        Self { process, lines }
    }

    fn line_with(&self, text: &str) -> Result<String> {
        let mut skipped = Vec::new();
        loop {
            let line = self.lines.recv_timeout(TIMEOUT);
            let line = line.with_context(|| format!("no {text:?} after {skipped:?}"))?;
            if line.contains(text) {
                return Ok(line);
            }
            skipped.push(line);
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn keep_data(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let (volumes, mut mounts) = programs_of_the_node();
    mounts.push(json!({"name": "data", "mountPath": "/data"}));
    let labels = json!({"app": "db"});
    let demand =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {
                "containers": [{"name": "db", "image": "fairlead/hello:0.1", "volumeMounts": mounts}],
                "volumes": volumes,
                "securityContext": {"fsGroup": 2000},
                "nodeSelector": {"kubernetes.io/hostname": "node-1"},
            }},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": demand}],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        },
    });
    for manifest in [
        include_str!("../../../deploy/examples/storage.yaml"),
        &set.to_string(),
    ] {
        let created = kubectl.run_with("create -f -", manifest)?;
        ensure!(created.success && created.stderr.is_empty(), "{created:?}");
    }
    let run = |script: &str| {
        cluster.wait_for(Deadline::seconds(60), script, || {
            let done = kubectl
                .command(["exec", "db-0", "--", "sh", "-c", script])
                .output()?;
            Ok(done.status.success().then_some(done.stdout))
        })
    };
    run("echo kept > /data/file")?;
    // The user's default class is newer than the cluster's own.
    let class = kubectl.ok("get pvc data-db-0 -o jsonpath={.spec.storageClassName}")?;
    ensure!(class.trim() == "local", "{class}");
    kubectl.ok("delete pod db-0")?;
    ensure!(run("cat /data/file")? == b"kept\n");
    let images = cluster.layout().data(Host::Node(1)).join("volumes");
    ensure!(fs::read_dir(&images)?.count() == 1);
    kubectl.ok("delete statefulset db")?;
    cluster.wait_for(Deadline::seconds(60), "the end of the volume", || {
        Ok(kubectl
            .ok("get pv,pvc -o name")?
            .trim()
            .is_empty()
            .then_some(()))
    })?;
    ensure!(fs::read_dir(&images)?.count() == 0);
    Ok(())
}
