//! From restic's complaints to an error that says what to do.
//!
//! restic 0.14 ends with the code 1 after nearly every failure, so only its words tell them apart.

use std::time::Duration;

use serde_json::Value;

/// A damaged pack is named at the beginning, and the fatal error comes last.
const FIRST_LINES_KEPT: usize = 2;
const LINES_KEPT: usize = 5;
const LINE_CHARS_MAX: usize = 280;
const SEPARATOR: &str = "; ";
const NOT_OPENED: &str = "the repository did not open";
const NO_RESPONSE: &str = "the destination does not answer in time: check that its server works, its port, and that \
    policies let the mover out";

/// restic's words, and the remedy. The first match counts.
const REMEDIES: [(&[&str], &str); 13] = [
    (
        &[
            "no space left on device",
            "quota exceeded",
            "ssh_fx_failure",
        ],
        "the destination may be full: make room there, and keep fewer backups",
    ),
    (
        &["already locked"],
        "another restic has locked the repository: a later backup removes that lock once it is 30 minutes old",
    ),
    (
        &["repository contains errors", "ciphertext verification"],
        "the repository is damaged: repair it with restic, or move it aside and make a new backup",
    ),
    (
        &["bucket does not exist"],
        "create the bucket, or correct spec.destination.s3.url",
    ),
    // The server has taken the bucket from the host name, and the path for a key.
    (
        &["bucketexists: the specified key does not exist"],
        "move the bucket in spec.destination.s3.url from the host name to the path, and set virtualHosted",
    ),
    (
        &["signature", "access denied", "access key"],
        "the server refuses the Secret's AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: check them and their rights",
    ),
    (
        &["x509: certificate is valid for", "contain any ip sans"],
        "the server's certificate is for another name: correct spec.destination.s3.url, or add the name to the \
         certificate, which is BUCKET.HOST with virtualHosted",
    ),
    (
        &["x509:"],
        "the server's certificate is not trusted: put its authority into the Secret's ca.crt, or install the \
         package ca-certificates on the node",
    ),
    (
        &[
            "dial tcp",
            "ssh: connect to host",
            "could not resolve hostname",
        ],
        "the destination cannot be reached: check its address, and that policies let the mover out",
    ),
    (&["timed out during banner exchange"], NO_RESPONSE),
    // restic often ends before it has passed on what ssh said.
    (
        &["unable to start the sftp session"],
        "ssh cannot connect or log in: check that the server runs, spec.destination.sftp, the Secret's known_hosts \
         and ssh-privatekey, and that policies let the mover out",
    ),
    (
        &["permission denied", "read-only file system"],
        "check that the destination may be read and written",
    ),
    // restic may have named a cause before its time was over, so this comes last.
    (
        &[NOT_OPENED, "i/o timeout", "deadline exceeded"],
        NO_RESPONSE,
    ),
];

/// The first and the last lines of restic's standard error.
#[derive(Clone, Debug, Default)]
pub(crate) struct Complaints(Vec<String>);

impl Complaints {
    pub(crate) fn add(&mut self, line: &str) {
        let json: Value = serde_json::from_str(line).unwrap_or_default();
        let said = [&json["message"], &json["error"]["message"], &json["item"]];
        let text = said.into_iter().find_map(Value::as_str).unwrap_or(line);
        // restic 0.14 asks this after any failure to open a repository.
        if text.trim().is_empty() || text.starts_with("Is there a repository") {
            return;
        }
        if self.0.len() == LINES_KEPT {
            self.0.remove(FIRST_LINES_KEPT);
        }
        self.0.push(shortened(text.trim()));
    }

    pub(crate) fn text(&self) -> String {
        self.0.join(SEPARATOR)
    }
}

/// Cuts the middle out, because the cause follows a long path.
fn shortened(line: &str) -> String {
    let count = line.chars().count();
    if count <= LINE_CHARS_MAX {
        return line.to_owned();
    }
    let start = String::from_iter(line.chars().take(LINE_CHARS_MAX / 2));
    let end = String::from_iter(line.chars().skip(count - LINE_CHARS_MAX / 2));
    format!("{start}…{end}")
}

/// How a command of restic has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// `None` if it was killed.
    pub(crate) code: Option<i32>,
    pub(crate) text: String,
}

impl Failure {
    /// restic has said only this within `limit`, and has not opened the repository.
    pub(crate) fn of_slow_opening(limit: Duration, said: &Complaints) -> Self {
        let mut lines = vec![format!("{NOT_OPENED} within {limit:?}")];
        lines.extend_from_slice(&said.0);
        let (code, text) = (Some(1), lines.join(SEPARATOR));
        Self { code, text }
    }

