//! Cuts a node's responses down to what one namespace may see.

use std::sync::Arc;

use fairlead_views::{
    history::{Direction, Peer, Record},
    http,
    trace::{FlowChange, Line, Trace},
};

/// Whether `name`, which has the form `NAMESPACE/NAME`, is in `namespace`.
pub(super) fn is_in(namespace: &str, name: &str) -> bool {
    name.split_once('/')
        .is_some_and(|(own, _)| own == namespace)
}

/// Keeps the records that were counted at the namespace's pods. A workload of another namespace keeps its name only
/// if it has sent packets, so that trying addresses reveals nothing. It never keeps its labels.
pub(super) fn keep_flows(namespace: &str, records: &mut Vec<Record>) {
    records.retain(|record| record.flow.own().namespace.as_deref() == Some(namespace));
    for Record { flow, counts, .. } in records {
        let (peer, has_sent) = match flow.direction {
            Direction::Egress => (&mut flow.to, counts.reply_packets > 0),
            Direction::Ingress => (&mut flow.from, counts.packets > 0),
        };
        if peer.namespace.as_deref().is_none_or(|own| own == namespace) {
            continue;
        }
        *peer = Arc::new(if has_sent {
            Peer {
                namespace: peer.namespace.clone(),
                name: peer.name.clone(),
                ..Peer::default()
            }
        } else {
            Peer::others()
        });
    }
}

/// A request that another namespace's rule takes looks like one that no rule takes.
pub(super) fn request_trace(
    namespace: &str,
    mut trace: http::Trace,
    routes: &[http::Route],
) -> http::Trace {
    let route = routes
        .iter()
        .find(|it| Some(&it.key) == trace.route.as_ref());
    if route.is_some_and(|route| is_in(namespace, &route.object)) {
        // A hint may list other Gateways.
        trace.explanation.retain(|line| line.subject != "hint");
        return trace;
    }
    http::Trace {
        route: None,
        status: None,
        outcome: format!("no rule of the namespace {namespace} takes the request"),
        explanation: Vec::new(),
    }
}

/// Keeps only the sender's policies and the verdict, for a packet to anything but the namespace's own pods.
pub(super) fn leaving_trace(namespace: &str, mut trace: Trace) -> Trace {
    let of_sender = format!("egress of {namespace}/");
    trace.policies.retain(|text| text.starts_with(&of_sender));
    trace.route = None;
    let run = &mut trace.run;
    (run.frontend, run.service, run.slot) = (None, None, None);
    (run.backend, run.forwarding) = (None, None);
    run.flow = FlowChange {
        before: None,
        after: None,
    };
    run.programs.clear();
    run.counters.clear();
    let verdict = match &run.drop_reason {
        Some(reason) => format!("dropped for {reason}"),
        None => format!("it leaves the namespace {namespace}, where this trace ends"),
    };
    let policies = trace.policies.iter().map(|text| Line::new("policy", text));
    run.explanation = policies.chain([Line::new("verdict", verdict)]).collect();
    trace
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn record(direction: &str, from: &str, to: &str, reply_packets: u64) -> Record {
        let peer = |namespace| json!({"namespace": namespace, "name": "pod/a", "labels": {"of": namespace}});
        let record = json!({
            "since": "2026-01-01T00:00:00Z", "time": "2026-01-01T00:01:00Z", "direction": direction,
            "from": peer(from), "to": peer(to), "verdict": "allowed", "policies": [],
            "packets": 1, "bytes": 60, "replyPackets": reply_packets, "replyBytes": 0,
        });
        serde_json::from_value(record).unwrap()
    }

    #[test]
    fn other_namespace_is_named_only_if_it_has_sent_packets() {
        for (record, expected) in [
            (record("egress", "shop", "shop", 0), "shop/pod/a shop/pod/a"),
            (record("egress", "shop", "bank", 1), "shop/pod/a bank/pod/a"),
            (record("egress", "shop", "bank", 0), "shop/pod/a others"),
            (
                record("ingress", "bank", "shop", 0),
                "bank/pod/a shop/pod/a",
            ),
            (record("ingress", "shop", "bank", 1), ""),
            (record("egress", "bank", "shop", 1), ""),
        ] {
            let mut records = vec![record];
            keep_flows("shop", &mut records);
            let ends = records
                .iter()
                .map(|it| format!("{} {}", it.flow.from, it.flow.to));
            assert_eq!(String::from_iter(ends), expected);
            assert!(!json!(records).to_string().contains(r#""of":"bank""#));
        }
    }

    #[test]
    fn reply_to_a_silent_client_does_not_name_it() {
        let mut records = vec![record("ingress", "bank", "shop", 1)];
        records[0].counts.packets = 0;
        keep_flows("shop", &mut records);
        assert_eq!(*records[0].flow.from, Peer::others());
    }

    #[test]
    fn request_for_another_namespace_looks_like_one_for_nobody() {
        let routes = ["shop/web", "shop-2/web"].map(|object| http::Route {
            key: object.to_owned(),
            kind: "Ingress".to_owned(),
            object: object.to_owned(),
            rule: String::new(),
            hosts: Vec::new(),
            ports: Vec::new(),
            matches: Vec::new(),
            status: None,
            backends: Vec::new(),
            traffic: http::Traffic::default(),
            nodes: Vec::new(),
        });
        let traced = |route: Option<&str>| -> Value {
            let trace = http::Trace {
                route: route.map(str::to_owned),
                status: None,
                outcome: format!("{route:?}"),
                explanation: vec![Line::new("rule", "its own"), Line::new("hint", "rivals")],
            };
            json!(request_trace("shop", trace, &routes))
        };
        assert_eq!(traced(Some("shop-2/web")), traced(None));
        let own = json!([{"subject": "rule", "text": "its own"}]);
        assert_eq!(traced(Some("shop/web"))["explanation"], own);
    }
}
