use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use fairlead_shim::log_file::{Rotation, move_away};
use futures::FutureExt as _;

use super::reader::{Reader, TEXT_BYTES_MAX};
use super::*;
use crate::logs::search_limits::{Limits, SEARCHES_PER_NAMESPACE};
use crate::logs::store::tests::{note, open};

/// The tests' lines are from the seconds before this one.
const NOW_S: i64 = 1_000_000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Appends lines that have the form `SECOND STREAM TAG TEXT`.
fn write(path: &Path, lines: impl IntoIterator<Item = impl AsRef<str>>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut text = Vec::new();
    for line in lines {
        let (second, rest) = line.as_ref().split_once(' ').unwrap();
        writeln!(text, "{} {rest}", at(second.parse().unwrap())).unwrap();
    }
    let file = File::options().create(true).append(true).open(path);
    file.unwrap().write_all(&text).unwrap();
}

fn search() -> Search {
    Search {
        namespace: "shop".to_owned(),
        ..Search::default()
    }
}

/// The texts that a search finds until it ends or pauses.
fn texts(progress: &mut Progress) -> Vec<String> {
    while progress.step(at(NOW_S)) == Next::Now {}
    let lines = progress.ready.drain(..).filter_map(|item| match item {
        Item::Line(line) => Some(line.text),
        Item::Found { .. } | Item::CaughtUp => None,
        other => panic!("{other:?}"),
    });
    lines.collect()
}

fn found(store: &Arc<LogStore>, search: Search) -> Vec<String> {
    texts(&mut Progress::new(Arc::clone(store), search, at(NOW_S)).unwrap())
}

fn log(dir: &Path, pod: &str, attempt: u32) -> PathBuf {
    dir.join(format!("shop_{pod}_{pod}-uid/app/{attempt}.log"))
}

#[test]
fn lines_of_all_runs_are_joined_merged_and_filtered() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), Arc::new(open(dir.path())));
    write(
        &log(dir, "a", 0),
        ["1 stdout F one", "2 stdout P ti", "3 stderr F two"],
    );
    move_away(&log(dir, "a", 0), Rotation::default()).unwrap();
    write(&log(dir, "a", 0), ["5 stdout F meout", "6 stdout P cut"]);
    write(&log(dir, "a", 1), ["999999 stdout F last"]);
    write(&log(dir, "b", 0), ["4 stdout F Timeout"]);
    note(&store, dir, "a", &[0, 1]);
    note(&store, dir, "b", &[0]);
    store.depart("b-uid");
    type Change = fn(&mut Search);
    let cases: [(Change, &str); 10] = [
        (|_| {}, "one two Timeout timeout cut last"),
        (|it| it.grep = Some("^timeout".to_owned()), "timeout"),
        (
            |it| (it.grep, it.ignore_case) = (Some("TIME".to_owned()), true),
            "Timeout timeout",
        ),
        (
            |it| (it.since, it.until) = (Some(at(5)), Some(at(6))),
            "timeout",
        ),
        (|it| it.tail = Some(3), "timeout cut last"),
        (
            |it| (it.tail, it.until) = (Some(3), Some(at(6))),
            "two Timeout timeout",
        ),
        (
            |it| (it.tail, it.since) = (Some(9), Some(at(6))),
            "cut last",
        ),
        (|it| it.tail = Some(0), ""),
        (|it| it.selectors = vec!["app=b".to_owned()], "Timeout"),
        (|it| it.container = Some("other".to_owned()), ""),
    ];
    for (change, expected) in cases {
        let mut search = search();
        change(&mut search);
        assert_eq!(
            found(&store, search.clone()).join(" "),
            expected,
            "{search:?}"
        );
    }
}

