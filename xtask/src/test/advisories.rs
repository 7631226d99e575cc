//! Checks the dependencies against the published security advisories, where their databases can be reached.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testbed::{Progress, Workspace};

use super::lints::EBPF;
use crate::cargo;

/// The seconds for fetching a database. A network that drops the packets costs no more.
const FETCH_SECONDS: &str = "20";

/// # Errors
/// A dependency has an advisory. A database that is out of reach is no error.
pub(super) fn check(workspace: &Workspace, progress: &Progress) -> Result<()> {
    let unchecked = |what: &str, source: &str| {
        progress.step(format!(
            "advisories: {what} are NOT CHECKED, because {source} is out of reach"
        ));
    };
    if !crates(workspace)? {
        unchecked("the crates", "RustSec's database");
    }
    if !packages(workspace)? {
        unchecked("the console's packages", "the audit of npm's registry");
    }
    Ok(())
}

/// Returns whether the crates were checked.
fn crates(workspace: &Workspace) -> Result<bool> {
    let mut fetch = limited(workspace, "cargo-deny")?;
    fetch.args(["fetch", "db"]).env("GIT_TERMINAL_PROMPT", "0");
    if !fetch.output().context("run cargo deny")?.status.success() {
        return Ok(false);
    }
    for manifest in ["", EBPF] {
        let arguments = format!("{manifest} --log-level error check --disable-fetch advisories");
        let mut deny = Command::new(workspace.tools().join("cargo-deny"));
        deny.current_dir(workspace.root());
        cargo::run_to_end(deny.args(arguments.split_whitespace()), "cargo deny")
            .context("update the crate, or ignore the advisory in deny.toml with a reason")?;
    }
    Ok(true)
}

/// Returns whether the console's packages were checked. Its manifest does not tell the tools from what they build in.
fn packages(workspace: &Workspace) -> Result<bool> {
    let mut audit = limited(workspace, "npm")?;
    audit.args(["audit", "--json", "--fetch-retries=0"]);
    audit.current_dir(workspace.root().join("console"));
    let Some(names) = vulnerable(&audit.output().context("run npm audit")?.stdout) else {
        return Ok(false);
    };
    ensure!(
        names.is_empty(),
        "these packages have advisories: {}; run `npm audit` in console/, and update them",
        names.join(", ")
    );
    Ok(true)
}

fn limited(workspace: &Workspace, tool: &str) -> Result<Command> {
    let mut command = Command::new("timeout");
    command.arg(FETCH_SECONDS).arg(workspace.tools().join(tool));
    command.current_dir(workspace.root());
    command.env("PATH", workspace.search_path()?);
    Ok(command)
}

/// The packages that a report of `npm audit` rates as high or critical. `None` if it is an error instead of a report.
fn vulnerable(report: &[u8]) -> Option<Vec<String>> {
    let report: Value = serde_json::from_slice(report).ok()?;
    let packages = report["vulnerabilities"].as_object()?;
    let is_severe = |entry: &Value| matches!(entry["severity"].as_str(), Some("high" | "critical"));
    let severe = packages.iter().filter(|(_, entry)| is_severe(entry));
    Some(severe.map(|(name, _)| name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_audit_is_not_taken_for_a_clean_one() {
        for (report, expected) in [
            (r#"{"vulnerabilities": {}}"#, Some("")),
            (
                r#"{"vulnerabilities": {"a": {"severity": "high"}, "b": {"severity": "low"}}}"#,
                Some("a"),
            ),
            (r#"{"message": "connect ECONNREFUSED", "error": {}}"#, None),
            ("", None),
        ] {
            let names = vulnerable(report.as_bytes()).map(|names| names.join(" "));
            assert_eq!(names.as_deref(), expected, "{report}");
        }
    }
}
