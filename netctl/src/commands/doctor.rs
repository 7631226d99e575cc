//! `netctl doctor`.

mod bundle;
mod control_plane;
mod last_words;
mod network;
mod redact;

use std::{fmt::Write, path::PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_views::doctor::Finding;
use jiff::Timestamp;

use self::bundle::Bundle;
pub(super) use self::{
    control_plane::{findings, is_silence},
    last_words::quote,
};
use crate::{
    output::{self, Output},
    source::Source,
};

#[derive(Args)]
pub(crate) struct Options {
    /// Only this namespace. For this, you need only the permission to list pods in the namespace.
    #[arg(long, short, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Also write a tar.gz for a bug report, without secrets [default: fairlead-TIME.tar.gz].
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    bundle: Option<Option<PathBuf>>,
    /// Instead of the checks, try the paths between all nodes and to their gateways with real packets.
    #[arg(long, conflicts_with_all = ["namespace", "bundle"])]
    network: bool,
}

pub(crate) async fn run(source: &Source, options: &Options, output: Output) -> anyhow::Result<()> {
    let Source::Cluster { client, node, .. } = source else {
        bail!(
            "the doctor asks the control plane: give --kubeconfig. For one agent, run `netctl --socket FILE status`"
        );
    };
    let (namespace, node) = (options.namespace.as_deref(), node.as_deref());
    if options.network {
        return network::run(source, node, output).await;
    }
    ensure!(namespace != Some(""), "--namespace must not be empty");
    let mut findings = control_plane::findings(client, namespace).await?;
    if control_plane::has_answered(&findings) {
        for (kind, name) in [("namespace", namespace), ("node", node)] {
            if let Some(name) = name {
                source.ensure_exists(kind, name).await?;
            }
        }
    }
    findings
        .retain(|it| it.subject.kind != "Node" || node.is_none_or(|node| node == it.subject.name));
    let mut bundle = None;
    if let Some(file) = options.bundle.clone() {
        let file = file.unwrap_or_else(usual_bundle);
        let created = Bundle::create(&file, client);
        let created =
            created.with_context(|| format!("--bundle: cannot create {}", file.display()))?;
        bundle = Some((created, file));
    }
    // A bundle holds no output of a container.
    let mut shown = findings.clone();
    quote(client, &mut shown).await;
    if !output.is_for_people() {
        output::document(output, &shown)?;
    } else if findings.is_empty() {
        eprintln!("Nothing is wrong.");
    } else {
        output::write(&text(&shown))?;
    }
    if let Some((bundle, file)) = bundle {
        let written = bundle.fill(&findings, namespace, node).await;
        written.with_context(|| format!("cannot write {}", file.display()))?;
        eprintln!(
            "Wrote {}. It holds names, addresses and messages: read it before you publish it.",
            file.display()
        );
    }
    ensure_harmless(&findings)
}

/// Fails if a finding needs a person.
pub(super) fn ensure_harmless(findings: &[Finding]) -> anyhow::Result<()> {
    match findings.iter().filter(|one| one.needs_person()).count() {
        0 => Ok(()),
        1 => bail!("1 finding needs a person (see docs/reference/doctor.md)"),
        count => bail!("{count} findings need a person (see docs/reference/doctor.md)"),
    }
}

fn usual_bundle() -> PathBuf {
    let name = Timestamp::now().strftime("fairlead-%Y%m%d-%H%M%S.tar.gz");
    name.to_string().into()
}

pub(super) fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for finding in findings {
        let Finding {
            check,
            severity,
            subject,
            message,
            remedy,
            since,
            ..
        } = finding;
        let gap = if text.is_empty() { "" } else { "\n" };
        let _infallible = writeln!(
            text,
            "{gap}{severity}: {check}: {subject}, since {since}\n  {message}"
        );
        for line in details(finding) {
            let _infallible = writeln!(text, "    {line}");
        }
        let _infallible = writeln!(text, "  {remedy}");
    }
    text
}

/// The evidence, the changes and the affected things, a line each.
fn details(finding: &Finding) -> Vec<String> {
    const NAMED_MAX: usize = 6;
    let evidence = finding.evidence.iter();
    let mut lines = Vec::from_iter(evidence.map(|it| format!("evidence: {it}")));
    lines.extend(finding.changes.iter().map(|it| {
        let by = if it.by.is_empty() { "" } else { " by " };
        format!(
            "changed:  {} at {}{by}{}: {}",
            it.subject, it.at, it.by, it.what
        )
    }));
    // The subject stands there too if it has a second check.
    let others = finding.affects.iter();
    let others = others.filter(|it| it.subject != finding.subject);
    let named = others.clone().take(NAMED_MAX);
    let mut names = Vec::from_iter(named.map(|it| it.subject.to_string()));
    // One thing can stand there with two checks.
    names.dedup();
    if others.count() > NAMED_MAX {
        names.push("and more (see -o json)".to_owned());
    }
    if !names.is_empty() {
        lines.push(format!("affects:  {}", names.join(", ")));
    }
    lines.extend(finding.muted.iter().map(|it| {
        format!(
            "muted:    until {} by the Mute {}: {}",
            it.until, it.by, it.reason
        )
    }));
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn details_stand_between_the_message_and_the_remedy() {
        let web = json!({"kind": "Deployment", "namespace": "shop", "name": "web"});
        let finding = json!({
            "check": "PodStuck", "severity": "warning", "subject": web, "message": "Bad.", "remedy": "Fix it.", "since": "T2",
            "evidence": ["Seen."], "affects": [{"kind": "Service", "namespace": "shop", "name": "web"}],
            "changes": [{"subject": web, "at": "T1", "by": "helm", "what": "its image"}],
        });
        let expected = "warning: PodStuck: Deployment shop/web, since T2
  Bad.
    evidence: Seen.
    changed:  Deployment shop/web at T1 by helm: its image
    affects:  Service shop/web
  Fix it.
";
        assert_eq!(text(&[from_value(finding).unwrap()]), expected);
    }
}
