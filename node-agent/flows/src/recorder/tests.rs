use std::fs;
use std::hash::{BuildHasher, RandomState};

use super::*;
use crate::examples::{EXCHANGE, at, flow};

fn open(root: &Path, seconds: i64) -> Recorder {
    let export = root.join("export");
    Recorder::new("n1".to_owned(), root.join("flows"), &export, at(seconds))
}

fn to_db() -> Vec<(Flow, Counts)> {
    vec![(flow("web", "db", 5432), EXCHANGE)]
}

#[test]
fn query_sums_the_minutes_of_its_time_across_restarts() {
    let root = tempfile::tempdir().unwrap();
    let mut recorder = open(root.path(), 0);
    for seconds in [10, 60, 120, 130] {
        recorder.add(at(seconds), to_db(), 1).unwrap();
    }
    recorder.flush().unwrap();
    let mut recorder = open(root.path(), 7_200);
    recorder.add(at(7_210), to_db(), 1).unwrap();
    for (since, until, expected) in [
        (None, None, 5),
        (None, Some(60), 2),
        (Some(60), Some(120), 1),
        (Some(119), None, 3),
        (Some(3_600), None, 1),
        (Some(7_259), None, 1),
    ] {
        let history = recorder.query(&Filter {
            since: since.map(at),
            until: until.map(at),
            ..Filter::default()
        });
        let packets = Vec::from_iter(history.records.iter().map(|one| one.counts.packets));
        let found = (packets, history.lost_packets);
        assert_eq!(found, (vec![expected], expected), "{since:?} {until:?}");
    }
    let denied = Filter {
        only_denied: true,
        ..Filter::default()
    };
    assert!(recorder.query(&denied).records.is_empty());
    let next_minute = Filter {
        since: Some(at(7_260)),
        ..Filter::default()
    };
    assert!(recorder.query(&next_minute).records.is_empty());
}

#[test]
fn finished_minute_is_exported_as_json_lines() {
    let root = tempfile::tempdir().unwrap();
    let mut recorder = open(root.path(), 0);
    recorder.add(at(10), to_db(), 0).unwrap();
    recorder.add(at(60), Vec::new(), 7).unwrap();
    let expected = concat!(
        r#"{"node":"n1","namespace":"shop","since":"2024-10-04T00:00:00Z","time":"2024-10-04T00:01:00Z","#,
        r#""direction":"ingress","from":{"namespace":"shop","name":"deployment/web","labels":{"app":"web"}},"#,
        r#""to":{"namespace":"shop","name":"deployment/db","labels":{"app":"db"}},"protocol":"TCP","port":5432,"#,
        r#""verdict":"allowed","policies":["shop/db"],"packets":1,"bytes":60,"replyPackets":1,"replyBytes":90}"#,
        "\n",
        r#"{"node":"n1","since":"2024-10-04T00:00:00Z","time":"2024-10-04T00:01:00Z","lostPackets":7}"#,
        "\n",
    );
    let path = root.path().join("export").join(EXPORT_FILE);
    assert_eq!(fs::read_to_string(path).unwrap(), expected);
}

#[test]
fn export_hides_the_labels_of_other_namespaces() {
    let root = tempfile::tempdir().unwrap();
    let mut flows = to_db();
    Arc::make_mut(&mut flows[0].0.from).namespace = Some("other".to_owned());
    open(root.path(), 0).add(at(60), flows, 0).unwrap();
    let line = fs::read_to_string(root.path().join("export").join(EXPORT_FILE)).unwrap();
    let ends = concat!(
        r#""from":{"namespace":"other","name":"deployment/web"},"#,
        r#""to":{"namespace":"shop","name":"deployment/db","labels":{"app":"db"}}"#,
    );
    assert!(line.contains(ends), "{line}");
}

#[test]
fn export_hides_a_silent_peer_only_from_a_tenant() {
    for (label, direction, packets, reply_packets, is_named) in [
        (Some(TENANT), Direction::Egress, 1, 0, false),
        (Some(TENANT), Direction::Egress, 1, 1, true),
        (Some(TENANT), Direction::Ingress, 1, 0, true),
        (Some(TENANT), Direction::Ingress, 0, 1, false),
        (Some("trusted"), Direction::Egress, 1, 0, true),
        (Some("trusted"), Direction::Ingress, 0, 1, true),
        (None, Direction::Egress, 1, 0, false),
    ] {
        let mut tried = flow("web", "db", 5432);
        tried.direction = direction;
        let (own, peer) = match direction {
            Direction::Egress => (&mut tried.from, &mut tried.to),
            Direction::Ingress => (&mut tried.to, &mut tried.from),
        };
        let own = Arc::make_mut(own);
        own.labels.clear();
        own.namespace_labels
            .extend(label.map(|key| (key.to_owned(), "true".to_owned())));
        let peer = Arc::make_mut(peer);
        peer.namespace = Some("bank".to_owned());
        peer.name = "deployment/vault".to_owned();
        let counts = Counts {
            packets,
            reply_packets,
            ..EXCHANGE
        };
        let root = tempfile::tempdir().unwrap();
        let mut recorder = open(root.path(), 0);
        recorder.add(at(60), vec![(tried, counts)], 0).unwrap();
        let line = fs::read_to_string(root.path().join("export").join(EXPORT_FILE)).unwrap();
        let found = ["bank", "vault", Peer::OTHERS].map(|word| line.contains(word));
        assert_eq!(found, [is_named, is_named, !is_named], "{line}");
    }
}

#[test]
fn busy_minute_stays_within_its_part_of_the_day() {
    let root = tempfile::tempdir().unwrap();
    let mut recorder = open(root.path(), 0);
    let random = RandomState::new();
    let crowd = (0..RECORDS_MAX - 1).map(|number| {
        // Such addresses hardly compress.
        let halves = [0, 1].map(|half| u128::from(random.hash_one((number, half))));
        let address = std::net::Ipv6Addr::from(halves[0] << 64 | halves[1]);
        (flow(&address.to_string(), "web", 80), EXCHANGE)
    });
    recorder
        .add(at(60), crowd.chain(to_db()).collect(), 0)
        .unwrap();
    let file = root.path().join("flows/2024-10-04T00.v1");
    assert!(fs::metadata(file).unwrap().len() <= store::FRAME_BYTES_MAX as u64);
    let history = recorder.query(&Filter::default());
    let packets: u64 = history.records.iter().map(|one| one.counts.packets).sum();
    assert_eq!(packets, RECORDS_MAX as u64);
    assert!(history.summarized_packets > 0);
    assert!(history.records.iter().any(|one| one.flow == to_db()[0].0));
}

#[test]
fn nameless_summary_is_counted_whatever_the_filter() {
    let root = tempfile::tempdir().unwrap();
    let mut recorder = open(root.path(), 0);
    let others = Arc::new(fairlead_views::history::Peer::others());
    let mut flows = [to_db(), to_db()].concat();
    (flows[0].0.from, flows[0].0.to) = (Arc::clone(&others), others);
    recorder.add(at(60), flows, 0).unwrap();
    for namespace in [None, Some("shop".to_owned())] {
        let history = recorder.query(&Filter {
            namespace,
            ..Filter::default()
        });
        assert_eq!(history.nameless_packets, EXCHANGE.all_packets());
    }
}
