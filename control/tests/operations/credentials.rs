//! The procedures in docs/reference/security/credentials.md that need no agent.

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_client::{Client, Error, Kubeconfig};
use fairlead_pki::{Validity, subjects};
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use rustls::{ClientConnection, StreamOwned};
use serde_json::json;

use crate::cluster::{Cluster, MAPS, deadline, set_mode};

/// A follower forwards it to the leader.
const FORWARDED: &str = "/fairlead/v1/status";
const WATCH: &str = "/api/v1/namespaces/quiet/configmaps?watch=true";

type Connection = StreamOwned<ClientConnection, TcpStream>;

/// Sends a GET to a member that must have the name `host`, and reads the response's status code.
fn open(user: &Kubeconfig, host: &str, path: &str) -> anyhow::Result<(u16, Connection)> {
    fairlead_pki::install_crypto_provider();
    let tls = fairlead_pki::client_config(Some(&user.user), &user.authority_pem)?;
    let tls = ClientConnection::new(Arc::new(tls), host.to_owned().try_into()?)?;
    let socket = TcpStream::connect(user.server.trim_start_matches("https://"))?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut connection = StreamOwned::new(tls, socket);
    write!(
        connection,
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )?;
    let mut head = [0; "HTTP/1.1 200".len()];
    connection.read_exact(&mut head)?;
    Ok((str::from_utf8(&head[9..])?.parse()?, connection))
}

fn code(user: &Kubeconfig, path: &str) -> u16 {
    open(user, "localhost", path).unwrap().0
}

/// A watch that ends by itself says goodbye in TLS.
fn assert_is_cut(mut connection: Connection) {
    let error = connection.read_to_end(&mut Vec::new()).unwrap_err();
    let cuts = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
    assert!(cuts.contains(&error.kind()), "{error}");
}

fn set_clock(clock: &Path, offset: &str) {
    let new = clock.with_extension("new");
    fs::write(&new, offset).unwrap();
    set_mode(&new, 0o644);
    fs::rename(new, clock).unwrap();
}

/// Starts members whose clocks are set by the returned file, and are 400 days behind at first.
fn run_in_the_past(cluster: &mut Cluster, names: &[&str]) -> PathBuf {
    let libraries = fs::read_dir("/usr/lib").unwrap();
    let mut libraries = libraries.map(|it| it.unwrap().path().join("faketime/libfaketimeMT.so.1"));
    let library = libraries.find(|library| library.exists());
    let library = library.expect("libfaketime: `cargo xtask setup` installs it");
    let folder = cluster.data("clocks");
    fs::create_dir(&folder).unwrap();
    set_mode(folder.parent().unwrap(), 0o755);
    let clock = folder.join("clock");
    set_clock(&clock, "-400d");
    let environment = [
        // This is the only way to let a member's own process open a further folder.
        ("FAIRLEAD_CONSOLE_PAGES", folder.to_str().unwrap()),
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("DONT_FAKE_MONOTONIC", "1"),
    ];
    for name in names {
        cluster.stop(name, SIGKILL);
    }
    for name in names {
        cluster.run_with(name, &environment);
    }
    for name in names {
        // Its certificates were not valid yet, so it has issued new ones.
        let has_expired = || {
            let admin = Validity::of_pem(&cluster.kubeconfig(name).user.certificate_pem);
            admin.unwrap().end < SystemTime::now()
        };
        deadline().until("old certificates", has_expired).unwrap();
    }
    clock
}

/// The days that each certificate has left, by a member's metrics.
fn days_left(admin: &Kubeconfig) -> anyhow::Result<Vec<i64>> {
    let mut page = String::new();
    open(admin, "localhost", "/metrics")?
        .1
        .read_to_string(&mut page)?;
    let now = jiff::Timestamp::now().as_second();
    let lines = page.lines();
    let samples =
        lines.filter(|it| it.starts_with("fairlead_certificate_expiration_timestamp_seconds{"));
    let ends = samples.map(|sample| sample.rsplit_once(' ').unwrap().1.parse::<i64>());
    ends.map(|end| Ok((end? - now) / 86_400)).collect()
}

