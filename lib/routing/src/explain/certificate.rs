//! Which certificate a client sees.

use fairlead_proto_proxy::item::Value;
use x509_parser::{extensions::GeneralName, pem::parse_x509_pem};

use super::{Items, Step};

/// The first of `keys` that covers `server_name`, or else the first that is usable. `now` is in Unix seconds.
pub(super) fn served(
    items: &Items<'_>,
    keys: &[String],
    server_name: &str,
    now: Option<i64>,
) -> Step {
    let usable = keys
        .iter()
        .filter_map(|key| read(items, key, server_name, now));
    let best = usable.min_by_key(|(_, is_covering)| !is_covering);
    best.map(|(step, _)| step).unwrap_or_else(|| Step {
        key: String::new(),
        text: "the proxy's self-signed certificate, which clients do not trust".into(),
    })
}

/// Also returns whether it covers `server_name`.
fn read(items: &Items<'_>, key: &str, server_name: &str, now: Option<i64>) -> Option<(Step, bool)> {
    let Value::Certificate(certificate) = items.get(key)? else {
        return None;
    };
    let (_, pem) = parse_x509_pem(certificate.chain_pem.as_bytes()).ok()?;
    let leaf = pem.parse_x509().ok()?;
    let extension = leaf.subject_alternative_name().ok()?;
    let names = (extension.iter().flat_map(|e| &e.value.general_names))
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        })
        .collect::<Vec<_>>();
    let parent = server_name.split_once('.').map(|labels| labels.1);
    let is_covering = (names.iter())
        .any(|name| name == server_name || (parent.is_some() && name.strip_prefix("*.") == parent));
    let end = leaf.validity().not_after;
    let is_expired = now.is_some_and(|now| now > end.timestamp());
    let state = if is_expired {
        "expired on"
    } else {
        "valid until"
    };
    let mut text = format!(
        "{}, for {}, {state} {}",
        certificate.origin,
        if names.is_empty() {
            "no name".into()
        } else {
            names.join(", ")
        },
        end.to_datetime().date(),
    );
    if !is_covering {
        text.extend(["; it does not cover ", server_name]);
    }
    let key = key.to_owned();
    Some((Step { key, text }, is_covering))
}
