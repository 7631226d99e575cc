//! Puts the files and links of `testdata/` on the hosts of a stopped cluster.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use testbed::NetNsHandle;
use testbed::cluster::{Cluster, Host, NO_DISK_EVICTION, address};

pub(crate) const MEMBER: Host = Host::Control(1);
pub(crate) const NODE: Host = Host::Node(1);

/// An element of `pods.json`: a pod's veth pair, as the recorded agent made it.
#[derive(Deserialize)]
struct Pod {
    uid: String,
    link: String,
    index: u32,
    mtu: u32,
    host_mac: String,
    pod_mac: String,
    addresses: Vec<IpAddr>,
}

/// Restores both data directories, the hosts' MAC addresses and the pods' networks.
pub(crate) fn restore(cluster: &Cluster) -> Result<()> {
    let layout = cluster.layout();
    unpack(cluster, "state.tar.gz")?;
    extend_certificates(layout.folder())?;
    for (folder, host) in [("control", MEMBER), ("agent", NODE)] {
        fs::rename(layout.folder().join(folder), layout.data(host))?;
    }
    replace_paths(cluster)?;
    // Otherwise the test would fail on a machine whose disk is 90 % full.
    let settings = layout.data(NODE).join("agent.toml");
    fs::write(&settings, fs::read_to_string(&settings)? + NO_DISK_EVICTION)?;
    for host in [Host::Router, MEMBER, NODE] {
        let [.., number] = address(host).context("a host has an address")?.octets();
        cluster.netns(host)?.ip(&format!(
            "link set eth0 address 02:00:00:00:00:{number:02x}"
        ))?;
    }
    let pods: Vec<Pod> = read(cluster, "pods.json")?;
    pods.iter().try_for_each(|pod| pod.connect(cluster))
}

/// Unpacks an archive of `testdata/` in the cluster's folder, over any files of the same names.
pub(crate) fn unpack(cluster: &Cluster, archive: &str) -> Result<()> {
    let testdata = cluster
        .workspace()
        .root()
        .join("tests/cluster/tests/upgrade/testdata");
    run(Command::new("tar")
        .arg("-xzf")
        .arg(testdata.join(archive))
        .current_dir(cluster.layout().folder()))
}

/// Reads a JSON file of the unpacked archive.
pub(crate) fn read<T: DeserializeOwned>(cluster: &Cluster, name: &str) -> Result<T> {
    let bytes = fs::read(cluster.layout().folder().join(name))?;
    serde_json::from_slice(&bytes).with_context(|| format!("parse {name}"))
}

/// The path at which the agent expects a pod's network namespace.
pub(crate) fn pod_netns(cluster: &Cluster, uid: &str) -> PathBuf {
    cluster.layout().run(NODE).join(format!("pods/{uid}/netns"))
}

/// Signs the authorities and the node's certificate again, valid from now, so that the recording
/// never expires. The member renews its other certificates by itself.
fn extend_certificates(folder: &Path) -> Result<()> {
    for (file, signer) in [
        ("control/pki/ca.pem", "-signkey control/pki/ca.key"),
        (
            "control/pki/peer-ca.pem",
            "-signkey control/pki/peer-ca.key",
        ),
        ("agent/pki/ca.pem", "-signkey control/pki/ca.key"),
        // `-CA` takes only self-signed certificates.
        ("agent/pki/node.pem", "-signkey agent/pki/node.key"),
        (
            "agent/pki/node.pem",
            "-CA control/pki/ca.pem -CAkey control/pki/ca.key",
        ),
    ] {
        let arguments = format!("x509 -days 365 -in {file} -out signed.pem {signer}");
        run(Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(folder))?;
        fs::rename(folder.join("signed.pem"), folder.join(file))?;
    }
    Ok(())
}

/// Points the agent's files at the directories of this cluster.
fn replace_paths(cluster: &Cluster) -> Result<()> {
    let layout = cluster.layout();
    let paths = [
        ("/run/fairlead", layout.run(NODE)),
        ("/run/resolv.conf", layout.resolv_conf()),
        ("/var/log/pods", layout.pod_logs(NODE)),
        ("/sys/fs/bpf/fairlead", layout.node_pins(NODE)),
        (
            "/sys/fs/cgroup/unified/fairlead-recording/node-1",
            layout.host_cgroup(NODE),
        ),
        (
            "fairlead-recording/node-1",
            layout.host_cgroup_name(NODE).into(),
        ),
    ];
    for file in ["agent.toml", "state/addresses.json"] {
        let file = layout.data(NODE).join(file);
        let mut text = fs::read_to_string(&file)?;
        for (recorded, here) in &paths {
            text = text.replace(&format!("\"{recorded}"), &format!("\"{}", here.display()));
        }
        fs::write(file, text)?;
    }
    Ok(())
}

impl Pod {
    fn connect(&self, cluster: &Cluster) -> Result<()> {
        let Self {
            uid,
            link,
            index,
            mtu,
            host_mac,
            pod_mac,
            addresses,
        } = self;
        let path = pod_netns(cluster, uid);
        fs::create_dir_all(path.parent().context("the namespace is in a folder")?)?;
        File::create(&path)?;
        let netns = path.display();
        run(Command::new("unshare")
            .arg(format!("--net={netns}"))
            .arg("true"))?;
        cluster.netns(NODE)?.ip(&format!(
            "link add {link} index {index} address {host_mac} mtu {mtu} up type veth \
             peer name eth0 address {pod_mac} mtu {mtu} netns {netns}"
        ))?;
        let mut commands = vec!["link set lo up".to_owned(), "link set eth0 up".to_owned()];
        for address in addresses {
            let (gateway, flags) = match address {
                IpAddr::V4(_) => ("169.254.1.1", ""),
                IpAddr::V6(_) => ("fe80::1", "nodad"),
            };
            commands.extend([
                format!("address add {address} dev eth0 {flags}"),
                format!("neighbour add {gateway} lladdr {host_mac} dev eth0"),
                format!("route add {gateway} dev eth0"),
                format!("route add default via {gateway} dev eth0"),
            ]);
        }
        NetNsHandle::open(path)?.ip_batch(&commands)
    }
}

fn run(command: &mut Command) -> Result<()> {
    let done = command
        .output()
        .with_context(|| format!("run {command:?}"))?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?}: {errors}");
    Ok(())
}