#[tokio::test]
async fn running_members_renew_all_their_certificates() {
    let mut cluster = Cluster::start(&["a", "b"]).await;
    let clock = run_in_the_past(&mut cluster, &["a", "b"]);
    // 300 of their 365 days are over.
    set_clock(&clock, "-100d");
    for name in ["a", "b"] {
        let renewed = deadline().wait_for("renewed certificates", || {
            let days = days_left(&cluster.kubeconfig(name))?;
            anyhow::ensure!(
                days.len() == 7 && days.iter().all(|it| *it > 260),
                "{days:?}"
            );
            Ok(Some(()))
        });
        renewed.unwrap();
    }
    set_clock(&clock, "+0");
    let client = cluster.client("a");
    let is_today = async || {
        let map = client
            .post(MAPS, &json!({"metadata": {"generateName": "a-"}}))
            .await;
        let created = map.unwrap_or_default()["metadata"]["creationTimestamp"].take();
        let created = serde_json::from_value::<jiff::Timestamp>(created);
        created.is_ok_and(|it| it.duration_until(jiff::Timestamp::now()).as_hours() == 0)
    };
    deadline().until_async("today", is_today).await.unwrap();
    // New connections in both directions, after the first certificates have expired.
    cluster.stop("b", SIGKILL);
    cluster.run("b");
    cluster.serves("b").await;
    cluster.ok("a", "member hand-over b");
    let forwards = || code(&cluster.kubeconfig("a"), FORWARDED) == 200;
    deadline().until("a forwarded request", forwards).unwrap();
}

#[tokio::test]
async fn member_starts_with_expired_certificates_and_further_names() {
    let mut cluster = Cluster::start(&["a"]).await;
    run_in_the_past(&mut cluster, &["a"]);
    cluster.stop("a", SIGKILL);
    let refusal = cluster.command("a", "run --tls-san api:6443").unwrap_err();
    assert!(refusal.contains("--tls-san \"api:6443\""), "{refusal}");
    let file = cluster.data("a").join("control.toml");
    let options = "\n[options]\ntls_san = ['api.example.com', '192.0.2.10']\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + options).unwrap();
    cluster.run("a");
    cluster.serves("a").await;
    for (host, is_named) in [
        ("api.example.com", true),
        ("192.0.2.10", true),
        ("example.com", false),
    ] {
        assert_eq!(
            open(&cluster.kubeconfig("a"), host, MAPS).is_ok(),
            is_named,
            "{host}"
        );
    }
}

/// Asks for a node's certificate.
async fn join_node(cluster: &Cluster, token: &str, name: &str) -> Result<(), String> {
    let member = SocketAddr::from((cluster.address(1), 6444));
    let (request, _) = fairlead_pki::certificate_request(name).unwrap();
    let joined = fairlead_client::join(&[member], &token.parse().unwrap(), name, &request).await;
    joined.map(drop).map_err(|error| error.to_string())
}

