//! The headers that a class sets for all its Ingresses.

use fairlead_api::ingress::ClassSettings;
use fairlead_proto_proxy::{Filters, Route};

use super::{reading::Reading, snippets::header};
use crate::expansion::ELEMENT_BYTES;

/// About what they add to each route.
pub(super) fn bytes(class: &ClassSettings) -> usize {
    let edits = class.request_headers.iter().chain(&class.response_headers);
    let sizes = edits.map(|one| 2 * (ELEMENT_BYTES + one.name.len()) + one.value.len());
    sizes.sum::<usize>()
        + class
            .strict_transport_security
            .as_ref()
            .map_or(0, String::len)
}

/// For the pods the class has the last word, and for the clients the Ingress. `has_certificate` tells whether the
/// route's host has one of its own.
pub(super) fn apply(reading: &Reading, has_certificate: bool, route: &mut Route) {
    let class = &reading.class_settings;
    let filters = route.filters.get_or_insert_default();
    for edit in &class.request_headers {
        filters.adds_request_id |= edit.value.contains("http_x_request_id");
        let changes = filters.request_headers.get_or_insert_default();
        changes.templates.push(header(&edit.name, &edit.value));
    }
    for edit in &class.response_headers {
        if changes_responses(filters, &edit.name) {
            continue;
        }
        filters.adds_request_id |= edit.value.contains("http_x_request_id");
        let changes = filters.response_headers.get_or_insert_default();
        match edit.value.as_str() {
            "" => changes.remove.push(edit.name.clone()),
            value if value.contains('$') => changes.templates.push(header(&edit.name, value)),
            value => changes.set.push(header(&edit.name, value)),
        }
    }
    let own = reading.template.filters.as_ref();
    if let Some(policy) = &class.strict_transport_security
        && has_certificate
        && own.is_none_or(|own| own.strict_transport_security.is_empty())
        && !changes_responses(filters, "strict-transport-security")
    {
        filters.strict_transport_security.clone_from(policy);
    }
    route.filters.take_if(|all| *all == Filters::default());
}

fn changes_responses(filters: &Filters, name: &str) -> bool {
    filters.response_headers.as_ref().is_some_and(|all| {
        let fields = all.set.iter().chain(&all.add).chain(&all.templates);
        let mut names = fields.map(|one| &one.name).chain(&all.remove);
        names.any(|one| one.eq_ignore_ascii_case(name))
    })
}
