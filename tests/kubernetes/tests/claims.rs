//! Gives both systems the same driver, claims and pods, and compares what the containers and the driver see.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_drivers::ClaimDriver;
use testbed::{Deadline, Registry, skip_without_root};

use crate::cases::{self, Common};
use crate::http::{Api, is_refusal};
use crate::system::{Kind, System};

const GROUP: &str = "/apis/resource.k8s.io/v1";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SCRIPT: &str = "env | grep ^DEVICE_ | sort; for one in /dev/*-0; do \
                      stat -c '%n %u:%g %a %t:%T' $one && head -c2 $one | wc -c; done 2>&1; echo end; trap exit TERM; sleep 600 & wait";

#[test]
#[ignore = "needs Kubernetes' programs: cargo xtask test --long kubernetes"]
fn driver_and_containers_see_the_same_in_both_systems() -> Result<()> {
    if skip_without_root() {
        return Ok(());
    }
    let common: Common = cases::read("cases/common.yaml")?;
    let story = |kind| story(&System::start("drive", kind, &common)?);
    let (ours, theirs) = (story(Kind::Fairlead)?, story(Kind::Kubernetes)?);
    println!("{}", theirs.join("\n"));
    ensure!(ours == theirs, "Fairlead:\n{}", ours.join("\n"));
    Ok(())
}

fn pod(name: &str, user: u32, uses: &Value) -> Value {
    let dirs = ["usr", "bin", "lib", "lib64"];
    let volumes = dirs.map(|dir| json!({"name": dir, "hostPath": {"path": format!("/{dir}")}}));
    let mounts =
        dirs.map(|dir| json!({"name": dir, "mountPath": format!("/{dir}"), "readOnly": true}));
    json!({"metadata": {"name": name}, "spec": {
        "terminationGracePeriodSeconds": 1, "imagePullSecrets": [{"name": "login"}], "volumes": volumes,
        "securityContext": {"runAsUser": user, "runAsGroup": user * 2},
        "resourceClaims": [{"name": "c", "resourceClaimName": "both"}],
        "containers": [{
            "name": "c", "image": format!("{}/reporter:claims", Registry::HOST), "command": ["/bin/sh", "-c", SCRIPT],
            "env": [{"name": "PATH", "value": "/bin"}, {"name": "DEVICE_small", "value": "own"}],
            "volumeMounts": mounts, "resources": {"claims": uses},
        }],
    }})
}

fn offer(api: &Api) -> Result<()> {
    let models = ["small", "large"];
    let devices = models.map(
        |model| json!({"name": format!("{model}-0"), "attributes": {"model": {"string": model}}}),
    );
    let requests = models.map(|model| {
        let expression = format!("device.attributes['{}'].model == '{model}'", ClaimDriver::NAME);
        json!({"name": model, "exactly": {"deviceClassName": "both", "selectors": [{"cel": {"expression": expression}}]}})
    });
    let slice = json!({
        "driver": ClaimDriver::NAME, "nodeName": "node-1", "devices": devices,
        "pool": {"name": "cards", "generation": 1, "resourceSliceCount": 1},
    });
    for (path, spec) in [
        (format!("{GROUP}/deviceclasses"), json!({})),
        (format!("{GROUP}/resourceslices"), slice),
        (
            CLAIMS.to_owned(),
            json!({"devices": {"requests": requests}}),
        ),
    ] {
        api.ok(
            "POST",
            &path,
            &json!({"metadata": {"name": "both"}, "spec": spec}),
        )?;
    }
    Ok(())
}

fn story(system: &System) -> Result<Vec<String>> {
    let (api, mut story) = (&system.api, Vec::new());
    let deadline = || Deadline::seconds(150);
    system.images.push("claims", &json!({}))?;
    let own = Api(api.0.clone());
    let lookup = move |_: &str, name: &str| own.get(&format!("{CLAIMS}/{name}")).ok();
    let driver = ClaimDriver::start(system.driver_installation(), lookup)?;
    deadline().until("the driver's registration", || driver.is_registered())?;
    driver.take_calls();
    offer(api)?;

    driver.fail(&["prepare"]);
    api.ok("POST", PODS, &pod("all", 1000, &json!([{"name": "c"}])))?;
    let events =
        "/api/v1/namespaces/default/events?fieldSelector=reason=FailedPrepareDynamicResources";
    deadline().wait_for("the event of a failed preparation", || {
        let text = api.get(events)?.to_string();
        Ok(text
            .contains("NodePrepareResources failed for ResourceClaim both: the card is on fire")
            .then_some(()))
    })?;
    driver.fail(&[]);
    // Kubelet would wait a minute, unless the pod changes.
    api.ok(
        "MERGE",
        &format!("{PODS}/all"),
        &json!({"metadata": {"labels": {"try": "again"}}}),
    )?;
    for (name, uses) in [
        ("all", None),
        ("part", Some(json!([{"name": "c", "request": "large"}]))),
        ("none", Some(json!([]))),
    ] {
        if let Some(uses) = uses {
            api.ok("POST", PODS, &pod(name, 0, &uses))?;
        }
        let log = deadline().wait_for("the container's log", || {
            let log = api
                .open("GET", &format!("{PODS}/{name}/log"), &Value::Null)?
                .text()?;
            ensure!(log.ends_with("end\n"), "{log}");
            Ok(Some(log))
        })?;
        story.push(format!(
            "{name} starts after {:?}:\n{log}",
            driver.take_calls()
        ));
    }
    for name in ["all", "none", "part"] {
        let claim = api.get(&format!("{CLAIMS}/both"))?;
        let (devices, node) = (
            &claim["status"]["allocation"]["devices"],
            &claim["status"]["allocation"]["nodeSelector"],
        );
        let results = devices["results"].as_array().into_iter().flatten();
        let results =
            BTreeSet::from_iter(results.map(|it| format!("{}={}", it["request"], it["device"])));
        story.push(format!(
            "{results:?} on {node} with {}",
            claim["metadata"]["finalizers"]
        ));
        let path = format!("{PODS}/{name}");
        api.ok("DELETE", &path, &json!({}))?;
        deadline().wait_for("the pod's end", || {
            Ok(is_refusal(&api.send("GET", &path, &Value::Null)?).then_some(()))
        })?;
        story.push(format!("{name} is gone after {:?}", driver.take_calls()));
    }
    deadline().wait_for("the claim's deallocation", || {
        let claim = api.get(&format!("{CLAIMS}/both"))?;
        Ok(
            (claim["status"] == json!({}) && claim["metadata"]["finalizers"].is_null())
                .then_some(()),
        )
    })?;
    Ok(story)
}