/// Waits until the objects that publish the cluster's authorities hold those of `admin.kubeconfig`.
async fn publishes_authorities(cluster: &Cluster) {
    let (client, trusted) = (cluster.client("a"), cluster.kubeconfig("a").authority_pem);
    let aggregated = "kube-system/configmaps/extension-apiserver-authentication";
    for (path, key, expected) in [
        (
            "default/configmaps/kube-root-ca.crt",
            "ca.crt",
            trusted.clone(),
        ),
        (aggregated, "client-ca-file", trusted.clone()),
        ("default/secrets/token", "ca.crt", STANDARD.encode(&trusted)),
    ] {
        let holds = async || {
            let object = client.get(&format!("/api/v1/namespaces/{path}")).await;
            object.unwrap_or_default()["data"][key] == *expected
        };
        deadline().until_async(path, holds).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_fails_no_write_and_retires_a_leaked_kubeconfig() {
    let mut cluster = Cluster::start(&["a", "b", "c"]).await;
    let (leaked, client) = (cluster.kubeconfig("b"), cluster.client("a"));
    let first_token = cluster.ok("a", "token create");
    let annotations = json!({"kubernetes.io/service-account.name": "robot"});
    for (path, name, rest) in [
        ("nodes", "ghost", json!({"metadata": {}})),
        (
            "namespaces/default/serviceaccounts",
            "robot",
            json!({"metadata": {}}),
        ),
        (
            "namespaces/default/secrets",
            "token",
            json!({"metadata": {"annotations": annotations}, "type": "kubernetes.io/service-account-token"}),
        ),
    ] {
        let mut object = rest;
        object["metadata"]["name"] = name.into();
        client
            .post(&format!("/api/v1/{path}"), &object)
            .await
            .unwrap();
    }
    assert!(
        cluster
            .ok("a", "rotate authority status")
            .starts_with("never rotated")
    );

    cluster.stop("c", SIGTERM);
    let waiting = cluster
        .command("a", "rotate authority start --timeout 1s")
        .unwrap_err();
    assert!(
        waiting.contains("phase 1 of 3") && waiting.contains("member c, node ghost"),
        "{waiting}"
    );
    let refusal = cluster.command("b", "rotate authority finish").unwrap_err();
    assert!(
        refusal.contains("`fairlead-control rotate authority start` first"),
        "{refusal}"
    );
    cluster.run("c");
    cluster.serves("c").await;

    let admin = cluster.data("b").join("admin.kubeconfig");
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let writer = tokio::spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(50));
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stopped.try_recv().is_err() {
            let client = Client::new(&Kubeconfig::load(&admin).unwrap())?;
            client
                .post(MAPS, &json!({"metadata": {"generateName": "w-"}}))
                .await?;
            pace.tick().await;
        }
        Ok::<_, Error>(())
    });
    let key_line = || {
        let key = fs::read_to_string(cluster.data("a").join("pki/ca.key")).unwrap();
        key.lines().nth(1).unwrap().to_owned()
    };
    let retired_key = key_line();
    cluster.ok("b", "rotate authority start --without ghost");
    let new_key = key_line();
    assert_eq!(subjects(&cluster.kubeconfig("a").authority_pem).len(), 2);
    publishes_authorities(&cluster).await;
    join_node(&cluster, &first_token, "early").await.unwrap();
    let second_token = cluster.ok("a", "token create");
    let (watch_code, watch) = open(&leaked, "localhost", WATCH).unwrap();
    assert_eq!(watch_code, 200);

    cluster.ok("c", "rotate authority finish --without ghost");
    assert_is_cut(watch);
    assert_eq!(code(&leaked, MAPS), 401);
    publishes_authorities(&cluster).await;
    stop.send(()).ok();
    writer.await.unwrap().unwrap();
    for name in ["a", "b", "c"] {
        // As a pod that has read ca.crt only once.
        let mut user = cluster.kubeconfig(name);
        assert_eq!(subjects(&user.authority_pem).len(), 1);
        user.authority_pem.clone_from(&leaked.authority_pem);
        assert_eq!(code(&user, FORWARDED), 200);
    }
    for token in [first_token, second_token] {
        let refusal = join_node(&cluster, &token, "late").await.unwrap_err();
        assert!(refusal.contains("unknown or has expired"), "{refusal}");
    }

    cluster.stop("c", SIGKILL);
    cluster.join("c", 3, "a", "").unwrap();
    cluster.run("c");
    cluster.serves("c").await;
    cluster.ok("c", "rotate authority finish --without ghost");

    // The member has started before the rotation, and the backup must still have the new authorities.
    let (backup, admin) = (cluster.data("backup"), cluster.kubeconfig("a"));
    cluster.ok("a", &format!("backup create {}", backup.display()));
    let saved = String::from_utf8_lossy(&fs::read(&backup).unwrap()).into_owned();
    assert!(saved.contains(&new_key) && !saved.contains(&retired_key));
    for name in ["a", "b", "c"] {
        cluster.stop(name, SIGKILL);
    }
    let member_flags = format!("--name r --advertise {}", cluster.address(1));
    cluster.ok(
        "r",
        &format!("backup restore {} {member_flags}", backup.display()),
    );
    assert_eq!(cluster.kubeconfig("r").authority_pem, admin.authority_pem);
    cluster.run("r");
    cluster.serves("r").await;
    assert_eq!(code(&admin, MAPS), 200);
}

#[tokio::test]
async fn token_can_be_for_one_machine() {
    let cluster = Cluster::start(&["a"]).await;
    let [one, many] = ["--once", ""].map(|flag| cluster.ok("a", &format!("token create {flag}")));
    let (first, second) = tokio::join!(
        join_node(&cluster, &one, "m"),
        join_node(&cluster, &one, "n")
    );
    let (winner, refusal) = match (first, second) {
        (Ok(()), Err(refusal)) => ("m", refusal),
        (Err(refusal), Ok(())) => ("n", refusal),
        both => panic!("exactly one must join: {both:?}"),
    };
    assert!(
        refusal.contains(&format!("{winner} has used it")),
        "{refusal}"
    );
    join_node(&cluster, &one, winner).await.unwrap();
    for name in ["x", "y"] {
        join_node(&cluster, &many, name).await.unwrap();
    }

    let token = cluster.ok("a", "token create --once --role control");
    let (member, parsed) = (
        SocketAddr::from((cluster.address(1), 6444)),
        token.parse().unwrap(),
    );
    for (name, expected) in [("b", true), ("c", false), ("b", true)] {
        let joined = fairlead_client::join(&[member], &parsed, name, "").await;
        assert_eq!(joined.is_ok(), expected, "{name}");
    }
}

