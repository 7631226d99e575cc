//! Further interfaces, made by the standard CNI plugins in the test's own network namespace.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use fairlead_api::attachment::{DEFAULT_NETWORK, NETWORKS};
use fairlead_pods::{NetworkObjects, Objects};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use testbed::{Containerd, Workspace};

use crate::node::{self, Node, on_node};
use crate::runtimes::{FOREIGN_IMAGE, use_containerd};

/// Installs the plugins. Returns the granted networks `lan`, `own`, and `broken`, whose second plugin is missing.
fn networks(node: &Node) -> Objects {
    let plugins = Containerd::root(&Workspace::locate().unwrap()).join("usr/lib/cni");
    let dir = &node.config.settings.cni_bin_dir;
    fs::create_dir_all(dir).unwrap();
    for name in ["bridge", "host-local"] {
        std::os::unix::fs::symlink(plugins.join(name), dir.join(name)).unwrap();
    }
    node.add_image();
    let ipam = json!({"type": "host-local", "subnet": "192.0.2.0/24", "dataDir": node.config.data_dir.join("leases")});
    let bridge = json!({"type": "bridge", "bridge": "lan0", "ipam": ipam});
    let lists = [
        ("lan", json!([bridge])),
        ("broken", json!([bridge, {"type": "missing"}])),
        ("own", json!([{"type": "own"}])),
    ];
    let definitions = lists.map(|(name, plugins)| {
        let config = json!({"cniVersion": "1.0.0", "name": "lan", "plugins": plugins});
        let key = ("default".to_owned(), name.to_owned());
        (key, json!({"spec": {"config": config.to_string()}}))
    });
    Objects::default().with_networks(NetworkObjects {
        definitions: definitions.into(),
        grants: [("default".to_owned(), "*".to_owned())].into(),
    })
}

fn pod(name: &str, named: &str, args: Value) -> Pod {
    let spec = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [{"name": "a", "args": args}]});
    let mut pod = node::pod(name, spec);
    pod.metadata.annotations = Some([(NETWORKS.to_owned(), named.to_owned())].into());
    pod
}

/// The addresses that `host-local` has given out, and has not got back by a DEL.
fn leases(node: &Node) -> usize {
    let files = fs::read_dir(node.config.data_dir.join("leases/lan")).unwrap();
    let names = files.map(|file| file.unwrap().file_name());
    names
        .filter(|name| name.to_string_lossy().starts_with("192."))
        .count()
}

fn addresses(node: &Node, pod: &Pod) -> String {
    let netns = format!("--net={}", node.run_dir(pod).join("netns").display());
    let shown = Command::new("nsenter")
        .args([&*netns, "ip", "-o", "address"])
        .output();
    String::from_utf8(shown.unwrap().stdout).unwrap()
}

#[test]
fn address_is_freed_on_every_way_in_which_a_pod_ends() {
    on_node(|mut node| async move {
        let objects = networks(&node);
        let finished = pod("finished", "lan", json!(["cat", "/proc/net/dev"]));
        node.assign_with(&[&finished], objects.clone()).await;
        node.wait_until_ended(&finished).await;
        assert!(node.logs(&finished, |_| {}).await.contains("net1:"));
        assert_eq!(leases(&node), 0);

        // Removed while no agent ran, and its definition with it.
        let removed = pod("removed", "lan,lan@second", json!(["sleep"]));
        node.assign_with(&[&removed], objects.clone()).await;
        node.wait_until_ready(&removed).await;
        assert_eq!(leases(&node), 2);
        let process = nix::unistd::Pid::from_raw(node.pid(&removed, "a-0"));
        node.restart_agent().await;
        // An unknown pod would get a grace of 30 s.
        nix::sys::signal::kill(process, nix::sys::signal::Signal::SIGKILL).unwrap();
        node.assign(&[]).await;
        node.wait_until_gone(&removed).await;
        assert_eq!(leases(&node), 0);

        let cleaned = pod("cleaned", "lan", json!(["sleep"]));
        node.assign_with(&[&cleaned], objects).await;
        node.wait_until_ready(&cleaned).await;
        node.clean_up().await;
        assert_eq!(leases(&node), 0);
    });
}

#[test]
fn pod_gets_its_chosen_address_again_after_a_reboot() {
    on_node(|mut node| async move {
        let objects = networks(&node);
        let mut pod = pod(
            "fixed",
            r#"[{"name": "lan", "ips": ["192.0.2.7"]}]"#,
            json!(["sleep"]),
        );
        pod.spec.as_mut().unwrap().restart_policy = Some("Always".to_owned());
        node.assign_with(&[&pod], objects.clone()).await;
        node.wait_until_ready(&pod).await;
        // The lease outlives a reboot, whereas the test's stand-in for one frees it.
        let lease = node.config.data_dir.join("leases/lan/192.0.2.7");
        let holder = fs::read(&lease).unwrap();
        node.lose_power(&pod).await;
        fs::write(lease, holder).unwrap();
        node.restart_agent().await;
        node.assign_with(&[&pod], objects).await;
        node.wait_until_ready(&pod).await;
        assert!(addresses(&node, &pod).contains("192.0.2.7/24"));
        assert_eq!(leases(&node), 1);
    });
}

#[test]
fn pod_whose_second_network_fails_holds_no_address() {
    on_node(|mut node| async move {
        let pod = pod("failing", "lan,broken", json!(["sleep"]));
        node.assign_with(&[&pod], networks(&node)).await;
        let why = "network default/broken: CNI plugin missing";
        node.wait_for_event("FailedCreatePodSandBox", why).await;
        assert_eq!(leases(&node), 0);
        assert!(node.ever_ready.is_empty());
    });
}

#[test]
fn event_also_says_why_a_failed_network_was_not_removed() {
    on_node(|mut node| async move {
        let objects = networks(&node);
        let plugin = node.config.settings.cni_bin_dir.join("own");
        let script = r#"printf '{"msg": "no %s"}' "$CNI_COMMAND"; exit 1"#;
        fs::write(&plugin, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(plugin, fs::Permissions::from_mode(0o755)).unwrap();
        let pod = pod("waiting", "own", json!(["sleep"]));
        node.assign_with(&[&pod], objects).await;
        for text in ["no ADD; DEL fails too", "no DEL"] {
            node.wait_for_event("FailedCreatePodSandBox", text).await;
        }
    });
}

#[test]
fn pod_with_another_default_network_starts_only_beside_multus() {
    on_node(|mut node| async move {
        node.add_image();
        let mut pod = pod("apart", "", json!(["sleep"]));
        pod.metadata.annotations = Some([(DEFAULT_NETWORK.to_owned(), "lan".to_owned())].into());
        node.assign(&[&pod]).await;
        let why = "default-network is not supported";
        node.wait_for_event("FailedCreatePodSandBox", why).await;
        assert!(node.ever_ready.is_empty());

        node.config.settings.further_networks = false;
        node.restart_agent().await;
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
    });
}

#[test]
fn pod_of_containerd_gets_its_network_too() {
    on_node(|mut node| async move {
        use_containerd(&mut node).await;
        let mut pod = pod("foreign", "lan", json!(["cat", "/proc/net/dev"]));
        pod.spec.as_mut().unwrap().containers[0].image = Some(FOREIGN_IMAGE.to_owned());
        node.assign_with(&[&pod], networks(&node)).await;
        node.wait_until_ended(&pod).await;
        assert!(node.logs(&pod, |_| {}).await.contains("net1:"));
        assert_eq!(leases(&node), 0);
    });
}
