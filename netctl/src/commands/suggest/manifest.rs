//! Writes a suggestion as manifests.
//!
//! The YAML is written here because it has comments, and because kubectl reads YAML 1.1, in which a bare `yes` or `1_000`
//! is no text.

use fairlead_api::traffic_policy::MODE;
use serde_json::{Value, json};

use super::plan::{Policy, Rule, Suggestion};

const API_VERSION: &str = "networking.k8s.io/v1";
const KIND: &str = "NetworkPolicy";
/// `kubectl delete networkpolicies -l` finds the suggested policies by this label.
const LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "netctl-policy-suggest");
/// YAML 1.1 reads these as booleans or as null, in any case.
const RESERVED: [&str; 9] = ["false", "n", "no", "null", "off", "on", "true", "y", "yes"];

/// The policies as a `List`.
pub(super) fn list(suggestion: &Suggestion, is_audit: bool) -> Value {
    let items = suggestion.policies.iter().map(|policy| {
        let mut spec =
            json!({"podSelector": policy.selector, "policyTypes": ["Ingress", "Egress"]});
        for (direction, key, rules) in directions(policy) {
            let rules = rules.iter().map(|rule| {
                let mut object = json!({});
                if !rule.peers.is_empty() {
                    object[key] = rule.peers.iter().map(|(peer, _)| peer.clone()).collect();
                }
                object["ports"] = rule.ports.clone().into();
                object
            });
            spec[direction] = rules.collect();
        }
        let metadata = metadata(suggestion, policy, is_audit);
        json!({"apiVersion": API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec})
    });
    json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)})
}

/// The policies as documents with comments.
pub(super) fn yaml(suggestion: &Suggestion, is_audit: bool) -> String {
    let mut lines = Vec::new();
    let comment = |text: &str| format!("# {}", printable(text));
    if let Some((first, last)) = suggestion.period {
        let namespace = &suggestion.namespace;
        lines.push(comment(&format!(
            "These policies allow the flows of {namespace} from {first} to {last}."
        )));
    }
    lines.push(comment(
        "The namespace's other policies still apply, and may allow more.",
    ));
    if !suggestion.denies_by_default {
        lines.push(comment(
            "Workloads without recorded flows stay as they are. --default-deny isolates them too.",
        ));
    }
    let warning = |text: &String| comment(&format!("Warning: {text}."));
    lines.extend(suggestion.warnings.iter().map(warning));
    for policy in &suggestion.policies {
        lines.push("---".to_owned());
        lines.push(comment(&policy.subject));
        lines.extend(policy.notes.iter().map(|note| comment(note)));
        lines.extend(policy.warnings.iter().map(warning));
        lines.push(format!(
            "apiVersion: {API_VERSION}\nkind: {KIND}\nmetadata:"
        ));
        let metadata = metadata(suggestion, policy, is_audit);
        for (key, value) in metadata.as_object().into_iter().flatten() {
            lines.push(format!("  {key}: {}", inline(value)));
        }
        lines.push(format!(
            "spec:\n  podSelector: {}",
            inline(&policy.selector)
        ));
        lines.push("  policyTypes: [Ingress, Egress]".to_owned());
        for (direction, key, rules) in directions(policy) {
            lines.push(format!("  {direction}:"));
            for rule in rules {
                lines.push(format!(
                    "    - ports: {}",
                    inline(&rule.ports.clone().into())
                ));
                lines.extend((!rule.peers.is_empty()).then(|| format!("      {key}:")));
                for (peer, name) in &rule.peers {
                    let fields = peer.as_object().into_iter().flatten();
                    let mut fields = Vec::from_iter(
                        fields.map(|(key, value)| format!("{key}: {}", inline(value))),
                    );
                    fields[0] = format!("{}  {}", fields[0], comment(name));
                    lines.push(format!("        - {}", fields.join("\n          ")));
                }
            }
        }
    }
    lines.join("\n") + "\n"
}

/// Escapes all but printable ASCII, so that a user's text can end neither a comment nor a terminal's line.
pub(super) fn printable(text: &str) -> String {
    let escaped = text.chars().map(|one| match one {
        ' '..='~' => one.to_string(),
        '\0'..='\u{ffff}' => format!("\\u{:04x}", u32::from(one)),
        _ => format!("\\U{:08x}", u32::from(one)),
    });
    escaped.collect()
}

/// The directions that have rules, each with the key of its peers.
fn directions(policy: &Policy) -> impl Iterator<Item = (&'static str, &'static str, &[Rule])> {
    let both = [
        ("ingress", "from", &policy.ingress[..]),
        ("egress", "to", &policy.egress[..]),
    ];
    both.into_iter().filter(|(.., rules)| !rules.is_empty())
}

fn metadata(suggestion: &Suggestion, policy: &Policy, is_audit: bool) -> Value {
    let (key, value) = LABEL;
    let mut metadata =
        json!({"name": policy.name, "namespace": suggestion.namespace, "labels": {key: value}});
    if is_audit {
        metadata["annotations"] = json!({MODE: "audit"});
    }
    metadata
}

/// A value in YAML's flow style.
fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(key, value)| format!("{}: {}", scalar(key), inline(value)));
            format!("{{{}}}", Vec::from_iter(members).join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|one: char| one.is_ascii_alphabetic())
        && text
            .chars()
            .all(|one| one.is_ascii_alphanumeric() || "-./_".contains(one))
        && !RESERVED.contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", printable(&escaped))
}
