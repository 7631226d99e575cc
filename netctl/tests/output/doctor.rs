//! `netctl doctor --bundle`, against a cluster in which every planted secret contains `PLANTED`.

use std::{collections::BTreeMap, fs::File, io::read_to_string};

use flate2::read::GzDecoder;
use serde_json::Value;

use crate::cluster::Cluster;

#[tokio::test]
async fn bundle_has_the_facts_and_no_planted_secret() {
    let (cluster, folder) = (Cluster::start(), tempfile::tempdir().unwrap());
    let path = folder.path().join("bundle.tar.gz");
    let run = async || {
        let mut command = cluster.netctl("doctor --bundle");
        command.arg(&path).output().await
    };
    let stderr = String::from_utf8(run().await.unwrap().stderr).unwrap();
    assert!(stderr.contains("1 finding needs a person"), "{stderr}");

    let mut archive = tar::Archive::new(GzDecoder::new(File::open(&path).unwrap()));
    let mut files = BTreeMap::new();
    for entry in archive.entries().unwrap() {
        let entry = entry.unwrap();
        let name = entry.path().unwrap().display().to_string();
        let text = read_to_string(entry).unwrap();
        assert!(
            !text.contains("PLANTED") && !text.contains("\"frame\""),
            "{name}: {text}"
        );
        assert!(
            !name.ends_with(".json") || serde_json::from_str::<Value>(&text).is_ok(),
            "{name}"
        );
        files.insert(name, text);
    }
    for (name, fact) in [
        ("findings.json", "CrashLoop"),
        ("objects/pods.json", r#""image":"shop/web:1""#),
        ("objects/pods.json", r#""name":"PASSWORD""#),
        ("objects/pods.json", r#""app":"web""#),
        (
            "objects/events.json",
            "cannot reach https://registry.example",
        ),
        ("nodes/node-2/drops.json", "NoBackend"),
        ("errors.txt", "members.json"),
    ] {
        let text = &files[&format!("fairlead-bundle/{name}")];
        assert!(text.contains(fact), "{name}: {text}");
    }

    let again = run().await.unwrap();
    assert!(again.stdout.is_empty(), "{again:?}");
    let again = String::from_utf8(again.stderr).unwrap();
    assert!(again.contains("File exists"), "{again}");
}
