use std::net::{SocketAddr, TcpListener};

use fairlead_views::doctor::Severity::{Critical, Warning};
use serde_json::{Value, json};
use testbed::{Deadline, Workspace, skip_without_root};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
};

use crate::Member;

/// Debian's build reads its templates from `/usr/share`, so it gets the package's in a mount namespace.
const START: &str =
    r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;
const CONFIG: &str = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";

/// The active alerts, in order.
async fn active(address: SocketAddr) -> Option<Vec<String>> {
    let mut socket = TcpStream::connect(address).await.ok()?;
    socket
        .write_all(b"GET /api/v2/alerts HTTP/1.0\r\n\r\n")
        .await
        .ok()?;
    let mut response = String::new();
    socket.read_to_string(&mut response).await.ok()?;
    let alerts: Vec<Value> = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    let mut shown = Vec::from_iter(alerts.iter().map(|alert| {
        let label = |key: &str| alert["labels"][key].as_str().unwrap_or_default();
        [label("alertname"), label("name"), label("severity")].join(" ")
    }));
    shown.sort();
    Some(shown)
}

#[tokio::test]
async fn alertmanager_shows_just_the_open_findings() {
    if skip_without_root() {
        return;
    }
    let member = Member::start().await;
    let root = Workspace::locate()
        .unwrap()
        .target()
        .join("tools/prometheus");
    assert!(root.exists(), "run `cargo xtask setup`");
    std::fs::write(member.directory.path().join("am.yml"), CONFIG).unwrap();
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let _alertmanager = Command::new("unshare")
        .args(["--mount", "--propagation=private", "sh", "-c", START])
        .arg(root)
        .args([
            "--config.file=am.yml",
            "--storage.path=am",
            "--cluster.listen-address=",
        ])
        .arg(format!("--web.listen-address={address}"))
        .current_dir(member.directory.path())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let webhook = json!({"url": format!("http://{address}"), "format": "Alertmanager"});
    member
        .notifier("am", json!({"findings": {}, "webhook": webhook}))
        .await;
    let rounds: [(&[&str], _, &[&str]); 3] = [
        (
            &["a", "b"],
            Warning,
            &["CrashLoop a warning", "CrashLoop b warning"],
        ),
        (&["a"], Critical, &["CrashLoop a critical"]),
        (&[], Warning, &[]),
    ];
    for (pods, severity, expected) in rounds {
        member.find(pods, severity);
        let is_shown = async || active(address).await.is_some_and(|it| it == expected);
        Deadline::seconds(60)
            .until_async(&format!("{expected:?}"), is_shown)
            .await
            .unwrap();
    }
}