    /// Whether the destination has answered that it has no repository. No other failure may lead to a new one.
    pub(crate) fn is_repository_missing(&self) -> bool {
        let absences = [
            "no such file or directory",
            "file does not exist",
            "key does not exist",
        ];
        self.says("unable to open config file") && absences.iter().any(|words| self.says(words))
    }

    /// Whether restic has complained of nothing before its fatal error.
    pub(crate) fn is_one_line(&self) -> bool {
        !self.text.contains(SEPARATOR)
    }

    /// `words` are in lower case.
    pub(crate) fn says(&self, words: &str) -> bool {
        self.text.to_lowercase().contains(words)
    }

    pub(crate) fn explain(&self, repository: &str) -> String {
        if self.says("wrong password") {
            return format!(
                "the password in the Secret's RESTIC_PASSWORD does not open {repository}: set the repository's current password"
            );
        }
        if self.is_repository_missing() {
            return format!(
                "there is no backup at {repository}: check the claim's name and spec.destination"
            );
        }
        let mut remedies = REMEDIES.iter();
        let known = remedies.find(|(signs, _)| signs.iter().any(|sign| self.says(sign)));
        let remedy = match (self.code, known) {
            (None, _) => "restic was killed, probably for lack of memory: raise spec.memoryLimit",
            (Some(_), Some((_, remedy))) => *remedy,
            (Some(_), None) => "restic has failed",
        };
        format!("{remedy} ({repository}: {})", self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(stderr: &str) -> Failure {
        let mut complaints = Complaints::default();
        for line in stderr.lines() {
            complaints.add(line);
        }
        let (code, text) = (Some(1), complaints.text());
        Failure { code, text }
    }

    #[test]
    fn only_an_absent_repository_may_be_created() {
        for (cause, expected) in [
            ("stat /d/config: no such file or directory", true),
            ("Lstat: file does not exist", true),
            ("Stat: The specified key does not exist.", true),
            ("Stat: The specified bucket does not exist", false),
            (
                "Stat: The request signature we calculated does not match",
                false,
            ),
            (
                "Stat: dial tcp 127.0.0.1:1: connect: connection refused",
                false,
            ),
        ] {
            let stderr = format!(
                "Fatal: unable to open config file: {cause}\nIs there a repository at the following location?\n/d"
            );
            assert_eq!(
                failure(&stderr).is_repository_missing(),
                expected,
                "{cause}"
            );
        }
    }

    #[test]
    fn slow_opening_blames_the_server_unless_restic_knows_more() {
        let (limit, mut said) = (Duration::from_secs(9), Complaints::default());
        assert_eq!(
            Failure::of_slow_opening(limit, &said).explain("r"),
            format!("{NO_RESPONSE} (r: the repository did not open within 9s)")
        );
        said.add("Stat: Access Denied.");
        let error = Failure::of_slow_opening(limit, &said).explain("r");
        assert!(error.starts_with("the server refuses"), "{error}");
    }

    #[test]
    fn errors_of_old_and_new_versions_get_their_remedy() {
        let full = format!(
            r#"{{"message_type":"exit_error","code":1,"message":"Fatal: write /{}: no space left on device"}}"#,
            "d/".repeat(300)
        );
        let damaged = format!(
            "pack 5c4f0238 contains 2 errors\n{}Fatal: repository contains errors",
            "advice\n".repeat(20)
        );
        for (stderr, expected) in [
            (
                "Fatal: wrong password or no key found",
                "RESTIC_PASSWORD does not open r",
            ),
            (full.as_str(), "may be full"),
            (damaged.as_str(), "is damaged"),
            (damaged.as_str(), "pack 5c4f0238"),
            (
                "unable to create lock in backend: repository is already locked by PID 2",
                "30 minutes",
            ),
            (
                "Stat(<config/>) returned error, retrying after 1s: Stat: The specified bucket does not exist",
                "create the bucket",
            ),
            (
                "Fatal: create repository at s3:https://b.s3.test/x failed: client.BucketExists: The specified key does not exist.",
                "from the host name to the path",
            ),
            (
                "x509: certificate is valid for s3.test, not b.s3.test",
                "for another name",
            ),
            (
                "x509: cannot validate certificate for 192.0.2.1 because it doesn't contain any IP SANs",
                "for another name",
            ),
            ("x509: certificate signed by unknown authority", "ca.crt"),
            (
                "Fatal: unable to start the sftp session, error: EOF",
                "known_hosts",
            ),
            (
                "subprocess ssh: ssh: connect to host nas port 22: Connection refused\nunable to start the sftp session",
                "cannot be reached",
            ),
            (
                "subprocess ssh: Connection timed out during banner exchange\nunable to start the sftp session",
                "does not answer",
            ),
            ("something new", "restic has failed (r: something new)"),
        ] {
            let error = failure(stderr).explain("r");
            assert!(error.contains(expected), "{error}");
        }
    }
}
