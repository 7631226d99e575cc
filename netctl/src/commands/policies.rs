//! `netctl policy`: the effect of network policies on pods and nodes.

use anyhow::bail;
use fairlead_views::{
    merge::{self, OnNode},
    policies::{Action, Direction, NODE, Rule, Subject, Tier, policy_of},
    query,
};
use serde::Serialize;

use crate::{
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, sparse, wide},
};

/// The word for a node that is isolated only at some of its interfaces.
const PARTIAL: &str = "partial";

const PODS: &[Column<SubjectRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("POD", |row| cell(&row.subject.pod)),
    column("INGRESS", |row| cell(&row.ingress)),
    column("EGRESS", |row| cell(&row.egress)),
    column("POLICIES", |row| cell(&row.subject.policies)),
    column("DENIED", |row| cell(&row.denied)),
    sparse("NOT COVERED", |row| cell(&row.subject.uncovered_interfaces)),
    sparse("IN AUDIT", |row| {
        cell(&row.subject.audit.as_ref().map(|audit| &audit.policies))
    }),
    sparse("AUDITED", |row| cell(&row.audited)),
    wide("VPC", |row| cell(&row.subject.vpc)),
    wide("ADDRESSES", |row| cell(&row.subject.addresses)),
    wide("IDENTITY", |row| cell(&row.subject.identity)),
];

/// The first column is shown only if the rules belong to several nodes.
const RULES: &[Column<OnNode<RuleRow>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("DIRECTION", |row| cell(&row.body.direction)),
    sparse("MODE", |row| cell(&row.body.mode)),
    sparse("TIER", |row| cell(&row.body.tier)),
    sparse("ACTION", |row| cell(&row.body.action)),
    column("POLICY", |row| cell(&row.body.policy)),
    column("WITH", |row| cell(&row.body.peers)),
    column("PORTS", |row| cell(&row.body.ports)),
    column("CONNECTIONS", |row| cell(&row.body.connections)),
];

/// A pod or node with the values of its computed columns.
#[derive(Serialize)]
struct SubjectRow {
    #[serde(flatten)]
    subject: Subject,
    node: String,
    ingress: &'static str,
    egress: &'static str,
    denied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    audited: Option<u64>,
}

/// A rule, or the treatment of the traffic that no rule matches.
#[derive(Serialize)]
struct RuleRow {
    direction: Direction,
    /// Set if the subject has a policy in audit mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<&'static str>,
    /// Set if the subject has cluster rules, like `action`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tier: Option<Tier>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Action>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<String>,
    peers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ports: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<u64>,
}

/// Lists all pods, and the nodes that have a policy.
pub(crate) async fn list(source: &Source, output: Output) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for OnNode { body, node } in merge::by_node(source.view(&query::Policies::default()).await?) {
        rows.push(SubjectRow {
            node,
            ingress: isolation(&body, Direction::Ingress),
            egress: isolation(&body, Direction::Egress),
            denied: [body.denied_ingress, body.denied_egress].into_iter().sum(),
            audited: body
                .audit
                .as_ref()
                .map(|audit| audit.denied_ingress + audit.denied_egress),
            subject: body,
        });
    }
    rows.sort_by(|a, b| (&a.subject.pod, &a.node).cmp(&(&b.subject.pod, &b.node)));
    print_rows(output, PODS, &rows, "No pod is connected to any node.")
}

/// The word for a direction's treatment.
fn isolation(subject: &Subject, direction: Direction) -> &'static str {
    let is_isolated = match direction {
        Direction::Ingress => subject.isolates_ingress,
        Direction::Egress => subject.isolates_egress,
    };
    match (subject.is_cut_off, is_isolated) {
        (true, _) => "cut off",
        (false, true) if subject.uncovered_interfaces.is_empty() => "isolated",
        (false, true) => PARTIAL,
        (false, false) if subject.cluster_rules.contains(&direction) => "filtered",
        (false, false) => "open",
    }
}

