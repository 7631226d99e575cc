//! The Middleware `errors`.

use std::{collections::BTreeSet, ops::RangeInclusive};

use fairlead_api::ingress::route;
use fairlead_objects::ObjectName;
use fairlead_proto_proxy::{ErrorPages, Guards, StatusChange};
use serde_json::Value;

use super::spec::Errors;
use crate::{
    ingress::{backend::Speech, lookup::Lookup, profile},
    part::Part,
};

const TARGET_BYTES_MAX: usize = 1024;
const RANGES_MAX: usize = 32;

/// The pages of a Middleware in `namespace`. `earlier` has the guards before it, whose errors it does not see. The
/// upstream goes into `part`.
pub(super) fn pages(
    given: &Errors,
    (ingress, namespace): (&ObjectName, &str),
    earlier: &Guards,
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<ErrorPages, String> {
    if given.status.len().max(given.status_rewrites.len()) > RANGES_MAX {
        return Err(format!(
            "spec.errors may have {RANGES_MAX} ranges of statuses"
        ));
    }
    let mut statuses = BTreeSet::new();
    for text in &given.status {
        statuses.extend(range(text).map_err(|why| format!("spec.errors.status {why}"))?);
    }
    let mut status_changes = Vec::new();
    for (text, &to) in &given.status_rewrites {
        let from = range(text).map_err(|why| format!("spec.errors.statusRewrites {why}"))?;
        // These have no body, so the page's would be lost or read as the next response.
        if !(200..600).contains(&to) || matches!(to, 204 | 205 | 304) {
            return Err(format!(
                "spec.errors.statusRewrites cannot lead to {to}; choose a status with a body"
            ));
        }
        status_changes.extend(from.map(|from| StatusChange { from, to }));
    }
    let spared = [
        (401, earlier.basic.is_some()),
        (403, !earlier.allowed_networks.is_empty()),
        (413, earlier.body_bytes_max > 0),
        (429, earlier.rate_limit.is_some()),
    ];
    Ok(ErrorPages {
        statuses: Vec::from_iter(statuses),
        target: target(&given.query)?,
        upstream: upstream(&given.service, (ingress, namespace), lookup, part)
            .map_err(|why| format!("spec.errors.service: {why}"))?,
        status_changes,
        replaces_refusals: earlier.forward.is_none(),
        spared_statuses: Vec::from_iter(
            spared
                .into_iter()
                .filter_map(|(status, is)| is.then_some(status)),
        ),
        ..ErrorPages::default()
    })
}

fn range(text: &str) -> Result<RangeInclusive<u32>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 400..), Ok(last @ ..600)) if first <= last => Ok(first..=last),
        _ => Err("must have statuses from 400 to 599, such as 404 or 500-599"),
    }
}

fn target(query: &str) -> Result<String, String> {
    let fits = |byte: u8| byte.is_ascii_graphic() && !b"#\"<>`".contains(&byte);
    if query.len() > TARGET_BYTES_MAX
        || !query.bytes().all(fits)
        || query.matches("{url}").count() > 1
    {
        return Err(format!(
            "spec.errors.query must be a path of up to {TARGET_BYTES_MAX} bytes, with at most one {{url}}"
        ));
    }
    Ok(format!("/{}", query.strip_prefix('/').unwrap_or(query)))
}

fn upstream(
    service: &Value,
    (ingress, own): (&ObjectName, &str),
    lookup: &mut Lookup<'_>,
    part: &mut Part,
) -> Result<String, String> {
    let mut speech = Speech {
        name: format!("Ingress/{ingress}/errors"),
        is_open: true,
        ..Speech::default()
    };
    for (field, value) in service.as_object().ok_or("name a Service and its port")? {
        match (field.as_str(), value.as_str()) {
            ("name" | "namespace" | "port", _) | ("kind", Some("Service")) => {}
            ("passHostHeader", _) if *value == true => {}
            ("scheme", Some(scheme @ ("http" | "https" | "h2c"))) => {
                speech.tls = (scheme == "https").then(Default::default);
                (speech.http2, speech.is_open) = (scheme == "h2c", false);
            }
            _ => {
                return Err(format!(
                    "{field:.64} or its value is not honoured; remove it"
                ));
            }
        }
    }
    let stated = service["namespace"]
        .as_str()
        .filter(|name| !name.is_empty());
    let backend = lookup.traefiks_backend(
        "Middleware",
        stated.unwrap_or(own),
        &route::backend(service),
    )?;
    Ok(profile::with_traefiks_scheme(backend).add_to(part, &speech))
}
