//! Finds what a selector of Calico selects: pods, and the network sets and host endpoints of the input.

use anyhow::Result;
use fairlead_api::traffic_policy::{Action, domain_name};
use serde_json::Value;

use crate::commands::import::{
    block::{self, Block},
    fields::Fields,
    imported::Loss,
    input::Input,
    objects::{of_kind, text},
    policy::Peer,
    selector::{Key, Selector, Test},
};

/// Calico copies a node's labels to its host endpoint. A selector that requires one of these is not meant for pods.
const NODE_LABELS: [&str; 4] = [
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node-role.kubernetes.io/",
];

/// The selectors as far as they match pods. Calico gives every pod a namespace and an orchestrator.
pub(super) fn pods(selectors: &[Selector]) -> Vec<Selector> {
    let orchestrator = Key::Own("projectcalico.org/orchestrator".to_owned());
    let is_of_nodes = |key: &str| NODE_LABELS.iter().any(|it| key.starts_with(it));
    let fits = |it: &&Selector| it.may_have_namespace() && !it.required_keys().any(is_of_nodes);
    let fitting = selectors.iter().filter(fits);
    fitting
        .filter_map(|it| it.given(&orchestrator, "k8s"))
        .collect()
}

pub(super) fn peers(
    fields: &mut Fields,
    selectors: &[Selector],
    action: Action,
    input: Input<'_>,
) -> Result<Vec<Peer>> {
    let mut peers = Vec::from_iter(pods(selectors).into_iter().map(Peer::Pods));
    let mut is_found = false;
    let local = of_kind(input.all, "NetworkSet")
        .map(|it| (it, input.labels_of_namespace(input.namespace_of(it))));
    let global = of_kind(input.all, "GlobalNetworkSet").map(|it| (it, Value::Null));
    for (set, namespace_labels) in local.chain(global) {
        if selects(selectors, set, &namespace_labels) {
            is_found = true;
            peers.extend(fields.follow(set, members)?);
        }
    }
    let hosts = hosts(selectors, input);
    peers.extend(nodes(&hosts)?.map(Peer::Nodes));
    if peers.is_empty() {
        return Err(
            fields.whole_fault("selects no pod, and no network set or HostEndpoint of the input")
        );
    }
    if !is_found && hosts.is_empty() && may_mean_a_set(selectors, action, input) {
        let why = "matches nothing in the input, and now selects only pods: add the network sets or the pods that it means";
        fields.lose(Loss::Changed, &fields.whole_fault(why));
    }
    Ok(peers)
}

/// A selector does not tell whether it is meant for pods or for a set, so only a pod of the input that it selects dispels the
/// doubt. If the input has no pod at all, the doubt is worth a warning only in a rule whose loss would open something.
fn may_mean_a_set(selectors: &[Selector], action: Action, input: Input<'_>) -> bool {
    let mut known = of_kind(input.all, "Pod").peekable();
    if known.peek().is_none() {
        return action != Action::Accept;
    }
    let selectors = pods(selectors);
    !known.any(|it| {
        selects(
            &selectors,
            it,
            &input.labels_of_namespace(input.namespace_of(it)),
        )
    })
}

pub(super) fn hosts<'a>(selectors: &[Selector], input: Input<'a>) -> Vec<&'a Value> {
    let all = of_kind(input.all, "HostEndpoint");
    all.filter(|it| selects(selectors, it, &Value::Null))
        .collect()
}

/// Selects the nodes of these host endpoints, if there are any.
pub(super) fn nodes(hosts: &[&Value]) -> Result<Option<Selector>> {
    let names = hosts.iter().map(|it| text(&it["spec"]["node"]));
    Selector::checked(
        Key::Own("kubernetes.io/hostname".to_owned()),
        Test::one_of(names),
    )
}

/// Reads a list of names. Calico's leading `*.` means what ours does.
pub(super) fn names(fields: &mut Fields, key: &str) -> Result<Vec<Peer>> {
    let names: Vec<String> = fields.take(key)?;
    let peer = |name: &String| match domain_name(name) {
        Ok(name) => Ok(Peer::Name(name)),
        Err(why) => Err(fields.fault(key, &format!("{name:?}: {why}"))),
    };
    names.iter().map(peer).collect()
}

fn selects(selectors: &[Selector], object: &Value, namespace_labels: &Value) -> bool {
    selectors
        .iter()
        .any(|it| it.matches(&object["metadata"]["labels"], namespace_labels))
}

fn members(set: &mut Fields) -> Result<Vec<Peer>> {
    let ranges = block::ranges(set, "nets")?.into_iter();
    let blocks = ranges.filter_map(|it| Block::new(it, &[])).map(Peer::Block);
    Ok(blocks.chain(names(set, "allowedEgressDomains")?).collect())
}
