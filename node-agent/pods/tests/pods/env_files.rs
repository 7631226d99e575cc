//! Variables from a file that an init container has written.

use serde_json::json;

use crate::node::{on_node, pod};

#[test]
fn variable_comes_from_a_file_in_an_empty_dir() {
    on_node(|mut node| async move {
        node.add_image();
        for (name, medium) in [("disk", ""), ("memory", "Memory")] {
            let from = |path, optional| json!({"fileKeyRef": {"volumeName": "v", "path": path, "key": "K", "optional": optional}});
            let spec = json!({
                "restartPolicy": "Never",
                "volumes": [{"name": "v", "emptyDir": {"medium": medium}}],
                "initContainers": [{"name": "i", "args": ["write", "/v/env:K='a b'"],
                    "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
                "containers": [{"name": "a", "args": ["env", "V", "env", "W"], "env": [
                    {"name": "V", "valueFrom": from("env", false)},
                    {"name": "W", "valueFrom": from("absent", true)},
                ]}],
            });
            let pod = pod(name, spec);
            node.assign(&[&pod]).await;
            node.wait_until_ended(&pod).await;
            let log = node.logs(&pod, |request| request.container = Some("a".to_owned()));
            assert_eq!(log.await, "V=a b\nW=\n");
        }
    });
}
