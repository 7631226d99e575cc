//! The filters for what snippets ask.

use std::collections::BTreeMap;

use fairlead_api::ingress::{HeaderEdit, Options, RuleNames, Snippet};
use fairlead_proto_proxy::{Filters, Header, HeaderChanges, Substitution};

use crate::{budget::PATTERN_BYTES, expansion::ELEMENT_BYTES};

/// About what an Ingress's own snippets add to each of its routes.
pub(super) fn bytes(options: &Options) -> usize {
    let snippets = options.keys().filter_map(|key| options.snippet(key));
    let sizes = snippets.flat_map(|snippet| {
        let headers = snippet.headers().map(|one| {
            2 * (ELEMENT_BYTES + one.name.len())
                + one.value.len()
                + RuleNames::growth_bytes(&one.value)
        });
        headers.chain(
            snippet
                .rewrites
                .iter()
                .map(|one| PATTERN_BYTES + one.template.len()),
        )
    });
    sizes.sum()
}

/// Adds the effects of `snippets` at `host`, the host's before the path's.
pub(super) fn apply(snippets: &[&Snippet], host: &str, filters: &mut Filters) {
    for snippet in snippets {
        let mut values = snippet.headers().map(|edit| &edit.value);
        filters.adds_request_id |= values.any(|value| value.contains("http_x_request_id"));
        for edit in &snippet.request_headers {
            let changes = filters.request_headers.get_or_insert_default();
            // An issuer's challenge loses some templates, and must not pass the client's own value on.
            changes.remove.push(edit.name.clone());
            changes.templates.push(header(&edit.name, &edit.value));
        }
        let rewrites = snippet.rewrites.iter();
        let rewrites =
            rewrites.filter(|one| one.hosts.as_ref().is_none_or(|all| all.contains(host)));
        filters
            .substitutions
            .extend(rewrites.map(|one| Substitution {
                pattern: one.pattern.clone(),
                template: one.template.clone(),
                status: one.status.into(),
                drops_query: one.drops_query,
                ..Substitution::default()
            }));
    }
    let mut by_name = BTreeMap::<&str, Vec<&HeaderEdit>>::new();
    for edit in snippets.iter().flat_map(|one| &one.response_headers) {
        let edits = by_name.entry(&edit.name).or_default();
        if edit.replaces {
            edits.clear();
        }
        edits.push(edit);
    }
    for (name, edits) in by_name {
        change_response(
            name,
            &edits,
            filters.response_headers.get_or_insert_default(),
        );
    }
}

/// Only the first of `edits` may replace the pod's values.
fn change_response(name: &str, edits: &[&HeaderEdit], changes: &mut HeaderChanges) {
    let values = edits.iter().map(|edit| edit.value.as_str());
    let values = Vec::from_iter(values.filter(|value| !value.is_empty()));
    if values.iter().any(|value| value.contains('$')) {
        return changes.templates.push(header(name, &values.join(", ")));
    }
    let mut fields = values.iter().map(|value| header(name, value));
    // As in ingress-nginx, `custom-headers` has the last word.
    if changes
        .set
        .iter()
        .any(|one| one.name.eq_ignore_ascii_case(name))
    {
        return;
    }
    if edits[0].replaces {
        match fields.next() {
            Some(first) => changes.set.push(first),
            None => changes.remove.push(name.to_owned()),
        }
    }
    changes.add.extend(fields);
}

pub(super) fn header(name: &str, value: &str) -> Header {
    let (name, value) = (name.to_owned(), value.to_owned());
    Header { name, value }
}
