//! The annotations that route QUIC by connection id: a Service's format, and its backends' server ids.

use std::{collections::BTreeMap, net::IpAddr};

pub use fairlead_types::quic::Format;
use serde_json::Value;

use super::{Annotations, Reader, field, text};
use crate::{json::list, status::FieldError};

/// On a Service, the [`Format`] of its servers' connection ids.
pub const FORMAT: &str = "net.fairlead.io/quic";
/// On a pod, its server id. Admission replaces [`AUTO`] and [`ORDINAL`] by a number.
pub const SERVER_ID: &str = "net.fairlead.io/quic-server-id";
/// On a Service or an `EndpointSlice`, the server ids of endpoints: `192.0.2.1=1,192.0.2.2=2`.
pub const SERVER_IDS: &str = "net.fairlead.io/quic-server-ids";

/// Asks for a server id that no other pod of the namespace has.
pub const AUTO: &str = "auto";
/// Asks for the pod's ordinal in its StatefulSet, plus 1.
pub const ORDINAL: &str = "ordinal";

/// Server ids by the endpoint's address. None is 0.
pub type ServerIds = BTreeMap<IpAddr, u64>;

/// A Service's format. `None` if it names none, or an invalid one.
pub fn format(annotations: Option<&Annotations>) -> Option<Format> {
    reader(annotations).parsed(FORMAT, str::parse)
}

/// The server ids that a Service or a slice gives, and the errors in them.
pub fn server_ids(annotations: Option<&Annotations>) -> (ServerIds, Vec<FieldError>) {
    let mut reader = reader(annotations);
    let ids = reader.parsed(SERVER_IDS, ids_by_address);
    (ids.unwrap_or_default(), reader.errors)
}

/// The annotation that gives these server ids; `None` if there are none.
pub fn server_ids_text(ids: &ServerIds) -> Option<String> {
    let pairs = Vec::from_iter(ids.iter().map(|(address, id)| format!("{address}={id}")));
    (!pairs.is_empty()).then(|| pairs.join(","))
}

/// A pod's server id, if it has a valid one.
pub fn server_id_of_pod(annotations: Option<&Annotations>) -> Option<u64> {
    reader(annotations).parsed(SERVER_ID, server_id)
}

/// Checks a pod's server id.
pub fn pod_errors(annotations: Option<&Annotations>) -> Vec<FieldError> {
    let mut reader = reader(annotations);
    reader.parsed(SERVER_ID, |text| match text {
        AUTO | ORDINAL => Ok(()),
        _ => server_id(text)
            .map(drop)
            .map_err(|rule| format!("{rule}, `{AUTO}` or `{ORDINAL}`")),
    });
    reader.errors
}

/// Refuses a change or a removal of a pod's server id, because its server has read it at its start.
pub fn changed_id(new: &Annotations, old: &Annotations) -> Option<FieldError> {
    let held = server_id_of_pod(Some(old))?;
    (server_id_of_pod(Some(new)) != Some(held)).then(|| {
        let why =
            format!("must stay {held}, which the pod's connections use: replace the pod instead");
        FieldError::forbidden(field(SERVER_ID), &why)
    })
}

/// Checks a Service's annotations, and that a Service with this `spec` can honour them.
pub fn service_errors(annotations: Option<&Annotations>, spec: &Value) -> Vec<FieldError> {
    let mut reader = reader(annotations);
    let format: Option<Format> = reader.parsed(FORMAT, str::parse);
    reader.parsed(SERVER_IDS, ids_by_address);
    let mut errors = reader.errors;
    let has_udp = list(spec, "/ports")
        .iter()
        .any(|port| port["protocol"] == "UDP");
    if format.is_some() && !has_udp {
        let why = "needs a port with the protocol UDP";
        errors.push(FieldError::forbidden(field(FORMAT), why));
    }
    if format.is_some() && spec["sessionAffinity"] == "ClientIP" {
        let why = "cannot be combined with spec.sessionAffinity: to give a client's new connections one pod, \
                   use the scheduler sh";
        errors.push(FieldError::forbidden(field(FORMAT), why));
    }
    errors
}

