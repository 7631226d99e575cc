//! Backups of a claim whose pod is not ready.

use super::*;

fn unready(change: Value) -> Value {
    patched(containers_ready("False", now()), &[change])
}

#[test]
fn backup_waits_until_its_pod_is_ready() {
    for annotations in [json!({}), json!({COMMAND: "dump"}), json!({BEFORE: "lock"})] {
        let mut shop = Shop::new(json!({"schedule": "0 * * * *"}));
        shop.add_application(unready(annotated(annotations)));
        shop.wait(50);
        shop.wait(14);
        let run = shop.only_open_run();
        check_has(
            &shop.state(&run),
            "Pending waiting until the pod db-0 is ready",
        );
        // It holds no slot meanwhile.
        shop.ask("other", "Check", "data");
        shop.end("other", 0, json!({}));
        // The node's clock is ahead.
        let ready = after(shop.now, 2);
        shop.change_pod("db-0", containers_ready("True", ready));
        assert_eq!(Plan::of(&shop.cache, "shop", shop.now).alarm.0, Some(ready));
        shop.wait(1);
        assert_eq!(shop.doubt(&format!("mover-{run}")), None);
    }
}

#[test]
fn pod_that_stays_unready_gets_a_marked_backup() {
    for annotations in [json!({}), json!({COMMAND: "dump"}), json!({BEFORE: "lock"})] {
        let mut shop = Shop::new(json!({"schedule": "0 * * * *"}));
        shop.add_application(unready(annotated(annotations)));
        shop.ask("a", "Backup", "data");
        assert!(shop.pod("mover-a").is_none());
        shop.wait(1);
        assert_eq!(shop.doubt("mover-a"), Some("db-0"));
        shop.end("a", 1, json!({"error": "not ready"}));
        shop.wait(15);
        shop.wait(15);
        assert_eq!(
            shop.doubt(&format!("mover-{}", shop.only_open_run())),
            Some("db-0")
        );
        assert_eq!(shop.entry().backup_error, "not ready");
    }
}

#[test]
fn mover_learns_of_a_pod_that_was_unready_meanwhile() {
    let later = after(now(), 30);
    let started = |time| {
        let container = json!({"name": "db", "state": {"running": {"startedAt": time}}});
        unready(json!({"status": {"containerStatuses": [container]}}))
    };
    for (annotations, change, expected) in [
        (json!({}), started(now()), Some("db-0")),
        (json!({COMMAND: "dump"}), started(now()), Some("db-0")),
        (json!({}), containers_ready("True", later), Some("db-0")),
        (json!({BEFORE: "lock"}), started(now()), None),
        (json!({BEFORE: "lock"}), started(later), Some("db-0")),
    ] {
        let mut shop = Shop::new(json!({}));
        shop.add_application(annotated(annotations));
        shop.ask("a", "Backup", "data");
        shop.wait(1);
        assert_eq!(shop.doubt("mover-a"), None);
        shop.change_pod("db-0", change);
        assert_eq!(shop.doubt("mover-a"), expected);
    }
}

#[test]
fn snapshot_keeps_the_readiness_of_its_instant() {
    for was_ready in [true, false] {
        let mut shop = Shop::new(json!({}));
        shop.add_snapshot_class();
        shop.add_application(if was_ready {
            json!({})
        } else {
            unready(json!({}))
        });
        shop.ask("a", "Backup", "data");
        shop.wait(1);
        shop.cache.pods.set(key("db-0"), None);
        let status = json!({"status": {"creationTime": shop.now, "readyToUse": true}});
        patch(&mut shop.cache.volume_snapshots, "backup-a", status);
        shop.settle();
        shop.add_application(unready(json!({})));
        shop.settle();
        assert_eq!(shop.doubt("mover-a").is_none(), was_ready);
    }
}

#[test]
fn only_a_pod_that_may_have_half_written_holds_a_backup_up() {
    let loader = json!({"name": "load", "containerID": "fairlead://1"});
    let loading = json!({"status": {"phase": "Pending", "initContainerStatuses": [loader]}});
    let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true});
    let reader = spec(json!({"containers": [{"name": "db", "volumeMounts": [mount]}]}));
    let job = spec(json!({"restartPolicy": "Never"}));
    let (plain, dumping) = (json!({}), annotated(json!({COMMAND: "dump"})));
    let unscheduled = in_phase("Pending");
    // An unready pod, and perhaps a ready one.
    for (first, second, expected) in [
        (&loading, None, "Pending"),
        (&unscheduled, None, "Running"),
        (&reader, None, "Running"),
        (&job, None, "Running"),
        (&plain, Some(&plain), "Running"),
        (&plain, Some(&reader), "Pending"),
        (&plain, Some(&job), "Pending"),
        (&dumping, Some(&plain), "Pending"),
        (&dumping, Some(&dumping), "Running"),
    ] {
        let mut shop = Shop::new(json!({}));
        shop.add_application(unready(first.clone()));
        if let Some(second) = second {
            let name = json!({"metadata": {"name": "db-1"}});
            shop.add_application(patched(name, std::slice::from_ref(second)));
        }
        shop.ask("a", "Backup", "data");
        assert!(shop.state("a").starts_with(expected), "{first} {second:?}");
        let hooks = shop
            .pod("mover-a")
            .and_then(|it| task_of(it, &shop.cache)?.hooks);
        assert!(hooks.is_none_or(|it| it.pod == "db-1"));
    }
}
