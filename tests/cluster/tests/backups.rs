//! The procedures for backups in `docs/reference/cluster/control-plane-members.md`.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use cluster_tests::{Scenario, Step, check_contains, check_responses};
use serde_json::{Value, json};
use testbed::cluster::{Cluster, Host, Spec, address};
use testbed::{Deadline, Progress};

const MEMBER: Host = Host::Control(1);
const NODE: Host = Host::Node(1);
/// The member's address after its restore elsewhere.
const NEW: &str = "198.18.0.19";

#[test]
#[ignore = "cargo xtask test --long backups"]
fn cluster_is_backed_up_and_restored() {
    Scenario::new(Spec::named("backups").nodes(1), STEPS).run();
}

#[test]
#[ignore = "needs seaweedfs: cargo xtask test --long backups"]
fn scheduled_backups_reach_s3() {
    const STEPS: &[Step] = &[Step::new(
        "bucket_keeps_the_newest_backups_and_they_are_whole",
        uploads,
    )];
    Scenario::new(Spec::named("backups-s3").nodes(1), STEPS).run();
}

pub(crate) const STEPS: &[Step] = &[
    Step::needed("backup_is_verified_and_a_damaged_one_is_refused", creates),
    Step::new(
        "restore_in_place_undoes_later_writes_and_keeps_the_pods",
        restores_in_place,
    ),
    Step::needed(
        "restore_at_another_address_needs_only_the_backup_and_its_key",
        restores_elsewhere,
    )
    .long(),
    Step::new(
        "restore_starts_the_pods_that_were_deleted",
        restores_deleted_pods,
    )
    .long(),
    Step::new("schedule_keeps_the_stated_number", schedules),
];

/// Runs `fairlead-control` on the member's host. `@` stands for the cluster's folder, `%` for the data directory.
fn control(cluster: &Cluster, line: &str) -> Result<String> {
    let (folder, data) = (cluster.layout().folder(), cluster.layout().data(MEMBER));
    let words = line.split_whitespace().map(|word| match word {
        "%" => data.display().to_string(),
        word => word.replace('@', &folder.to_string_lossy()),
    });
    let words: Vec<_> = words.collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let program = cluster.workspace().binary("fairlead-control")?;
    cluster.exec(MEMBER, program, &words)
}

fn check_refused(cluster: &Cluster, line: &str, why: &str) -> Result<()> {
    let error = control(cluster, line).err();
    let error = error.with_context(|| format!("{line}: it succeeded"))?;
    check_contains(&error.to_string(), &[why])
}

fn creates(cluster: &mut Cluster) -> Result<()> {
    cluster.apply_hello(&Progress::start())?;
    cluster.kubectl()?.ok("create configmap in-the-backup")?;
    control(cluster, "rotate encryption-key @/keys")?;
    control(cluster, "backup create @/a --data-dir % --key-file @/keys")?;
    let summary = control(cluster, "backup verify @/a --key-file @/keys")?;
    check_contains(&summary, &["member:    control-1", "encrypted: yes"])?;
    check_refused(cluster, "backup verify @/a", "--key-file")?;
    check_refused(cluster, "backup create @/a --data-dir %", "exists already")?;
    check_refused(cluster, "backup verify @/keys", "not a backup")?;

    control(cluster, "backup create @/plain --data-dir % --stale")?;
    let folder = cluster.layout().folder();
    let shows_names = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("in-the-backup");
    let mut plain = fs::read(folder.join("plain"))?;
    ensure!(shows_names(&plain) && !shows_names(&fs::read(folder.join("a"))?));
    let middle = plain.len() / 2;
    plain[middle] ^= 1;
    fs::write(folder.join("plain"), plain)?;
    check_refused(cluster, "backup verify @/plain", "damaged")?;
    let restore = "backup restore @/plain --data-dir @/new --name b --advertise 127.0.0.1";
    check_refused(cluster, restore, "damaged")?;
    ensure!(!folder.join("new").exists(), "a refusal left files");
    Ok(())
}

fn restores_in_place(cluster: &mut Cluster) -> Result<()> {
    let own = address(MEMBER).context("a member has an address")?;
    let restore = format!(
        "backup restore @/a --key-file @/keys --data-dir % --name control-1 --advertise {own} --replace"
    );
    check_refused(cluster, &restore, "stop the member")?;
    check_restore(cluster, |cluster| control(cluster, &restore).map(drop))
}

