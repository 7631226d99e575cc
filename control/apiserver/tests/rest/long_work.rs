//! Long computations leave the server's only thread free for health checks.

use std::sync::{Arc, Mutex, mpsc};

use fairlead_api::resource::{Definition, Resource, Schema};
use fairlead_rules::kinds;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::fixture::{Server, TIMEOUT};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn health_is_answered_while_an_object_is_checked() {
    for (is_slow_kind, size_bytes) in [(true, 1), (false, 100_000)] {
        let server = Server::start().await;
        let (begun, (release, released)) = (Arc::new(Notify::new()), mpsc::channel());
        let (has_begun, released) = (Arc::clone(&begun), Mutex::new(released));
        let widgets = Resource::new(Definition {
            checks_take_long: if is_slow_kind { |_| true } else { |_| false },
            validate: Box::new(move |_, _| {
                has_begun.notify_one();
                released.lock().unwrap().recv_timeout(TIMEOUT / 2).unwrap();
                Vec::new()
            }),
            ..kinds::plain(
                "example.com",
                "v1",
                "Widget",
                "widgets",
                Schema::OpenApi(json!({}).into()),
            )
        });
        server.registry.insert(widgets).unwrap();
        let admin = server.admin();
        let widget = json!({"metadata": {"name": "a"}, "spec": "x".repeat(size_bytes)});
        let creating = admin.post("/apis/example.com/v1/namespaces/default/widgets", &widget);
        let checking = async {
            begun.notified().await;
            admin.get("/livez").await.expect(200);
            release.send(()).unwrap();
        };
        tokio::join!(creating, checking).0.expect(201);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn health_is_answered_while_openapi_is_rendered() {
    let server = Server::start().await;
    let fields: Value = (0..2000)
        .map(|index| (format!("f{index}"), json!({"type": "string"})))
        .collect();
    for index in 0..40 {
        let schema = Schema::OpenApi(json!({"type": "object", "properties": fields}).into());
        let kind = kinds::plain(
            "example.com",
            "v1",
            &format!("K{index}"),
            &format!("k{index}s"),
            schema,
        );
        server.registry.insert(Resource::new(kind)).unwrap();
    }
    let admin = server.admin();
    let rendering = futures::future::join_all([(); 3].map(|()| admin.get("/openapi/v3")));
    let mut responses = 0;
    let checking = async {
        loop {
            admin.get("/livez").await.expect(200);
            responses += 1;
        }
    };
    tokio::select! {
        documents = rendering => assert!(documents.iter().all(|document| document.code == 200)),
        () = checking => {}
    }
    // A blocked server answers only the one or two checks that come before the rendering.
    assert!(responses >= 5, "{responses}");
}
