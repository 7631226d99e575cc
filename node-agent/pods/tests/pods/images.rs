//! Pulling from Debian's docker-registry, with TLS and a password, in the node's own network namespace.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Command;
use std::time::Duration;

use fairlead_images::{
    CredentialProvider, Images, Keyring, NodeCertificate, NodeRegistry, Policy, Progress,
    PullSecret, Referee, RegistrySettings, Request, Settings,
};
use fairlead_oci::Recipe;
use fairlead_pki::{Authority, Subject, Summary, Usage};
use fairlead_pods::Objects;
use k8s_openapi::api::core::v1::Pod;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use testbed::{Registry, Workspace};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::node::{self, IMAGE, Node, container, on_node, pod, waiting};

const PRIVATE: &str = "127.0.0.1:5000/team/program:1";
const DATA: &str = "127.0.0.1:5000/team/data:1";

/// A registry that holds [`PRIVATE`], and whose authority the node trusts.
struct Upstream {
    registry: Registry,
    dir: tempfile::TempDir,
    settings: Settings,
}

impl Upstream {
    async fn start(node: &mut Node) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::generate("registry").unwrap();
        let subject = Subject {
            common_name: "registry",
            organization: None,
            names: &["127.0.0.1".to_owned()],
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let command = Command::new(Registry::program(&Workspace::locate().unwrap()));
        let registry = Registry::start(command, dir.path(), &leaf.certificate_pem, &leaf.key_pem);
        let trusted = RegistrySettings {
            authority: Some(write(dir.path(), "ca.pem", authority.certificate_pem())),
            ..RegistrySettings::default()
        };
        node.config.images.registries = [(Registry::HOST.to_owned(), trusted)].into();
        node.restart_agent().await;
        let upstream = Self {
            registry: registry.unwrap(),
            settings: node.config.images.clone(),
            dir,
        };
        let archive = write(upstream.dir.path(), "program.tar", node::image());
        upstream.push(&archive, PRIVATE).await;
        upstream
    }

    async fn push(&self, archive: &Path, name: &str) {
        let keyring = Keyring::parse(Registry::login(Registry::PASSWORD).as_bytes()).unwrap();
        let name = name.parse().unwrap();
        let pushed = fairlead_images::push(archive, &name, &keyring, &self.settings).await;
        pushed.unwrap_or_else(|error| panic!("{error}\n{}", self.registry.log()));
    }

    /// Pushes [`DATA`] with the one file `sub/text`.
    async fn push_data(&self, text: &str) {
        let (root, archive) = (
            self.dir.path().join("root"),
            self.dir.path().join("data.tar"),
        );
        write(&root.join("sub"), "text", text);
        let recipe = Recipe {
            name: DATA.to_owned(),
            gzip: true,
            ..Recipe::default()
        };
        fairlead_oci::pack(&root, &recipe, &archive).unwrap();
        self.push(&archive, DATA).await;
    }
}

fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join(name), content).unwrap();
    dir.join(name)
}

fn secret(password: &str) -> Objects {
    let secret = json!({
        "metadata": {"name": "login", "namespace": "default", "uid": "login-uid"},
        "stringData": {".dockerconfigjson": Registry::login(password)},
    });
    Objects::new([], [serde_json::from_value(secret).unwrap()])
}

fn sleeper(name: &str, image: &str, policy: &str, secrets: Value) -> Pod {
    let container =
        json!({"name": "a", "image": image, "imagePullPolicy": policy, "args": ["sleep"]});
    pod(
        name,
        json!({"imagePullSecrets": secrets, "containers": [container]}),
    )
}

async fn wait_for_reason(node: &mut Node, pod: &Pod, reason: &str) -> String {
    let status = node
        .wait_for(pod, reason, |status| waiting(status) == Some(reason))
        .await;
    let state = container(&status).state.clone().unwrap();
    state.waiting.unwrap().message.unwrap_or_default()
}

async fn names(images: &Images) -> Vec<String> {
    let listed = images.list().await.unwrap();
    listed.into_iter().map(|entry| entry.name).collect()
}

fn count(dir: PathBuf) -> usize {
    fs::read_dir(dir).unwrap().count()
}