fn restores_elsewhere(cluster: &mut Cluster) -> Result<()> {
    check_restore(cluster, |cluster| {
        fs::remove_dir_all(cluster.layout().data(MEMBER))?;
        let host = cluster.netns(MEMBER)?;
        host.ip(&format!("address add {NEW}/24 dev eth0"))?;
        let flags = format!("--data-dir % --name new --advertise {NEW}");
        control(
            cluster,
            &format!("backup restore @/a --key-file @/keys {flags}"),
        )?;
        let old = address(MEMBER).context("a member has an address")?;
        let file = cluster.layout().data(NODE).join("agent.toml");
        let settings = fs::read_to_string(&file)?;
        fs::write(
            &file,
            settings.replace(&format!("{old}:"), &format!("{NEW}:")),
        )?;
        cluster.kill(NODE)?;
        cluster.restart(NODE)
    })
}

fn restores_deleted_pods(cluster: &mut Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    kubectl.ok("delete deployment hello -n hello --cascade=foreground")?;
    ensure!(kubectl.ok("get pods -n hello -o name")?.is_empty());
    cluster.kill(MEMBER)?;
    let flags = format!("--data-dir % --name new --advertise {NEW} --replace");
    control(
        cluster,
        &format!("backup restore @/a --key-file @/keys {flags}"),
    )?;
    cluster.restart(MEMBER)?;
    wait_for_api(cluster)?;
    // The backup calls the pods ready before they run again.
    cluster.wait_for(Deadline::seconds(60), "three pods answer", || {
        let published = cluster.wait_published("hello", "hello", &Progress::quiet())?;
        let report = cluster.traffic(
            Host::Client,
            &format!("{}:80 --requests 100", published.vip),
        )?;
        check_responses(&report, 100, 3).map(Some)
    })
}

/// Changes the cluster, kills its member, and checks that `restore` brings back the state of the backup.
fn check_restore(
    cluster: &mut Cluster,
    restore: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    let containers = "get pods -n hello -o jsonpath={.items[*].status.containerStatuses[*]['containerID','restartCount']}";
    let before = kubectl.ok(containers)?;
    ensure!(!before.is_empty(), "no container runs");
    kubectl.ok("delete configmap in-the-backup")?;
    kubectl.ok("scale deployment/hello -n hello --replicas 4")?;
    cluster.wait_published("hello", "hello", &Progress::quiet())?;
    let seen = kubectl.ok("create configmap later -o jsonpath={.metadata.resourceVersion}")?;

    cluster.kill(MEMBER)?;
    restore(cluster)?;
    cluster.restart(MEMBER)?;
    wait_for_api(cluster)?;
    kubectl.ok("get configmap in-the-backup")?;
    check_contains(&kubectl.run("get configmap later")?.stderr, &["NotFound"])?;
    let watch = format!("get --raw /api/v1/pods?watch=1&timeoutSeconds=5&resourceVersion={seen}");
    let watched = kubectl.run(&watch)?;
    check_contains(&(watched.stdout + &watched.stderr), &["Expired"])?;
    // This asks the node itself, so it has a session, and its maps have lost the fourth pod.
    let published = cluster.wait_published("hello", "hello", &Progress::quiet())?;
    let report = cluster.traffic(
        Host::Client,
        &format!("{}:80 --requests 100", published.vip),
    )?;
    check_responses(&report, 100, 3)?;
    let after = kubectl.ok(containers)?;
    ensure!(after == before, "{before} became {after}");
    Ok(())
}

fn wait_for_api(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl()?;
    cluster.wait_for(Deadline::seconds(60), "the API", || {
        let response = kubectl.ok("get namespaces --request-timeout=5s");
        response.map(|_| Some(()))
    })
}

/// Restarts the member with a backup every second, and further options.
fn restart_with_schedule(cluster: &mut Cluster, options: &str) -> Result<()> {
    let file = cluster.layout().data(MEMBER).join("control.toml");
    let keys = cluster.layout().folder().join("keys");
    let schedule = format!("backup_interval = '1s'\nbackup_keep = 2\nbackup_key_file = {keys:?}");
    let present = fs::read_to_string(&file)?;
    fs::write(
        &file,
        format!("{present}\n[options]\n{schedule}\n{options}"),
    )?;
    cluster.kill(MEMBER)?;
    cluster.restart(MEMBER)?;
    wait_for_api(cluster)
}

/// Waits until `list` has two backups, and the first one that it had is gone.
fn wait_for_rotation(cluster: &Cluster, list: impl Fn() -> Result<Vec<String>>) -> Result<()> {
    let mut first = None;
    cluster.wait_for(Deadline::seconds(120), "a backup to expire", || {
        let mut names = list()?;
        names.retain(|name| name.ends_with(".backup"));
        let Some(oldest) = names.iter().min() else {
            return Ok(None);
        };
        let is_gone = first.get_or_insert_with(|| oldest.clone()) != oldest;
        Ok((is_gone && names.len() == 2).then_some(()))
    })
}

