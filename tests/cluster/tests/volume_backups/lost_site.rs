//! A whole cluster is lost. Only a bucket, the control plane's backup and its key are left.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::check_contains;
use serde_json::json;
use testbed::cluster::{CLIENT, Cluster, Host, Spec, TestCluster, address};
use testbed::{Deadline, Progress, skip_without_root};

use super::{
    FILES, NODE, PASSWORD, SHOW_FILES, apply_settings, import_image, open_shop, shell, volume,
    wait_for_shop,
};

const MEMBER: Host = Host::Control(1);
const SETTINGS: &str = "bucket";

#[test]
#[ignore = "needs restic, PostgreSQL and seaweedfs: cargo xtask test --long backups"]
fn every_committed_row_and_every_file_comes_back_on_new_machines() {
    if skip_without_root() {
        return;
    }
    let outside = tempfile::tempdir().expect("make a folder");
    let lost = TestCluster::up(Spec::named("site-lost").nodes(1)).expect("start the cluster");
    let committed = save(&lost, outside.path()).expect("save the site");
    lost.down().expect("lose the site");
    let mut new = TestCluster::stopped(Spec::named("site-new").nodes(1)).expect("make new hosts");
    recover(&mut new, outside.path()).expect("recover the site");
    check(&new, committed).expect("find the data");
    new.down().expect("remove the cluster");
}

fn bucket_url() -> String {
    format!("http://{CLIENT}:8334/bucket/site")
}

/// Starts seaweedfs with its data in `outside`. It ends with the cluster.
fn serve_bucket(cluster: &Cluster, outside: &Path) -> Result<()> {
    let key = json!({"accessKey": "id", "secretKey": "secret"});
    let user = json!({"name": "shop", "credentials": [key], "actions": ["Read", "Write", "List"]});
    let users = outside.join("s3.json");
    fs::write(&users, json!({"identities": [user]}).to_string())?;
    let flags = "server -s3 -volume.max=20 -master.volumeSizeLimitMB=64 \
                 -master.port=9334 -volume.port=8081 -filer.port=8889 -s3.port=8334";
    cluster
        .launch(Host::Client, cluster.workspace().tools().join("weed"))?
        .environment("NO_PROXY", "*")
        .arguments(flags.split(' '))
        .arguments([format!("-ip={CLIENT}")])
        .arguments([format!("-dir={}", outside.display())])
        .arguments([format!("-s3.config={}", users.display())])
        .start(&cluster.layout().folder().join("weed.log"))?;
    cluster.wait_for(Deadline::seconds(120), "the S3 server", || {
        curl(cluster, "GET", "8334/status").map(Some)
    })
}

fn curl(cluster: &Cluster, method: &str, port_and_path: &str) -> Result<()> {
    let url = format!("http://{CLIENT}:{port_and_path}");
    let arguments = ["-fsS", "--noproxy", "*", "-X", method, url.as_str()];
    cluster.exec(Host::Client, "curl", &arguments).map(drop)
}

/// Runs `fairlead-control` on the member's host. `@` stands for `outside`.
fn control(cluster: &Cluster, outside: &Path, line: &str) -> Result<String> {
    let line = line.replace('@', &outside.to_string_lossy());
    let program = cluster.workspace().binary("fairlead-control")?;
    cluster.exec(MEMBER, program, &Vec::from_iter(line.split_whitespace()))
}

/// Returns the number of the last row that was committed before the backup began.
fn save(cluster: &Cluster, outside: &Path) -> Result<u64> {
    serve_bucket(cluster, outside)?;
    curl(cluster, "POST", "8889/buckets/bucket/")?;
    open_shop(cluster)?;
    let keys = json!({"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"});
    apply_settings(
        cluster,
        SETTINGS,
        json!({"s3": {"url": bucket_url()}}),
        keys,
    )?;
    volume(cluster, SETTINGS, "backup files")?;
    ensure!(shell(cluster, "files", "cat /data/hook")? == "after\n");
    let last = shell(cluster, "database", "tail -n 1 /data/committed")?;
    let committed = last.trim().parse::<u64>().context("no row was committed")?;
    volume(cluster, SETTINGS, "backup database")?;
    let data = cluster.layout().data(MEMBER);
    let create = format!(
        "backup create @/state --key-file @/keys --data-dir {}",
        data.display()
    );
    control(cluster, outside, "rotate encryption-key @/keys")?;
    control(cluster, outside, &create)?;
    Ok(committed)
}

fn recover(cluster: &mut Cluster, outside: &Path) -> Result<()> {
    serve_bucket(cluster, outside)?;
    let own = address(MEMBER).context("a member has an address")?;
    let data = cluster.layout().data(MEMBER);
    fs::remove_dir(&data)?;
    let restore = format!(
        "backup restore @/state --lost-site --key-file @/keys --name control-1 --advertise {own} --data-dir {}",
        data.display()
    );
    control(cluster, outside, &restore)?;
    cluster.restart(MEMBER)?;
    cluster.write_kubeconfig(MEMBER)?;
    cluster.wait_for_text(
        Deadline::seconds(60),
        "get namespaces --request-timeout=5s",
        "shop",
    )?;
    cluster.join_node(NODE, &cluster.token("node")?, &format!("{own}:6444"))?;
    cluster.restart(NODE)?;
    cluster.wait_for_nodes(&Progress::quiet())?;
    import_image(cluster)?;
    wait_for_shop(cluster)
}

fn check(cluster: &Cluster, committed: u64) -> Result<()> {
    let count = format!("psql -Atc 'select count(*) from numbers where n <= {committed}'");
    let found = shell(cluster, "database", &count)?;
    ensure!(
        found.trim().parse::<u64>()? == committed,
        "{found} of {committed} rows"
    );
    let files = shell(cluster, "files", SHOW_FILES)?;
    ensure!(files == FILES, "{files}");
    // The files were read between the two hooks.
    ensure!(shell(cluster, "files", "cat /data/hook")? == "before\n");

    let password = format!("RESTIC_PASSWORD={PASSWORD}");
    let repository = format!("--repo=s3:{}/shop/files", bucket_url());
    let mut arguments = vec!["-i", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret"];
    arguments.extend([password.as_str(), "restic", repository.as_str()]);
    arguments.extend(["--no-cache", "dump", "latest", "/two"]);
    let by_plain_restic = cluster.exec(Host::Client, "env", &arguments)?;
    check_contains(&by_plain_restic, &["two"])
}
