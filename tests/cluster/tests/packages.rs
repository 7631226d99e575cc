//! Installs the packages of `cargo xtask dist` on a clean machine, with the commands in docs/start/install.md.

mod upgrades;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use cluster_tests::Machine;
use testbed::{Deadline, Guide, NetNs, Workspace, skip_without_root};

#[test]
#[ignore = "cargo xtask test --long packages"]
fn packages_install_on_debian_and_the_guide_works() {
    if skip_without_root() {
        return;
    }
    if let Err(error) = follow_the_guide() {
        panic!("{error:#}");
    }
}

fn follow_the_guide() -> Result<()> {
    let workspace = Workspace::locate()?;
    let guide = Guide::read(&workspace)?;
    let machine = Machine::boot(&workspace.tools().with_file_name("debian"))?;
    let router = connect(&machine)?;
    install(&workspace, &guide, &machine)?;
    deploy_example(&workspace, &machine)?;
    check_response(&guide, &router, Deadline::seconds(60))?;
    let status = "netctl --socket /var/lib/fairlead/agent/agent.sock service ls";
    let listed = machine.run(status)?;
    ensure!(listed.contains("hello/hello"), "{listed}");

    machine.run(&guide.command("systemctl disable --now fairlead-agent")?)?;
    let running = machine.run("cat /proc/[0-9]*/comm || true")?;
    ensure!(
        !running.contains("fairlead") && !running.contains("hello"),
        "{running}"
    );
    machine.run(&guide.command("systemctl enable --now fairlead-agent fairlead-control")?)?;
    check_response(&guide, &router, Deadline::seconds(120))?;

    // An upgrade restarts the running programs, and traffic continues.
    let started = "systemctl show --property=MainPID --value fairlead-agent fairlead-control";
    let before = machine.run(started)?;
    // It also enables the runner, which earlier releases lack.
    machine.run("systemctl disable --now fairlead-upgrade.path; dpkg --install ./*.deb")?;
    machine.run("systemctl is-active fairlead-upgrade.path")?;
    ensure!(machine.run(started)? != before, "the old programs run on");
    check_response(&guide, &router, Deadline::seconds(30))?;
    machine.run("apt remove --yes fairlead-agent")?;
    ensure!(!machine.run(started)?.is_empty());
    check_response(&guide, &router, Deadline::seconds(30))?;

    machine.run(
        "bash -c 'source /usr/share/bash-completion/completions/netctl && complete -p netctl'",
    )?;
    let page = machine.run("zcat /usr/share/man/man1/netctl-service-ls.1.gz")?;
    ensure!(page.contains(".TH"), "{page}");
    Ok(())
}

/// Installs the packages, and makes a cluster.
fn install(workspace: &Workspace, guide: &Guide, machine: &Machine) -> Result<()> {
    let folder = tempfile::tempdir().context("make a folder for the packages")?;
    for package in packages(workspace, &folder.path().join("dist"))? {
        machine.put(&package, "/root")?;
    }
    machine.put(&workspace.tools().join("kubectl"), "/usr/local/bin")?;

    // The machine reaches no mirror with the recommended packages.
    machine.run("echo 'APT::Install-Recommends false;' > /etc/apt/apt.conf.d/offline")?;
    machine.run(&guide.command("apt install ./")?)?;
    machine.run("hostname a")?;
    machine.run(&guide.command("fairlead init")?)?;
    let nodes = machine.run(&guide.command("kubectl get nodes")?)?;
    ensure!(
        nodes.contains("\na ") && nodes.contains(" Ready "),
        "{nodes}"
    );
    Ok(())
}

fn deploy_example(workspace: &Workspace, machine: &Machine) -> Result<()> {
    let kubectl = |arguments: &str| machine.run(&format!("kubectl {arguments}"));
    machine.put(&workspace.hello_image(), "/var/lib/fairlead/agent/images")?;
    let examples = "/usr/share/doc/fairlead-control/examples";
    kubectl(&format!("apply -f {examples}/hello.yaml"))?;
    kubectl("-n hello rollout status deployment/hello --timeout=90s")?;
    Ok(())
}

/// The packages of the programs as they are built.
fn packages(workspace: &Workspace, folder: &Path) -> Result<Vec<PathBuf>> {
    let done = Command::new(workspace.binary("xtask")?)
        .args(["dist", "--built", "--output"])
        .arg(folder)
        .output()
        .context("make packages")?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "make packages: {said}");
    let files = fs::read_dir(folder).context("list the packages")?.flatten();
    let files = files.map(|file| file.path());
    let packages: Vec<_> = files
        .filter(|file| file.extension().is_some_and(|end| end == "deb"))
        .collect();
    ensure!(packages.len() == 4, "{packages:?}");
    Ok(packages)
}

/// Joins the machine to a router, which has a route for the services' addresses.
pub(crate) fn connect(machine: &Machine) -> Result<NetNs> {
    let router = NetNs::unique("guide")?;
    let network = machine.network()?;
    router.ip(&format!(
        "link add eth0 type veth peer name eth0 netns {}",
        network.path().display()
    ))?;
    router.ip_batch(&[
        "addr add 192.0.2.1/24 dev eth0".to_owned(),
        "link set eth0 up".to_owned(),
        "route add 203.0.113.0/24 via 192.0.2.11".to_owned(),
    ])?;
    network.ip_batch(&[
        "addr add 192.0.2.11/24 dev eth0".to_owned(),
        "link set eth0 up".to_owned(),
        "route add default via 192.0.2.1".to_owned(),
    ])?;
    router.make_wire_like("eth0")?;
    network.make_wire_like("eth0")?;
    router.take_xdp_frames("eth0")?;
    Ok(router)
}

/// Checks that an outside client is answered at the service's address, and that the pod sees the client's own
/// address.
fn check_response(guide: &Guide, router: &NetNs, deadline: Deadline) -> Result<()> {
    let curl = guide.command("curl http://203.0.113.1/")?;
    deadline.wait_for("the example answers", || {
        let mut client = router.command("sh")?;
        client.args([
            "-c",
            &format!("{curl} --silent --show-error --noproxy '*' --max-time 2"),
        ]);
        let done = client.output().context("run curl")?;
        let response = String::from_utf8_lossy(&done.stdout).into_owned();
        ensure!(
            response.contains("192.0.2.1"),
            "{response}{}",
            String::from_utf8_lossy(&done.stderr)
        );
        Ok(Some(()))
    })
}
