//! Puts CHAP credentials into open-iscsi's record of a target.
//!
//! `iscsiadm` takes values only on its command line, which every user of the node can read. So it is given a
//! placeholder, and the agent replaces that in the record's file.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::storage::StringMap;

pub(super) const PLACEHOLDER: &str = "fairlead-placeholder";
/// Where the distributions keep the records, each with a directory for a target.
const DATABASES: [&str; 2] = ["/etc/iscsi/nodes", "/var/lib/iscsi/nodes"];
/// The longest name or password that open-iscsi keeps. It reads its records as root, into buffers of a fixed size.
const VALUE_BYTES_MAX: usize = 255;

/// Whether a setting is a name or a password, of either direction.
pub(super) fn is_secret(setting: &str) -> bool {
    let key = setting.strip_prefix("node.session.auth.");
    matches!(
        key,
        Some("username" | "password" | "username_in" | "password_in")
    )
}

/// Replaces the placeholders in the target's records.
pub(super) fn write(target: &str, secrets: &StringMap) -> io::Result<()> {
    check(secrets).map_err(io::Error::other)?;
    let mut unread = Vec::from(DATABASES.map(|dir| Path::new(dir).join(target)));
    let mut is_written = false;
    while let Some(path) = unread.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            unread.extend(entries.flatten().map(|entry| entry.path()));
        } else if let Ok(record) = fs::read_to_string(&path)
            && record.contains(PLACEHOLDER)
        {
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            fs::write(&path, fill(&record, secrets))?;
            is_written = true;
        }
    }
    if is_written {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "cannot set up CHAP: open-iscsi has no record of {target} in {}; link its database to one of them",
        DATABASES.join(" or ")
    )))
}

/// Refuses a value that does not fit one line of a record. Whoever edits the Secret's namespace chooses it.
fn check(secrets: &StringMap) -> Result<(), String> {
    for (key, value) in secrets {
        if value.contains(['\n', '\0']) {
            return Err(format!(
                "the Secret's key {key} holds a line break or a NUL: remove it"
            ));
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!(
                "the Secret's key {key} holds more than {VALUE_BYTES_MAX} bytes: shorten it"
            ));
        }
    }
    Ok(())
}

fn fill(record: &str, secrets: &StringMap) -> String {
    let lines = record.lines().map(|line| {
        let filled = line.split_once(" = ").and_then(|(name, value)| {
            let secret = secrets.get(name).filter(|_| value == PLACEHOLDER)?;
            Some(format!("{name} = {secret}\n"))
        });
        filled.unwrap_or_else(|| format!("{line}\n"))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::{StringMap, check};

    #[test]
    fn value_must_fit_one_line_of_a_record() {
        let verdict = |value: String| check(&StringMap::from([("password".to_owned(), value)]));
        assert_eq!(verdict("a".repeat(255)), Ok(()));
        for (value, why) in [
            ("a".repeat(256), "more than 255 bytes"),
            ("a\nb".to_owned(), "a line break"),
            ("a\0b".to_owned(), "a NUL"),
        ] {
            assert!(verdict(value).is_err_and(|message| message.contains(why)));
        }
    }
}
