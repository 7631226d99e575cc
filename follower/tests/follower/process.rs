//! The process: several pipelines, bad settings, upgrades and many sources.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::{MetadataExt, chown},
};

use fairlead_proto_follower::log_output::{Http, Output, output::Receiver};
use fairlead_proto_follower::{Joining, Pipeline};
use follower_kit::{Container, Follower, pipeline};
use testbed::ProcessId;

use crate::setup::{PROGRAM, Setup, numbers};

#[tokio::test]
async fn dead_or_unusable_pipeline_delays_no_other() {
    let mut setup = Setup::new().await;
    let web = setup.container("web");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", silent.local_addr().unwrap());
    let hanging = Output {
        receiver: Some(Receiver::Http(Http { url })),
        ..Output::default()
    };
    let mut pipelines = [
        pipeline("hanging", hanging),
        pipeline("unknown", Output::default()),
        Pipeline {
            joining: Joining::Pattern.into(),
            continuation: "(".into(),
            ..pipeline("pattern", setup.receiver.output())
        },
        setup.pipeline.clone(),
    ];
    for pipeline in &mut pipelines {
        pipeline.sources = vec![web.source()];
    }
    let bytes = web.print(numbers(0..100));
    setup.follower.configure(&pipelines).await;
    setup.settled(100).await;
    assert_eq!(setup.receiver.messages(100).await, numbers(0..100));
    (setup
        .follower
        .until("hanging", |s| s.lag_bytes == bytes && s.lag_ms > 0))
    .await;
    for key in ["unknown", "pattern"] {
        let status = setup.follower.status(key).await.unwrap();
        assert!(
            status.failing && !status.last_error.is_empty(),
            "{status:?}"
        );
    }
}

#[tokio::test]
async fn bad_keys_change_nothing_and_removal_leaves_nothing() {
    let mut setup = Setup::new().await;
    setup.follow([]).await;
    let named = |key| pipeline(key, Output::default());
    for pipelines in [vec![named("../up")], vec![named("a"), named("a")]] {
        let reply = setup.follower.offer(&pipelines).await;
        assert!(reply.error.contains("key"), "{reply:?}");
        assert_eq!((reply.generation, &*reply.pipelines[0].key), (1, "main"));
    }
    setup.follower.configure(&[]).await;
    assert_eq!(fs::read_dir(setup.follower.state()).unwrap().count(), 1);
}

#[tokio::test]
async fn successor_goes_on_where_its_predecessor_ends() {
    let mut setup = Setup::new().await;
    let web = setup.container("web");
    web.print(numbers(0..10));
    setup.follow([web.source()]).await;
    setup.settled(10).await;
    let mut predecessor = setup.follower.start_again().await;
    assert_eq!(setup.follower.status("main").await, None);
    predecessor.kill().await.unwrap();
    web.print(numbers(10..20));
    assert_eq!(setup.settled(20).await.sent_records, 20);
    assert_eq!(setup.receiver.messages(20).await, numbers(0..20));
}

#[tokio::test]
async fn five_hundred_containers_are_followed_in_order() {
    let mut setup = Setup::new().await;
    let containers = Vec::from_iter(numbers(0..500).iter().map(|pod| setup.container(pod)));
    for container in &containers {
        container.print(numbers(0..2));
    }
    setup
        .follow(containers.iter().map(|one| one.source()))
        .await;
    for container in &containers {
        container.print(numbers(2..4));
    }
    setup.settled(2000).await;
    let mut records = setup.receiver.records();
    records.sort_by_key(|record| record["pod"].to_string());
    let messages = Vec::from_iter(records.iter().map(|r| r["message"].as_str().unwrap()));
    assert_eq!(messages, ["0", "1", "2", "3"].repeat(500));
}

#[tokio::test]
async fn follower_takes_over_an_earlier_users_positions_and_only_its_helper_enters_namespaces() {
    if testbed::skip_without_root() {
        return;
    }
    let mut setup = Setup::new().await;
    let web = setup.container("web");
    web.print(numbers(0..10));
    setup.follow([web.source()]).await;
    setup.settled(10).await;
    setup.follower.kill().await;
    let folder = setup.follower.state().join("pipeline.main");
    let files = fs::read_dir(&folder).unwrap();
    for path in files
        .map(|file| file.unwrap().path())
        .chain([folder.clone()])
    {
        chown(path, Some(65_521), Some(65_521)).unwrap();
    }
    drop(setup.follower.start_again().await);
    assert_eq!(fs::metadata(&folder).unwrap().uid(), 65_523);
    web.print(numbers(10..20));
    let receiver = &setup.receiver;
    follower_kit::until(async || receiver.messages(20).await.ends_with(&numbers(10..20))).await;

    let follower = ProcessId::of(setup.follower.pid().cast_signed()).unwrap();
    let rights = |bits: &str| format!("user 65523, files 65523, capabilities {bits}");
    assert_eq!(follower.rights().unwrap(), rights("0x4"));
    let helper = follower.child().unwrap();
    follower_kit::until(async || helper.rights().ok() == Some(rights("0x200000"))).await;
    setup.follower.kill().await;
    follower_kit::until(async || !helper.is_running()).await;
}

#[tokio::test]
async fn follower_reads_only_the_folders_that_it_was_started_with() {
    let mut setup = Setup::new().await;
    let allowed = setup.logs().join("allowed");
    setup.follower = Follower::start_reading(PROGRAM, Some(allowed.clone())).await;
    let (inside, outside) = (Container::new(&allowed, "web"), setup.container("other"));
    inside.print(numbers(0..3));
    outside.print(numbers(3..6));
    setup.follow([outside.source(), inside.source()]).await;
    let is_refused = |error: &str| error.contains("Permission denied");
    (setup.until(|status| status.sent_records == 3 && is_refused(&status.last_error))).await;
    assert_eq!(setup.receiver.messages(3).await, numbers(0..3));
}