/// Reads a server id: a decimal number, or a hexadecimal one after `0x`.
///
/// # Errors
/// It is no such number, or 0, which Katran's format reserves.
pub fn server_id(text: &str) -> Result<u64, String> {
    let id = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    let id = id.ok().filter(|id| *id > 0);
    id.ok_or_else(|| "must be a whole number from 1".to_owned())
}

fn reader(annotations: Option<&Annotations>) -> Reader<'_> {
    Reader {
        annotations,
        errors: Vec::new(),
    }
}

/// Several addresses may have one id: those of a server in both families do.
fn ids_by_address(text: &str) -> Result<ServerIds, String> {
    let mut ids = ServerIds::new();
    for (name, value) in text::pairs(text)? {
        let address = name.parse::<IpAddr>();
        let address = address.map_err(|_| format!("{name:?} is not an IP address"))?;
        let id = server_id(value).map_err(|rule| format!("{name}: {rule}"))?;
        if ids.insert(address, id).is_some() {
            return Err(format!("{address} is named twice"));
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn annotated(key: &str, value: &str) -> Annotations {
        Annotations::from([(key.to_owned(), value.to_owned())])
    }

    #[track_caller]
    fn assert_told(errors: &[FieldError], part: Option<&str>) {
        let errors = Vec::from_iter(errors.iter().map(ToString::to_string));
        assert_eq!(errors.len(), part.iter().count(), "{errors:?}");
        assert!(
            errors.concat().contains(part.unwrap_or_default()),
            "{errors:?}"
        );
    }

    #[test]
    fn service_needs_a_format_udp_and_no_affinity() {
        for (key, value, protocol, affinity, error) in [
            (FORMAT, "katran", "UDP", "None", None),
            (FORMAT, "", "TCP", "ClientIP", None),
            (FORMAT, "yes", "UDP", "None", Some("quic-lb config0=3")),
            (FORMAT, "katran", "TCP", "None", Some("protocol UDP")),
            (FORMAT, "katran", "UDP", "ClientIP", Some("scheduler sh")),
            (
                SERVER_IDS,
                "192.0.2.1=7,2001:db8::1=0x7",
                "UDP",
                "None",
                None,
            ),
            (SERVER_IDS, "192.0.2.1=0", "UDP", "None", Some("from 1")),
            (
                SERVER_IDS,
                "web=1",
                "UDP",
                "None",
                Some("not an IP address"),
            ),
            (
                SERVER_IDS,
                "::1=1,::1=2",
                "UDP",
                "None",
                Some("named twice"),
            ),
        ] {
            let ports = json!([{"protocol": "TCP"}, {"protocol": protocol}]);
            let spec = json!({"ports": ports, "sessionAffinity": affinity});
            assert_told(&service_errors(Some(&annotated(key, value)), &spec), error);
        }
    }

    #[test]
    fn pod_has_a_number_or_asks_for_one() {
        for (value, id, error) in [
            ("7", Some(7), None),
            ("0xc4605e", Some(0xc4_605e), None),
            (AUTO, None, None),
            (ORDINAL, None, None),
            ("0", None, Some("from 1, `auto` or `ordinal`")),
            ("next", None, Some("from 1, `auto` or `ordinal`")),
        ] {
            let annotations = annotated(SERVER_ID, value);
            assert_eq!(server_id_of_pod(Some(&annotations)), id, "{value}");
            assert_told(&pod_errors(Some(&annotations)), error);
        }
    }

    #[test]
    fn pod_may_get_an_id_but_not_change_or_lose_it() {
        for (old, new, error) in [
            ("", "7", None),
            ("7", "0x7", None),
            ("7", "8", Some("must stay 7")),
            ("7", "", Some("replace the pod")),
        ] {
            let found = changed_id(&annotated(SERVER_ID, new), &annotated(SERVER_ID, old));
            assert_told(found.as_slice(), error);
        }
    }
}
