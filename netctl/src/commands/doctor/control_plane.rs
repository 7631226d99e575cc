//! Asks the leader for its findings, and diagnoses a control plane that cannot answer.

use std::time::Duration;

use anyhow::anyhow;
use fairlead_api::doctor::Check;
use fairlead_client::{Client, Error};
use fairlead_views::doctor::{FINDINGS_PATH, Finding, Severity, Subject, findings_path};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::source::decode;

pub(super) const MEMBERS_PATH: &str = "/fairlead/v1/members";
/// A member waits 2 s for the others when it lists them.
const RESPONSE_WAIT: Duration = Duration::from_secs(4);
/// An election and a new leader's first round take less.
const ELECTION_WAIT: Duration = Duration::from_secs(7);
const RETRY_PAUSE: Duration = Duration::from_millis(300);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Members {
    members: Vec<Member>,
    leader_lost_at: Option<String>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    role: String,
    state: String,
}

/// The leader's findings, or the reason why there are none.
pub(crate) async fn findings(
    client: &Client,
    namespace: Option<&str>,
) -> anyhow::Result<Vec<Finding>> {
    let path = namespace.map_or(FINDINGS_PATH.to_owned(), findings_path);
    let (client, begun) = (client.clone().within(RESPONSE_WAIT), Instant::now());
    loop {
        // A leader that has just lost its quorum still answers, so the members are always asked too.
        let (response, members, version) = tokio::join!(
            client.get(&path),
            client.get(MEMBERS_PATH),
            client.get("/version")
        );
        // A user who may not list the members still gets the findings.
        let members: Option<Members> = members.ok().and_then(|list| decode(list).ok());
        if let Some(lost) = members.as_ref().and_then(lost_majority) {
            return Ok(vec![lost]);
        }
        let error = match response {
            Ok(findings) => return decode(findings),
            Err(error) => error,
        };
        let finding = match status(&error) {
            Some(403) if namespace.is_none() => {
                return Err(anyhow!(error)
                    .context("give -n NAMESPACE, unless you may read the whole cluster"));
            }
            Some(..500) => return Err(error.into()),
            None if matches!(error, Error::Login(_) | Error::Kubeconfig(_)) => {
                return Err(error.into());
            }
            None if members.is_none() && !is_response(&version) => unreachable(error),
            _ if begun.elapsed() < ELECTION_WAIT => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            _ => without_findings(error, members.as_ref()),
        };
        return Ok(vec![finding]);
    }
}

pub(super) fn has_answered(findings: &[Finding]) -> bool {
    let silences = [Check::ControlPlaneUnreachable, Check::NoQuorum].map(Check::name);
    !findings
        .iter()
        .any(|one| silences.iter().any(|name| one.check == *name))
}

/// Whether a finding says that there are no others to be had.
pub(crate) fn is_silence(finding: &Finding) -> bool {
    finding.check == Check::NotExamined.name() || !has_answered(std::slice::from_ref(finding))
}

fn status(error: &Error) -> Option<u16> {
    match error {
        Error::Refused { code, .. } => Some(code.as_u16()),
        _ => None,
    }
}

fn is_response(reply: &Result<Value, Error>) -> bool {
    reply
        .as_ref()
        .err()
        .is_none_or(|error| status(error).is_some())
}

/// No election can end while half of the voters are silent, so this needs no wait.
fn lost_majority(list: &Members) -> Option<Finding> {
    let voters = || list.members.iter().filter(|one| one.role != "learner");
    let silent = voters().filter(|one| one.state == "silent");
    let silent: Vec<_> = silent.map(|one| one.name.as_str()).collect();
    let all = voters().count();
    (!silent.is_empty() && silent.len() * 2 >= all).then(|| {
        let (left, names) = (all - silent.len(), silent.join(", "));
        no_quorum(
            &format!("This member reaches only {left} of {all} voters. Silent: {names}"),
            Some(list),
        )
    })
}

fn without_findings(error: Error, members: Option<&Members>) -> Finding {
    let cause = format!("{:#}", anyhow!(error));
    let leader = members.and_then(|list| list.members.iter().find(|one| one.role == "leader"));
    let Some(Member { name, .. }) = leader else {
        return no_quorum(
            &format!("A member answers, but it reaches no leader: {cause}"),
            members,
        );
    };
    let message = format!("The leader {name} gives no findings: {cause}");
    let remedy =
        format!("Try again. If it lasts, read `journalctl -u fairlead-control` on {name}.");
    finding(Check::NotExamined, Severity::Warning, &message, &remedy)
}

fn no_quorum(cause: &str, members: Option<&Members>) -> Finding {
    let message = format!("{cause}. Pods and traffic go on, but nothing can change.");
    let remedy = "Start `fairlead-control` on the missing members, and check port 6445 between them. \
        If a majority is gone for good, see `fairlead-control member force-new-cluster --help`.";
    let mut lost = finding(Check::NoQuorum, Severity::Critical, &message, remedy);
    if let Some(since) = members.and_then(|list| list.leader_lost_at.clone()) {
        lost.since = since;
    }
    lost
}

fn unreachable(error: Error) -> Finding {
    let message = format!(
        "The kubeconfig's server does not answer: {:#}.",
        anyhow!(error)
    );
    let remedy = "Try another member's address. On a member, run `systemctl status fairlead-control`. \
        On a node, `netctl --socket /var/lib/fairlead/agent/agent.sock status` works without the control plane.";
    finding(
        Check::ControlPlaneUnreachable,
        Severity::Critical,
        &message,
        remedy,
    )
}

fn finding(check: Check, severity: Severity, message: &str, remedy: &str) -> Finding {
    Finding {
        check: check.name().to_owned(),
        severity,
        subject: Subject::cluster(),
        message: message.to_owned(),
        remedy: remedy.to_owned(),
        since: format!("{:.0}", Timestamp::now()),
        ..Finding::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_findings_are_blamed_on_the_leader_if_any() {
        for (role, check, message) in [
            (
                "leader",
                "NotExamined",
                "The leader a gives no findings: cannot reach a",
            ),
            ("follower", "NoQuorum", "A member answers, but"),
        ] {
            let list = decode(json!({"members": [{"name": "a", "role": role, "state": "ready"}]}));
            let error = Error::Dial {
                target: "a".to_owned(),
                source: std::io::ErrorKind::TimedOut.into(),
            };
            let found = without_findings(error, Some(&list.unwrap()));
            assert_eq!(found.check, check);
            assert!(
                found.needs_person() && found.message.starts_with(message),
                "{found:?}"
            );
        }
    }

    #[test]
    fn quorum_is_lost_when_half_of_the_voters_are_silent() {
        for (members, is_lost) in [
            ("leader:ready", false),
            ("leader:ready follower:ready follower:silent", false),
            ("leader:ready learner:silent", false),
            ("leader:ready follower:silent", true),
            (
                "leader:ready follower:silent follower:silent learner:ready",
                true,
            ),
        ] {
            let rows = members.split(' ').filter_map(|row| row.split_once(':'));
            let rows = rows.map(|(role, state)| json!({"name": "a", "role": role, "state": state}));
            let list = decode(json!({"members": Vec::from_iter(rows), "leaderLostAt": "then"}));
            let since = lost_majority(&list.unwrap()).map(|lost| lost.since);
            assert_eq!(since.as_deref(), is_lost.then_some("then"), "{members}");
        }
    }
}
