//! The mover with the real restic, and a directory as its destination. Each of restic's commands takes half a second to
//! derive its key, so these tests belong to the long suite.

use std::future::pending;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use fairlead_api::volume_backup::mover::{Hooks, Line};
use serde_json::{Value, from_value, json};
use tempfile::TempDir;
use tokio::net::UnixListener;

use super::*;
use crate::hook::{SOCKET, send_end, send_output};

/// The volumes of a mover's pod.
struct Pod {
    paths: Paths,
    _root: TempDir,
}

impl Pod {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::below(root.path().to_str().unwrap());
        for dir in [
            "data/lost+found",
            "dev",
            "secret",
            "tmp",
            "run/hooks",
            "annotations",
        ] {
            fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        fs::write(root.path().join("secret/RESTIC_PASSWORD"), "right").unwrap();
        Self { paths, _root: root }
    }

    fn file(&self, path: &str) -> PathBuf {
        Path::new(&self.paths.data).join(path)
    }

    fn in_repository(&self, path: &str) -> Vec<PathBuf> {
        let dir = Path::new(&self.paths.destination).join("shop/data");
        let entries = fs::read_dir(dir.join(path)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    fn replace_volume(&self) {
        fs::remove_dir_all(&self.paths.data).unwrap();
        fs::create_dir(&self.paths.data).unwrap();
    }

    async fn perform(&self, task: &Task) -> Result<Outcome, String> {
        perform(task, &self.paths, &Proxies::default(), pending()).await
    }
}

fn task(work: Value) -> Task {
    let destination = json!({"directory": {"claimName": "nas"}});
    let task = json!({"destination": destination, "repository": "shop/data", "isBlock": false, "work": work});
    from_value(task).unwrap()
}

fn backup(series: &str) -> Task {
    task(json!({"Backup": {"series": series, "exclude": ["data", "/top"], "keep": {"last": 1}}}))
}

fn restore(backup: &str) -> Task {
    task(json!({"Restore": {"backup": backup}}))
}

fn check_error(result: Result<Outcome, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn any_error_fits_into_a_termination_message() {
    for piece in ["\"", "\u{1}", "é", "€a"] {
        let error = piece.repeat(5000);
        let written = message(Outcome {
            error,
            ..Outcome::default()
        });
        assert!(written.len() <= 4096, "{piece}");
    }
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn files_come_back_and_an_empty_successor_displaces_none() {
    let pod = Pod::new();
    check_error(pod.perform(&restore("")).await, "there is no backup at");
    fs::create_dir(pod.file("sub")).unwrap();
    for path in ["top", "sub/top", "sub/data"] {
        fs::write(pod.file(path), path).unwrap();
    }
    chown(pod.file("sub/top"), Some(7), Some(8)).unwrap();
    chown(pod.file(""), Some(9), Some(9)).unwrap();
    fs::set_permissions(pod.file(""), fs::Permissions::from_mode(0o2750)).unwrap();
    pod.perform(&backup("old")).await.unwrap();
    let saved = pod.perform(&backup("old")).await.unwrap();
    assert_eq!((saved.bytes, saved.warning.as_str()), (7, ""));

    pod.replace_volume();
    assert_eq!(pod.perform(&backup("new")).await.unwrap().warning, "");
    assert_eq!(pod.in_repository("snapshots").len(), 2);
    pod.perform(&restore("")).await.unwrap();
    assert_eq!(fs::read_dir(pod.file("")).unwrap().count(), 0);

    let time = saved.backup_time.unwrap().0.to_string();
    let restored = pod.perform(&restore(&time)).await.unwrap();
    assert_eq!(restored.backup, saved.backup);
    assert_eq!(restored.warning, "");
    let [root, file] = ["", "sub/top"].map(|path| pod.file(path).metadata().unwrap());
    assert_eq!((root.uid(), root.mode() & 0o7777), (9, 0o2750));
    assert_eq!((file.uid(), file.gid()), (7, 8));
    assert!(!pod.file("top").exists() && !pod.file("sub/data").exists());

    let restic = Restic::new(&restore(""), &pod.paths, &Proxies::default())
        .await
        .unwrap();
    let mut paths = Vec::new();
    let note = |line: &Line| {
        if let Line::Entry { path, .. } = line {
            paths.push(path.clone());
        }
    };
    let browsed = listing::browse(&restic, &saved.backup, "sub/", note).await;
    browsed.unwrap();
    assert_eq!(paths, ["/sub/top"]);
    let absent = task(json!({"Browse": {"backup": saved.backup, "path": "/top"}}));
    check_error(pod.perform(&absent).await, "has no /top");
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn claim_starts_empty_only_if_there_is_surely_no_backup() {
    let pod = Pod::new();
    let or_empty = |backup: &str| task(json!({"Restore": {"backup": backup, "orEmpty": true}}));
    let newest = or_empty("");
    assert_eq!(pod.perform(&newest).await.unwrap().backup, NO_BACKUP);
    check_error(pod.perform(&or_empty("0123abcd")).await, "no backup at");

    fs::write(pod.file("kept"), "kept").unwrap();
    let saved = pod.perform(&backup("a")).await.unwrap();
    pod.replace_volume();
    assert_eq!(pod.perform(&newest).await.unwrap().backup, saved.backup);
    assert!(pod.file("kept").exists());

    let record = pod.in_repository("snapshots").remove(0);
    fs::remove_file(&record).unwrap();
    assert_eq!(pod.perform(&newest).await.unwrap().backup, NO_BACKUP);
    let password = Path::new(&pod.paths.secret).join("RESTIC_PASSWORD");
    fs::write(&password, "wrong").unwrap();
    check_error(pod.perform(&newest).await, "does not open");
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn restore_warns_of_a_backup_that_lacks_files() {
    let pod = Pod::new();
    fs::write(pod.file("top"), "excluded").unwrap();
    let saved = pod.perform(&backup("a")).await.unwrap();
    assert!(!saved.warning.is_empty());
    pod.replace_volume();
    let restored = pod.perform(&restore("")).await.unwrap();
    assert_eq!(restored.backup, saved.backup);
    assert!(restored.warning.contains("lacks files"));
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn dump_is_saved_only_if_it_is_whole() {
    let pod = Pod::new();
    let listener = UnixListener::bind(Path::new(&pod.paths.hooks).join(SOCKET)).unwrap();
    let mut dump = backup("a");
    dump.hooks = Some(Hooks {
        dump: vec!["pg_dump".to_owned()],
        dump_file: "restore/dump.sql".to_owned(),
        ..Hooks::default()
    });
    // More than a pipe holds, so that restic has begun when the command fails.
    let rows = vec![b'r'; 1 << 20];
    for (output, end, expected) in [
        (&rows[..], Some(Ok(())), ""),
        (&rows[1..], Some(Err("code 1".to_owned())), "code 1"),
        (&rows[1..], None, "may have restarted"),
        (&rows[..0], Some(Ok(())), "nothing to save"),
    ] {
        let node = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert_eq!(Hook::receive(&mut socket).await.unwrap(), Hook::Dump);
            send_output(&mut socket, output).await.unwrap();
            if let Some(end) = end {
                send_end(&mut socket, end).await.unwrap();
            }
        };
        let (result, ()) = tokio::join!(pod.perform(&dump), node);
        if expected.is_empty() {
            result.unwrap();
        } else {
            check_error(result, expected);
        }
        assert_eq!(pod.in_repository("snapshots").len(), 1, "{expected}");
        assert!(pod.in_repository("locks").is_empty(), "{expected}");
    }
    let restored = pod.perform(&restore("")).await.unwrap();
    assert!(restored.warning.contains("must load"));
    assert!(fs::read(pod.file("restore/dump.sql")).unwrap() == rows);
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn backup_of_an_unready_pod_displaces_no_good_one() {
    let pod = Pod::new();
    fs::write(pod.file("rows"), "all").unwrap();
    fs::write(&pod.paths.unready_pod, "").unwrap();
    let good = pod.perform(&backup("a")).await.unwrap();

    let listener = UnixListener::bind(Path::new(&pod.paths.hooks).join(SOCKET)).unwrap();
    let mut dump = backup("a");
    dump.hooks = Some(Hooks {
        dump: vec!["pg_dump".to_owned()],
        dump_file: "rows".to_owned(),
        ..Hooks::default()
    });
    // The pod becomes unready during the first backup, and stays so for the second.
    let node = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        Hook::receive(&mut socket).await.unwrap();
        send_output(&mut socket, b"half").await.unwrap();
        fs::write(&pod.paths.unready_pod, "db-0").unwrap();
        send_end(&mut socket, Ok(())).await.unwrap();
    };
    let (first, ()) = tokio::join!(pod.perform(&dump), node);
    check_error(first, "the pod db-0 was not ready");
    assert_eq!(pod.in_repository("snapshots").len(), 2);
    check_error(pod.perform(&backup("a")).await, "displaces no good backup");
    assert_eq!(pod.in_repository("snapshots").len(), 2);

    pod.replace_volume();
    let restored = pod.perform(&restore("")).await.unwrap();
    assert_eq!(restored.backup, good.backup);
    assert!(restored.warning.contains("is newer"), "{restored:?}");
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn backup_that_is_unready_and_partial_is_reported_by_its_last_id() {
    let pod = Pod::new();
    fs::write(pod.file("top"), "excluded").unwrap();
    let listener = UnixListener::bind(Path::new(&pod.paths.hooks).join(SOCKET)).unwrap();
    let mut save = backup("a");
    save.hooks = Some(Hooks {
        after: vec!["resume".to_owned()],
        ..Hooks::default()
    });
    let node = async {
        for (hook, unready_pod) in [(Hook::Before, ""), (Hook::After, "db-0")] {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert_eq!(Hook::receive(&mut socket).await.unwrap(), hook);
            fs::write(&pod.paths.unready_pod, unready_pod).unwrap();
            send_end(&mut socket, Ok(())).await.unwrap();
        }
    };
    let (result, ()) = tokio::join!(pod.perform(&save), node);
    let record = pod.in_repository("snapshots").remove(0);
    let id = record.file_name().unwrap().to_str().unwrap();
    check_error(result, &format!("saved as {}", &id[..8]));
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn device_comes_back_only_onto_one_that_is_large_enough() {
    let pod = Pod::new();
    let content = Vec::from_iter((0..3_000_000_u32).map(|index| (index % 251) as u8));
    fs::write(&pod.paths.device, &content).unwrap();
    let (mut save, mut fill) = (backup("a"), restore(""));
    save.is_block = true;
    pod.perform(&save).await.unwrap();
    check_error(pod.perform(&fill).await, "volumeMode: Block");
    fill.is_block = true;
    fs::write(&pod.paths.device, "small").unwrap();
    check_error(pod.perform(&fill).await, "use a larger claim");
    fs::write(&pod.paths.device, vec![1; content.len()]).unwrap();
    pod.perform(&fill).await.unwrap();
    assert!(fs::read(&pod.paths.device).unwrap() == content);
}

#[tokio::test]
#[ignore = "runs restic: cargo xtask test --long backups"]
async fn bucket_on_the_internet_is_reached_through_the_nodes_proxy() {
    let pod = Pod::new();
    for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        fs::write(Path::new(&pod.paths.secret).join(key), "key").unwrap();
    }
    // No resolver is asked for a label that is too long.
    let host = format!("{}.invalid", "a".repeat(64));
    let mut task = restore("");
    task.destination =
        from_value(json!({"s3": {"url": format!("https://{host}/bucket")}})).unwrap();
    let proxy = testkit::Listener::loopback()
        .serve_raw(|_| "HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n".to_owned());
    let url = format!("http://u:p@{}", proxy.address());
    let proxies = Proxies::from_variables(|name| (name == "https_proxy").then(|| url.clone()));
    let request = tokio::select! {
        biased;
        request = proxy.next() => request,
        ended = perform(&task, &pod.paths, &proxies, pending()) => panic!("{ended:?}"),
    };
    assert!(
        request.starts_with(&format!("CONNECT {host}:443 ")),
        "{request}"
    );
    assert!(request.contains("Basic dTpw"), "{request}");
}
