//! `netctl policy`: the effect of network policies on pods and nodes.

use anyhow::bail;
use fairlead_views::{
    merge::{self, OnNode},
    policies::{Direction, NODE, Subject},
    query,
};
use serde::Serialize;

use crate::{
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const PODS: &[Column<SubjectRow>] = &[
    column("NODE", |row| cell(&row.node)),
    column("POD", |row| cell(&row.subject.pod)),
    column("INGRESS", |row| cell(&row.ingress)),
    column("EGRESS", |row| cell(&row.egress)),
    column("POLICIES", |row| cell(&row.subject.policies)),
    column("DENIED", |row| cell(&row.denied)),
    wide("VPC", |row| cell(&row.subject.vpc)),
    wide("ADDRESSES", |row| cell(&row.subject.addresses)),
    wide("IDENTITY", |row| cell(&row.subject.identity)),
];

/// The first column is shown only if the rules belong to several nodes.
const RULES: &[Column<OnNode<RuleRow>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("DIRECTION", |row| cell(&row.body.direction)),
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
}

/// A rule, or the treatment of the traffic that no rule matches.
#[derive(Serialize)]
struct RuleRow {
    direction: Direction,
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
        let isolation = |is_isolated| match (body.is_cut_off, is_isolated) {
            (true, _) => "cut off",
            (false, true) => "isolated",
            (false, false) => "open",
        };
        rows.push(SubjectRow {
            node,
            ingress: isolation(body.isolates_ingress),
            egress: isolation(body.isolates_egress),
            denied: [body.denied_ingress, body.denied_egress].into_iter().sum(),
            subject: body,
        });
    }
    rows.sort_by(|a, b| (&a.subject.pod, &a.node).cmp(&(&b.subject.pod, &b.node)));
    print_rows(output, PODS, &rows, "No pod is connected to any node.")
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

/// Lists the rules of each direction, followed by a row for all other traffic.
fn rules(subject: &Subject) -> Vec<RuleRow> {
    let mut rows = Vec::new();
    for (direction, is_isolated, denied) in [
        (
            Direction::Ingress,
            subject.isolates_ingress,
            subject.denied_ingress,
        ),
        (
            Direction::Egress,
            subject.isolates_egress,
            subject.denied_egress,
        ),
    ] {
        let rest = |peers: &str| RuleRow {
            direction,
            policy: None,
            peers: vec![peers.to_owned()],
            ports: None,
            connections: None,
        };
        if subject.is_cut_off {
            rows.push(rest("nobody but its node"));
        } else if is_isolated {
            let rules = subject.rules.iter().flatten();
            let rules = rules.filter(|rule| rule.direction == direction).cloned();
            rows.extend(rules.map(|rule| RuleRow {
                direction,
                policy: Some(rule.policy),
                peers: rule.peers,
                ports: Some(rule.ports),
                connections: Some(rule.connections),
            }));
            rows.push(RuleRow {
                policy: Some("denied".to_owned()),
                connections: denied,
                ..rest("all others")
            });
        } else {
            rows.push(rest("anyone"));
        }
    }
    rows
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
