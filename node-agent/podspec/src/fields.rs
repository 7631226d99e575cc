//! Fields of a pod and resources of its containers, as environment and downward volumes see them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use fairlead_api::footprint::{self, Side};
use fairlead_api::quantity::Quantity;
use k8s_openapi::api::core::v1::{ObjectFieldSelector, Pod, ResourceFieldSelector};

use super::PodContext;
use crate::ReferenceError;

/// The value of `fieldRef`.
pub fn field(
    selector: &ObjectFieldSelector,
    pod: &Pod,
    pod_context: &PodContext,
) -> Result<String, ReferenceError> {
    let metadata = &pod.metadata;
    let spec = pod.spec.as_ref();
    let path = selector.field_path.as_str();
    if let Some((map, key)) = path
        .strip_suffix("']")
        .and_then(|path| path.split_once("['"))
    {
        let map = match map {
            "metadata.labels" => &metadata.labels,
            "metadata.annotations" => &metadata.annotations,
            _ => return Err(ReferenceError::Field(path.to_owned())),
        };
        return Ok(map
            .as_ref()
            .and_then(|map| map.get(key))
            .cloned()
            .unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => metadata.name.clone().unwrap_or_default(),
        "metadata.namespace" => metadata.namespace.clone().unwrap_or_default(),
        "metadata.uid" => metadata.uid.clone().unwrap_or_default(),
        "metadata.labels" => listed(metadata.labels.as_ref()),
        "metadata.annotations" => listed(metadata.annotations.as_ref()),
        "spec.nodeName" => pod_context.node_name.clone(),
        "spec.serviceAccountName" => spec
            .and_then(|spec| spec.service_account_name.clone())
            .unwrap_or_else(|| "default".to_owned()),
        "status.hostIP" => first(&pod_context.node_ips),
        "status.hostIPs" => joined(&pod_context.node_ips),
        "status.podIP" => first(&pod_context.pod_ips),
        "status.podIPs" => joined(&pod_context.pod_ips),
        other => return Err(ReferenceError::Field(other.to_owned())),
    })
}

fn first(addresses: &[IpAddr]) -> String {
    let first = addresses.first();
    first.map(ToString::to_string).unwrap_or_default()
}

fn joined(addresses: &[IpAddr]) -> String {
    let texts: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    texts.join(",")
}

/// Labels or annotations as a downward volume lists them: `key="escaped value"`.
fn listed(map: Option<&BTreeMap<String, String>>) -> String {
    let mut text = String::new();
    for (key, value) in map.into_iter().flatten() {
        let separator = if text.is_empty() { "" } else { "\n" };
        text.extend([separator, key.as_str(), "=\""]);
        value.chars().for_each(|c| push_escaped(&mut text, c));
        text.push('"');
    }
    text
}

/// Adds a character as Go's `%q` writes it, so that Go's `strconv.Unquote` can read it.
fn push_escaped(text: &mut String, c: char) {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' => text.extend(c.escape_default()),
        '\x07' => text.push_str(r"\a"),
        '\x08' => text.push_str(r"\b"),
        '\x0b' => text.push_str(r"\v"),
        '\x0c' => text.push_str(r"\f"),
        _ if c.is_ascii_control() => text.push_str(&format!(r"\x{:02x}", u32::from(c))),
        _ if c.is_control() || (c.is_whitespace() && c != ' ') => {
            text.push_str(&format!(r"\u{:04x}", u32::from(c)));
        }
        _ => text.push(c),
    }
}

/// The value of `resourceFieldRef`: a limit or request, in units of its divisor, rounded up.
pub fn resource(
    selector: &ResourceFieldSelector,
    pod: &Pod,
    default_container: &str,
    pod_context: &PodContext,
) -> Result<String, ReferenceError> {
    let unknown = || ReferenceError::Field(selector.resource.clone());
    let name = selector
        .container_name
        .as_deref()
        .unwrap_or(default_container);
    let container = crate::container(pod, name).ok_or_else(unknown)?;
    let (kind, resource) = selector.resource.split_once('.').ok_or_else(unknown)?;
    let resources = container.resources.as_ref();
    let list = match kind {
        "limits" => resources.and_then(|resources| resources.limits.as_ref()),
        "requests" => resources.and_then(|resources| resources.requests.as_ref()),
        _ => return Err(unknown()),
    };
    let own = Quantity::from_list(list, resource).map_or(0, Quantity::wide_millis);
    // A container without a limit may use all that its pod or else its node has, except for huge pages.
    let milli = if own == 0 && kind == "limits" && !resource.starts_with("hugepages-") {
        match footprint::of(&Side::Limits.of_pod(pod), resource).wide_millis() {
            0 => footprint::of(&pod_context.allocatable, resource).wide_millis(),
            of_pod => of_pod,
        }
    } else {
        own
    };
    let divisor = selector
        .divisor
        .as_ref()
        .and_then(Quantity::from_field)
        .map(Quantity::wide_millis)
        .filter(|d| *d > 0);
    let divisor = divisor.unwrap_or(1000);
    Ok((milli.div_euclid(divisor) + i128::from(milli.rem_euclid(divisor) != 0)).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_are_quoted_as_by_go() {
        let map = BTreeMap::from([("a".to_owned(), "\"it's\"\n\x1b\u{a0}e\u{301}".to_owned())]);
        let expected = concat!(r#"a="\"it's\"\n\x1b\u00a0"#, "e\u{301}\"");
        assert_eq!(listed(Some(&map)), expected);
    }

    #[test]
    fn missing_limit_is_the_pods_or_the_nodes() {
        let container = json!({"name": "a", "resources": {"limits": {"cpu": "0"}}});
        let spec = json!({"containers": [container], "resources": {"limits": {"memory": "77"}}});
        let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        for (name, expected) in [
            ("limits.memory", "77"),
            ("limits.cpu", "2"),
            ("limits.ephemeral-storage", "1024"),
            ("requests.memory", "0"),
        ] {
            let selector = serde_json::from_value(json!({"resource": name})).unwrap();
            let value = resource(&selector, &pod, "a", &PodContext::for_tests());
            assert_eq!(value.unwrap(), expected, "{name}");
        }
    }
}
