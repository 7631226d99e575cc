//! Compares the table, after any history of updates, with a search that follows proxy.proto word for word.

use std::{cmp::Reverse, collections::BTreeMap, sync::LazyLock};

use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::RngSeed};
use regex_automata::meta::Regex;

use super::*;

const NAMES: &[&str] = &["", "a.x", "b.a.x", "*.x", "*.a.x"];
const HOSTS: &[&str] = &["x", "a.x", "c.x", "b.a.x", "c.a.x", "d.c.a.x"];
const PATHS: &[&str] = &["/", "/a", "/A", "/a/", "/ab", "/a/b", "/a/b/", "/b/a"];
const PATTERNS: &[&str] = &[
    "/a.*",
    "(?i)/a(/|$).*",
    "/(a|b)/?",
    ".*b",
    "/a?b?",
    "/[aA]b?",
];

static REGEXES: LazyLock<BTreeMap<&str, Regex>> = LazyLock::new(|| {
    let whole = |text: &&'static str| (*text, Regex::new(&format!("^(?:{text})$")).unwrap());
    PATTERNS.iter().map(whole).collect()
});

#[derive(Debug)]
struct Asked {
    method: &'static str,
    host: &'static str,
    path: &'static str,
    /// Whether it has the header, the parameter and the cookie `k=v`.
    has: [bool; 3],
}

fn any_match() -> impl Strategy<Value = proto::Match> {
    let text = |texts| select(texts).prop_map(str::to_owned);
    let path = prop_oneof![
        text(PATHS).prop_map(Path::Exact),
        text(PATHS).prop_map(Path::Prefix),
        text(PATHS).prop_map(Path::TextPrefix),
        text(PATTERNS).prop_map(Path::Pattern),
    ];
    let fields = || option::weighted(0.2, Just(field("k", "v"))).prop_map(Vec::from_iter);
    let method = text(&["", "", "", "PUT"]);
    (
        option::weighted(0.9, path),
        method,
        fields(),
        fields(),
        fields(),
        0..4u32,
    )
        .prop_map(
            |(path, method, headers, query, cookies, pattern_length)| proto::Match {
                path,
                method,
                headers,
                query,
                cookies,
                pattern_length,
                ..Default::default()
            },
        )
}

fn any_item() -> impl Strategy<Value = Item> {
    let attachment = (select(NAMES), vec(select(&NAMES[1..]), 0..3));
    let attachment = attachment.prop_map(|(site, names)| proto::Attachment {
        site: format!("site/{site}"),
        hostnames: strings(&names),
    });
    let seniority = (0..2i64, select(&["a", "b"][..]), 0..2u32);
    let route = (
        0..12,
        vec(attachment, 1..4),
        vec(any_match(), 0..3),
        seniority,
    )
        .prop_map(|(key, attachments, matches, (created, name, position))| {
            route(&format!("route/{key}"), prefix("/"), |route| {
                (route.attachments, route.matches) = (attachments, matches);
                (route.created, route.position) = (created, position);
                route.origin.get_or_insert_default().name = name.into();
            })
        });
    prop_oneof![4 => route, 1 => select(NAMES).prop_map(|name| site(name, |_| {}))]
}

fn any_update() -> impl Strategy<Value = Update> {
    let removed = vec(any_item().prop_map(|item| item.key), 0..3);
    let flags = (proptest::bool::weighted(0.2), any::<bool>());
    (flags, vec(any_item(), 0..12), removed).prop_map(|((whole, single), mut items, removed)| {
        items.push(listener(|l| l.single_label_wildcards = single));
        Update {
            generation: 0,
            whole,
            items,
            removed,
        }
    })
}

fn any_request() -> impl Strategy<Value = Asked> {
    let method = select(&["GET", "PUT"][..]);
    (method, select(HOSTS), select(PATHS), any::<[bool; 3]>()).prop_map(
        |(method, host, path, has)| Asked {
            method,
            host,
            path,
            has,
        },
    )
}