/// Shows the rules of one pod, one node (`node/NAME`), or every node that has a policy (`node`).
pub(crate) async fn show(source: &Source, pod: &str, output: Output) -> anyhow::Result<()> {
    let name = if pod == NODE {
        pod.to_owned()
    } else {
        source.qualified(pod)
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-./:".contains(&byte);
    if !name.bytes().all(is_plain) {
        bail!("{pod:?} is no pod's name");
    }
    let pod = Some(name.clone());
    let subjects: Vec<_> = merge::by_node(source.view(&query::Policies { pod }).await?)
        .map(|OnNode { body, node }| OnNode {
            body: rules(&body),
            node,
        })
        .collect();
    let columns = match subjects.len() {
        0 => bail!("{}", unknown(&name)),
        1 => &RULES[1..],
        _ => RULES,
    };
    let rows: Vec<_> = merge::by_node(subjects).collect();
    print_rows(output, columns, &rows, "Everything is allowed.")
}

/// The error message for a name that no node knows.
fn unknown(name: &str) -> String {
    match name.split_once('/') {
        None => "no NodePolicy is about any node: everything is allowed".to_owned(),
        Some((NODE, node)) => {
            format!(
                "no NodePolicy is about a node {node}: if there is one, it is allowed everything"
            )
        }
        Some((_, pod)) => {
            format!(
                "no node has a pod {name} (see `netctl policy ls`; a node itself is node/{pod})"
            )
        }
    }
}

/// Lists the rules of each direction, followed by a row for all other traffic. If policies in audit mode would change a
/// direction, the list that they would make follows.
fn rules(subject: &Subject) -> Vec<RuleRow> {
    let mut rows = Vec::new();
    for &direction in Direction::ALL {
        let side = usize::from(direction == Direction::Egress);
        if subject.is_cut_off {
            rows.push(rest(direction, "nobody but its node"));
            continue;
        }
        if isolation(subject, direction) == PARTIAL {
            let interfaces = subject.uncovered_interfaces.join(",");
            rows.push(rest(direction, &format!("anyone through {interfaces}")));
        }
        let mut add = |mode, rules: &Option<Vec<Rule>>, is_isolated, denied| {
            let rules = rules
                .iter()
                .flatten()
                .filter(|rule| rule.direction == direction);
            let of_mode = listed(direction, &Vec::from_iter(rules), is_isolated, denied);
            rows.extend(of_mode.into_iter().map(|row| RuleRow { mode, ..row }));
        };
        add(
            subject.audit.as_ref().map(|_| "enforce"),
            &subject.rules,
            [subject.isolates_ingress, subject.isolates_egress][side],
            [subject.denied_ingress, subject.denied_egress][side],
        );
        if let Some(audit) = &subject.audit {
            let is_in_audit = |rule: &Rule| {
                audit
                    .policies
                    .iter()
                    .any(|one| one == policy_of(&rule.policy))
            };
            let mut rules = audit.rules.iter().flatten();
            if rules.any(|rule| rule.direction == direction && is_in_audit(rule)) {
                add(
                    Some("audit"),
                    &audit.rules,
                    [audit.isolates_ingress, audit.isolates_egress][side],
                    Some([audit.denied_ingress, audit.denied_egress][side]),
                );
            }
        }
    }
    if rows
        .iter()
        .all(|row| row.tier.is_none_or(|tier| tier == Tier::Namespace))
    {
        for row in &mut rows {
            (row.tier, row.action) = (None, None);
        }
    }
    rows
}

/// The rows of one direction. `denied` includes the connections that rules have denied.
fn listed(
    direction: Direction,
    rules: &[&Rule],
    is_isolated: bool,
    denied: Option<u64>,
) -> Vec<RuleRow> {
    let mut rows = Vec::from_iter(rules.iter().map(|rule| RuleRow {
        direction,
        mode: None,
        tier: rule.tier.or(Some(Tier::Namespace)),
        action: rule.action.or(Some(Action::Accept)),
        policy: Some(rule.policy.clone()),
        peers: rule.peers.clone(),
        ports: Some(rule.ports.clone()),
        connections: Some(rule.connections),
    }));
    let denials = rules
        .iter()
        .filter(|rule| rule.action == Some(Action::Deny));
    let by_rules: u64 = denials.map(|rule| rule.connections).sum();
    rows.push(if is_isolated {
        RuleRow {
            action: Some(Action::Deny),
            policy: Some("denied".to_owned()),
            connections: denied.map(|all| all.saturating_sub(by_rules)),
            ..rest(direction, "all others")
        }
    } else {
        RuleRow {
            action: Some(Action::Accept),
            ..rest(
                direction,
                if rules.is_empty() {
                    "anyone"
                } else {
                    "all others"
                },
            )
        }
    });
    rows
}

fn rest(direction: Direction, peers: &str) -> RuleRow {
    RuleRow {
        direction,
        mode: None,
        tier: None,
        action: None,
        policy: None,
        peers: vec![peers.to_owned()],
        ports: None,
        connections: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    #[test]
    fn each_direction_ends_with_what_becomes_of_the_rest() {
        let rule = json!({
            "direction": "ingress", "policy": "shop/web", "peers": [], "ports": [], "connections": 5,
        });
        let pod = json!({
            "isolatesIngress": true, "isolatesEgress": false, "deniedIngress": 3,
            "rules": [rule],
        });
        let pod = reply::<query::Policies>(json!([pod])).body.remove(0);
        let told: Vec<_> = rules(&pod)
            .iter()
            .map(|row| {
                let row = json!(row);
                format!(
                    "{} {} {}",
                    row["direction"], row["policy"], row["connections"]
                )
            })
            .collect();
        assert_eq!(
            told,
            [
                r#""ingress" "shop/web" 5"#,
                r#""ingress" "denied" 3"#,
                r#""egress" null null"#
            ]
        );
    }

    #[test]
    fn node_with_an_uncovered_interface_is_not_called_isolated() {
        let node = |interfaces: &[&str]| {
            let node = json!({
                "isolatesIngress": true, "isolatesEgress": false, "rules": [],
                "uncoveredInterfaces": interfaces,
            });
            reply::<query::Policies>(json!([node])).body.remove(0)
        };
        assert_eq!(isolation(&node(&[]), Direction::Ingress), "isolated");
        let node = node(&["eth1", "tun0"]);
        assert_eq!(isolation(&node, Direction::Ingress), "partial");
        assert_eq!(isolation(&node, Direction::Egress), "open");
        let peers = Vec::from_iter(rules(&node).into_iter().flat_map(|row| row.peers));
        assert_eq!(peers, ["anyone through eth1,tun0", "all others", "anyone"]);
    }

    #[test]
    fn tiers_and_audit_mode_get_columns_of_their_own() {
        let deny = json!({
            "direction": "egress", "policy": "guard", "peers": ["10.0.0.0/8"], "ports": [], "connections": 2,
            "tier": "Admin", "action": "Deny",
        });
        let name = json!({
            "direction": "egress", "policy": "shop/out", "peers": ["*.example.com"], "ports": ["TCP 443"], "connections": 4,
        });
        let pod = json!({
            "isolatesIngress": false, "isolatesEgress": false, "deniedEgress": 2, "rules": [deny],
            "audit": {
                "policies": ["shop/out"], "isolatesIngress": false, "isolatesEgress": true,
                "deniedIngress": 0, "deniedEgress": 9, "rules": [deny, name],
            },
        });
        let pod = reply::<query::Policies>(json!([pod])).body.remove(0);
        let rows = rules(&pod).into_iter().map(|body| OnNode {
            body,
            node: String::new(),
        });
        assert_eq!(
            crate::table::table(&RULES[1..], &Vec::from_iter(rows), false),
            "\
DIRECTION   MODE      TIER        ACTION   POLICY     WITH            PORTS     CONNECTIONS
ingress     enforce   -           Accept   -          anyone          -         -
egress      enforce   Admin       Deny     guard      10.0.0.0/8      -         2
egress      enforce   -           Accept   -          all others      -         -
egress      audit     Admin       Deny     guard      10.0.0.0/8      -         2
egress      audit     Namespace   Accept   shop/out   *.example.com   TCP 443   4
egress      audit     -           Deny     denied     all others      -         7
"
        );
    }

    #[test]
    fn unknown_name_error_explains_how_to_name_a_node() {
        for (name, expected) in [
            (
                "default/node-1",
                "no node has a pod default/node-1 (see `netctl policy ls`; a node itself is node/node-1)",
            ),
            (
                "node/node-1",
                "no NodePolicy is about a node node-1: if there is one, it is allowed everything",
            ),
            (
                "node",
                "no NodePolicy is about any node: everything is allowed",
            ),
        ] {
            assert_eq!(unknown(name), expected);
        }
    }
}
