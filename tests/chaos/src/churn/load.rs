//! The objects and pods that come and go.

use std::time::Duration;

use anyhow::{Result, ensure};
use hyper::Method;
use serde_json::json;

use crate::api::{Api, deadline};
use crate::wire::Request;

/// With these, the members write a snapshot and shorten their logs about every three minutes.
pub(super) const OBJECT_PERIOD: Duration = Duration::from_millis(250);
const OBJECT_BYTES: usize = 48 << 10;

pub(super) const APPLICATION_PERIOD: Duration = Duration::from_secs(10);

/// Creates, changes, watches and deletes a ConfigMap. Each request goes to the next member.
pub(super) fn object(api: &Api, number: usize) -> Result<()> {
    let (maps, name) = (
        "/api/v1/namespaces/default/configmaps",
        format!("map-{number}"),
    );
    let path = format!("{maps}/{name}");
    let metadata = json!({"name": name, "labels": {&name: "a"}});
    let map = json!({"metadata": metadata, "data": {"a": "x".repeat(OBJECT_BYTES)}});
    // The client leaves this watch after its first event.
    let watch = format!("{maps}?watch=true&labelSelector={name}");
    let steps = [
        (Request::new(Method::POST, maps, map), 409),
        (
            Request::new(Method::PATCH, &path, json!({"data": {"b": "b"}})),
            200,
        ),
        (Request::get(watch), 200),
        (Request::new(Method::DELETE, &path, json!({})), 404),
    ];
    for (step, (request, done)) in steps.iter().enumerate() {
        api.insist((number + step) % api.members, request, *done)?;
    }
    Ok(())
}

/// Runs an application in a namespace of its own, and deletes the namespace.
pub(super) fn application(api: &Api, number: usize) -> Result<()> {
    let name = format!("app-{number}");
    let (namespace, apps) = (
        format!("/api/v1/namespaces/{name}"),
        format!("/apis/apps/v1/namespaces/{name}/deployments"),
    );
    let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
    let secret = json!({"metadata": metadata, "stringData": {"a": name}});
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    let service = json!({"type": "LoadBalancer", "selector": labels, "ports": ports});
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "secret", "secret": {"secretName": name}}],
        "containers": [{
            "name": "hello",
            "image": "fairlead/hello:0.1",
            "volumeMounts": [{"name": "secret", "mountPath": "/secret"}],
            "readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 1},
        }],
    });
    let deployment = json!({
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    });
    api.create_namespace(&name)?;
    api.create(&format!("{namespace}/secrets"), secret)?;
    for (path, spec) in [
        (&format!("{namespace}/services"), service),
        (&apps, deployment),
    ] {
        api.create(path, json!({"metadata": metadata, "spec": spec}))?;
    }
    let member = number % api.members;
    deadline().wait_for(&format!("the pods of {name}"), || {
        let status = &api.ok(member, Request::get(format!("{apps}/{name}")))?["status"];
        ensure!(status["availableReplicas"] == 2, "{status}");
        Ok(Some(()))
    })?;
    let deletion = Request::new(Method::DELETE, &namespace, json!({}));
    api.insist(member, &deletion, 404)?;
    deadline().wait_for(&format!("the end of {name}"), || {
        let (status, left) = api.ask(member, Request::get(&namespace))?;
        ensure!(status == 404, "{}", left["status"]);
        Ok(Some(()))
    })
}
