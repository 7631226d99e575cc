//! Resource claims, with a driver that prepares them.

use std::fs;

use fairlead_proto_device_plugin::pod_resources::ListPodResourcesRequest;
use fairlead_proto_device_plugin::pod_resources::pod_resources_lister_client::PodResourcesListerClient;
use k8s_openapi::api::core::v1::Pod;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use test_drivers::{ClaimDriver, Installation};

use crate::node::{Node, container, deadline, on_node, pod};
use crate::sockets::{asking, connect};

const FAILED: &str = "FailedPrepareDynamicResources";
const SHOW: [&str; 6] = [
    "env",
    "DEVICE_small",
    "env",
    "DEVICE_large",
    "open",
    "/dev/big",
];

/// The claim `default/gpus`, with two requests.
fn claim(uid: &str, users: &[&Pod]) -> Value {
    let results = [("small", "tiny"), ("large", "big")].map(|(request, device)| {
        json!({"request": request, "driver": ClaimDriver::NAME, "pool": "p", "device": device})
    });
    let users = users
        .iter()
        .map(|pod| json!({"resource": "pods", "name": pod.metadata.name, "uid": pod.metadata.uid}));
    json!({
        "metadata": {"namespace": "default", "name": "gpus", "uid": uid}, "spec": {},
        "status": {"allocation": {"devices": {"results": results}}, "reservedFor": Vec::from_iter(users)},
    })
}

/// Assigns pods with their claim, which has this uid.
async fn assign(node: &Node, uid: &str, pods: &[&Pod]) {
    let mut objects = crate::storage::objects(&[]);
    let key = ("default".to_owned(), "gpus".to_owned());
    let claim = serde_json::from_value(claim(uid, pods)).unwrap();
    objects.device_claims.insert(key, claim);
    node.assign_with(pods, objects).await;
}

fn user(name: &str, then: &[&str]) -> Pod {
    let args = [&SHOW[..], then].concat();
    let spec = json!({
        "restartPolicy": "OnFailure", "resourceClaims": [{"name": "c", "resourceClaimName": "gpus"}],
        "containers": [{"name": "a", "args": args, "resources": {"claims": [{"name": "c"}]}}],
    });
    pod(name, spec)
}

async fn install(node: &Node, instance: &str, version: &'static str) -> ClaimDriver {
    let installation = Installation {
        root: node.config.data_dir.clone(),
        cdi_dir: node.config.settings.cdi_dirs[0].clone(),
        // Longer than a socket's address, together with its directory.
        instance: format!("{instance:-<70}"),
        version,
    };
    let driver = ClaimDriver::start(installation, |_, _| Some(claim("", &[]))).unwrap();
    let registered = deadline()
        .until_async("the driver is registered", async || driver.is_registered())
        .await;
    registered.unwrap();
    driver.take_calls();
    driver
}

#[test]
fn containers_get_the_devices_of_their_requests() {
    on_node(|mut node| async move {
        node.add_image();
        let uses = |name: &str, claims: Value| json!({"name": name, "args": SHOW, "resources": {"claims": claims}});
        let spec = json!({
            "restartPolicy": "Never",
            "resourceClaims": [{"name": "c", "resourceClaimName": "gpus"}, {"name": "alias", "resourceClaimName": "gpus"}],
            "initContainers": [uses("init", json!([{"name": "c", "request": "small"}]))],
            "containers": [uses("all", json!([{"name": "alias"}])), uses("none", json!([]))],
        });
        let pod = pod("p", spec);
        node.assign(&[&pod]).await;
        node.wait_for_event(FAILED, "fetch ResourceClaim gpus: not found")
            .await;
        assign(&node, "u1", &[&pod]).await;
        node.wait_for_event(FAILED, "DRA driver devices.example.com is not registered")
            .await;

        let driver = install(&node, "one", "v1beta1").await;
        node.wait_until_ended(&pod).await;
        // The control plane frees the devices as soon as it hears of the end.
        assert_eq!(driver.take_calls().last().unwrap(), "unprepare gpus");
        for (name, expected) in [
            ("init", "DEVICE_small=tiny\nDEVICE_large=\nNotFound\n"),
            ("all", "DEVICE_small=tiny\nDEVICE_large=big\nopened\n"),
            ("none", "DEVICE_small=\nDEVICE_large=\nNotFound\n"),
        ] {
            let log = node
                .logs(&pod, |request| request.container = Some(name.to_owned()))
                .await;
            assert_eq!(log, expected, "{name}");
        }
    });
}

