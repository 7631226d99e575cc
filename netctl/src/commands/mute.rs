//! `netctl mute`: creates a Mute for findings that exist.

use anyhow::{Context, ensure};
use clap::Args;
use fairlead_api::{
    codec::Codec,
    mute::{Mute, namespace_for},
};
use fairlead_views::doctor::Finding;
use jiff::{Span, SpanRelativeTo, Timestamp};
use serde_json::json;

use crate::{commands::doctor, global::Global, output, source::Source};

#[derive(Args)]
pub(crate) struct Options {
    /// The finding's check, such as CrashLoop.
    check: String,
    /// The object that the finding is about, such as deployment/web or node/a. Defaults to all objects of the
    /// namespace.
    #[arg(value_name = "KIND/NAME")]
    subject: Option<String>,
    /// The subject's namespace; the context's unless given. Nodes and members need none.
    #[arg(long, short, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// For how long, such as 2h or 7d.
    #[arg(long = "for", value_name = "DURATION", value_parser = end)]
    until: Timestamp,
    /// Why nobody needs to act. This text is shown with the finding.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

pub(crate) async fn run(global: &Global, options: &Options) -> anyhow::Result<()> {
    let source = Source::new(global)?;
    let api = source.control_plane()?;
    let namespace = options.namespace.as_deref().or(source.namespace());
    let namespace = namespace.unwrap_or("default");
    let mut findings = doctor::findings(api, Some(namespace)).await?;
    if options.namespace.is_none() {
        // Only an administrator gets the findings without a namespace.
        findings.extend(doctor::findings(api, None).await.unwrap_or_default());
    }
    let mute = mute_for(options, namespace, &findings)?;
    let home = mute.metadata.namespace.as_deref().unwrap_or_default();
    let path = format!("/apis/net.fairlead.io/v1alpha1/namespaces/{home}/mutes");
    let object = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "Mute",
        "metadata": {"generateName": format!("{}-", options.check.to_lowercase())}, "spec": mute.spec,
    });
    let created = api.post(&path, &object).await.context("create the Mute")?;
    if !global.output.is_for_people() {
        return output::document(global.output, &created);
    }
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let until = options.until;
    output::write(&format!(
        "Muted until {until:.0}. `kubectl delete mute {name} -n {home}` ends it earlier.\n"
    ))
}

/// The Mute in `namespace`, or else the one for the cluster. One that covers nothing is most likely a mistake.
fn mute_for(options: &Options, namespace: &str, findings: &[Finding]) -> anyhow::Result<Mute> {
    let subject = options.subject.as_deref().unwrap_or_default();
    let (kind, name) = subject.split_once('/').unwrap_or((subject, ""));
    let spec = json!({
        "check": options.check, "kind": kind, "name": name, "reason": options.reason,
        "until": format!("{:.0}", options.until),
    });
    let mut mute = Mute::from_value(&json!({"spec": spec}))?;
    let covers_one = [namespace, ""].into_iter().any(|home| {
        mute.metadata.namespace = Some(namespace_for(home).to_owned());
        let mut there = findings.iter().filter(|it| it.subject.namespace == home);
        there.any(|it| mute.covers(&it.check, &it.subject.kind, home, &it.subject.name))
    });
    ensure!(
        covers_one,
        "the namespace {namespace} has no such finding: take its check and its subject from `netctl doctor`. \
         To mute one in advance, create a Mute (see `kubectl explain mute.spec`)"
    );
    Ok(mute)
}

fn end(duration: &str) -> Result<Timestamp, &'static str> {
    let span = duration
        .parse::<Span>()
        .ok()
        .filter(|span| span.is_positive());
    let length = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let end = length.and_then(|length| Timestamp::now().checked_add(length).ok());
    end.ok_or("must be a length of time, such as 90m, 2h or 7d")
}

#[cfg(test)]
mod tests {
    use fairlead_views::doctor::Subject;

    use super::*;

    #[test]
    fn mute_lies_where_its_finding_is_and_needs_one() {
        let findings = [
            ("CrashLoop", Subject::new("Deployment", "shop", "web")),
            (
                "CrashLoop",
                Subject::new("Deployment", "kube-system", "api"),
            ),
            ("DiskFilling", Subject::new("Node", "", "a")),
        ];
        let findings = findings.map(|(check, subject)| Finding {
            check: check.to_owned(),
            subject,
            ..Finding::default()
        });
        for (check, subject, expected) in [
            ("CrashLoop", Some("deployment/web"), Some("shop")),
            ("CrashLoop", None, Some("shop")),
            ("CrashLoop", Some("deployment/api"), None),
            ("DiskFilling", Some("node/a"), Some("kube-system")),
            ("DiskFilling", Some("node/b"), None),
        ] {
            let options = Options {
                check: check.to_owned(),
                subject: subject.map(str::to_owned),
                namespace: None,
                until: Timestamp::UNIX_EPOCH,
                reason: "known".to_owned(),
            };
            let mute = mute_for(&options, "shop", &findings).ok();
            let home = mute.and_then(|it| it.metadata.namespace);
            assert_eq!(home.as_deref(), expected, "{check} {subject:?}");
        }
    }

    #[test]
    fn duration_counts_days_and_is_positive() {
        let hours = |text| {
            end(text).map(|end| (end.as_second() - Timestamp::now().as_second() + 1800) / 3600)
        };
        assert_eq!([hours("7d"), hours("2h")], [Ok(168), Ok(2)]);
        assert!(
            ["0s", "-1h", "soon", "3"]
                .into_iter()
                .all(|text| end(text).is_err())
        );
    }
}
