//! From a bare Debian to a configured cluster of one machine.

use std::fs;

use anyhow::{Result, ensure};

use super::images::{CERTIFICATE, REGISTRY};
use super::server::{ROUTER, Server};
use super::workloads::check_vip;
use crate::setup::server::Debian;

pub(super) const AGENT_TOML: &str = "/var/lib/fairlead/agent/agent.toml";
const CONTROL_TOML: &str = "/var/lib/fairlead/control/control.toml";
const AUTHORITY: &str = "/etc/fairlead/registry.pem";

pub(super) fn packages(server: &mut Server) -> Result<()> {
    let system = server.run("cat /proc/1/comm; stat --file-system --format=%T /sys/fs/cgroup")?;
    ensure!(system == "systemd\ncgroup2fs", "{system}");
    // The machine reaches no mirror with the recommended packages.
    server.run("echo 'APT::Install-Recommends false;' > /etc/apt/apt.conf.d/offline")?;
    match server.release {
        Debian::Bookworm => server.follow("apt install ./")?,
        Debian::Trixie => {
            server
                .run("aa-enabled; grep --quiet enforce /sys/kernel/security/apparmor/profiles")?;
            server.follow("sh release/install.sh")?;
            // The next steps begin on a machine that is in no cluster.
            server.run("fairlead reset --yes")?
        }
    };
    server.run("ln -s /root/kubectl /usr/local/bin/").map(drop)
}

/// The example that the package installs has the addresses of the guide.
pub(super) fn standalone(server: &mut Server) -> Result<()> {
    server.run("systemctl start fairlead-standalone")?;
    server.until("the balancer has its services", |server| {
        server.run("netctl --socket /var/lib/fairlead/standalone/agent.sock service ls | grep 203.0.113.53")
    })?;
    server.run(
        "systemctl reload fairlead-standalone; systemctl stop fairlead-standalone
         fairlead-agent cleanup --standalone /etc/fairlead/services.yaml",
    )?;
    Ok(())
}

pub(super) fn guide(server: &mut Server) -> Result<()> {
    let printed = server.follow("fairlead init")?;
    ensure!(
        printed.contains("fairlead join --server 192.0.2.11 "),
        "{printed}"
    );
    let kubeconfig = server.run("cat .kube/config")?;
    fs::write(server.file("kubeconfig"), kubeconfig)?;
    let nodes = server.follow("kubectl get nodes")?;
    ensure!(nodes.contains(" Ready "), "{nodes}");

    // The guide routes to three machines, and only the first is here.
    let route = server.guide.command("ip route add 203.0.113.0/24")?;
    let words = Vec::from_iter(route.split(' ').skip(1).take(6));
    server.router.ip(&words.join(" "))?;
    server.run("cp hello.tar /var/lib/fairlead/agent/images/")?;
    server.follow("kubectl apply -f deploy/examples/hello.yaml")?;
    server.follow("kubectl -n hello rollout status")?;
    server.until("the example answers", |server| check_vip(server))
}

/// Sets every option that names a file, since the member's unit hides most of the file system. Also prepares the node
/// for the later steps, as the manual says.
pub(super) fn options(server: &mut Server) -> Result<()> {
    let certificate = fs::read_to_string(server.file(CERTIFICATE))?;
    server.append(AUTHORITY, &certificate)?;
    configure_member(server)?;
    configure_node(server)?;
    server.run(
        "systemctl stop fairlead-control; systemctl enable --now fairlead-control.socket
         systemctl restart systemd-logind containerd fairlead-control fairlead-agent
         systemctl enable --now fairlead-registry",
    )?;
    wait_for_api(server)?;
    server.run(
        "kubectl --kubeconfig /var/lib/fairlead/control/admin.kubeconfig --server https://127.0.0.1:6443 \
             create secret generic plain-to-see --from-literal=key=value",
    )?;
    server.until("the request is in the audit log", |server| {
        server.run("grep --quiet plain-to-see /var/log/fairlead/audit.log")
    })?;
    let found = server.run("grep -rl plain-to-see /var/lib/fairlead/control/store || true")?;
    ensure!(found.is_empty(), "the store is not encrypted: {found}");
    server.until("the node serves its images", |server| {
        server.run("ss --listening --tcp --numeric | grep 192.0.2.11:6446")
    })?;
    for (unit, user) in [("fairlead-control", 65_524), ("fairlead-registry", 65_525)] {
        server.until(&format!("{unit} is confined"), |server| {
            server.run(&format!(
                "grep -P 'Uid:(\\t{user}){{4}}' /proc/$(systemctl show --property=MainPID --value {unit})/status"
            ))
        })?;
        let warning = server.run(&format!("journalctl --unit {unit} | grep Landlock || true"))?;
        ensure!(warning.is_empty(), "{warning}");
    }
    wait_for_node(server)
}

fn configure_member(server: &mut Server) -> Result<()> {
    let policy =
        "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [create]}]}";
    server.append("/etc/fairlead/audit.yaml", policy)?;
    // The database asks for the second profile.
    let profiles = "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, \
                    profiles: [{schedulerName: default-scheduler}, {schedulerName: second}]}";
    server.append("/root/scheduler.yaml", profiles)?;
    server.run("fairlead-control rotate encryption-key /etc/fairlead/store.keys")?;
    let options = format!(
        r#"[options]
audit_log_path = "/var/log/fairlead/audit.log"
audit_policy_file = "/etc/fairlead/audit.yaml"
encryption_key_file = "/etc/fairlead/store.keys"
scheduler_config_file = "/root/scheduler.yaml"
oidc_issuer_url = "https://{ROUTER}"
oidc_client_id = "kubernetes"
oidc_ca_file = "{AUTHORITY}""#
    );
    server.append(CONTROL_TOML, &options)
}

fn configure_node(server: &mut Server) -> Result<()> {
    let containerd = format!(
        r#"version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{REGISTRY}/busybox:1"
cni.bin_dir = "/usr/lib/cni"
registry.configs."{REGISTRY}".tls.ca_file = "{AUTHORITY}"
containerd.runtimes.runc = {{ runtime_type = "io.containerd.runc.v2", options = {{ SystemdCgroup = true }} }}"#
    );
    // containerd needs this file, which Debian's installer writes and debootstrap does not.
    server.append("/etc/hosts", "127.0.0.1 localhost")?;
    server.run("rm /etc/containerd/config.toml")?;
    server.append("/etc/containerd/config.toml", &containerd)?;
    let delay = "[Login]\nInhibitDelayMaxSec=47";
    server.append("/etc/systemd/logind.conf.d/fairlead.conf", delay)?;
    let agent = format!(
        r#"[images.registries."{REGISTRY}"]
authority = "{AUTHORITY}"
[runtimes.containerd]
socket = "/run/containerd/containerd.sock"
[pods]
cni_bin_dir = "/usr/lib/cni"
[pods.shutdown]
ordinary_seconds = 30
critical_seconds = 10"#
    );
    server.append(AGENT_TOML, &agent)
}

fn wait_for_api(server: &mut Server) -> Result<()> {
    let response = |server: &mut Server| server.kubectl("get namespace default");
    server.until("the API answers", response).map(drop)
}

fn wait_for_node(server: &mut Server) -> Result<()> {
    let wait = |server: &mut Server| server.kubectl("wait --for=condition=Ready node/a");
    server.until("the node is ready", wait).map(drop)
}
