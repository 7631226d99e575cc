use fairlead_api::storage::copies::ForcedPrimary;

use super::*;
use crate::fixture::{EPOCH, text, volume};

const REJOIN: Request = Request::Rejoin { epoch: EPOCH };
const PROMOTED: Request = Request::Promoted { epoch: EPOCH };
const DECLINE: Request = Request::Decline { epoch: EPOCH };

fn alone(call: &str) -> Request {
    let call = call.to_owned();
    Request::Alone { call }
}

#[test]
fn only_the_primarys_valid_request_changes_the_record() {
    let epoch = EPOCH - 1;
    for (before, node, request, after) in [
        ("a//ab", "a", alone("new"), Some("a//a")),
        ("a//a", "a", alone("new"), Some("a//a")),
        ("a//ab", "a", alone("old"), None),
        ("b/a/b", "a", alone("new"), None),
        ("a//a", "a", REJOIN, Some("a//ab")),
        ("a//a", "a", Request::Rejoin { epoch }, None),
        ("a//a", "b", REJOIN, None),
        ("a/b/a", "a", REJOIN, None),
        ("a/b/a", "a", PROMOTED, Some("a//a")),
        ("a/b/a", "a", Request::Promoted { epoch }, None),
        ("a//ab", "a", DECLINE, Some("b/a/b")),
        ("a/b/a", "a", DECLINE, Some("b/a/b")),
        ("a//a", "a", DECLINE, None),
        ("a//ab", "a", Request::Decline { epoch }, None),
    ] {
        let mut volume = volume(before);
        let has_changed = take(&mut volume, node, &request);
        assert_eq!(has_changed, after.is_some(), "{before} {node} {request:?}");
        assert_eq!(text(&volume), after.unwrap_or(before), "{request:?}");
        assert_eq!(volume.status.epoch, EPOCH + u64::from(has_changed));
    }
}

#[test]
fn clone_begins_with_one_current_copy() {
    for (source, expected) in [("", "a//ab"), ("other", "a//a")] {
        let mut volume = volume("//");
        (volume.spec.source, volume.status.epoch) = (source.to_owned(), 0);
        assert!(begin(&mut volume) && !begin(&mut volume));
        assert_eq!(text(&volume), expected);
    }
}

#[test]
fn no_failover_goes_to_a_doubtful_copy() {
    let doubts: [fn(&mut PoolVolume); 4] = [
        |it| it.status.copies[1].disk = Disk::Consistent,
        |it| it.status.copies[0].size_bytes = 0,
        |it| it.status.copies[1].epoch = EPOCH + 1,
        |it| it.spec.nodes[1] = "c".to_owned(),
    ];
    for doubt in doubts {
        let mut volume = volume("a//ab");
        doubt(&mut volume);
        assert!(!fail_over(&mut volume) && !hand_over(&mut volume));
    }
}

#[test]
fn order_counts_once_and_passes_every_epoch_that_a_node_has_seen() {
    let mut volume = volume("a//a");
    volume.status.copies[0].epoch = 20;
    volume.spec.force = Some(ForcedPrimary {
        node: "b".to_owned(),
        epoch: EPOCH,
    });
    assert!(force(&mut volume) && !force(&mut volume));
    assert_eq!((text(&volume).as_str(), volume.status.epoch), ("b/a/b", 21));
    assert!(!fail_over(&mut volume));
    assert!(take(&mut volume, "b", &Request::Promoted { epoch: 21 }));
    assert!(!volume.status.is_forced);
}

#[test]
fn new_node_is_not_current_by_the_state_of_the_replaced_one() {
    let mut volume = volume("a//ab");
    volume.spec.nodes[1] = "c".to_owned();
    assert!(!take(&mut volume, "a", &REJOIN));
    assert!(retire(&mut volume) && !retire(&mut volume));
    assert_eq!(text(&volume), "a//a");
    assert_eq!(volume.status.retired, ["b"]);
    let epoch = volume.status.epoch;
    assert!(!take(&mut volume, "a", &Request::Rejoin { epoch }));

    volume.spec.nodes[1] = "b".to_owned();
    assert!(retire(&mut volume) && volume.status.retired.is_empty());
}

#[test]
fn restored_record_retires_no_copy() {
    let mut volume = volume("a//ab");
    volume.status.copies[1].epoch = EPOCH + 1;
    volume.spec.nodes[1] = "c".to_owned();
    assert!(!retire(&mut volume) && is_rolled_back(&volume));
}
