//! The process: its rights, its state on disk, its upgrade and its end.

use std::{
    cell::Cell,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use fairlead_proto_proxy::{Certificate, Settings, Update};
use hyper::body::Frame;
use tokio::net::{TcpListener, TcpStream};

use crate::harness::*;

async fn is_refused(proxy: &Proxy) -> bool {
    TcpStream::connect(proxy.at(HTTP)).await.is_err()
}

#[tokio::test]
async fn no_thread_is_root_or_has_a_capability() {
    let mut proxy = Proxy::start(&[]).await;
    let logging = Settings {
        logs_requests: true,
        ..Settings::default()
    };
    proxy.put(plain_door()).await;
    proxy.put([item("settings", logging)]).await;
    assert_eq!(proxy.get("/").await.status, 404);
    let log = proxy.folder.path().join("access.log");
    until(async || fs::metadata(&log).unwrap().len() > 0).await;
    let own = nix::unistd::geteuid().as_raw();
    let user = if own == 0 { 65_521 } else { own };
    let uids = format!("Uid:\t{user}\t{user}\t{user}\t{user}");
    for thread in fs::read_dir(format!("/proc/{}/task", proxy.process.id().unwrap())).unwrap() {
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap();
        for line in [
            &uids,
            "CapPrm:\t0000000000000000",
            "NoNewPrivs:\t1",
            "Seccomp:\t2",
        ] {
            assert!(status.contains(line), "{line} in {status}");
        }
    }
    let file = proxy.folder.path().join("state/state");
    until(async || file.exists()).await;
    let file = fs::metadata(file).unwrap();
    assert_eq!(
        (file.permissions().mode() & 0o777, file.uid()),
        (0o600, user)
    );
}

#[tokio::test]
async fn killed_proxy_starts_from_its_last_state_unless_damaged() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let file = proxy.folder.path().join("state/state");
    until(async || file.exists()).await;
    proxy.process.kill().await.unwrap();
    proxy.start_again().await;
    assert_eq!(proxy.get("/").await.header("pod"), "a");

    proxy.process.kill().await.unwrap();
    let damaged = [&fs::read(&file).unwrap()[..], b"?"].concat();
    fs::write(&file, &damaged).unwrap();
    proxy.start_again().await;
    assert!(is_refused(&proxy).await);
    assert_eq!(fs::read(file.with_extension("damaged")).unwrap(), damaged);
    proxy.put(plain_door()).await;
    assert_eq!(proxy.get("/").await.status, 404);
}

#[tokio::test]
async fn unusable_items_are_reported_and_harm_no_others() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let squatter = TcpListener::bind(proxy.at(HTTPS)).await.unwrap();
    let items = vec![
        item("bad", Certificate::default()),
        item("https", listener(HTTPS)),
    ];
    let update = Update {
        items,
        ..Update::default()
    };
    let faults = proxy.update(update).await.faults;
    let keys: Vec<_> = faults.iter().map(|fault| &*fault.key).collect();
    assert_eq!(keys, ["bad", "https"]);
    assert_eq!(proxy.get("/").await.status, 200);
    drop(squatter);
    until(async || TcpStream::connect(proxy.at(HTTPS)).await.is_ok()).await;

    let whole = Update {
        whole: true,
        items: plain_door().into(),
        ..Update::default()
    };
    assert_eq!(proxy.update(whole).await.faults, []);
    assert_eq!(proxy.get("/").await.status, 404);
    assert!(TcpStream::connect(proxy.at(HTTPS)).await.is_err());
}

