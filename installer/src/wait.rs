//! Waits until a started program does its work, and shows what it waits for.

use std::{
    os::unix::net::UnixStream,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::{
    api::{Api, MemberRow, NODES},
    installed::{Identity, NODE_DIR},
    systemd::{self, Unit},
};

pub(crate) const PAUSE: Duration = Duration::from_millis(300);
/// The time between two lines that say what is missing.
const REPORT_PERIOD: Duration = Duration::from_secs(10);
/// A program that has exited this often will not fix itself.
const RESTARTS_MAX: u32 = 2;

/// Returns the members once this one votes.
pub(crate) async fn for_member(own: &Identity, limit: Duration) -> Result<Vec<MemberRow>> {
    let look = async || check_member(own).await;
    until("the member", systemd::MEMBER, limit, look).await
}

pub(crate) async fn check_member(own: &Identity) -> Result<Vec<MemberRow>> {
    let members = Api::as_admin(&[own.advertise])?.members().await?;
    let row = members.iter().find(|row| row.id == own.id);
    let row = row.context("the cluster has not admitted it yet")?;
    ensure!(row.role != "learner", "it copies the cluster's data");
    ensure!(row.state == "ready", "its state is {}", row.state);
    Ok(members)
}

pub(crate) async fn for_node(api: &Api, name: &str, limit: Duration) -> Result<()> {
    let look = async || {
        // The Node stays Ready for a while after its agent has died.
        ensure!(agent_answers(), "the agent is starting");
        check_ready(&api.get(&format!("{NODES}/{name}")).await?)
    };
    until("the node", systemd::AGENT, limit, look).await
}

pub(crate) fn agent_answers() -> bool {
    UnixStream::connect(Path::new(NODE_DIR).join("agent.sock")).is_ok()
}

pub(crate) fn check_ready(node: &Value) -> Result<()> {
    let conditions = node["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    let ready = ready.context("the agent has not reported yet")?;
    let text = |field: &str| ready[field].as_str().unwrap_or_default();
    ensure!(
        text("status") == "True",
        "{}: {}",
        text("reason"),
        text("message")
    );
    Ok(())
}

/// Repeats `look` until it succeeds. Gives up early if the unit keeps failing.
async fn until<T>(
    what: &str,
    unit: Unit,
    limit: Duration,
    look: impl AsyncFn() -> Result<T>,
) -> Result<T> {
    let (began, restarts) = (Instant::now(), unit.restarts());
    let mut reported = began;
    loop {
        let why = match look().await {
            Ok(found) => return Ok(found),
            Err(why) => why,
        };
        if unit.has_ended() || unit.restarts() >= restarts + RESTARTS_MAX {
            bail!("{} fails. Its log ends with:\n{}", unit.0, unit.log());
        }
        let waited = began.elapsed().as_secs();
        ensure!(
            began.elapsed() < limit,
            "{what} is not ready after {waited} s: {why:#}. The log of {} ends with:\n{}",
            unit.0,
            unit.log()
        );
        if reported.elapsed() >= REPORT_PERIOD {
            eprintln!("  waiting for {waited} s: {why:#}");
            reported = Instant::now();
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_that_is_not_ready_gives_its_reason() {
        let with = |status: &str| {
            let other = json!({"type": "DiskPressure", "status": "True"});
            let ready = json!({"type": "Ready", "status": status, "reason": "PodsCutOff", "message": "why"});
            check_ready(&json!({"status": {"conditions": [other, ready]}}))
        };
        assert!(with("True").is_ok());
        assert_eq!(with("False").unwrap_err().to_string(), "PodsCutOff: why");
        assert!(with("Unknown").is_err());
        assert!(check_ready(&json!({})).is_err());
    }
}
