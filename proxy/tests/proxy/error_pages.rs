//! Error pages, and the upstream that stands in for one without endpoints.

use fairlead_proto_proxy::{ErrorPages, ForwardAuthentication, Guards, Route, StatusChange};

use crate::{filters::filtered, harness::*};

fn with_pages(spares_targets: bool) -> Route {
    filtered(|filters| {
        filters.error_pages = Some(ErrorPages {
            statuses: vec![404, 503],
            upstream: "pages".into(),
            spares_targets,
            ..ErrorPages::default()
        });
    })
}

#[tokio::test]
async fn listed_errors_get_a_page_whose_server_sees_no_credentials() {
    let (web, pages) = (Pod::start("web").await, Pod::start("pages").await);
    let mut proxy = Proxy::with([
        item("route", with_pages(false)),
        item("web", upstream(&[&web])),
        item("pages", upstream(&[&pages])),
    ])
    .await;
    let headers = [("accept", "text/html"), ("cookie", "a=1")];
    let missing = request("GET", "/status/404?a", &headers, full(""));
    let response = proxy.http1().await.send(missing).await;
    let names = [
        "pod",
        "target",
        "got-x-code",
        "got-x-format",
        "got-x-original-uri",
        "got-cookie",
    ];
    let expected = ["pages", "/", "404", "text/html", "/status/404?a", ""];
    assert_eq!(names.map(|name| response.header(name)), expected);
    assert_eq!(proxy.get("/status/500").await.header("pod"), "web");

    proxy.put([item("route", with_pages(true))]).await;
    assert_eq!(proxy.get("/status/404").await.header("pod"), "web");
    proxy.put([item("web", upstream(&[]))]).await;
    assert_eq!(proxy.get("/").await.header("got-x-code"), "503");
}

#[tokio::test]
async fn page_at_a_target_keeps_the_status_and_may_replace_a_refusal() {
    let (web, pages) = (Pod::start("web").await, Pod::start("pages").await);
    let mut route = filtered(|filters| {
        filters.error_pages = Some(ErrorPages {
            statuses: vec![401, 404],
            upstream: "pages".into(),
            target: "/{originalStatus}/{status}?rd={url}".into(),
            status_changes: vec![StatusChange { from: 401, to: 302 }],
            ..ErrorPages::default()
        });
    });
    let mut proxy = Proxy::with([
        item("route", route.clone()),
        item("web", upstream(&[&web])),
        item("pages", upstream(&[&pages])),
    ])
    .await;
    let response = proxy.get("/status/404?a&b").await;
    assert_eq!((response.status, response.header("pod")), (404, "pages"));
    let target = response.header("target");
    assert!(target.starts_with("/404/404?rd=http%3A%2F%2F"), "{target}");
    assert!(target.ends_with("%2Fstatus%2F404%3Fa%26b"), "{target}");

    route.guards = Some(Guards {
        forward: Some(ForwardAuthentication {
            upstream: "web".into(),
            path: "/refuse".into(),
            ..ForwardAuthentication::default()
        }),
        ..Guards::default()
    });
    for (replaces, expected) in [(false, (401, "web")), (true, (302, "pages"))] {
        let pages = route.filters.as_mut().unwrap().error_pages.as_mut();
        pages.unwrap().replaces_refusals = replaces;
        proxy.put([item("route", route.clone())]).await;
        let response = proxy.get("/").await;
        assert_eq!((response.status, response.header("pod")), expected);
        assert_eq!(response.header("set-cookie"), "attempt=1");
    }
}

#[tokio::test]
async fn error_stays_hidden_without_a_server_for_pages() {
    let web = Pod::start("web").await;
    let items = [
        item("route", with_pages(false)),
        item("web", upstream(&[&web])),
    ];
    let proxy = Proxy::with(items).await;
    let response = proxy.get("/status/404").await;
    assert_eq!((response.status, response.header("pod")), (404, ""));
}

#[tokio::test]
async fn spare_upstream_serves_only_while_there_is_no_endpoint() {
    let (web, spare) = (Pod::start("web").await, Pod::start("spare").await);
    let mut proxy = Proxy::with([
        item("route", filtered(|all| all.spare_upstream = "spare".into())),
        item("web", upstream(&[])),
        item("spare", upstream(&[&spare])),
    ])
    .await;
    let response = proxy.get("/a").await;
    assert_eq!(
        [response.header("pod"), response.header("target")],
        ["spare", "/a"]
    );
    assert_eq!(response.header("got-x-code"), "503");
    proxy.put([item("web", upstream(&[&web]))]).await;
    assert_eq!(proxy.get("/a").await.header("pod"), "web");
}

#[tokio::test]
async fn targets_spare_upstream_comes_first_and_sees_no_outage() {
    let new = Pod::start("new").await;
    let mut route = filtered(|all| all.spare_upstream = "pages".into());
    let canary = &mut route.targets[0];
    canary.upstream = "canary".into();
    canary.filters.get_or_insert_default().spare_upstream = "web".into();
    let mut proxy = Proxy::with([item("route", route)]).await;
    let (main, pages) = (Pod::start("main").await, Pod::start("pages").await);
    for (of_canary, of_main, expected) in [
        (upstream(&[&new]), upstream(&[&main]), ["new", ""]),
        (upstream(&[]), upstream(&[&main]), ["main", ""]),
        (upstream(&[]), upstream(&[]), ["pages", "503"]),
    ] {
        let items = [
            item("canary", of_canary),
            item("web", of_main),
            item("pages", upstream(&[&pages])),
        ];
        proxy.put(items).await;
        let response = proxy.get("/").await;
        assert_eq!(
            [response.header("pod"), response.header("got-x-code")],
            expected
        );
    }
}
