//! The machine's pods, and what must hold for them whatever happens to it.

use anyhow::{Context, Result, ensure};

use super::server::{ROUTER, Server};

/// Finds its limits as a JVM or Node does, by its own cgroup's path. Then it tries to read the machine's disk.
const REPORT: &str = "
    cd /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup); cat memory.max cpu.max
    [ -e /dev/disk ] || mknod /dev/disk b $(tr : ' ' </sys/block/vda/dev)
    head -c 1 /dev/disk 2>&1 || true";
const REPORTED: &str = "67108864\n50000 100000\nhead: /dev/disk: Operation not permitted";

pub(super) fn start(server: &mut Server) -> Result<()> {
    server.kubectl_with("apply -f -", include_str!("workloads.yaml"))?;
    server.until("PostgreSQL answers", |server| sql(server, "select 1"))?;
    sql(server, "create table orders as select 42 as number")?;
    check(server)
}

/// Waits until the database has its row, both runtimes' pods have their limits, and the VIP answers.
pub(super) fn check(server: &mut Server) -> Result<()> {
    server.until("the row is in the database", |server| {
        let found = sql(server, "select number from orders")?;
        ensure!(found == "42", "{found}");
        Ok(())
    })?;
    for pod in ["embedded-0", "containerd-0"] {
        let exec = format!("exec --stdin {pod} -- sh -e");
        let found = server.until(&exec, |server| server.kubectl_with(&exec, REPORT))?;
        ensure!(found == REPORTED, "{pod} reports {found:?}");
    }
    let slice = server.run("cd /sys/fs/cgroup/fairlead.slice/*.slice; cat memory.max cpu.max")?;
    ensure!(
        REPORTED.starts_with(&slice),
        "the pod's slice has {slice:?}"
    );
    server.until("the example answers", |server| check_vip(server))
}

/// Checks that the example answers the router, and sees the router's own address.
pub(super) fn check_vip(server: &Server) -> Result<()> {
    let curl = server.guide.command("curl http://203.0.113.1/")?;
    let curl = format!("{curl} --silent --show-error --noproxy '*' --max-time 10 2>&1");
    let done = server.router.command("sh")?.args(["-c", &curl]).output();
    let response = String::from_utf8_lossy(&done.context("run curl")?.stdout).into_owned();
    let mut words = response.split(|one: char| !one.is_ascii_digit() && one != '.');
    ensure!(words.any(|word| word == ROUTER), "{response}");
    Ok(())
}

/// The ids of the containers that the workloads and the example run. A restart changes them.
pub(super) fn containers(server: &Server) -> Result<String> {
    server.kubectl("get pods -A -l app -o jsonpath={..containerStatuses[*].containerID}")
}

fn sql(server: &Server, statement: &str) -> Result<String> {
    let psql = "exec --stdin database-0 -- psql --no-align --tuples-only --set=ON_ERROR_STOP=1";
    server.kubectl_with(psql, statement)
}
