//! Reports a network that filters source addresses, and what the fallback to nat costs.

use fairlead_api::source_filter::{FALLS_BACK, FILTERED, REPLIES_LOST};
use fairlead_dataplane::SourceFilter;
use fairlead_proto_node::Event;
use serde_json::Value;

use crate::{node, work::Node};

impl Node {
    /// Reports each change by the node's status, and each new reason by an event.
    pub(crate) async fn watch_source_filter(&self) {
        let mut changes = self.dataplane.source_filter();
        let mut before = changes.borrow_and_update().as_ref().map(reason);
        while changes.changed().await.is_ok() {
            let filter = changes.borrow_and_update().clone();
            let now = filter.as_ref().map(reason);
            if std::mem::replace(&mut before, now) != now {
                let (kind, reason, message) = match &filter {
                    Some(filter) => ("Warning", FILTERED, message(filter)),
                    None => ("Normal", "SourcesNotFiltered", LIFTED.to_owned()),
                };
                tracing::warn!("{message}");
                let event = Event {
                    r#type: kind.to_owned(),
                    reason: reason.to_owned(),
                    message,
                    ..node::event(&self.config)
                };
                self.tell(|outbox| outbox.put_event(event));
            }
            self.report();
        }
        // Only a panic ends the dataplane's task, and the node's other work must go on.
        std::future::pending().await
    }
}

const LIFTED: &str = "the network no longer filters source addresses, so Services forward without nat, and pods \
                      see their clients' addresses again";

/// The Node's condition about `filter`.
pub(crate) fn condition(filter: &SourceFilter) -> Value {
    let now = jiff::Timestamp::now();
    node::condition(FILTERED, "True", reason(filter), &message(filter), now)
}

fn reason(filter: &SourceFilter) -> &'static str {
    if filter.without_fallback.is_empty() {
        FALLS_BACK
    } else {
        REPLIES_LOST
    }
}

fn message(filter: &SourceFilter) -> String {
    let nodes = first_of(&filter.nodes).unwrap_or_else(|| "another".to_owned());
    let lost = first_of(&filter.without_fallback).map(|services| {
        format!(
            ". Replies are lost for {services}, because nat serves neither tenants' VPCs nor SCTP"
        )
    });
    let disguised = first_of(&filter.disguised).map(|services| {
        format!(
            ". Through this node, clients of {services} pass NodePolicies and allow lists that admit the nodes: \
             set externalTrafficPolicy to Local"
        )
    });
    format!(
        "the network drops packets with a foreign source address between this node and {nodes}. Services therefore \
         use nat, and pods see a node's address instead of the client's, unless externalTrafficPolicy is Local{}{}",
        lost.unwrap_or_default(),
        disguised.unwrap_or_default()
    )
}

/// The first item, and the number of the others.
fn first_of(items: &[impl ToString]) -> Option<String> {
    let first = items.first()?.to_string();
    Some(match items.len() - 1 {
        0 => first,
        more => format!("{first} (and {more} more)"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_says_what_is_lost() {
        let mut filter = SourceFilter {
            nodes: vec![[192, 0, 2, 12].into(), [192, 0, 2, 13].into()],
            without_fallback: Vec::new(),
            disguised: Vec::new(),
        };
        assert_eq!(condition(&filter)["reason"], "FallsBackToNat");
        let told = message(&filter);
        assert!(told.contains("192.0.2.12 (and 1 more)"), "{told}");
        assert!(told.contains("instead of the client's"), "{told}");
        filter.disguised.push("blue/ssh".to_owned());
        assert!(message(&filter).contains("clients of blue/ssh pass NodePolicies"));
        filter.without_fallback.push("blue/web".to_owned());
        assert_eq!(condition(&filter)["reason"], "RepliesLost");
        assert!(message(&filter).contains("lost for blue/web,"));
    }
}