/// How well `name` covers `host`, if it does.
fn fit(name: &str, host: &str, single_label: bool) -> Option<usize> {
    match name.strip_prefix('*') {
        Some(suffix) => (host.strip_suffix(suffix))
            .filter(|labels| !(single_label && labels.contains('.')))
            .map(|_| name.len()),
        None if name.is_empty() => Some(0),
        None => (name == host).then_some(usize::MAX),
    }
}

fn rank(spec: &proto::Match, asked: &Asked) -> Option<impl Ord + use<>> {
    let segments = |path: &str| strings(&path.split_terminator('/').collect::<Vec<_>>());
    let (holds, length) = match &spec.path {
        None => (true, 1),
        Some(Path::Exact(text)) => (asked.path == text, usize::MAX),
        Some(Path::Prefix(text)) => (
            segments(asked.path).starts_with(&segments(text)),
            text.len(),
        ),
        Some(Path::TextPrefix(text)) => (asked.path.starts_with(text), text.len()),
        Some(Path::Pattern(text)) => (REGEXES[text.as_str()].is_match(asked.path), text.len()),
    };
    let length = [spec.pattern_length as usize, length][usize::from(spec.pattern_length == 0)];
    let needs = [&spec.headers, &spec.query, &spec.cookies].map(Vec::len);
    let holds = holds
        && (spec.method.is_empty() || spec.method == asked.method)
        && (0..3).all(|at| needs[at] == 0 || asked.has[at]);
    holds.then_some((
        length,
        !spec.method.is_empty(),
        needs[0] + needs[2],
        needs[1],
    ))
}

fn search(items: &BTreeMap<String, Value>, asked: &Asked) -> Option<String> {
    let single = matches!(&items["listener"], Value::Listener(l) if l.single_label_wildcards);
    let sites = items.iter().filter_map(|(key, value)| match value {
        Value::Site(site) => Some((fit(&site.hostname, asked.host, single)?, key)),
        _ => None,
    });
    let site = sites.max()?.1;
    let routes = items.iter().filter_map(|(key, value)| {
        let Value::Route(route) = value else {
            return None;
        };
        let attached = route.attachments.iter().filter(|a| a.site == *site);
        let names = attached.flat_map(|a| match &a.hostnames[..] {
            [] => vec![String::new()],
            names => names.to_vec(),
        });
        let host = names
            .filter_map(|name| fit(&name, asked.host, single))
            .max()?;
        let matched = match &route.matches[..] {
            [] => rank(&proto::Match::default(), asked),
            matches => matches.iter().filter_map(|m| rank(m, asked)).max(),
        };
        let name = &route.origin.as_ref()?.name;
        Some((
            host,
            matched?,
            Reverse((route.created, name, route.position, key)),
        ))
    });
    routes.max().map(|best| best.2.0.3.clone())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(29),
        ..ProptestConfig::default()
    })]

    #[test]
    fn table_agrees_with_a_naive_search(
        updates in vec(any_update(), 1..5),
        requests in vec(any_request(), 24),
    ) {
        let (mut table, mut items) = (Table::default(), BTreeMap::new());
        for update in updates {
            table.apply(&update);
            items.retain(|key, _| !update.whole && !update.removed.contains(key));
            items.extend(update.items.into_iter().map(|item| (item.key, item.value.unwrap())));
            for asked @ Asked { method, host, path, has } in &requests {
                let part = |at: usize, text| if has[at] { text } else { "" };
                let parts = [part(1, "?k=v"), part(0, "\nk: v"), part(2, "\ncookie: k=v")];
                let text = format!("{method} {host}{path}{}", parts.concat());
                let expected = search(&items, asked).unwrap_or("404".into());
                prop_assert_eq!(winner(&table, &text), expected, "{}", text);
            }
        }
        table.apply(&Update { whole: true, ..Update::default() });
        prop_assert!(table.is_empty());
    }
}
