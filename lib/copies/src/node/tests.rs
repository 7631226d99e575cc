use super::*;
use crate::fixture::{EPOCH, volume};

/// What the node `a` knows, if it differs from an idle, connected secondary by these words.
fn view<'a>(volume: &'a PoolVolume, words: &str) -> View<'a> {
    let has = |word: &str| words.split(' ').any(|own| own == word);
    let disks = [
        ("diskless", Disk::Diskless),
        ("consistent", Disk::Consistent),
    ];
    let links = [("alone", Link::StandAlone), ("cut", Link::Connecting)];
    let disk = disks.into_iter().find(|(word, _)| has(word));
    let link = links.into_iter().find(|(word, _)| has(word));
    let peer_disk = match has("peer-diskless") {
        true => Disk::Diskless,
        false => Disk::UpToDate,
    };
    let kernel = Kernel {
        is_primary: has("primary"),
        disk: disk.map_or(Disk::UpToDate, |(_, disk)| disk),
        peer_disk: link.is_none().then_some(peer_disk),
        is_peer_primary: false,
        link: link.map_or(Link::Connected, |(_, link)| link),
        is_frozen: has("frozen"),
    };
    View {
        node: "a",
        volume,
        kernel: (!has("down")).then_some(kernel),
        is_wanted: has("wanted"),
        is_mounted: has("mounted"),
        has_calls: has("calls"),
        call: ["old", "new"].into_iter().find(|call| has(call)),
        was_refused: has("refused"),
        highest_epoch: EPOCH + u64::from(has("restored")),
    }
}

#[test]
fn node_takes_the_next_safe_step() {
    let (call, epoch) = ("new".to_owned(), EPOCH);
    let respond = |may_go_on| Step::Respond { may_go_on };
    let connect = |discards| Step::Connect { discards };
    let [alone, promoted, rejoin, decline] = [
        Request::Alone { call },
        Request::Promoted { epoch },
        Request::Rejoin { epoch },
        Request::Decline { epoch },
    ]
    .map(Step::Ask);
    for (record, words, expected) in [
        ("a//ab", "down", Step::Up),
        ("a//ab", "down restored", Step::Wait),
        ("a//ab", "alone diskless", Step::Attach),
        ("a//ab", "wanted", Step::Promote { by_force: false }),
        ("a//ab", "primary", Step::Demote),
        ("a//ab", "primary cut frozen calls", Step::DrawCall),
        ("a//ab", "primary cut frozen calls new", alone),
        ("a//ab", "primary cut frozen calls old", Step::DrawCall),
        ("a//a", "primary cut frozen calls old", respond(true)),
        ("a/b/a", "primary cut frozen calls old", promoted),
        ("a/b/a", "cut calls old", respond(true)),
        ("a//a", "cut consistent calls old", respond(false)),
        ("a//ab", "primary wanted peer-diskless", Step::DrawCall),
        ("a//a", "primary wanted", rejoin),
        ("a//ab", "primary diskless", decline.clone()),
        ("a//ab", "diskless refused", decline.clone()),
        ("a/b/a", "cut consistent", decline),
        ("a//ab", "cut consistent wanted", Step::Wait),
        ("b/a/b", "primary mounted", Step::EndPods),
        ("b/a/b", "primary mounted cut frozen calls", Step::Wait),
        ("b//b", "primary mounted cut frozen calls", Step::Detach),
        ("b//b", "primary cut frozen diskless", Step::ResumeIo),
        ("b//b", "primary cut diskless", Step::Down),
        ("a//a", "cut diskless", Step::Down),
        ("b/a/b", "alone", connect(false)),
        ("b//b", "alone", connect(true)),
    ] {
        let step = next(&view(&volume(record), words));
        assert_eq!(step, expected, "{record} {words}");
    }
}

#[test]
fn only_an_order_promotes_a_doubtful_copy() {
    let mut volume = volume("a/b/a");
    volume.status.is_forced = true;
    let step = next(&view(&volume, "cut consistent"));
    assert_eq!(step, Step::Promote { by_force: true });
}

#[test]
fn replaced_node_goes_down_and_stays_so() {
    let mut volume = volume("b//b");
    volume.spec.nodes[0] = "c".to_owned();
    assert_eq!(next(&view(&volume, "")), Step::Down);
    assert_eq!(next(&view(&volume, "down")), Step::Wait);
}

#[test]
fn only_the_settled_primary_mounts() {
    for (record, words, expected) in [
        ("a//ab", "primary", true),
        ("a//ab", "", false),
        ("a//ab", "primary cut frozen", false),
        ("a//ab", "primary restored", false),
        ("a/b/a", "primary", false),
        ("b//ab", "primary", false),
    ] {
        let may = may_mount(&view(&volume(record), words));
        assert_eq!(may.is_ok(), expected, "{record} {words}");
    }
}
