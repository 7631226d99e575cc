//! From three bare machines to a cluster that serves.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fairlead_oci::Recipe;
use serde_json::{Value, json};
use testbed::{Guide, traffic};

use super::releases::BUILT;
use super::site::{MACHINES, ROUTER, Site, address, busybox, on_each, until};
use crate::kernels::debian::images::copy;

pub(super) const VIPS: &str = "203.0.113.0/24";
pub(super) const VIP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), 80);
/// An emulated processor may be busy with the verifier, or wait for this machine's.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const IMAGES: &str = "/var/lib/fairlead/agent/images";
const APPLY: &str = "apply --server-side --validate=false -f -";

/// Copies the journal to the second serial port. Nothing here needs containerd, which would take time at each boot.
const PREPARE: &str =
    "printf 'ForwardToConsole=yes\\nTTYPath=/dev/ttyS1\\n' >>/etc/systemd/journald.conf
    systemctl restart systemd-journald; systemctl disable --now containerd";
const NO_NETWORKD: &str = "systemctl disable --now systemd-networkd.socket systemd-networkd; ip -4 address flush dev eth0";

/// Prints its profile, mounts, and sends itself a line through a Unix socket.
const CONFINED: &str = "
    cat /proc/self/attr/current; mkdir /mnt; mount -t tmpfs none /mnt 2>&1 && echo mounted
    syslogd -n -O /heard & until grep -qs through /heard; do logger through; sleep 1; done; echo heard";

pub(super) fn addresses(site: &Site) -> Result<()> {
    on_each(&MACHINES, |machine| {
        let manager = match machine {
            "a" => {
                "sed -i '/^Gateway/d; s/^Address=.*/DHCP=ipv4/' /etc/systemd/network/eth0.network
                    systemctl restart systemd-networkd"
                    .to_owned()
            }
            "b" => format!("{NO_NETWORKD}; systemctl enable --now NetworkManager"),
            // Debian's installer writes these lines. With them, a boot does not wait for the address.
            _ => format!(
                "{NO_NETWORKD}; printf 'allow-hotplug eth0\\niface eth0 inet dhcp\\n' >>/etc/network/interfaces
                 systemctl start ifup@eth0"
            ),
        };
        until(&format!("{machine} boots"), || {
            ensure!(site.boots(machine) > 0, "its console is silent");
            Ok(())
        })?;
        site.run(machine, &format!(
            "echo {machine} | tee /etc/hostname >/proc/sys/kernel/hostname; {PREPARE}; {manager}"
        ))?;
        let leased = format!(
            "ip -4 address show eth0 | grep '{}/24 .*dynamic'; ip route | grep ^default",
            address(machine)
        );
        until("DHCP answers", || site.run(machine, &leased)).map(drop)
    })
}

pub(super) fn init(site: &Site) -> Result<()> {
    let printed = install(site, "a", &format!("init --vip-pool {VIPS}"))?;
    ensure!(printed.contains("Node a is Ready."), "{printed}");
    Ok(())
}

pub(super) fn serve(site: &Site) -> Result<()> {
    fs::write(site.file("kubeconfig"), site.run("a", "cat .kube/config")?)?;
    fs::copy(site.workspace.hello_image(), site.file("release/hello.tar"))?;
    import(site, "a", "hello.tar")?;
    site.kubectl_with(APPLY, include_str!("workloads.yaml"))?;
    site.router
        .ip(&format!("route replace {VIPS} via {}", address("a")))?;
    until("the VIP answers", || ask(site)).map(drop)
}

pub(super) fn join(site: &Site) -> Result<()> {
    on_each(&MACHINES[1..], |machine| {
        let command = until("a token", || {
            site.run("a", "fairlead join-command --member")
        })?;
        let arguments = command
            .lines()
            .find_map(|it| it.trim().strip_prefix("fairlead "));
        let arguments = arguments.with_context(|| command.clone())?;
        install(site, machine, arguments)?;
        import(site, machine, "hello.tar")
    })?;
    let guide = Guide::read(&site.workspace)?;
    site.router
        .sysctl("net.ipv4.fib_multipath_hash_policy", "1")?;
    let route = guide.command(&format!("ip route add {VIPS}"))?;
    site.router
        .ip(&route.replace("ip route add", "route replace"))?;
    wait_for_pods(site)
}

