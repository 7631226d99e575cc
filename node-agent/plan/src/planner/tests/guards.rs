//! Lists of sources and rate limits.

use fairlead_dataplane_common::{SERVICE_COOKIES, SERVICE_GUARDED};
use fairlead_types::floods;

use super::*;

fn blocking() -> Option<proto::Guard> {
    Some(proto::Guard {
        block_lists: vec!["spam".to_owned()],
        ..proto::Guard::default()
    })
}

/// The example, whose first service blocks `count` addresses.
fn with_list(count: u8) -> DataplaneState {
    let addresses = (0..count).map(|number| IpAddr::from([192, 0, number, 1]));
    let mut state = state();
    state.services[0].guard = blocking();
    state.prefix_lists = vec![proto::PrefixList {
        part: "spam-0".to_owned(),
        list: "spam".to_owned(),
        prefixes: floods::Prefix::pack(addresses.map(floods::Prefix::from)).into(),
    }];
    state
}

#[test]
fn new_lists_are_written_beside_those_in_force() {
    let mut maps = Maps::default();
    apply(&mut maps, &with_list(1), 1);
    assert_ne!(maps.hello().flags & SERVICE_GUARDED, 0);
    for (generation, count) in (2..).zip([9, 200, 3, 100, 2, 250]) {
        let old = maps.observed.guards.clone();
        let actions = apply(&mut maps, &with_list(count), generation);
        assert_eq!(
            kinds(&actions),
            ["write guards", "set generation", "free guards"]
        );
        let new = &maps.observed.guards;
        assert!(new.end() <= old.root().at() || old.end() <= new.root().at());
        assert_eq!(planned(&with_list(count), &maps, generation), []);
    }
    apply(&mut maps, &state(), 9);
    assert!(maps.observed.guards.is_empty());
    assert_eq!(maps.hello().flags & SERVICE_GUARDED, 0);
}

#[test]
fn guard_of_the_node_flags_only_its_external_services() {
    for (node, is_guarded) in [(0, true), (1, false)] {
        let mut state = state();
        state.nodes[node].guard = blocking();
        let mut maps = Maps::default();
        apply(&mut maps, &state, 1);
        let (_, inside) = maps.observed.service(ServiceId(2)).unwrap();
        assert_eq!(inside.flags & SERVICE_GUARDED, 0);
        assert_eq!(maps.hello().flags & SERVICE_GUARDED != 0, is_guarded);
        assert_eq!(
            maps.observed.config.more_flags & CONFIG_NODE_GUARD != 0,
            is_guarded
        );
    }
}

#[test]
fn list_is_reported_as_missing_once_its_last_part_has_gone() {
    let before = desired(&with_list(1));
    assert_eq!(before.missing_lists().count(), 0);
    let mut changes = Changes::default();
    changes.prefix_lists.insert("spam-0".to_owned(), None);
    let (after, scope) = before.advance(&changes, &own()).unwrap();
    assert_eq!(scope, Scope::Everything);
    let messages = Vec::from_iter(after.missing_lists());
    assert!(
        messages[0].starts_with("demo/hello:http: the list spam does not exist"),
        "{messages:?}"
    );
}

#[test]
fn cookies_are_used_only_if_every_backend_can_take_them() {
    fn cookies(when: &str) -> Option<proto::Guard> {
        Some(proto::Guard {
            syn_cookies: when.to_owned(),
            ..proto::Guard::default()
        })
    }
    type Change = fn(&mut DataplaneState);
    // Each case: whether this node sends cookies. Its pods must then be ready for them.
    let cases: [(&str, Change, bool); 5] = [
        ("the service asks", |_| {}, true),
        (
            "only the node asks",
            |state| state.nodes[0].guard = state.services[0].guard.take(),
            false,
        ),
        (
            "the service declines",
            |state| state.services[0].guard = cookies("off"),
            false,
        ),
        (
            "nat",
            |state| state.services[0].forwarding = "nat".to_owned(),
            false,
        ),
        (
            "an old node",
            |state| state.nodes[1].refuses_cookies = true,
            false,
        ),
    ];
    for (case, change, sends) in cases {
        let mut state = state();
        state.services[0].guard = cookies("auto");
        change(&mut state);
        let mut maps = Maps::default();
        apply(&mut maps, &state, 1);
        let flags = maps.hello().flags & (SERVICE_COOKIES | SERVICE_GUARDED);
        assert_eq!(flags, if sends { SERVICE_COOKIES } else { 0 }, "{case}");
        assert_eq!(maps.observed.guards.is_empty(), !sends, "{case}");
        let wanted = desired(&state);
        let backends = wanted.cookie_backends(&Scope::Everything);
        assert_eq!(backends.is_empty(), !sends, "{case}");
        let is_reported = wanted.refused_cookies().count() == 1;
        assert_eq!(
            is_reported,
            ["nat", "an old node"].contains(&case),
            "{case}"
        );
    }
}