#[test]
fn image_beyond_the_limit_on_files_is_refused() {
    on_node(|mut node| async move {
        node.config.images.unpacked_files_max = 2.try_into().unwrap();
        let upstream = Upstream::start(&mut node).await;
        upstream.push_data("text").await;
        let pod = sleeper("p", DATA, "IfNotPresent", json!([{"name": "login"}]));
        node.assign_with(&[&pod], secret(Registry::PASSWORD)).await;
        node.wait_for_event(
            "Failed",
            "more than 2 files: make it smaller, or raise images.",
        )
        .await;
    });
}

#[test]
fn private_image_runs_only_for_pods_with_its_secret() {
    on_node(|mut node| async move {
        let upstream = Upstream::start(&mut node).await;
        let login = json!([{"name": "login"}]);
        let owner = sleeper("owner", PRIVATE, "IfNotPresent", login.clone());
        node.assign_with(&[&owner], secret("wrong")).await;
        let message = wait_for_reason(&mut node, &owner, "ImagePullBackOff").await;
        assert!(message.contains("401 Unauthorized"), "{message}");
        node.assign_with(&[&owner], secret(Registry::PASSWORD))
            .await;
        let status = node.wait_until_ready(&owner).await;
        assert!(node.has_event("Pulling", PRIVATE) && node.has_event("Pulled", "Successfully"));
        let page = node.pods.as_ref().unwrap().metrics();
        assert!(page.contains(r#"{result="succeeded"} 1"#), "{page}");
        assert!(!page.contains(r#"{result="failed"} 0"#), "{page}");
        assert!(!page.contains("downloaded_bytes_total 0"), "{page}");
        let by_digest = container(&status).image_id.clone();
        assert!(by_digest.starts_with("127.0.0.1:5000/team/program@sha256:"));

        node.restart_agent().await;
        let stranger = sleeper(
            "stranger",
            PRIVATE,
            "IfNotPresent",
            json!([{"name": "absent"}]),
        );
        let never = sleeper("never", &by_digest, "Never", json!([]));
        let pods = [&owner, &stranger, &never];
        node.assign_with(&pods, secret(Registry::PASSWORD)).await;
        let message = wait_for_reason(&mut node, &stranger, "ImagePullBackOff").await;
        assert!(message.contains("401 Unauthorized"), "{message}");
        assert!(node.has_event("FailedToRetrieveImagePullSecret", "(absent)"));
        wait_for_reason(&mut node, &never, "ErrImageNeverPull").await;

        drop(upstream.registry);
        let second = sleeper("second", &by_digest, "IfNotPresent", login.clone());
        let always = sleeper("always", PRIVATE, "Always", login);
        node.assign_with(&[&second, &always], secret(Registry::PASSWORD))
            .await;
        node.wait_until_ready(&second).await;
        let message = wait_for_reason(&mut node, &always, "ImagePullBackOff").await;
        assert!(message.contains("Connection refused"), "{message}");
    });
}

#[test]
fn layers_of_a_private_image_are_downloaded_once_for_each_other_repository() {
    on_node(|mut node| async move {
        let upstream = Upstream::start(&mut node).await;
        let copy = "127.0.0.1:5000/team/copy:1";
        let archive = upstream.dir.path().join("program.tar");
        upstream.push(&archive, copy).await;
        let images = node.pods.as_ref().unwrap().images();
        let progress = Progress::default();
        let login = Registry::login(Registry::PASSWORD);
        let keyring = Keyring::parse(login.as_bytes()).unwrap();
        let secrets = [PullSecret { uid: None, keyring }];
        let private = images.pull(PRIVATE, &secrets, &progress).await.unwrap();
        let once = images.downloaded_bytes();
        write(&node.config.data_dir, "config.json", &login);
        for _ in 0..2 {
            let pulled = images.pull(copy, &[], &progress).await.unwrap();
            assert_eq!(pulled.layers, private.layers);
        }
        assert_eq!(images.downloaded_bytes(), 2 * once);
    });
}

#[test]
fn image_volumes_hold_the_merged_layers_and_follow_a_moved_tag() {
    on_node(|mut node| async move {
        let upstream = Upstream::start(&mut node).await;
        write(
            &node.config.data_dir,
            "config.json",
            Registry::login(Registry::PASSWORD),
        );
        let reader = |name: &str, sub_path: &str, args: &str| {
            let args: Vec<_> = args.split(' ').collect();
            let spec = json!({
                "restartPolicy": "Never",
                "volumes": [
                    {"name": "data", "image": {"reference": DATA, "pullPolicy": "Always"}},
                    {"name": "layers", "image": {"reference": PRIVATE}},
                ],
                "containers": [{"name": "a", "image": PRIVATE, "args": args, "volumeMounts": [
                    {"name": "data", "mountPath": "/data", "subPath": sub_path},
                    {"name": "layers", "mountPath": "/layers"},
                ]}],
            });
            pod(name, spec)
        };
        for text in ["first", "second"] {
            upstream.push_data(&format!("{text}\n")).await;
            let args =
                "cat /data/text cat /layers/secret cat /layers/etc/passwd exists /layers/program";
            let pod = reader(text, "sub", args);
            node.assign(&[&pod]).await;
            let status = node.wait_until_ended(&pod).await;
            assert_eq!(status.phase.as_deref(), Some("Succeeded"));
            node.wait_for_log(&pod, &format!("{text}\napp:x:7:8::/:\n"))
                .await;
        }
        let writer = reader("writer", "sub", "touch /layers/etc/passwd");
        let lost = reader("lost", "absent", "sleep");
        node.assign(&[&writer, &lost]).await;
        let status = node.wait_until_ended(&writer).await;
        assert_eq!(status.phase.as_deref(), Some("Failed"));
        let message = wait_for_reason(&mut node, &lost, "CreateContainerError").await;
        assert!(message.contains("no subPath \"absent\""), "{message}");
    });
}

#[test]
fn full_disk_costs_only_pulled_images_without_containers() {
    on_node(|mut node| async move {
        let response = json!({
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1", "cacheKeyType": "Global",
            "auth": {Registry::HOST: {"username": Registry::USER, "password": Registry::PASSWORD}},
        });
        let settings = &mut node.config.images;
        settings.credential_providers.push(CredentialProvider {
            command: "/bin/echo".into(),
            args: vec![response.to_string()],
            env: [].into(),
            match_images: vec![Registry::HOST.to_owned()],
            default_cache_seconds: 0,
        });
        (settings.gc_high_percent, settings.gc_low_percent) = (0, 0);
        settings.gc_unused_seconds = 0;
        let upstream = Upstream::start(&mut node).await;
        upstream.push_data("data").await;
        let images = node.pods.as_ref().unwrap().images();
        let (store, data) = (
            node.config.data_dir.join("store"),
            upstream.dir.path().join("data.tar"),
        );
        let pod = sleeper("user", PRIVATE, "IfNotPresent", json!([]));
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
        images.pull(DATA, &[], &Progress::default()).await.unwrap();
        assert_eq!(names(&images).await, [DATA, PRIVATE]);
        images.collect().await.unwrap();
        assert_eq!(names(&images).await, [PRIVATE]);

        // A container keeps the layers of a removed image. `empty` is always there.
        images.remove(PRIVATE).await.unwrap();
        assert_eq!(
            (count(store.join("layers")), count(store.join("blobs"))),
            (3, 0)
        );
        assert_eq!(images.import(data).await.unwrap(), [DATA]);
        node.assign(&[]).await;
        node.wait_until_gone(&pod).await;
        images.collect().await.unwrap();
        assert_eq!(names(&images).await, [DATA]);
        assert_eq!(count(store.join("layers")), 2);
        images.remove(DATA).await.unwrap();
        assert_eq!(count(store.join("layers")), 1);
        assert_eq!(count(node.config.data_dir.join("images")), 0);
    });
}

#[test]
fn disk_without_inodes_is_full_for_the_collection() {
    on_node(|_node| async move {
        let dir = tempfile::tempdir().unwrap();
        let disk = fairlead_files::Tmpfs {
            path: dir.path().to_owned(),
            files_max: Some(100),
            ..Default::default()
        };
        fairlead_files::mount_tmpfs(&disk).unwrap();
        let is_full_with = [80, 90].map(|files| {
            for name in 0..files {
                fs::write(disk.path.join(name.to_string()), "").unwrap();
            }
            fairlead_images::is_fuller_than(&disk.path, 85).unwrap()
        });
        nix::mount::umount(&disk.path).unwrap();
        assert_eq!(is_full_with, [false, true]);
    });
}

#[test]
fn stalled_registry_holds_up_neither_imports_nor_deletion() {
    on_node(|mut node| async move {
        let listener = TcpListener::bind(Registry::HOST).await.unwrap();
        node.config.images.stall_seconds = 3600.try_into().unwrap();
        node.restart_agent().await;
        node.add_image();
        let stuck = sleeper("stuck", PRIVATE, "Always", json!([]));
        let imported = sleeper("imported", IMAGE, "Always", json!([]));
        node.assign(&[&stuck, &imported]).await;
        let _connection = listener.accept().await.unwrap();
        wait_for_reason(&mut node, &stuck, "ContainerCreating").await;
        node.wait_until_ready(&imported).await;
        node.assign(&[&imported]).await;
        node.wait_until_gone(&stuck).await;
    });
}

#[test]
fn tenants_third_pull_waits_and_another_namespaces_does_not() {
    on_node(|mut node| async move {
        let listener = TcpListener::bind(Registry::HOST).await.unwrap();
        node.config.images.stall_seconds = 3600.try_into().unwrap();
        node.restart_agent().await;
        let [a, b, c, mut other] =
            ["a", "b", "c", "other"].map(|name| sleeper(name, PRIVATE, "Always", json!([])));
        other.metadata.namespace = Some("other".to_owned());
        let tenants = || Objects::default().with_tenants(["default".to_owned()]);
        let accept = async || {
            let accepted = tokio::time::timeout(node::DEADLINE, listener.accept()).await;
            accepted.unwrap().unwrap()
        };
        node.assign_with(&[&a, &b], tenants()).await;
        let _stalled = (accept().await, accept().await);
        node.assign_with(&[&a, &b, &c], tenants()).await;
        node.wait_for_event("Pulling", "a tenant may run 2 pulls")
            .await;
        node.assign_with(&[&a, &b, &c, &other], tenants()).await;
        let _of_other = accept().await;
        node.assign_with(&[&b, &c, &other], tenants()).await;
        accept().await;
    });
}

/// A cluster in which the node `gone` was deleted, and the node `idle` has no pods.
struct Cluster;

impl Referee for Cluster {
    fn review(
        &self,
        certificate: Vec<u8>,
        _location: String,
    ) -> Pin<Box<dyn Future<Output = Result<bool, fairlead_images::Error>> + Send + '_>> {
        let verdict = match Summary::of_der(&certificate).unwrap().subject.as_str() {
            "system:node:gone" => Err(fairlead_images::Error::Other("deleted".to_owned())),
            other => Ok(other != "system:node:idle"),
        };
        Box::pin(std::future::ready(verdict))
    }
}

/// Opens silent connections from another address, until the registry closes one.
async fn crowd(registry: SocketAddr) -> Vec<TcpStream> {
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files, files).unwrap();
    let mut open = Vec::new();
    for _ in 0..1100 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        open.push(socket.connect(registry).await.unwrap());
    }
    // The registry waits twice as long for a handshake.
    let closed = timeout(Duration::from_secs(5), open[1099].readable()).await;
    closed.expect("a connection beyond the limit ends").unwrap();
    open
}

#[test]
fn peer_serves_imports_and_layers_to_nodes_only() {
    on_node(|mut node| async move {
        let upstream = Upstream::start(&mut node).await;
        upstream.push_data("data").await;
        let (dir, authority) = (upstream.dir.path(), Authority::generate("cluster").unwrap());
        let certificate = |name: &str, group| {
            let subject = Subject {
                common_name: &format!("system:node:{name}"),
                organization: Some(group),
                names: &[],
            };
            let leaf = authority.issue(&subject, Usage::Client).unwrap();
            Some(NodeCertificate {
                certificate: write(&dir.join(name), "pem", leaf.certificate_pem),
                key: write(&dir.join(name), "key", leaf.key_pem),
                authority: write(&dir.join(name), "ca", authority.certificate_pem()),
            })
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut settings = node.config.images.clone();
        let address = listener.local_addr().unwrap();
        settings.peers.push(address);
        settings.node_certificate = certificate("a", "system:nodes");
        let data_dir = node.config.data_dir.clone();
        tokio::spawn(
            NodeRegistry::open(&data_dir, settings.clone(), Box::new(Cluster))
                .unwrap()
                .serve(listener),
        );
        let login = Registry::login(Registry::PASSWORD);
        write(&data_dir, "config.json", &login);
        let images = node.pods.as_ref().unwrap().images();
        images.import(dir.join("program.tar")).await.unwrap();

        let open = |identity: &str, group| {
            let mut settings = settings.clone();
            settings.node_certificate = certificate(identity, group);
            let (step, unused) = (node.config.shim_command.clone(), || Ok([].into()));
            let other = Images::open(
                &dir.join(identity),
                settings,
                step,
                std::sync::Arc::new(unused),
            );
            other.unwrap()
        };
        let pull = async |identity: &str, group, name: &str| {
            let other = open(identity, group);
            let pulled = other.pull(name, &[], &Progress::default()).await;
            pulled
                .map(|image| image.layers.len())
                .map_err(|error| error.to_string())
        };
        let silent = crowd(address).await;
        assert_eq!(pull("b", "system:nodes", IMAGE).await, Ok(2));
        drop(silent);
        // A tenant's pod gets the peer's import neither from its node's store nor by a pull.
        let (other, progress) = (open("b", "system:nodes"), Progress::default());
        let mut request = Request {
            name: IMAGE.to_owned(),
            policy: Policy::IfNotPresent,
            secrets: [].into(),
            tenant: None,
        };
        assert!(other.present(&request).await.unwrap().is_some());
        request.tenant = Some("shop".to_owned());
        assert!(other.present(&request).await.unwrap().is_none());
        let error = other.pull_for(&request, &progress).await.unwrap_err();
        assert!(error.to_string().contains("a peer has imported"), "{error}");
        drop(other);
        assert!(pull("d", "users", IMAGE).await.is_err());
        assert!(pull("gone", "system:nodes", IMAGE).await.is_err());
        // The peer fetches nothing for a node without such a pod, so that node goes to the registry.
        write(&dir.join("idle"), "config.json", &login);
        let repository = "storage/docker/registry/v2/repositories/team/data";
        let (links, hidden) = (dir.join(repository).join("_layers"), dir.join("hidden"));
        assert_eq!(pull("idle", "system:nodes", DATA).await, Ok(1));
        fs::rename(&links, &hidden).unwrap();
        write(&dir.join("early"), "config.json", &login);
        assert!(pull("early", "system:nodes", DATA).await.is_err());
        fs::rename(&hidden, &links).unwrap();
        let error = pull("b", "system:nodes", DATA).await.unwrap_err();
        assert!(error.contains("401 Unauthorized"), "{error}");
        write(&dir.join("b"), "config.json", &login);
        assert_eq!(pull("b", "system:nodes", DATA).await, Ok(1));

        // The registry loses its layers, but the peer has kept what it fetched for node b.
        fs::remove_dir_all(links).unwrap();
        write(&dir.join("c"), "config.json", &login);
        assert_eq!(pull("c", "system:nodes", DATA).await, Ok(1));
        // A node without such a pod gets no private layer, even if it knows the digest.
        fs::remove_dir_all(dir.join("idle/store")).unwrap();
        assert!(pull("idle", "system:nodes", DATA).await.is_err());

        // It does not give those layers to a manifest of another repository.
        let copy = "127.0.0.1:5000/team/copy:1";
        upstream.push(&dir.join("data.tar"), copy).await;
        fs::remove_dir_all(dir.join(repository).with_file_name("copy").join("_layers")).unwrap();
        write(&dir.join("e"), "config.json", &login);
        let error = pull("e", "system:nodes", copy).await.unwrap_err();
        assert!(error.contains("404 Not Found"), "{error}");
    });
}