#[tokio::test]
async fn token_takes_the_name_of_a_node_only_if_made_for_it() {
    let cluster = Cluster::start(&["a"]).await;
    let node = json!({"metadata": {"name": "n"}});
    cluster
        .client("a")
        .post("/api/v1/nodes", &node)
        .await
        .unwrap();
    let [any, own] = ["", "--node n"].map(|flag| cluster.ok("a", &format!("token create {flag}")));
    for (token, name, expected) in [
        (&any, "n", "token create --node n"),
        (&own, "m", "only for the node n"),
        (&own, "n", ""),
        // A join that has led to no Node can be repeated.
        (&any, "m", ""),
        (&any, "m", ""),
    ] {
        let refusal = join_node(&cluster, token, name).await.err();
        assert_eq!(
            refusal.is_none(),
            expected.is_empty(),
            "{name}: {refusal:?}"
        );
        assert!(refusal.unwrap_or_default().contains(expected));
    }
}

#[tokio::test]
async fn colleague_has_one_role_until_it_expires_or_is_revoked() {
    let cluster = Cluster::start(&["a"]).await;
    cluster.serves("a").await;
    let create = |flags: &str| {
        let file = cluster.data("colleague");
        let line = format!("kubeconfig create jane@example.com {flags}");
        // The default roles may not exist yet.
        let text = deadline().wait_for(&line, || {
            Ok(Some(
                cluster.command("a", &line).map_err(anyhow::Error::msg)?,
            ))
        });
        fs::write(&file, text.unwrap()).unwrap();
        Kubeconfig::load(&file).unwrap()
    };
    let reader = create("--role view --namespace default");
    let reads = || code(&reader, MAPS) == 200;
    deadline().until("the role's rules", reads).unwrap();
    for path in ["/api/v1/configmaps", "/api/v1/namespaces/default/secrets"] {
        assert_eq!(code(&reader, path), 403, "{path}");
    }
    for (line, expected) in [
        ("jane --role viewer", "--role viewer"),
        ("jane --role view -n absent", "\"absent\" not found"),
        ("system:node:a --role view", "user \"system:node:a\""),
        ("jane --role view --server a:6443", "--server"),
    ] {
        let refusal = cluster.command("a", &format!("kubeconfig create {line}"));
        assert!(
            refusal.as_ref().unwrap_err().contains(expected),
            "{refusal:?}"
        );
    }

    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    let list = format!("{bindings}?labelSelector=fairlead.io/kubeconfig-expires");
    let list = cluster.client("a").get(&list).await.unwrap();
    let name = list["items"][0]["metadata"]["name"].as_str().unwrap();
    let binding = format!("{bindings}/{name}");
    cluster.client("a").delete(&binding).await.unwrap();
    let successor = create("--role cluster-admin");
    assert_eq!([code(&reader, MAPS), code(&successor, MAPS)], [403, 200]);

    let (brief, watch) = deadline()
        .wait_for("a watch within the lifetime", || {
            let brief = create("--role cluster-admin --ttl 3s");
            let (code, watch) = open(&brief, "localhost", WATCH)?;
            Ok((code == 200).then_some((brief, watch)))
        })
        .unwrap();
    assert_is_cut(watch);
    assert_eq!(code(&brief, MAPS), 401);
}

#[tokio::test]
async fn caller_without_a_certificate_can_send_only_small_requests() {
    let cluster = Cluster::start(&["a"]).await;
    let token = cluster.ok("a", "token create --role node");
    let token: fairlead_pki::JoinToken = token.trim().parse().unwrap();
    let member = [SocketAddr::from((cluster.address(1), 6444))];
    let (request, _) = fairlead_pki::certificate_request("system:node:n1").unwrap();
    let padded = request.clone() + &"\n".repeat(20_000);
    let refusal = fairlead_client::join(&member, &token, "n1", &padded).await;
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains("too large"), "{refusal}");
    let joined = fairlead_client::join(&member, &token, "n1", &request).await;
    joined.unwrap();
}
