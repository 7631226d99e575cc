//! `/metrics`, `/` and the health checks.

use crate::fixture::{Server, Setting};

#[tokio::test]
async fn metrics_count_requests_and_objects() {
    let server = Server::start().await;
    let text = server.admin().get("/metrics").await.text;
    let labels = r#"component="apiserver",dry_run="",group="",resource="namespaces",scope="resource",subresource="",verb="POST",version="v1""#;
    for line in [
        &format!("apiserver_request_total{{code=\"201\",{labels}}} 2\n"),
        &format!("apiserver_request_duration_seconds_count{{{labels}}} 2\n"),
        &format!("apiserver_request_sli_duration_seconds_count{{{labels}}} 2\n"),
        "\nkubernetes_build_info{git_version=\"v1.",
        "apiserver_current_inflight_requests{request_kind=\"readOnly\"} 1\n",
        "apiserver_storage_objects{resource=\"namespaces\"} 2\n",
        "\nprocess_cpu_seconds_total ",
        "\nprocess_resident_memory_bytes ",
        "\nprocess_start_time_seconds ",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    server
        .client("jane", None)
        .get("/metrics")
        .await
        .expect(403);
}

#[tokio::test]
async fn every_path_of_the_index_is_served() {
    let server = Server::start().await;
    let client = server.admin();
    let index = client.get("/").await.expect(200);
    let paths = index["paths"].as_array().unwrap();
    assert!(paths.contains(&"/apis/apps/v1".into()) && paths.contains(&"/readyz/store".into()));
    for path in paths.iter().map(|path| path.as_str().unwrap()) {
        assert_eq!(client.get(path).await.code, 200, "{path}");
    }
}

#[tokio::test]
async fn checks_are_listed_excluded_and_run_alone() {
    let server = Server::without_leader(Setting::default()).await;
    let client = server.admin();
    let excluded = "[+]ping ok\n[+]store excluded: ok\n[+]shutdown ok\nreadyz check passed\n";
    for (path, code, text) in [
        ("/livez?verbose", 200, "[+]ping ok\nlivez check passed\n"),
        ("/readyz?exclude=store", 200, "ok"),
        ("/readyz?verbose&exclude=etcd", 200, excluded),
        ("/readyz", 500, "[+]ping ok\n[-]store failed: "),
        ("/readyz/store", 500, "internal server error: "),
        ("/healthz/ping", 200, "ok"),
        (
            "/healthz?verbose&exclude=a",
            200,
            "[+]ping ok\nwarn: some health",
        ),
        ("/healthz/a", 404, "{"),
    ] {
        let response = client.get(path).await;
        assert!(
            response.code == code && response.text.starts_with(text),
            "{path}: {response:?}"
        );
    }
}