#[test]
fn reader_skips_to_its_time_and_loses_no_line() {
    let dir = tempfile::tempdir().unwrap();
    let (path, filler) = (log(dir.path(), "a", 0), "x".repeat(1000));
    for file in 0..3 {
        let seconds = file * 1000..(file + 1) * 1000;
        write(
            &path,
            seconds.map(|second| format!("{second} stdout F {filler}")),
        );
        move_away(&path, Rotation::default()).unwrap();
    }
    for since in [0, 700, 1000, 1001, 2999, 3000] {
        let mut reader = Reader::open(&path, at(since), false).unwrap().unwrap();
        let mut seconds = Vec::new();
        while reader.advance(false).unwrap() {
            seconds.push(reader.time.as_second());
        }
        assert!(
            (since - 700..=since).contains(&seconds[0]),
            "{since}: {}",
            seconds[0]
        );
        assert_eq!(seconds, Vec::from_iter(seconds[0]..3000));
    }
}

#[test]
fn endless_line_comes_in_pieces() {
    let dir = tempfile::tempdir().unwrap();
    let (path, text) = (log(dir.path(), "a", 0), "x".repeat(3 * TEXT_BYTES_MAX));
    write(&path, [format!("1 stderr F {text}")]);
    let mut reader = Reader::open(&path, Timestamp::MIN, false).unwrap().unwrap();
    let (mut joined, mut marks) = (Vec::new(), Vec::new());
    while reader.advance(false).unwrap() {
        joined.extend_from_slice(&reader.text);
        marks.push(reader.is_partial);
    }
    assert!(joined == text.as_bytes());
    assert_eq!(marks, [true, true, false]);
}

#[test]
fn follower_gets_new_lines_and_new_pods_once() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), Arc::new(open(dir.path())));
    write(&log(dir, "a", 0), ["1 stdout F old", "2 stdout F tail"]);
    note(&store, dir, "a", &[0]);
    let search = Search {
        follow: true,
        tail: Some(1),
        ..search()
    };
    let mut progress = Progress::new(Arc::clone(&store), search, at(10)).unwrap();
    // A pause notes the store's changes, and the next round reads.
    let mut news = || [(); 3].map(|()| texts(&mut progress)).concat().join(" ");
    assert_eq!(news(), "tail");
    write(
        &log(dir, "a", 0),
        ["11 stdout F new", "12 stdout P unfinished"],
    );
    assert_eq!(news(), "new");
    write(&log(dir, "b", 0), ["13 stdout F other"]);
    note(&store, dir, "b", &[0]);
    store.depart("a-uid");
    assert_eq!(news(), "unfinished other");
    assert_eq!(news(), "");
}

#[test]
fn busy_namespace_holds_up_no_other() {
    let limits = Limits::default();
    let mut running =
        Vec::from_iter((0..SEARCHES_PER_NAMESPACE).map(|_| limits.admit("a").unwrap()));
    assert!(limits.admit("a").is_err());
    limits.admit("b").unwrap();
    running.pop();
    limits.admit("a").unwrap();
}

#[tokio::test]
async fn expression_is_compiled_only_on_a_thread_for_searches() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    let begin = || {
        let grep = Some("a(".to_owned());
        LogSearch::new(Arc::clone(&store), Search { grep, ..search() })
    };
    let threads = &store.searches.threads;
    let taken = Vec::from_iter(std::iter::from_fn(|| threads.try_acquire().ok()));
    assert!(begin().now_or_never().is_none());
    drop(taken);
    assert!(begin().await.err().unwrap().contains("unclosed group"));
}

#[test]
fn search_leaves_out_the_logs_that_exceed_its_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, store) = (dir.path(), Arc::new(open(dir.path())));
    let long = format!("2 stdout F {}", "x".repeat(TEXT_BYTES_MAX - 1));
    for pod in (0..80).map(|number| format!("p{number}")) {
        write(&log(dir, &pod, 0), ["1 stdout F first", long.as_str()]);
        note(&store, dir, &pod, &[0]);
    }
    let mut progress = Progress::new(store, search(), at(NOW_S)).unwrap();
    while progress.step(at(NOW_S)) == Next::Now {}
    let mut others = progress
        .ready
        .iter()
        .filter(|item| !matches!(item, Item::Line(_)));
    assert!(others.any(|item| format!("{item:?}").contains("may hold 16 MiB")));
}
