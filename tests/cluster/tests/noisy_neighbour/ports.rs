//! Ports that a pod fills with idle connections.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;
use testbed::cluster::{Cluster, Host, address};
use testbed::{Deadline, NetNsHandle};

use super::{NODE, check_others_go_on, deadline, is_open};

const MEMBER: Host = Host::Control(1);
/// The member gives three quarters of its descriptors to clients.
const MEMBERS_FILES: u64 = 2_048;
const CURL: [&str; 4] = ["--noproxy", "*", "-skN", "--http1.1"];

pub(super) fn kubelet(cluster: &mut Cluster) -> Result<()> {
    let port = port_of(NODE, 10250)?;
    while_holding(cluster, port, 256, || {
        // It has no token.
        check_code(cluster, &[&format!("https://{port}/pods")], "401")
    })
}

pub(super) fn api(cluster: &mut Cluster) -> Result<()> {
    // The member inherits this limit.
    setrlimit(Resource::RLIMIT_NOFILE, MEMBERS_FILES, MEMBERS_FILES)?;
    cluster.kill(MEMBER)?;
    cluster.restart(MEMBER)?;
    let (kubectl, port) = (cluster.kubectl()?, port_of(MEMBER, 6443)?);
    cluster.wait_for_text(deadline(), "get --raw /readyz", "ok")?;
    let login = |namespace: &str| -> Result<String> {
        kubectl.ok(&format!(
            "-n {namespace} create rolebinding edit --clusterrole edit --serviceaccount {namespace}:default"
        ))?;
        let token = kubectl.ok(&format!("-n {namespace} create token default"))?;
        Ok(format!("Authorization: Bearer {}", token.trim()))
    };
    let url = |namespace: &str| {
        format!("https://{port}/api/v1/namespaces/{namespace}/configmaps?dryRun=All")
    };
    let (noisy, quiet) = (login("noisy")?, login("hello")?);
    let [responses, body] = ["answers", "body"].map(|name| cluster.layout().folder().join(name));
    let data = "x".repeat(1_000_000);
    // With the spaces it is as large as the bodies that are refused.
    let map = format!(r#"{{"metadata": {{"name": "a"}}, "data": {{"k": "{data}"}}}}"#);
    fs::write(&body, map + &" ".repeat(2_000_000))?;
    let (json, body) = (
        "Content-Type: application/json",
        format!("@{}", body.display()),
    );

    // Fifty requests announce 3 MiB each, and send one byte.
    let stalled = cluster
        .launch(Host::Client, "curl")?
        .arguments(CURL)
        .arguments(["-Z", "--parallel-immediate", "-m", "120", "-d", "{"])
        .arguments(["-H", &noisy, "-H", json, "-H", "Content-Length: 3145728"])
        .arguments([format!("{}&fieldManager=[1-50]", url("noisy"))])
        .start(&responses)?;
    let checked = while_holding(cluster, port, 1_536, || {
        cluster.wait_for(deadline(), "a refused body", || {
            let responses = fs::read_to_string(&responses)?;
            Ok(responses.contains("128 MiB of bodies").then_some(()))
        })?;
        let write = [
            "-H",
            &quiet,
            "-H",
            json,
            "--data-binary",
            &body,
            &url("hello"),
        ];
        check_code(cluster, &write, "201")?;
        let log = fs::read_to_string(cluster.layout().log(MEMBER))?;
        ensure!(
            log.contains("at most 1536 connections"),
            "the log names no limit"
        );
        Ok(())
    });
    stalled.signal(Signal::SIGTERM)?;
    checked
}

fn port_of(host: Host, port: u16) -> Result<SocketAddr> {
    Ok((address(host).context("it has an address")?, port).into())
}

/// Checks the status of one request from the client's host.
fn check_code(cluster: &Cluster, request: &[&str], expected: &str) -> Result<()> {
    let shown = ["-m", "30", "-o", "/dev/null", "-w", "%{http_code}"];
    let code = cluster.exec(Host::Client, "curl", &[&CURL[..], &shown, request].concat())?;
    ensure!(code == expected, "the status is {code}, not {expected}");
    Ok(())
}

/// Runs the checks while the noisy pod asks for 100 more connections than the port's `capacity`, for at most five minutes.
fn while_holding(
    cluster: &Cluster,
    port: SocketAddr,
    capacity: usize,
    check: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let noisy = cluster.process_of("noisy", "idle")?;
    let network = NetNsHandle::open(format!("/proc/{}/ns/net", noisy.process.pid))?;
    let (is_over, open) = (AtomicBool::new(false), AtomicUsize::new(0));
    let hold = || {
        let mut held = Vec::new();
        let pace = Deadline::seconds(300).every_ms(40);
        pace.wait_for("the end of the noise", || {
            held.retain(is_open);
            open.store(held.len(), Ordering::Relaxed);
            // A full port needs only a trickle.
            let more = if held.len() < capacity { 40 } else { 2 };
            for _ in 0..more.min(capacity + 100 - held.len()) {
                held.push(TcpStream::connect_timeout(&port, Duration::from_secs(5))?);
            }
            Ok(is_over.load(Ordering::Relaxed).then_some(()))
        })
    };
    std::thread::scope(|scope| {
        let noise = scope.spawn(|| network.run(hold));
        let checked = (|| {
            // The member's other clients use some of the capacity.
            deadline().until("a full port", || {
                open.load(Ordering::Relaxed) + capacity / 16 >= capacity
            })?;
            check_others_go_on(cluster)?;
            let open = open.load(Ordering::Relaxed);
            ensure!(open < capacity + 100, "the port holds {open} connections");
            check()
        })();
        is_over.store(true, Ordering::Relaxed);
        noise.join().expect("the noise does not panic")??;
        checked
    })
}