/// Without the profile, the same pod can mount.
pub(super) fn apparmor(site: &Site) -> Result<()> {
    let tree = site.file("image");
    copy(&busybox(&site.workspace), &tree.join("bin/sh"))?;
    let recipe = Recipe {
        name: "test/busybox:1".to_owned(),
        ..Recipe::default()
    };
    fairlead_oci::pack(&tree, &recipe, &site.file("release/busybox.tar"))?;
    import(site, "b", "busybox.tar")?;
    let container = |name: &str, profile: &str| {
        let security =
            json!({"appArmorProfile": {"type": profile}, "capabilities": {"add": ["SYS_ADMIN"]}});
        json!({
            "name": name, "image": recipe.name, "imagePullPolicy": "Never",
            "command": ["/bin/sh", "-c", CONFINED], "securityContext": security,
        })
    };
    let containers = [
        container("confined", "RuntimeDefault"),
        container("free", "Unconfined"),
    ];
    let spec = json!({"nodeName": "b", "restartPolicy": "Never", "containers": containers});
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "apparmor"}, "spec": spec});
    site.kubectl_with(APPLY, &pod.to_string())?;
    site.kubectl("wait pod/apparmor --for=jsonpath={.status.phase}=Succeeded")?;
    for (name, expected) in [
        (
            "confined",
            "fairlead-default (enforce)\nmount: mounting none on /mnt failed: Permission denied\nheard",
        ),
        ("free", "unconfined\nmounted\nheard"),
    ] {
        let log = site.kubectl(&format!("logs apparmor --container {name}"))?;
        ensure!(log == expected, "{name}: {log}");
    }
    site.kubectl("delete pod apparmor --ignore-not-found")
        .map(drop)
}

/// Waits until each machine's pod answers at the VIP.
pub(super) fn wait_for_pods(site: &Site) -> Result<()> {
    site.kubectl("wait nodes --all --for=condition=Ready")?;
    site.kubectl("wait deployment/hello --for=jsonpath={.status.readyReplicas}=3")?;
    until("all pods answer", || {
        let nodes = (0..30)
            .map(|_| ask(site))
            .collect::<Result<BTreeSet<_>>>()?;
        ensure!(nodes.len() == MACHINES.len(), "only those of {nodes:?} do");
        Ok(())
    })
}

/// Returns the node whose pod has answered at the VIP.
pub(super) fn ask(site: &Site) -> Result<String> {
    let response = site
        .router
        .run(|| traffic::get(VIP, "/", REQUEST_TIMEOUT))??;
    let parsed: Value = serde_json::from_slice(&response.body)?;
    let client = parsed["client"].as_str().unwrap_or_default();
    ensure!(client.contains(&format!("{ROUTER}:")), "{parsed}");
    Ok(parsed["node"].as_str().unwrap_or_default().to_owned())
}

/// The machines reach no mirror, and the release has later versions too.
fn install(site: &Site, machine: &str, arguments: &str) -> Result<String> {
    let fetch = download("install.sh");
    let script = format!("{fetch}; sh install.sh --offline --version {BUILT} {arguments}");
    site.run(machine, &script)
}

fn import(site: &Site, machine: &str, archive: &str) -> Result<()> {
    let fetch = download(archive);
    site.run(machine, &format!("{fetch}; cp {archive} {IMAGES}/"))
        .map(drop)
}

/// A bare Debian has neither curl nor wget.
fn download(file: &str) -> String {
    format!("/usr/lib/apt/apt-helper download-file http://{ROUTER}/{file} {file} >/dev/null")
}
