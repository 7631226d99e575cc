//! Fairlead's annotations on policies.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Ports, Protocol, Rule};

/// On a policy of any kind: `enforce` or `audit`.
pub const MODE: &str = "net.fairlead.io/policy-mode";
/// On a NetworkPolicy: the names that its pods may reach, such as `api.example.com:443, *.example.com`.
pub const EGRESS_NAMES: &str = "net.fairlead.io/egress-names";
/// On a NetworkPolicy or a NodePolicy: further rules in YAML, which may name nodes, the API server, a Service and ICMP.
pub const EXTRA_RULES: &str = "net.fairlead.io/extra-rules";

/// Each name costs entries in the maps of every node that runs one of the policy's pods.
const NAMES_MAX: usize = 256;

/// Whether a policy's denials drop packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The policy decides.
    #[default]
    Enforce,
    /// The policy decides nothing. Nodes report the connections that it would deny.
    Audit,
}

impl Mode {
    /// The values of [`MODE`].
    pub const WORDS: [&str; 2] = ["audit", "enforce"];

    /// Any value but `audit` enforces, so that a mistake opens nothing.
    pub(super) fn of(metadata: &ObjectMeta) -> Self {
        match annotation(metadata, MODE) {
            Some("audit") => Self::Audit,
            _ => Self::Enforce,
        }
    }
}

pub(super) fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Reads [`EGRESS_NAMES`]: entries of the form `NAME[:PORT[-PORT]][/PROTOCOL]`, separated by commas or white space.
/// Entries with the same ports share a rule.
///
/// # Errors
/// Names the first wrong entry, and says what is wrong with it.
pub fn egress_names(text: &str) -> Result<Vec<Rule>, String> {
    let entries = text.split(|letter: char| letter == ',' || letter.is_whitespace());
    let mut by_ports: BTreeMap<Option<Ports>, BTreeSet<String>> = BTreeMap::new();
    for (index, given) in entries.filter(|entry| !entry.is_empty()).enumerate() {
        if index == NAMES_MAX {
            return Err(format!(
                "must have at most {NAMES_MAX} entries: use a wildcard, or a second policy"
            ));
        }
        let (name, ports) = entry(given).map_err(|why| format!("{given:.80}: {why}"))?;
        by_ports.entry(ports).or_default().insert(name);
    }
    if by_ports.is_empty() {
        return Err("must list at least one name, such as api.example.com:443".to_owned());
    }
    let rules = by_ports.into_iter().map(|(ports, names)| Rule {
        names: names.into_iter().collect(),
        has_all_ports: ports.is_none(),
        ports: ports.into_iter().collect(),
        ..Rule::default()
    });
    Ok(rules.collect())
}

fn entry(text: &str) -> Result<(String, Option<Ports>), &'static str> {
    if text.contains("://") {
        return Err("write a name and a port, such as api.example.com:443, instead of a URL");
    }
    let (rest, protocol) = split(text, '/');
    let (name, numbers) = split(rest, ':');
    let name = domain_name(name)?;
    let protocol = protocol.map(|word| {
        Protocol::parse(&word.to_ascii_uppercase()).ok_or("the protocol must be TCP, UDP or SCTP")
    });
    let protocol = protocol.transpose()?;
    let Some(numbers) = numbers else {
        return Ok((name, protocol.map(Ports::all)));
    };
    let (first, last) = split(numbers, '-');
    let range = first.parse().ok().zip(last.unwrap_or(first).parse().ok());
    let protocol = protocol.unwrap_or(Protocol::Tcp);
    let ports = range.and_then(|(first, last)| Ports::between(protocol, first, last));
    let ports = ports.ok_or("the port must be from 1 to 65535, or a range such as 8000-8080")?;
    Ok((name, Some(ports)))
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator)
        .map_or((text, None), |(head, tail)| (head, Some(tail)))
}

/// Returns a name or a wildcard such as `*.example.com` in lower case and without a final dot.
///
/// # Errors
/// Says why it is neither.
pub fn domain_name(text: &str) -> Result<String, &'static str> {
    let name = text.strip_suffix('.').unwrap_or(text);
    let fixed = name.strip_prefix("*.").unwrap_or(name);
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(is_letter)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    if fixed.parse::<std::net::IpAddr>().is_ok() {
        Err("an address is no name: put it into a rule as a CIDR")
    } else if fixed.contains('*') {
        Err("* must be the whole first label, as in *.example.com")
    } else if name.len() > 253 || !fixed.split('.').all(is_label) {
        Err("a name has at most 253 characters, in labels of 1 to 63 letters, digits, '-' and '_'")
    } else if !fixed.contains('.') {
        Err("a name needs at least two labels, such as example.com")
    } else {
        Ok(name.to_ascii_lowercase())
    }
}