fn names_in(directory: &Path) -> Result<Vec<String>> {
    let files = directory.read_dir()?;
    let names = files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned()));
    names.collect()
}

fn schedules(cluster: &mut Cluster) -> Result<()> {
    restart_with_schedule(cluster, "")?;
    let directory = cluster.layout().data(MEMBER).join("backups");
    wait_for_rotation(cluster, || names_in(&directory))?;
    let metrics = cluster.kubectl()?.ok("get --raw /metrics")?;
    let succeeded = "fairlead_backup_last_success_timestamp_seconds{to=\"disk\"} 1";
    check_contains(&metrics, &[succeeded])?;
    // Without --key-file, it takes the schedule's key.
    control(cluster, "backup create @/b --data-dir %")?;
    control(cluster, "backup verify @/b --key-file @/keys")?;
    cluster.kill(MEMBER)?;
    let names = names_in(&directory)?;
    for name in names.iter().filter(|name| name.ends_with(".backup")) {
        let file = directory.join(name);
        let verify = format!("backup verify {} --key-file @/keys", file.display());
        control(cluster, &verify)?;
    }
    check_refused(cluster, "backup create @/c --data-dir %", "member run")
}

fn uploads(cluster: &mut Cluster) -> Result<()> {
    /// The bucket, in the file server of seaweedfs.
    const BUCKET: &str = "http://127.0.0.1:8888/buckets/bucket";
    let folder = cluster.layout().folder().to_owned();
    let key = json!({"accessKey": "id", "secretKey": "se/cr+et"});
    let user =
        json!({"name": "member", "credentials": [key], "actions": ["Read", "Write", "List"]});
    let users = folder.join("s3.json");
    fs::write(&users, json!({"identities": [user]}).to_string())?;
    let credentials = folder.join("credentials");
    let text = "aws_access_key_id = id\naws_secret_access_key = se/cr+et\n";
    fs::write(&credentials, text)?;
    // It ends with the host's cgroup.
    cluster
        .launch(MEMBER, cluster.workspace().tools().join("weed"))?
        .arguments(["server", "-ip=127.0.0.1", "-s3", "-volume.max=20"])
        .arguments(["-master.volumeSizeLimitMB=64"])
        .arguments([format!("-dir={}", folder.display())])
        .arguments([format!("-s3.config={}", users.display())])
        .start(&folder.join("weed.log"))?;
    let curl = |cluster: &Cluster, arguments: &[&str]| {
        let common = ["-fsS", "--noproxy", "*", "-H", "Accept: application/json"];
        cluster.exec(MEMBER, "curl", &[&common[..], arguments].concat())
    };
    cluster.wait_for(Deadline::seconds(120), "the bucket", || {
        curl(cluster, &["-X", "POST", &format!("{BUCKET}/")]).map(Some)
    })?;
    control(cluster, "rotate encryption-key @/keys")?;
    let url = "backup_s3_url = 'http://127.0.0.1:8333/bucket/a/b'";
    let options = format!("{url}\nbackup_s3_credentials_file = {credentials:?}");
    restart_with_schedule(cluster, &options)?;
    let list = || -> Result<Vec<String>> {
        let page: Value = serde_json::from_str(&curl(cluster, &[&format!("{BUCKET}/a/b/")])?)?;
        let entries = page["Entries"].as_array().into_iter().flatten();
        let names = entries.filter_map(|entry| entry["FullPath"].as_str()?.rsplit('/').next());
        Ok(names.map(str::to_owned).collect())
    };
    let download = folder.join("download");
    let check_newest = |bytes_min: u64| {
        cluster.wait_for(Deadline::seconds(120), "a large enough backup", || {
            let newest = list()?.into_iter().max().context("the bucket is empty")?;
            let url = format!("{BUCKET}/a/b/{newest}");
            curl(cluster, &["-o", &download.to_string_lossy(), &url])?;
            Ok((download.metadata()?.len() >= bytes_min).then_some(()))
        })?;
        control(cluster, "backup verify @/download --key-file @/keys")
    };
    wait_for_rotation(cluster, list)?;
    check_newest(1)?;

    // A backup of this size is uploaded in parts.
    let large = folder.join("large");
    fs::write(&large, "x".repeat(900_000))?;
    for number in 0..10 {
        let create = format!("create configmap c{number} --from-file={}", large.display());
        cluster.kubectl()?.ok(&create)?;
    }
    check_newest(9_000_000).map(drop)
}
