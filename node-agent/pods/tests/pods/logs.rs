//! Which run's log a request gets, and the links for log shippers.

use std::fs;

use fairlead_pods::LogSearch;
use fairlead_views::logs::Search;
use serde_json::json;

use crate::node::{container, on_node, pod, waiting};
use crate::pod_fields::run;

#[test]
fn previous_log_of_a_crash_loop_is_that_of_the_last_crash() {
    on_node(|mut node| async move {
        node.add_image();
        // Each run prints a new uuid.
        let args = ["cat", "/proc/sys/kernel/random/uuid", "exit", "1"];
        let pod = pod(
            "crashing",
            json!({"containers": [{"name": "a", "args": args}]}),
        );
        node.assign(&[&pod]).await;
        let is_looping = |status: &_| waiting(status) == Some("CrashLoopBackOff");
        node.wait_for(&pod, "crash loop", is_looping).await;
        let latest = node.logs(&pod, |request| request.follow = true).await;
        assert_eq!(latest.len(), 37, "{latest}");
        assert_eq!(
            node.logs(&pod, |request| request.previous = true).await,
            latest
        );
    });
}

#[test]
fn log_has_a_link_with_kubelets_name_while_its_pod_lives() {
    on_node(|mut node| async move {
        let spec = json!({"containers": [{"name": "a", "args": ["print", "one", "sleep"]}]});
        let pod = run(&mut node, "web", spec).await;
        node.wait_for_log(&pod, "one\n").await;
        let status = node.wait_until_ready(&pod).await;
        let url = container(&status).container_id.clone().unwrap();
        let name = format!("web_default_a-{}.log", url.split_once("://").unwrap().1);
        let link = node.config.log_dir.with_file_name("containers").join(name);
        assert!(
            fs::read_to_string(&link)
                .unwrap()
                .ends_with(" stdout F one\n")
        );
        // An agent that made no links has started the pod.
        fs::remove_file(&link).unwrap();
        node.restart_agent().await;
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
        assert!(link.is_symlink());
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();
    });
}

#[test]
fn log_of_a_pod_deleted_without_its_agent_is_kept() {
    on_node(|mut node| async move {
        node.add_image();
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "a", "args": ["print", "one"]}]});
        let mut pod = pod("web", spec);
        pod.metadata.labels = Some([("app".to_owned(), "web".to_owned())].into());
        let store = node.pods.as_ref().unwrap().log_store();
        store.set_namespace_uids([("web-uid".to_owned(), "n".to_owned())].into());
        node.assign(&[&pod]).await;
        node.wait_until_ended(&pod).await;
        node.wait_for_log(&pod, "one\n").await;
        node.restart_agent().await;
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        node.assert_nothing_left();

        let search = Search {
            namespace: "default".to_owned(),
            namespace_uid: "n".to_owned(),
            selectors: vec!["app=web".to_owned()],
            ..Search::default()
        };
        let store = node.pods.as_ref().unwrap().log_store();
        let (mut search, mut reply) = (LogSearch::new(store, search).await.unwrap(), Vec::new());
        while let Some(chunk) = search.next_chunk().await.unwrap() {
            reply.extend(chunk);
        }
        let reply = String::from_utf8(reply).unwrap();
        assert!(reply.contains(r#""text":"one""#), "{reply}");
        node.clean_up().await;
        assert!(!node.config.log_dir.exists());
    });
}
