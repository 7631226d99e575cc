//! `netctl why`: the chain of objects behind one thing or one URL, with the doctor's findings about them.

mod chain;
mod request;
mod state;
#[cfg(test)]
mod tests;
mod world;

use std::fmt::Write;

use anyhow::{bail, ensure};
use clap::Args;
use fairlead_client::Client;
use fairlead_views::doctor::{Finding, OTHERS, Subject};
use serde::Serialize;

use self::{chain::Link, world::World};
use super::doctor;
use crate::{
    output::{self, Output},
    source::Source,
};

#[derive(Args)]
pub(crate) struct Options {
    /// An object of any kind, such as `deployment/web`, or a URL, such as `https://shop.example/cart`.
    #[arg(value_name = "KIND/NAME|URL")]
    thing: String,
    /// The namespace. Defaults to the context's. A URL is looked up in all namespaces that you may read.
    #[arg(long, short, value_name = "NAMESPACE")]
    namespace: Option<String>,
}

#[derive(Default, Serialize)]
struct Explanation {
    /// The predicted way of the URL's request through a proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<request::Outcome>,
    chain: Vec<Link>,
    findings: Vec<Finding>,
    /// The kinds that the user may not list, and that the chain may therefore lack.
    unread: Vec<&'static str>,
}

pub(crate) async fn run(source: Source, options: &Options, output: Output) -> anyhow::Result<()> {
    ensure!(
        options.namespace.as_deref() != Some(""),
        "--namespace must not be empty"
    );
    let source = source.confined(options.namespace.clone())?;
    let Source::Cluster { client, .. } = &source else {
        bail!("only the control plane knows why: give --kubeconfig");
    };
    let mut explanation = Explanation::default();
    let (world, target, services) = if options.thing.contains("://") {
        let found = request::follow(&source, &options.thing, options.namespace.is_some()).await?;
        explanation.request = found.outcome;
        (
            World::read(client, &found.route.namespace).await?,
            found.route,
            Some(found.services),
        )
    } else {
        let namespace = source.namespace().unwrap_or("default");
        let (target, object) = world::fetch(client, namespace, &options.thing).await?;
        let mut world = World::read(client, target.home()).await?;
        world.add(target.clone(), object);
        (world, target, None)
    };
    explanation.chain = chain::of(&world, &target, services.as_deref());
    explanation.findings = findings(client, &target).await?;
    if explanation
        .findings
        .iter()
        .any(|it| it.subject.kind == OTHERS)
    {
        output::warn("the doctor has more findings than it lists, so some may be missing here");
    }
    explanation
        .findings
        .retain(|finding| concerns(finding, &explanation.chain, &target));
    doctor::quote(client, &mut explanation.findings).await;
    explanation.unread = world.unread;
    match output.is_for_people() {
        true => output::write(&explanation.text())?,
        false => output::document(output, &explanation)?,
    }
    doctor::ensure_harmless(&explanation.findings)?;
    ensure!(
        !explanation.request.is_some_and(|it| it.fails),
        "the request fails: `netctl trace URL` shows each step"
    );
    Ok(())
}

/// Those of the thing's namespace, and those about nodes and other namespaces if the user may read them.
async fn findings(client: &Client, target: &Subject) -> anyhow::Result<Vec<Finding>> {
    let home = target.home();
    if home.is_empty() {
        return doctor::findings(client, None).await;
    }
    let (own, all) = tokio::join!(
        doctor::findings(client, Some(home)),
        doctor::findings(client, None)
    );
    let mut others = all.unwrap_or_default();
    others.retain(|it| {
        it.subject.home() != home && !["Cluster", OTHERS].contains(&it.subject.kind.as_str())
    });
    Ok([own?, others].concat())
}

fn concerns(finding: &Finding, chain: &[Link], target: &Subject) -> bool {
    let is_affected = |link: &Link| {
        // A route above the thing may suffer from its other Services.
        !link.is_above && finding.affects.iter().any(|it| it.subject == link.subject)
    };
    chain
        .iter()
        .any(|link| finding.subject == link.subject || is_affected(link))
        || finding
            .changes
            .iter()
            .any(|change| change.subject == *target)
        || (target.kind == "Namespace" && finding.subject.home() == target.name)
        || doctor::is_silence(finding)
}

impl Explanation {
    fn text(&self) -> String {
        let mut text = String::new();
        if let Some(request) = &self.request {
            let _infallible = writeln!(text, "The proxy: {}\n", request.outcome);
        }
        let title = |link: &Link| format!("{}{}", "  ".repeat(link.depth), link.subject);
        let width = self
            .chain
            .iter()
            .map(|link| title(link).len())
            .max()
            .unwrap_or_default();
        for link in &self.chain {
            let own = self.findings.iter().filter(|it| it.subject == link.subject);
            let checks = Vec::from_iter(own.map(|it| format!("  <- {}", it.check))).concat();
            let line = format!("{:width$}  {}{checks}", title(link), link.state);
            let _infallible = writeln!(text, "{}", line.trim_end());
        }
        if !self.unread.is_empty() {
            let _infallible = writeln!(text, "You may not list {}.", self.unread.join(", "));
        }
        match self.findings.is_empty() {
            true => {
                text + "\nThe doctor has checked these objects, and has no finding about them.\n"
            }
            false => text + "\n" + &doctor::text(&self.findings),
        }
    }
}
