use std::{fs::File, io::Write as _, time::Duration};

use super::*;
use crate::{framing::Format, record::Id};

type Records = Vec<(Id, String)>;

fn file_with(text: &str) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// As after a start: `saved` with these files.
fn log_of(saved: SavedLog, files: &[File]) -> Log {
    let mut log = Log::restore(saved);
    let first = log.segments.first().map_or(1, |first| first.id >> 64);
    log.segments.clear();
    for (number, file) in (1_u128..).zip(files).filter(|(n, _)| *n >= first) {
        let mut segment = Segment::new(number << 64, file.try_clone().unwrap());
        segment.measure().unwrap();
        // A temporary file has no name.
        segment.is_removed = false;
        log.segments.push(segment);
    }
    log
}

fn read(log: &mut Log, format: Format, now: Instant, count_max: usize) -> Records {
    let (mut reader, mut records) = (Reader::default(), Vec::new());
    let is_ended = false;
    let turn = Turn {
        format,
        is_ended,
        now,
    };
    while records.len() < count_max {
        let progress = log.read(&mut reader, turn, |id, frame| {
            records.push((id, String::from_utf8_lossy(frame.text).into_owned()));
            records.len() < count_max
        });
        if progress.unwrap() != Progress::More {
            break;
        }
    }
    records
}

fn texts(records: &Records) -> Vec<&str> {
    records.iter().map(|(_, text)| text.as_str()).collect()
}

fn cri(lines: &[&str]) -> String {
    let line = |line: &&str| ["2026-01-01T00:00:00Z ", *line, "\n"].concat();
    lines.iter().map(line).collect()
}

#[test]
fn restart_after_any_record_finds_the_same_rest() {
    let long = "x".repeat(100_000);
    let files = [
        cri(&["stdout F a", "stderr F b", "stdout F  a2", "stdout P c"]),
        cri(&["stderr F  b2", "stdout F c2", &format!("stderr F {long}")]) + "torn",
        cri(&["stdout F {}", "stderr F {}"]),
    ];
    let (files, now) = (files.map(|text| file_with(&text)), Instant::now());
    let fresh = || log_of(SavedLog::default(), &files);
    let all = read(&mut fresh(), Format::Cri, now, usize::MAX);
    let expected = ["a\n a2", "b\n b2", "cc2", long.as_str(), "torn", "{}", "{}"];
    assert_eq!(texts(&all), expected);
    for count in 1..all.len() {
        let mut log = fresh();
        read(&mut log, Format::Cri, now, count);
        log.commit();
        let rest = read(
            &mut log_of(log.saved(), &files),
            Format::Cri,
            now,
            usize::MAX,
        );
        assert_eq!(rest, all[count..], "after {count}");
    }
}

#[test]
fn record_ended_by_the_clock_ends_there_again() {
    let (files, now) = ([file_with("error\n at one\n")], Instant::now());
    let mut log = log_of(SavedLog::default(), &files);
    assert!(read(&mut log, Format::Text, now, 9).is_empty());
    let sent = read(&mut log, Format::Text, now + Duration::from_secs(1), 9);
    assert_eq!(texts(&sent), ["error\n at one"]);

    // The log shipper dies before the response, and the trace goes on.
    (&files[0]).write_all(b" at two\n{}\nhalf").unwrap();
    let again = read(&mut log_of(log.saved(), &files), Format::Text, now, 9);
    assert_eq!(texts(&again), ["error\n at one", " at two", "{}"]);
    assert_eq!(again[0], sent[0]);
}

#[test]
fn lost_segments_count_their_unread_lines() {
    let files = [3, 5, 1].map(|count| file_with(&cri(&vec!["stdout F {}"; count])));
    let (mut log, mut losses) = (log_of(SavedLog::default(), &files), Losses::default());
    read(&mut log, Format::Cri, Instant::now(), 1);
    log.lose(0, &mut losses);
    assert_eq!((losses.missed_lines, losses.batched_lines), (2, 1));
    // Without its file, the lines are estimated.
    log.segments[0].file = None;
    log.retain(|segment| segment.file.is_some(), &mut losses);
    assert_eq!(losses.missed_lines, 7);
    assert_eq!(read(&mut log, Format::Cri, Instant::now(), 9).len(), 1);
}

#[test]
fn hole_of_a_terabyte_is_skipped() {
    use std::os::unix::fs::FileExt as _;

    let files = [file_with("")];
    files[0].write_all_at(b"{}\n", (1 << 40) + 5).unwrap();
    let mut log = log_of(SavedLog::default(), &files);
    let records = read(&mut log, Format::Text, Instant::now(), 9);
    assert_eq!(texts(&records), ["{}"]);
}
