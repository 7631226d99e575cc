use std::fs;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fairlead_shim::log_file::{Rotation, move_away};
use serde_json::json;

use super::*;

const LOG: &str = "\
2026-01-01T00:00:01.000000000Z stdout F one
2026-01-01T00:00:02.000000000Z stdout P tw
2026-01-01T00:00:02.000000000Z stdout F o
2026-01-01T00:00:03Z stderr F three
";

async fn read(request: LogRequest) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    fs::write(&path, LOG).unwrap();
    let (sender, mut receiver) = mpsc::channel(8);
    send(path, request, || false, sender).await;
    let mut text = Vec::new();
    while let Some(chunk) = receiver.recv().await {
        text.extend_from_slice(&chunk.unwrap());
    }
    String::from_utf8(text).unwrap()
}

#[tokio::test]
async fn lines_are_joined_and_stripped() {
    assert_eq!(read(LogRequest::default()).await, "one\ntwo\nthree\n");
}

#[tokio::test]
async fn tail_counts_joined_lines() {
    let request = LogRequest {
        tail_lines: Some(2),
        ..LogRequest::default()
    };
    assert_eq!(read(request).await, "two\nthree\n");
    let none = LogRequest {
        tail_lines: Some(0),
        ..LogRequest::default()
    };
    assert_eq!(read(none).await, "");
}

#[tokio::test]
async fn since_timestamps_and_limit_are_honoured() {
    let since_time = Some("2026-01-01T00:00:03Z".parse().unwrap());
    let request = LogRequest {
        since_time,
        timestamps: true,
        ..LogRequest::default()
    };
    assert_eq!(
        read(request).await,
        "2026-01-01T00:00:03.000000000Z three\n"
    );
    let limited = LogRequest {
        limit_bytes: Some(6),
        ..LogRequest::default()
    };
    assert_eq!(read(limited).await, "one\ntw");
}

fn append(path: &Path, message: &str) {
    let mut file = File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    writeln!(file, "2026-01-01T00:00:01Z stdout F {message}").unwrap();
}

/// Follows a log while it is rotated `rotations` times between two looks, and its container ends.
async fn followed(rotations: usize) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    append(&path, "first");
    let runs = Arc::new(AtomicBool::new(true));
    let (seen, (sender, mut receiver)) = (Arc::clone(&runs), mpsc::channel(8));
    let request = LogRequest {
        follow: true,
        ..LogRequest::default()
    };
    tokio::spawn(send(
        path.clone(),
        request,
        move || seen.load(Ordering::SeqCst),
        sender,
    ));
    assert_eq!(receiver.recv().await.unwrap().unwrap(), "first\n");
    for number in 0..rotations {
        append(&path, &number.to_string());
        move_away(&path, Rotation::default()).unwrap();
    }
    append(&path, "last");
    runs.store(false, Ordering::SeqCst);
    let mut text = Vec::new();
    while let Some(chunk) = receiver.recv().await {
        text.extend_from_slice(&chunk.unwrap());
    }
    String::from_utf8(text).unwrap().replace('\n', " ")
}

#[tokio::test]
async fn follower_reads_every_file_that_is_still_kept() {
    assert_eq!(followed(1).await, "0 last ");
    assert_eq!(followed(4).await, "0 1 2 3 last ");
    // Four rotated files are kept, and the follower holds the first one open.
    assert_eq!(followed(7).await, "0 3 4 5 6 last ");
}

#[tokio::test]
async fn log_that_was_just_moved_away_is_still_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    append(&path, "one");
    move_away(&path, Rotation::default()).unwrap();
    let (sender, mut receiver) = mpsc::channel(8);
    send(path, LogRequest::default(), || true, sender).await;
    assert_eq!(receiver.recv().await.unwrap().unwrap(), "one\n");
}

#[test]
fn status_decides_which_run_is_meant() {
    // The state, the run in `lastState`, and the attempts without and with `previous`. The latest run is 3.
    for (state, last, expected) in [
        ("running", None, [Some(3), None]),
        ("running", Some("2"), [Some(3), Some(2)]),
        ("terminated", Some("2"), [Some(3), Some(2)]),
        ("waiting", Some("3"), [Some(3), Some(3)]),
        ("waiting", Some("2"), [Some(2), Some(2)]),
    ] {
        let status = json!({"initContainerStatuses": [{
            "name": "a", "containerID": "3", "restartCount": 3, "state": {state: {}},
            "lastState": {"terminated": last.map(|id| json!({"containerID": id}))},
        }]});
        let status: PodStatus = serde_json::from_value(status).unwrap();
        let found = [false, true].map(|previous| attempt(Some(&status), "a", previous));
        assert_eq!(found, expected, "{state} {last:?}");
    }
}

#[test]
fn termination_message_is_the_end_of_a_long_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0.log");
    let line = |text: &str| format!("2026-01-01T00:00:01.000000000Z stdout F {text}\n");
    let long = "x".repeat(100_000);
    for (log, expected) in [
        (LOG.to_owned(), "one\ntwo\nthree\n".to_owned()),
        (line("a").repeat(5000), "a\n".repeat(80)),
        (line(&long), format!("{}\n", &long[..2047])),
    ] {
        fs::write(&path, log).unwrap();
        assert_eq!(termination_tail(&path), Some(expected));
    }
}
