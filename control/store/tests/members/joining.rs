//! Joins that go wrong halfway and are tried again.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use fairlead_store::{
    Expect, JoinError, Key, Limits, MemberId, Op, RevisionedBytes, Store, Transaction,
};
use fairlead_types::Revision;
use tokio::net::TcpListener;
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
    transport::{Server, server::TcpIncoming},
};

use crate::support::{Cluster, config, eventually, pod, put, shows};

/// A member that loses its reply to a new member's second request. The first request asks for permission, and the
/// second adds the member.
#[derive(Clone)]
struct LosesReply<S> {
    member: S,
    questions: Arc<AtomicUsize>,
}

impl<S: NamedService> NamedService for LosesReply<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for LosesReply<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.member.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let joins = request.uri().path().ends_with("/AddMember");
        let lost = joins && self.questions.fetch_add(1, Ordering::Relaxed) == 1;
        let response = self.member.call(request);
        Box::pin(async move {
            let response = response.await?;
            Ok(match lost {
                true => Status::unavailable("the connection was lost").into_http(),
                false => response,
            })
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newcomer_that_was_added_without_hearing_of_it_asks_again_and_is_in() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    let questions = Arc::new(AtomicUsize::new(0));
    let relay = Server::builder().add_service(LosesReply {
        member: cluster.store(0).raft_service(),
        questions: Arc::clone(&questions),
    });
    let relay = tokio::spawn(relay.serve_with_incoming(TcpIncoming::from(listener)));

    cluster.add(MemberId(2)).await;
    let joined = cluster.store(1).join(&format!("http://{address}")).await;
    joined.expect("it has forgotten nothing");
    assert!(questions.load(Ordering::Relaxed) >= 2);
    let members = cluster.store(0).members();
    assert!(
        members
            .iter()
            .map(|m| (m.id.0, m.voter))
            .eq([(1, true), (2, true)])
    );
    relay.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_refuses_a_newcomer_by_its_version() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    let refuse = |_: &fairlead_store::Snapshot, version: &str| Err(format!("not {version}").into());
    cluster.store(0).check_newcomers_with(Box::new(refuse));
    cluster.add(MemberId(2)).await;
    let refusal = cluster.store(1).join(&cluster.endpoint(0)).await;
    let refusal = refusal.expect_err("the check refuses all").to_string();
    assert!(
        refusal.contains(concat!("not ", env!("CARGO_PKG_VERSION"))),
        "{refusal}"
    );
    assert_eq!(cluster.store(0).members().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_adds_its_version_to_the_record_of_release_0_3() {
    let cluster = Cluster::start(1, Limits::default()).await;
    let store = cluster.store(0);
    let op = Op::Put {
        key: Key::raw("/members/1"),
        expect: Expect::Any,
        value: RevisionedBytes {
            head: r#"{"version":1,"name":"a","revision":"#.into(),
            tail: "}".into(),
        },
        index: Arc::default(),
    };
    let old = Transaction {
        checks: Vec::new(),
        ops: vec![op],
    };
    store.commit(old).await.expect("it leads");
    let recorded = || {
        (
            store.member_name(MemberId(1)),
            store.recorded_version(MemberId(1)),
        )
    };
    assert_eq!(recorded(), ("a".to_owned(), None));
    let is_complete = || recorded() == ("a".to_owned(), Some(env!("CARGO_PKG_VERSION").to_owned()));
    tokio::select! {
        refusal = store.stay("a") => panic!("{refusal}"),
        () = eventually("the version is recorded", is_complete) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newcomer_that_cannot_be_reached_stops_no_write_and_joins_once_it_can() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    let first = cluster.endpoint(0);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let nowhere = "http://127.0.0.1:1".to_owned();
    let deaf = config(
        dir.path().to_owned(),
        MemberId(2),
        nowhere,
        Limits::default(),
    );
    let deaf = Store::open(deaf).await.expect("it opens");
    let joining = tokio::spawn({
        let (deaf, first) = (deaf.clone(), first.clone());
        async move { deaf.join(&first).await }
    });
    let known = || cluster.store(0).members().len() == 2;
    eventually("the cluster knows the newcomer", known).await;
    for i in 0..20 {
        let written = cluster.store(0).commit(put(&pod(i), Expect::Absent, "v"));
        written.await.expect("the one voter is a quorum");
    }
    joining.abort();
    assert!(!matches!(
        joining.await,
        Ok(Ok(()) | Err(JoinError::Refused { .. }))
    ));
    assert_eq!(deaf.snapshot().revision(), Revision(0));
    deaf.shutdown().await;

    // Started again at an address that works, with a disk on which nothing was ever stored.
    cluster.add(MemberId(2)).await;
    let joined = cluster.store(1).join(&first).await;
    joined.expect("it never voted");
    shows(cluster.store(1), &pod(19)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_has_moved_joins_from_there_and_is_told_what_it_missed() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let leader = cluster.leader().await;
    let moved = cluster.others(leader)[0];
    cluster.stop(moved).await;
    let missed = cluster
        .store(leader)
        .commit(put(&pod(0), Expect::Absent, "v"));
    missed.await.expect("two members are a quorum");
    cluster.restart_elsewhere(moved).await;
    let joined = cluster.store(moved).join(&cluster.endpoint(leader)).await;
    joined.expect("it is a member already");
    shows(cluster.store(moved), &pod(0)).await;
}