#[test]
fn shared_claim_is_released_after_its_last_pod_across_a_restart() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = install(&node, "one", "v1").await;
        let [mut first, second] = ["first", "second"].map(|name| user(name, &["sleep"]));
        assign(&node, "u1", &[&first, &second]).await;
        node.wait_until_ready(&second).await;
        first.status = Some(node.wait_until_ready(&first).await);
        assert_eq!(driver.take_calls(), ["prepare gpus"]);

        // Both containers end, and the second pod is deleted by force, before the new agent learns its pods.
        node.restart_agent().await;
        for pod in [&first, &second] {
            kill(Pid::from_raw(node.pid(pod, "a-0")), Signal::SIGKILL).unwrap();
        }
        assign(&node, "u1", &[&first]).await;
        node.wait_until_gone(&second).await;
        node.wait_for(&first, "restarted", |status| {
            container(status).restart_count == 1 && container(status).ready
        })
        .await;
        node.wait_for_log(&first, "DEVICE_small=tiny\nDEVICE_large=big\nopened\n")
            .await;
        asking(&node, async {
            let channel = connect(&node.config.pod_resources_socket()).await;
            let listed = PodResourcesListerClient::new(channel)
                .list(ListPodResourcesRequest {})
                .await;
            let listed = listed.unwrap().into_inner().pod_resources;
            let held = &listed[0].containers[0].dynamic_resources[0];
            let device = &held.claim_resources[1];
            assert_eq!(
                [
                    &held.claim_name,
                    &device.driver_name,
                    &device.pool_name,
                    &device.device_name
                ],
                ["gpus", ClaimDriver::NAME, "p", "big"]
            );
            assert_eq!(
                device.cdi_devices[0].name,
                "devices.example.com/claim=u1-big"
            );
        })
        .await;

        node.assign(&[]).await;
        node.wait_until_gone(&first).await;
        assert_eq!(driver.take_calls(), ["registered", "unprepare gpus"]);
        assert_eq!(
            fs::read_dir(&node.config.settings.cdi_dirs[0])
                .unwrap()
                .count(),
            0
        );
        node.assert_nothing_left();
    });
}

#[test]
fn failed_calls_are_repeated_and_hold_back_the_end_and_a_namesake() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = install(&node, "one", "v1").await;
        driver.fail(&["prepare"]);
        let (old, new) = (user("old", &[]), user("new", &["sleep"]));
        assign(&node, "u1", &[&old]).await;
        let name = ClaimDriver::NAME;
        let why = format!("failed for ResourceClaim gpus: the card is on fire (driver {name})");
        node.wait_for_event(FAILED, &why).await;

        driver.fail(&["unprepare"]);
        node.wait_for_event(
            "FailedKillPod",
            "NodeUnprepareResources: rpc error: code = Internal desc = busy",
        )
        .await;
        let status = node.wait_for(&old, "no address", |status| {
            status.pod_ip.is_none()
                && container(status)
                    .state
                    .as_ref()
                    .unwrap()
                    .terminated
                    .is_some()
        });
        let phase = status.await.phase.unwrap();
        assert!(phase == "Running" || phase == "Pending", "{phase}");

        assign(&node, "u2", &[&new]).await;
        node.wait_for_event(
            FAILED,
            "old ResourceClaim with same name gpus and different UID u1 still exists",
        )
        .await;
        driver.fail(&[]);
        node.wait_until_gone(&old).await;
        node.wait_until_ready(&new).await;
        assert_eq!(
            driver.take_calls(),
            ["prepare gpus", "unprepare gpus", "prepare gpus"]
        );
    });
}

#[test]
fn newest_instance_that_answers_is_called() {
    on_node(|mut node| async move {
        node.add_image();
        let (old, new) = (
            install(&node, "old", "v1beta1").await,
            install(&node, "new", "v1").await,
        );
        let pod = user("p", &["sleep"]);
        // The agent knows an instance once it has turned to the next one.
        drop(install(&node, "crashed", "v1").await);
        assign(&node, "u1", &[&pod]).await;
        node.wait_until_ready(&pod).await;
        assert_eq!(new.take_calls(), ["prepare gpus"]);
        new.deregister().unwrap();
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        assert_eq!(old.take_calls(), ["unprepare gpus"]);
    });
}

#[test]
fn deletion_waits_for_no_hung_preparation() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = install(&node, "one", "v1").await;
        driver.fail(&["hang"]);
        let pods = ["a", "b", "c", "d"].map(|name| user(name, &[]));
        assign(&node, "u1", &[&pods[0]]).await;
        let hung = deadline()
            .until_async("the call hangs", async || driver.take_calls() == ["hang"])
            .await;
        hung.unwrap();
        assign(&node, "u1", &pods.each_ref()).await;
        for (index, pod) in pods.iter().enumerate() {
            assign(&node, "u1", &Vec::from_iter(&pods[index + 1..])).await;
            node.wait_until_gone(pod).await;
        }
        assert_eq!(driver.take_calls().last().unwrap(), "unprepare gpus");
        node.assert_nothing_left();
    });
}

#[test]
fn volumes_do_not_wait_for_a_driver_that_is_gone() {
    on_node(|mut node| async move {
        node.add_image();
        let driver = install(&node, "one", "v1").await;
        let mut pod = user("p", &["sleep"]);
        let volumes = json!([{"name": "v", "secret": {"secretName": "key"}}]);
        let spec = pod.spec.as_mut().unwrap();
        spec.volumes = serde_json::from_value(volumes).unwrap();
        spec.containers[0].volume_mounts =
            serde_json::from_value(json!([{"name": "v", "mountPath": "/v"}])).unwrap();
        assign(&node, "u1", &[&pod]).await;
        node.wait_until_ready(&pod).await;
        let secrets = node.config.run_dir.join("secrets/p-uid");
        let has_volume = || fairlead_files::is_mount_point(&secrets);
        assert!(has_volume());
        drop(driver);
        node.assign(&[]).await;
        node.wait_for_event("FailedKillPod", "unprepare").await;
        let released = deadline()
            .until_async("the volume is unmounted", async || !has_volume())
            .await;
        released.unwrap();
    });
}
