//! A handle and a stand-in for the proxy, which the handle adopts because it runs in this process.

use std::{fs, future::pending, os::unix::fs::PermissionsExt, time::Duration};

use fairlead_proto_node::ProxyStatus;
use fairlead_proto_proxy::{Fault, Item, Listener, Reply, Request, Update, item::Value, request};
use fairlead_proxy_handle::{Config, ProxyHandle};
use prost::Message;
use tempfile::TempDir;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

const DEADLINE: Duration = Duration::from_secs(60);

fn config(folder: &TempDir) -> Config {
    Config {
        program: "/proc/self/exe".into(),
        socket: folder.path().join("proxy.sock"),
        state: folder.path().join("proxy"),
        logs: folder.path().join("logs"),
        arguments: Vec::new(),
    }
}

/// The updates that arrive at the socket. Each is answered once its sender is used. Port 2's listener has a fault.
fn stand_in(config: &Config) -> mpsc::UnboundedReceiver<(Update, oneshot::Sender<()>)> {
    let (sender, updates) = mpsc::unbounded_channel();
    let listener = fairlead_supervisor::Listener::bind(&config.socket).unwrap();
    tokio::spawn(listener.serve(move |encoded| {
        let sender = sender.clone();
        async move {
            if let Some(request::Request::Update(update)) =
                Request::decode(encoded).unwrap().request
            {
                let (responder, answered) = oneshot::channel();
                sender.send((update, responder)).unwrap();
                if answered.await.is_err() {
                    pending::<()>().await;
                }
            }
            let fault = Fault {
                key: "listener/2".to_owned(),
                reason: "its port is taken".to_owned(),
            };
            Reply {
                faults: vec![fault],
                ..Reply::default()
            }
        }
    }));
    updates
}

fn listeners(whole: bool, ports: &[u32]) -> Update {
    let item = |port: &u32| Item {
        key: format!("listener/{port}"),
        value: Some(Value::Listener(Listener {
            node_port: *port,
            ..Listener::default()
        })),
    };
    Update {
        whole,
        items: ports.iter().map(item).collect(),
        ..Update::default()
    }
}

async fn status(handle: &ProxyHandle, holds: impl Fn(&ProxyStatus) -> bool) -> ProxyStatus {
    let mut status = handle.status();
    let seen = status.wait_for(|now| now.as_ref().is_some_and(&holds));
    let seen = timeout(DEADLINE, seen).await.unwrap().unwrap();
    seen.clone().unwrap()
}

#[tokio::test]
async fn proxy_gets_only_changes_and_reports_its_sound_ports() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = stand_in(&config(&folder));
    let handle = ProxyHandle::start(config(&folder));
    handle.update(listeners(true, &[1, 2]));
    let (update, responder) = updates.recv().await.unwrap();
    assert_eq!(update, listeners(true, &[1, 2]));
    let early = timeout(Duration::ZERO, handle.reached(handle.ticket())).await;
    assert!(early.is_err(), "the proxy has not answered yet");
    responder.send(()).unwrap();
    handle.reached(handle.ticket()).await;
    let seen = status(&handle, |now| {
        !now.ports.is_empty() && !now.faults.is_empty()
    })
    .await;
    assert_eq!((seen.ports, &*seen.faults[0].key), (vec![1], "listener/2"));

    // As after a new session.
    handle.update(listeners(true, &[1, 3]));
    let expected = Update {
        removed: vec!["listener/2".to_owned()],
        ..listeners(false, &[3])
    };
    assert_eq!(updates.recv().await.unwrap().0, expected);
    assert_eq!(handle.items().len(), 2);
}

#[tokio::test]
async fn silent_proxy_ends_the_wait_and_has_no_ports() {
    let folder = tempfile::tempdir().unwrap();
    let mut updates = stand_in(&config(&folder));
    let handle = ProxyHandle::start(config(&folder));
    handle.update(listeners(true, &[1]));
    let (_, responder) = updates.recv().await.unwrap();
    let reached = timeout(DEADLINE, handle.reached(handle.ticket())).await;
    reached.unwrap();
    assert!(status(&handle, |_| true).await.ports.is_empty());
    responder.send(()).unwrap();
    status(&handle, |now| now.ports == [1]).await;
}

#[tokio::test]
async fn state_on_disk_calls_for_a_proxy_until_no_listener_is_left() {
    let folder = tempfile::tempdir().unwrap();
    let config = Config {
        program: folder.path().join("missing"),
        ..config(&folder)
    };
    fs::create_dir(&config.state).unwrap();
    let handle = ProxyHandle::start(config.clone());
    let seen = status(&handle, |_| true).await;
    assert!(seen.faults[0].reason.contains("is missing"), "{seen:?}");
    handle.update(listeners(true, &[]));
    status(&handle, |now| now.faults.is_empty()).await;
    assert!(!config.state.exists());
    assert_eq!(handle.traffic().await, None);
}

#[tokio::test]
async fn access_log_is_made_writable_again() {
    let folder = tempfile::tempdir().unwrap();
    let config = config(&folder);
    let mut updates = stand_in(&config);
    let handle = ProxyHandle::start(config.clone());
    handle.update(listeners(true, &[1]));
    let (_, responder) = updates.recv().await.unwrap();
    // As logrotate leaves the folder with `compress` and `create 0640`.
    let created = fs::File::create(config.access_log()).unwrap();
    created
        .set_permissions(PermissionsExt::from_mode(0o640))
        .unwrap();
    responder.send(()).unwrap();
    handle.reached(handle.ticket()).await;
    for name in ["access.log", "access.log.1"] {
        let file = fs::metadata(config.logs.join(name)).unwrap();
        assert_eq!(file.permissions().mode() & 0o777, 0o660, "{name}");
    }
}
