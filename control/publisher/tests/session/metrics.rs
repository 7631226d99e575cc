//! The nodes' progress, as Prometheus sees it.

use fairlead_api::k8s_openapi::api::core::v1::Node;
use fairlead_metrics::Page;
use serde_json::json;
use testkit::Deadline;

use crate::fixture::{Control, DEADLINE};

/// Waits until a node's series has a value for which `holds` is true.
async fn until(control: &Control, metric: &str, node: &str, holds: fn(f64) -> bool) {
    let series = format!("fairlead_publisher_node_{metric}{{node=\"{node}\"}} ");
    let read = async || {
        let mut page = Page::default();
        control.publisher.write_metrics(&mut page);
        let page = page.finish();
        let value = page.lines().find_map(|line| line.strip_prefix(&series));
        value.map(|value| value.parse::<f64>().unwrap())
    };
    let deadline = Deadline::after(DEADLINE).every_ms(5);
    let shown = deadline.until_seen(&series, read, |value| value.is_some_and(holds));
    shown.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn late_node_has_a_lag_and_an_absent_one_has_series() {
    let control = Control::start().await;
    let absent = json!({"metadata": {"name": "absent"}});
    control.create::<Node>(absent).await;
    let agent = control.agent("n1").await;
    until(&control, "connected", "n1", |value| value == 1.0).await;
    until(&control, "lag_seconds", "n1", |value| value > 0.0).await;
    until(&control, "connected", "absent", |value| value == 0.0).await;
    drop(agent);
    until(&control, "connected", "n1", |value| value == 0.0).await;
}
