//! A claim's way from a driver's slice through the scheduler into a container, and back. It changes a node's settings.

use anyhow::{Result, ensure};
use cluster_tests::{Scenario, Step, programs_of_the_node};
use serde_json::{Value, json};
use test_drivers::{ClaimDriver, Installation};
use testbed::cluster::{Cluster, Host, Spec};
use testbed::{Deadline, by_suite};

const NODE: Host = Host::Node(2);

#[test]
#[ignore = "cargo xtask test --long kills"]
fn devices_are_claimed_and_go_with_their_driver() {
    Scenario::new(Spec::named("devices").nodes(2), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[Step::new(
    "pods_get_share_and_return_a_drivers_devices",
    claims,
)];

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let version = if kind == "Pod" {
        "v1"
    } else {
        "resource.k8s.io/v1"
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// A pod that prints its device's name, if it can read the device.
fn pod(name: &str, (source, claim): (&str, &str)) -> Value {
    let (volumes, mounts) = programs_of_the_node();
    let script = "head -c1 /dev/$DEVICE_card >/dev/null; echo has $DEVICE_card; trap exit TERM; sleep 600 & wait";
    let spec = json!({
        "runtimeClassName": "nvidia", "terminationGracePeriodSeconds": 1, "volumes": volumes,
        "resourceClaims": [{"name": "c", source: claim}],
        "containers": [{
            "name": "a", "image": "fairlead/hello:0.1", "command": ["/bin/sh", "-ec", script],
            "env": [{"name": "PATH", "value": "/bin"}], "volumeMounts": mounts, "resources": {"claims": [{"name": "c"}]},
        }],
    });
    object("Pod", name, &spec)
}

fn request(model: &str) -> Value {
    let expression = format!(
        "device.attributes['{}'].model == '{model}'",
        ClaimDriver::NAME
    );
    let exactly =
        json!({"deviceClassName": "cards", "selectors": [{"cel": {"expression": expression}}]});
    json!({"devices": {"requests": [{"name": "card", "exactly": exactly}]}})
}

fn create(cluster: &Cluster, items: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let created = cluster
        .kubectl()?
        .run_with("create -f -", &list.to_string())?;
    ensure!(created.success, "{}", created.stderr);
    Ok(())
}

fn install(cluster: &mut Cluster) -> Result<ClaimDriver> {
    let installation = Installation {
        root: cluster.layout().data(NODE),
        cdi_dir: cluster.layout().run(NODE).join("cdi"),
        instance: "cards".to_owned(),
        version: "v1",
    };
    cluster.reconfigure(
        NODE,
        &format!("[pods]\ncdi_dirs = [{:?}]\n", installation.cdi_dir),
    )?;
    let kubectl = cluster.kubectl()?;
    let driver = ClaimDriver::start(installation, move |namespace, name| {
        let claim = kubectl.json(&format!("get resourceclaim {name} -n {namespace} -o json"));
        claim.ok()
    })?;
    let devices = ["small", "large"].map(
        |model| json!({"name": format!("{model}-0"), "attributes": {"model": {"string": model}}}),
    );
    let slice = json!({
        "driver": ClaimDriver::NAME, "nodeName": NODE.to_string(), "devices": devices,
        "pool": {"name": "cards", "generation": 1, "resourceSliceCount": 1},
    });
    let class = json!({"selectors": [{"cel": {"expression": format!("device.driver == '{}'", ClaimDriver::NAME)}}]});
    create(
        cluster,
        &[
            object("ResourceSlice", "cards", &slice),
            object("DeviceClass", "cards", &class),
        ],
    )?;
    Ok(driver)
}

fn claims(cluster: &mut Cluster) -> Result<()> {
    let (driver, kubectl) = (install(cluster)?, cluster.kubectl()?);
    let shows = |cluster: &Cluster, command: &str, text: &str| {
        cluster.wait_for_text(Deadline::seconds(60), command, text)
    };
    let (small, large) = (
        ("resourceClaimTemplateName", "small"),
        ("resourceClaimName", "large"),
    );
    let objects = [
        object(
            "ResourceClaimTemplate",
            "small",
            &json!({"spec": request("small")}),
        ),
        object("ResourceClaim", "large", &request("large")),
        pod("own", small),
        pod("one", large),
        pod("two", large),
    ];
    create(cluster, &objects)?;
    for (pod, device) in [("own", "small-0"), ("one", "large-0"), ("two", "large-0")] {
        shows(cluster, &format!("logs {pod}"), &format!("has {device}"))?;
    }
    let calls = driver.take_calls();
    let prepared = calls.iter().filter(|call| call.starts_with("prepare "));
    ensure!(prepared.count() == 2, "{calls:?}");
    create(cluster, &[pod("next", small)])?;
    shows(
        cluster,
        "get pod next -o jsonpath={.status.conditions}",
        "Unschedulable",
    )?;

    cluster.kill(NODE)?;
    kubectl.ok("delete pod own one --force --grace-period=0")?;
    cluster.restart(NODE)?;
    shows(cluster, "logs next", "has small-0")?;
    let mut calls = Vec::new();
    Deadline::seconds(60).until("the release of the deleted pod's claim", || {
        calls.extend(driver.take_calls());
        calls
            .iter()
            .any(|call| call.starts_with("unprepare own-c-"))
    })?;
    ensure!(!calls.contains(&"unprepare large".to_owned()), "{calls:?}");

    kubectl.ok("delete pod two next --timeout=60s")?;
    let all =
        "get resourceclaims -o jsonpath=[{.items[*].metadata.name}{.items[*].status.allocation}]";
    shows(cluster, all, "[large]")?;
    Deadline::seconds(60).until("the release of the shared claim", || {
        driver.take_calls().contains(&"unprepare large".to_owned())
    })?;

    // The scheduler makes the claim of a pod that only asks for a resource.
    let mut plain = pod("plain", small);
    plain["spec"]["resourceClaims"] = Value::Null;
    let container = &mut plain["spec"]["containers"][0];
    container["resources"] = json!({"limits": {"deviceclass.resource.kubernetes.io/cards": 1}});
    container["command"][2] = "head -c0 /dev/small-0; echo has it; exec sleep 600".into();
    create(cluster, &[plain])?;
    shows(cluster, "logs plain", "has it")?;
    kubectl.ok("delete pod plain --timeout=60s")?;
    shows(cluster, all, "[large]")?;

    // The node waits 30 s for a driver's return.
    if by_suite(false, true) {
        drop(driver);
        cluster.wait_gone("resourceslices", Deadline::seconds(90))?;
    }
    Ok(())
}
