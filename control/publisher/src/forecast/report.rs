//! Words a forecast as a few warnings of bounded length.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_objects::DryRun;
use fairlead_views::history::Peer;

use super::{flows::Flow, outcome::Harm};

const FLOWS_SHOWN_MAX: usize = 5;
/// For nodes, and for the reasons why their flows are missing.
const NAMED_MAX: usize = 3;
/// A pod's owner may have a name of any length, and a node may send any error.
const TEXT_CHARS_MAX: usize = 160;

/// The result of a forecast.
#[derive(Clone, Default)]
pub(super) struct Report {
    /// "NetworkPolicy shop/db", or "deleting 3 networkpolicies".
    change: String,
    /// Empty if the policies concern all namespaces.
    pub(super) namespace: String,
    /// The busiest first.
    pub(super) harmed: Vec<(Harm, Flow)>,
    /// The number of flows for which no time was left.
    pub(super) left_out: usize,
    /// Whether the user may not read the flows of all namespaces that the policies concern.
    pub(super) is_restricted: bool,
    /// The nodes whose flows are missing, by the reason.
    missing: BTreeMap<String, BTreeSet<String>>,
}

impl Report {
    pub(super) fn new(writes: &[DryRun]) -> Self {
        let Some(first) = writes.first() else {
            return Self::default();
        };
        let verb = if first.is_deletion { "deleting " } else { "" };
        Self {
            change: match writes.len() {
                1 => format!("{verb}{} {}", first.kind, first.name()),
                count => format!("{verb}{count} {}", first.plural),
            },
            namespace: first.name().namespace,
            ..Self::default()
        }
    }

    /// Notes that some or all flows of `node` are missing.
    pub(super) fn misses(&mut self, node: String, why: String) {
        self.missing.entry(why).or_default().insert(node);
    }

    /// The only warning if no forecast was possible.
    pub(super) fn unchecked(&self, why: &str) -> String {
        format!(
            "{} was not checked against recorded flows: {why}",
            self.change
        )
    }

    /// Empty if all flows were checked, and none is harmed.
    pub(super) fn lines(mut self) -> Vec<String> {
        let change = &self.change;
        self.harmed.sort_by_key(|(harm, _)| *harm);
        let (shown, rest) = self.harmed.split_at(self.harmed.len().min(FLOWS_SHOWN_MAX));
        let mut lines = Vec::from_iter(shown.iter().map(|(harm, flow)| {
            format!(
                "{change} {} {}{}",
                verb(*harm),
                describe(flow),
                reason(*harm)
            )
        }));
        if !rest.is_empty() {
            let runs = rest.chunk_by(|(one, _), (other, _)| verb(*one) == verb(*other));
            let counts =
                Vec::from_iter(runs.map(|run| format!("{} {} more", verb(run[0].0), run.len())));
            let (counts, command) = (counts.join(", and "), self.command(rest));
            lines.push(format!(
                "{change} {counts} of the flows that `{command}` lists"
            ));
        }
        for (why, nodes) in self.missing.iter().take(NAMED_MAX) {
            let named = Vec::from_iter(nodes.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
            let more = match nodes.len().saturating_sub(NAMED_MAX) {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            lines.push(format!(
                "{change} was not checked against all flows of {named}{more}: {}",
                cut(why)
            ));
        }
        if self.left_out > 0 {
            let count = self.left_out;
            lines.push(format!(
                "{change} was not checked against the {count} quietest flows: time ran out"
            ));
        }
        if self.is_restricted {
            lines.push(format!(
                "{change} was checked only in the namespaces where you have `get` on pods/log"
            ));
        }
        lines
    }

    /// The narrowest query that has all of `flows`.
    fn command(&self, flows: &[(Harm, Flow)]) -> String {
        let common = |value: fn(&Flow) -> Option<String>| {
            let values = BTreeSet::from_iter(flows.iter().map(|(_, flow)| value(flow)));
            let is_one = values.len() == 1;
            values.into_iter().next().flatten().filter(|_| is_one)
        };
        let options = [
            (
                "-n",
                Some(self.namespace.clone()).filter(|name| !name.is_empty()),
            ),
            ("--from", common(|flow| selector(&flow.from))),
            ("--to", common(|flow| selector(&flow.to))),
            ("--port", common(|flow| Some(flow.port?.to_string()))),
        ];
        let options = options
            .into_iter()
            .filter_map(|(name, value)| Some(format!(" {name} {}", value?)));
        format!("netctl flow history{}", String::from_iter(options))
    }
}

fn verb(harm: Harm) -> &'static str {
    match harm {
        Harm::Denied => "would deny",
        Harm::DeniedForSome | Harm::UnknownName | Harm::UnknownSummary => "may deny",
        Harm::Audited => "would audit",
    }
}

fn reason(harm: Harm) -> &'static str {
    match harm {
        Harm::Denied | Harm::Audited => "",
        Harm::DeniedForSome => ": it denies only some of these pods or their addresses",
        Harm::UnknownName => ": a rule's names may cover this address, but history has no names",
        Harm::UnknownSummary => ": this is a summary, which lacks the peer or the port",
    }
}

fn describe(flow: &Flow) -> String {
    let [from, to] = [&flow.from, &flow.to].map(|peer| cut(&peer.to_string()));
    let at = match (&flow.protocol, flow.port) {
        (Some(protocol), Some(port)) => format!(" {} {port}", cut(protocol)),
        (Some(protocol), None) => format!(" {}", cut(protocol)),
        (None, _) => String::new(),
    };
    let packets = match flow.packets() {
        1 => "1 packet".to_owned(),
        count => format!("{count} packets"),
    };
    format!("{from} -> {to}{at} ({packets}, last {})", flow.time)
}

/// `None` unless the peer's name is safe to paste into a shell.
fn selector(peer: &Peer) -> Option<String> {
    let text = peer.to_string();
    let is_plain = text
        .chars()
        .all(|one| one.is_ascii_alphanumeric() || "-./:".contains(one));
    (is_plain && text.len() <= TEXT_CHARS_MAX && peer.name != Peer::OTHERS).then_some(text)
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