#[tokio::test]
async fn upgrades_under_load_fail_no_request() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let mut socket = websocket(&proxy).await;
    let (address, is_over) = (proxy.at(HTTP), Cell::new(false));
    let served = [(); 3].map(|()| Cell::new(0));
    let load = async |kind: usize| {
        while !is_over.get() {
            let stream = TcpStream::connect(address).await.unwrap();
            let mut client = match kind {
                2 => Client::http2(stream).await,
                _ => Client::http1(stream).await,
            };
            while !is_over.get() {
                let response = match client.begin(request("POST", "/", &[], full("x"))).await {
                    // After GOAWAY, hyper's client turns a request down without sending it.
                    Err(error) if kind == 2 && is_unsent(&error) => break,
                    response => WholeResponse::read(response.unwrap()).await,
                };
                assert_eq!((response.status, &response.body[..]), (200, &b"x"[..]));
                served[kind].update(|count| count + 1);
                if kind == 0 || response.header("connection") == "close" {
                    break;
                }
            }
        }
    };
    let progress = async || {
        served.iter().for_each(|count| count.set(0));
        until(async || served.iter().all(|count| count.get() > 20)).await;
    };
    let upgrades = async {
        let mut earlier = Vec::new();
        for _ in 0..3 {
            progress().await;
            let (process, agent) = proxy.start_again().await;
            progress().await;
            proxy.put([]).await;
            if let Some(agent) = agent {
                Proxy::stop_at(agent).await;
            }
            earlier.push(process);
        }
        for process in &mut earlier[1..] {
            assert!(in_time(process.wait()).await.unwrap().success());
        }
        progress().await;
        is_over.set(true);
        earlier.swap_remove(0)
    };
    let (mut first, ..) = tokio::join!(upgrades, load(0), load(0), load(1), load(1), load(2));
    write(&mut socket, "still here").await;
    read_until(&mut socket, "still here").await;
    drop(socket);
    assert!(in_time(first.wait()).await.unwrap().success());
}

fn is_unsent(error: &hyper::Error) -> bool {
    let cause =
        std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    error.is_canceled() || cause.is_some_and(|cause| cause.reason() == Some(h2::Reason::NO_ERROR))
}

#[tokio::test]
async fn successor_dismisses_predecessors_that_no_agent_stops() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::before(&[&pod]).await;
    let mut kept = proxy.http1().await;
    assert_eq!(kept.get("/").await.status, 200);
    let _first = proxy.start_again().await;
    proxy.process.kill().await.unwrap();
    proxy.start_again().await;
    proxy.put([item("web", upstream(&[]))]).await;
    until(async || kept.get("/").await.header("connection") == "close").await;
    until(async || proxy.get("/").await.status == 503).await;
}

#[tokio::test]
async fn stop_and_removal_of_a_listener_drain() {
    let pod = Pod::start("a").await;
    for is_stop in [true, false] {
        let mut proxy = Proxy::before(&[&pod]).await;
        let (mut kept, mut shared) = (proxy.http1().await, proxy.http2().await);
        let (frames, body) = streamed();
        let running = shared.begin(request("POST", "/", &[], body)).await.unwrap();
        assert_eq!(kept.get("/").await.header("connection"), "");
        match is_stop {
            true => proxy.stop().await,
            false => proxy.remove(&["http", "site", "route", "web"]).await,
        }
        assert!(is_refused(&proxy).await);
        let last = kept.get("/").await;
        assert_eq!((last.status, last.header("connection")), (200, "close"));
        frames.send(Frame::data("late".into())).unwrap();
        drop(frames);
        assert_eq!(WholeResponse::read(running).await.body, "late");
        until(async || kept.is_closed() && shared.is_closed()).await;
        if is_stop {
            assert!(in_time(proxy.process.wait()).await.unwrap().success());
        }
    }
}

#[tokio::test]
async fn drain_ends_a_websocket_after_the_stated_time() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::start(&["--drain-seconds", "0"]).await;
    proxy.put(plain_door()).await;
    let items = [item("route", route("web")), item("web", upstream(&[&pod]))];
    proxy.put(items).await;
    let mut socket = websocket(&proxy).await;
    proxy.stop().await;
    assert_eq!(read_to_end(&mut socket).await, "");
    assert!(in_time(proxy.process.wait()).await.unwrap().success());
}
