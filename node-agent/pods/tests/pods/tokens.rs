//! Service-account tokens in projected volumes.

use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use async_trait::async_trait;
use fairlead_pods::{TokenIssuer, TokenRequest};
use k8s_openapi::api::core::v1::Pod;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::node::{container, deadline, on_node, pod};

const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A control plane that numbers its tokens.
#[derive(Default)]
pub(crate) struct Issuer {
    is_down: AtomicBool,
    issued: AtomicU32,
}

#[async_trait]
impl TokenIssuer for Issuer {
    async fn issue(&self, request: &TokenRequest) -> Result<String, String> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err("nobody answers".to_owned());
        }
        let number = self.issued.fetch_add(1, Ordering::SeqCst);
        Ok(format!("{}-{number}", request.audience))
    }
}

/// A pod that prints its token and stays.
fn reader(name: &str, expiration_seconds: i64, security: Value) -> Pod {
    let token = json!({"path": "token", "audience": "a", "expirationSeconds": expiration_seconds});
    let spec = json!({
        "securityContext": security,
        "volumes": [{"name": "v", "projected": {"sources": [{"serviceAccountToken": token}]}}],
        "containers": [{
            "name": "a",
            "args": ["cat", format!("{DIRECTORY}/token"), "print", "", "sleep"],
            "volumeMounts": [{"name": "v", "mountPath": DIRECTORY, "readOnly": true}],
            "securityContext": {"readOnlyRootFilesystem": true},
        }],
    });
    pod(name, spec)
}

#[test]
fn token_belongs_to_the_user_and_group_of_the_spec() {
    on_node(|mut node| async move {
        node.add_image();
        let cases = [
            (json!({}), (0o644, 0, 0)),
            (json!({"runAsUser": 7}), (0o600, 7, 0)),
            (json!({"fsGroup": 9}), (0o640, 0, 9)),
            (json!({"runAsUser": 7, "fsGroup": 9}), (0o640, 7, 9)),
        ];
        for (number, (security, expected)) in cases.into_iter().enumerate() {
            let pod = reader(&format!("p{number}"), 3600, security);
            node.assign(&[&pod]).await;
            node.wait_until_ready(&pod).await;
            node.wait_for_log(&pod, &format!("a-{number}\n")).await;
            let path = format!("/proc/{}/root{DIRECTORY}/token", node.pid(&pod, "a-0"));
            let file = std::fs::metadata(path).unwrap();
            assert_eq!((file.mode() & 0o777, file.uid(), file.gid()), expected);
        }
        assert!(!node.has_event("FailedMount", ""));
    });
}

#[test]
fn pod_waits_for_its_first_token_and_keeps_it_when_cut_off() {
    on_node(|mut node| async move {
        node.add_image();
        node.issuer.is_down.store(true, Ordering::SeqCst);
        let pod = reader("p", 3600, json!({}));
        node.assign(&[&pod]).await;
        node.wait_for_event("FailedMount", "failed to fetch token: nobody answers")
            .await;
        node.issuer.is_down.store(false, Ordering::SeqCst);
        node.wait_until_ready(&pod).await;

        node.issuer.is_down.store(true, Ordering::SeqCst);
        node.restart_agent().await;
        node.assign(&[&pod]).await;
        kill(Pid::from_raw(node.pid(&pod, "a-0")), Signal::SIGKILL).unwrap();
        node.wait_for(&pod, "the container runs again", |status| {
            container(status).restart_count == 1 && container(status).ready
        })
        .await;
        node.wait_for_log(&pod, "a-0\n").await;
    });
}

#[test]
fn running_container_sees_its_renewed_token() {
    on_node(|mut node| async move {
        node.add_image();
        let pod = reader("p", 1, json!({}));
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
        let path = format!("/proc/{}/root{DIRECTORY}/token", node.pid(&pod, "a-0"));
        let first = std::fs::read(&path).unwrap();
        let is_renewed = async || std::fs::read(&path).unwrap() != first;
        let renewed = deadline().until_async("a new token", is_renewed).await;
        renewed.unwrap();
    });
}

#[test]
fn container_with_a_volume_above_the_token_starts() {
    on_node(|mut node| async move {
        node.add_image();
        let token = json!({"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}}]});
        let spec = json!({
            "volumes": [{"name": "token", "projected": token}, {"name": "own", "emptyDir": {}}],
            "containers": [{
                "name": "a",
                "args": ["sleep"],
                "volumeMounts": [
                    {"name": "own", "mountPath": "/var/run/secrets", "readOnly": true},
                    {"name": "token", "mountPath": DIRECTORY, "readOnly": true},
                ],
            }],
        });
        let pod = pod("p", spec);
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
    });
}
