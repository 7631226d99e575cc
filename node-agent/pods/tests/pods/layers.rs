//! Images with as many layers as Docker allows.

use std::fs;

use fairlead_oci::Digest;
use serde_json::json;

use crate::node::{append, on_node, pod, program};

fn tar(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in files {
        append(&mut tar, path, 0o755, content);
    }
    tar.into_inner().unwrap()
}

/// In the form of `docker save`. Each layer but the first adds a file to `/parts`, and replaces `/last`.
fn archive(layer_count: usize) -> Vec<u8> {
    let parts = (1..layer_count).map(|number| {
        let files = [format!("parts/{number}"), "last".to_owned()];
        tar(&files.map(|path| (path, format!("{number}\n").into_bytes())))
    });
    let layers = [tar(&[("program".to_owned(), program())])]
        .into_iter()
        .chain(parts);
    let mut files = Vec::from_iter(layers.map(|layer| (Digest::of(&layer).to_string(), layer)));
    let names = Vec::from_iter(files.iter().map(|(name, _)| name));
    let config = json!({"config": {"Entrypoint": ["/program"]}, "rootfs": {"diff_ids": names}});
    let manifest =
        json!([{"Config": "config.json", "RepoTags": ["test/layers:1"], "Layers": names}]);
    files.push(("config.json".to_owned(), config.to_string().into()));
    files.push(("manifest.json".to_owned(), manifest.to_string().into()));
    tar(&files)
}

#[test]
fn image_with_127_layers_runs() {
    on_node(|mut node| async move {
        let path = node.config.data_dir.with_file_name("layers.tar");
        fs::write(&path, archive(127)).unwrap();
        let images = node.pods.as_ref().unwrap().images();
        images.import(path).await.unwrap();
        for (name, host_users) in [("plain", true), ("mapped", false)] {
            let args = ["cat", "/parts/1", "cat", "/last", "sleep"];
            let container = json!({"name": "a", "image": "test/layers:1", "args": args});
            let pod = pod(
                name,
                json!({"hostUsers": host_users, "containers": [container]}),
            );
            node.assign(&[&pod]).await;
            node.wait_until_ready(&pod).await;
            node.wait_for_log(&pod, "1\n126\n").await;
        }
    });
}
