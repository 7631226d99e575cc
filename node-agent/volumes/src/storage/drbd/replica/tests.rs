use fairlead_api::storage::copies::Request;
use serde_json::json;

use super::*;
use crate::storage::pool::lvm::Lvm;

/// The copy on node `a`, which is the primary of epoch 3, and at rest.
fn replica(root: &Path) -> (Replication, Replica) {
    let copies = json!([{"node": "a", "sizeBytes": 1}, {"node": "b", "sizeBytes": 1}]);
    let volume = json!({
        "metadata": {"name": "pvc-1", "uid": "1"},
        "spec": {"nodes": ["a", "b"], "port": 28_000},
        "status": {"epoch": 3, "primary": "a", "current": ["a", "b"], "copies": copies},
    });
    let addresses = json!({"a": "192.0.2.1", "b": "192.0.2.2"});
    let told = json!({"volume": volume, "addresses": addresses, "secret": "s"});
    let mut replica = Replica::new(root, &serde_json::from_value(told).unwrap());
    let kernel = Kernel {
        is_primary: false,
        disk: Disk::UpToDate,
        peer_disk: Some(Disk::UpToDate),
        is_peer_primary: false,
        link: Link::Connected,
        is_frozen: false,
    };
    replica.status = Some(Status {
        kernel,
        minor: 1000,
        size_bytes: 1 << 20,
        out_of_sync_bytes: 0,
        is_verifier: false,
    });
    (Replication::new(root, "a", Lvm::default()), replica)
}

fn status(replica: &mut Replica) -> &mut Status {
    replica.status.as_mut().unwrap()
}

fn cut_off(replica: &mut Replica, link: Link) {
    let kernel = &mut status(replica).kernel;
    (kernel.is_primary, kernel.link, kernel.peer_disk) = (true, link, None);
}

#[tokio::test(start_paused = true)]
async fn copy_does_not_connect_around_the_tunnel_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let (host, mut replica) = replica(dir.path());
    cut_off(&mut replica, Link::StandAlone);
    assert_eq!(replica.next(&host), Step::Connect { discards: false });
    let refuse = |_: std::net::SocketAddr| Err("no tunnel".to_owned());
    assert!(host.path_check.set(Box::new(refuse)).is_ok());
    assert_eq!(replica.next(&host), Step::Wait);
    assert_eq!(replica.problem(&host, None), None);
    tokio::time::advance(FAILING_MAX).await;
    assert_eq!(replica.problem(&host, None).unwrap(), "no tunnel");
}

#[tokio::test(start_paused = true)]
async fn brief_faults_are_no_problem_but_a_restored_record_is() {
    let dir = tempfile::tempdir().unwrap();
    let (host, mut replica) = replica(dir.path());
    cut_off(&mut replica, Link::Connecting);
    assert_eq!(replica.problem(&host, Some("busy".to_owned())), None);
    tokio::time::advance(APART_MAX).await;
    let problem = replica.problem(&host, None).unwrap();
    assert!(problem.contains("192.0.2.2:28000"), "{problem}");
    replica.memory.epoch = 4;
    let problem = replica.problem(&host, None).unwrap();
    assert!(problem.contains("netctl volume promote"), "{problem}");
}

#[test]
fn peer_is_cut_off_once_it_is_deleted_or_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let own = "192.0.2.1";
    for (peer, addresses, is_ended) in [
        ("b", json!({"a": own, "b": "192.0.2.2"}), false),
        ("b", json!({"a": own}), true),
        ("c", json!({"a": own, "c": "192.0.2.3"}), true),
        ("c", json!({"a": own, "c": "192.0.2.2"}), true),
    ] {
        let (_, mut replica) = replica(dir.path());
        replica.memory.connection = Connection::of(&replica.assignment, "a").ok();
        replica.assignment.volume.spec.nodes = vec!["a".to_owned(), peer.to_owned()];
        replica.assignment.addresses = serde_json::from_value(addresses.clone()).unwrap();
        let stale = replica.stale_connection("a");
        assert_eq!(stale.is_some(), is_ended, "{addresses}");
        cut_off(&mut replica, Link::StandAlone);
        assert_eq!(replica.stale_connection("a"), None, "{addresses}");
    }
}

#[test]
fn call_is_put_to_the_control_plane_unless_fencing_is_off() {
    let dir = tempfile::tempdir().unwrap();
    let (host, mut replica) = replica(dir.path());
    cut_off(&mut replica, Link::Connecting);
    replica.calls.insert("pvc-1.x".to_owned());
    assert_eq!(replica.next(&host), Step::DrawCall);
    replica.draw_call().unwrap();
    let call = replica.call.clone().unwrap();
    assert_eq!(replica.next(&host), Step::Ask(Request::Alone { call }));
    fs::write(dir.path().join(NO_FENCING_FILE), "").unwrap();
    assert_eq!(replica.next(&host), Step::Respond { may_go_on: true });
}

#[test]
fn only_a_whole_comparison_counts_and_its_differences_are_fixed() {
    let dir = tempfile::tempdir().unwrap();
    for (last_epoch, expected_bytes) in [(3, Some(4096)), (4, None)] {
        let (host, mut replica) = replica(dir.path());
        let mut copy = CopyStatus::default();
        assert_eq!(replica.next(&host), Step::Wait);
        status(&mut replica).is_verifier = true;
        replica.follow_verify(&mut copy);
        replica.assignment.volume.status.epoch = last_epoch;
        let ended = status(&mut replica);
        (ended.is_verifier, ended.out_of_sync_bytes) = (false, 4096);
        replica.follow_verify(&mut copy);
        replica.describe(&mut copy);
        let found_bytes = copy.verified_time.as_ref().map(|_| copy.out_of_sync_bytes);
        assert_eq!(found_bytes, expected_bytes);
        assert_eq!(replica.next(&host), Step::Promote { by_force: false });
    }
}
