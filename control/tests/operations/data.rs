//! The procedures that concern the members' data. Those that need nodes are in `tests/cluster/tests/backups.rs`.

use std::{fs, path::Path, process::Command};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use serde_json::{Value, json};

use crate::cluster::{Cluster, MAPS, deadline};

/// Runs a command that takes no data directory, and returns its output.
fn anywhere(line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fairlead-control"));
    let output = command.args(line.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn restart_with(cluster: &mut Cluster, name: &str, options: &str) {
    cluster.stop(name, SIGTERM);
    let file = cluster.data(name).join("control.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(file, format!("{settings}\n[options]\n{options}\n")).unwrap();
    cluster.run(name);
}

fn large(name: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"filling": "x".repeat(700_000)}})
}

fn names_in(directory: &Path) -> Vec<String> {
    let names = directory
        .read_dir()
        .unwrap()
        .map(|file| file.unwrap().file_name());
    names.map(|name| name.into_string().unwrap()).collect()
}

#[tokio::test]
#[ignore = "cargo xtask test --long backups"]
async fn backup_of_a_member_without_quorum_restores_all_members() {
    let mut cluster = Cluster::start(&["a", "b"]).await;
    let [keys, fresh, stale] = ["keys", "fresh", "stale"].map(|name| cluster.data(name));
    let [fresh, stale] = [fresh, stale].map(|file| file.display().to_string());
    anywhere(&format!("rotate encryption-key {}", keys.display()));
    let options = format!("encryption_key_file = {keys:?}\nbackup_interval = '0'");
    restart_with(&mut cluster, "b", &options);
    cluster.serves("b").await;
    cluster.ok("a", "member hand-over a");
    let precious = cluster.serves("a").await;
    // A follower's backup has the write, and is encrypted with the key of its store.
    cluster.ok("b", &format!("backup create {fresh}"));
    let summary = anywhere(&format!(
        "backup verify {fresh} --key-file {}",
        keys.display()
    ));
    assert!(summary.contains("encrypted: yes"), "{summary}");
    let token = cluster.ok("a", "token create --role control");
    let later = cluster.serves("b").await;
    cluster.client("b").get(&later).await.unwrap();
    let admin = cluster.client("b");

    cluster.stop("a", SIGKILL);
    cluster.lists("b", "a silent, b no-quorum");
    let refusal = cluster.command("b", &format!("backup create {stale}"));
    assert!(refusal.unwrap_err().contains("--stale"));
    cluster.ok("b", &format!("backup create {stale} --stale"));
    cluster.stop("b", SIGTERM);

    let (spare, own) = (cluster.data("spare.keys"), cluster.address(2));
    let restore = |file: &str| {
        let keys = spare.display();
        format!("backup restore {file} --key-file {keys} --name b --advertise {own} --replace")
    };
    fs::rename(&keys, &spare).unwrap();
    let refusal = cluster.command("b", &restore(&fresh)).unwrap_err();
    assert!(refusal.contains("supply its key file"), "{refusal}");
    fs::copy(&spare, &keys).unwrap();
    cluster.ok("b", &restore(&stale));
    let names = names_in(&cluster.data("b"));
    assert!(
        names.iter().any(|name| name.starts_with("replaced-")),
        "{names:?}"
    );
    let settings = fs::read_to_string(cluster.data("b").join("control.toml")).unwrap();
    assert!(settings.contains("backup_interval"), "{settings}");
    cluster.run("b");
    cluster.serves("b").await;

    // A former member gets no quorum from the restored one, though that has the address of its peer.
    cluster.run("a");
    cluster.lists("a", "a no-quorum, b silent");
    cluster.lists("b", "b ready");
    cluster.stop("a", SIGKILL);
    fs::remove_dir_all(cluster.data("a")).unwrap();
    // The earlier token and kubeconfig are still valid.
    let member_flags = format!("--name a --advertise {}", cluster.address(1));
    cluster.ok(
        "a",
        &format!("join {member_flags} --token {token} --server {own}:6444"),
    );
    cluster.run("a");
    cluster.lists("a", "a ready, b ready");
    admin.get(&precious).await.unwrap();
    cluster.client("a").get(&later).await.unwrap();
}

#[tokio::test]
async fn learner_that_fails_to_copy_leaves_the_voters_and_is_removed() {
    let cluster = Cluster::start(&["a", "b"]).await;
    cluster
        .client("a")
        .post(MAPS, &large("large"))
        .await
        .unwrap();
    cluster.join("c", 3, "a", "--replace b").unwrap();
    // The kernel ends it when a file grows beyond this size.
    let learner = Command::new("prlimit")
        .args(["--fsize=100000", "--core=0", "timeout", "60"])
        .args([env!("CARGO_BIN_EXE_fairlead-control"), "run", "--data-dir"])
        .arg(cluster.data("c"))
        .output();
    assert!(!learner.unwrap().status.success());
    let rows = cluster.rows("a").unwrap();
    let learners = Vec::from_iter(rows.iter().filter(|row| row[1] == "learner"));
    assert!(rows.len() == 3 && learners.len() == 1, "{rows:?}");
    cluster.serves("b").await;
    cluster.ok("a", &format!("member remove {}", learners[0][7]));
    cluster.lists("a", "a ready, b ready");

    let leader = cluster.leader("a");
    cluster.ok("a", "member hand-over");
    assert_ne!(cluster.leader("a"), leader);
}

#[tokio::test]
async fn full_store_takes_writes_again_after_a_deletion() {
    let mut cluster = Cluster::start(&["a"]).await;
    restart_with(&mut cluster, "a", "store_quota_mb = 1");
    cluster.serves("a").await;
    let client = cluster.client("a");
    client.post(MAPS, &large("one")).await.unwrap();
    let refusal = client.post(MAPS, &large("two")).await.unwrap_err();
    assert!(refusal.to_string().contains("store is full"), "{refusal}");
    client.delete(&format!("{MAPS}/one")).await.unwrap();
    let is_taken = async || client.post(MAPS, &large("two")).await.is_ok();
    deadline().until_async("a write", is_taken).await.unwrap();
}

#[tokio::test]
async fn bad_name_and_port_of_the_api_are_refused_by_flag() {
    let cluster = Cluster::start(&["a"]).await;
    let (first, own) = (cluster.address(1), cluster.address(2));
    let init = format!("init --name B_ --advertise {own}");
    let refusal = cluster.command("b", &init).unwrap_err();
    assert!(refusal.contains("--name \"B_\""), "{refusal}");
    assert!(!cluster.data("b").exists());

    let token = cluster.ok("a", "token create --role control");
    let join = format!("join --name b --advertise {own} --token {token} --server {first}:6443");
    let refusal = cluster.command("b", &join).unwrap_err();
    assert!(refusal.contains("join through port 6444"), "{refusal}");
}
