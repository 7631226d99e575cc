//! Checks the systemd units that are shipped.

use std::fs;

use crate::{read, root};

/// Otherwise a machine whose address comes late stays without its programs until somebody logs in.
#[test]
fn systemd_never_gives_up_on_a_service() {
    let files = fs::read_dir(root().join("deploy/systemd")).unwrap();
    let services: Vec<_> = files
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.extension().is_some_and(|kind| kind == "service"))
        .collect();
    assert!(!services.is_empty());
    for file in services {
        let unit = read(&file);
        let restart = setting(&unit, "[Service]", "Restart");
        // The runner ends when it has no more orders.
        let is_runner = file.ends_with("fairlead-upgrade.service");
        let expected = if is_runner { "on-failure" } else { "always" };
        assert_eq!(restart, Some(expected), "Restart of {file:?}");
        // systemd ignores this key in `[Service]`.
        let interval = setting(&unit, "[Unit]", "StartLimitIntervalSec");
        assert_eq!(interval, Some("0"), "StartLimitIntervalSec of {file:?}");
        // Without a limit, the default of 100 ms would flood the journal.
        let pause = setting(&unit, "[Service]", "RestartSec");
        assert!(pause.is_some(), "{file:?} needs RestartSec");
    }
}

/// The last value of `key` in a section.
fn setting<'a>(unit: &'a str, section: &str, key: &str) -> Option<&'a str> {
    let lines = unit.lines().skip_while(|line| *line != section).skip(1);
    lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        .last()
}
