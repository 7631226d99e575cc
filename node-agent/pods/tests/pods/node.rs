//! A node to run pods on: private directories, cgroups and network namespaces, gone with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::future::Future;
use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::NodeName;
use fairlead_pods::{
    ClusterDns, ClusterService, ClusterServicePort, Config, LogRequest, NetworkError, Objects,
    PodNetwork, Pods, Report, SHIM_ARGUMENT, Settings,
};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::tokens::Issuer;

/// The image every test pod runs.
pub(crate) const IMAGE: &str = "test/program:1";
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) fn deadline() -> testkit::Deadline {
    testkit::Deadline::after(DEADLINE).every_ms(10)
}

/// A node under test.
pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) pods: Option<Pods>,
    pub(crate) issuer: Arc<Issuer>,
    network: Arc<Network>,
    reports: mpsc::Receiver<Report>,
    /// The last status of each pod, by uid; `None` once it is gone.
    statuses: BTreeMap<String, Option<PodStatus>>,
    /// The uids of pods that were ready at any time.
    pub(crate) ever_ready: BTreeSet<String>,
    pub(crate) events: Vec<(&'static str, String)>,
    /// The reports about volumes and drivers.
    pub(crate) storage: Vec<Report>,
    /// Dropped after the pods are destroyed, which needs it.
    pub(crate) containerd: Option<testbed::Containerd>,
    dir: tempfile::TempDir,
}

/// Runs `test` on a node of its own, in a network namespace of its own; prints a skip without
/// root.
pub(crate) fn on_node<F: Future<Output = ()>>(test: impl FnOnce(Node) -> F) {
    if !nix::unistd::geteuid().is_root() {
        assert!(
            std::env::var_os("CI").is_none(),
            "CI must run these tests as root"
        );
        println!("SKIP: needs root");
        return;
    }
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    ip("link set lo up");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async { test(Node::start().await).await });
}

impl Node {
    async fn start() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let unique = dir
            .path()
            .file_name()
            .unwrap()
            .to_string_lossy()
            .replace('.', "");
        let unified = fs::read_to_string("/proc/self/mounts")
            .unwrap()
            .lines()
            .find_map(|line| {
                let fields: Vec<&str> = line.split(' ').collect();
                (fields[2] == "cgroup2").then(|| PathBuf::from(fields[1]))
            })
            .unwrap();
        let cgroup_prefix = format!("fairlead-test/{unique}");
        let mut config = Config {
            node_name: NodeName::new("node-1"),
            node_ips: vec![IpAddr::from([127, 0, 0, 1])],
            data_dir: dir.path().join("data"),
            run_dir: dir.path().join("run"),
            log_dir: dir.path().join("log"),
            cgroup_v2: unified.join(&cgroup_prefix),
            cgroup_prefix,
            resolv_conf: "/etc/resolv.conf".into(),
            settings: Settings {
                cdi_dirs: vec![dir.path().join("cdi")],
                cni_conf_dir: dir.path().join("net.d"),
                cni_bin_dir: dir.path().join("cni"),
                ..Settings::default()
            },
            runtimes: BTreeMap::new(),
            // No name that a test misses may lead to a registry outside.
            images: fairlead_images::Settings {
                allow: Some(vec!["127.0.0.1:*".to_owned()]),
                ..Default::default()
            },
            shim_command: vec![
                env!("CARGO_BIN_EXE_fairlead-pods-shim").into(),
                SHIM_ARGUMENT.into(),
            ],
        };
        // The machine's disk may be nearly full.
        config.settings.eviction.disk_percent = 0;
        let network = Arc::new(Network::default());
        let (sender, reports) = mpsc::channel(1024);
        let issuer = Arc::new(Issuer::default());
        let pods = Pods::start(config.clone(), network.clone(), issuer.clone(), sender)
            .await
            .unwrap();
        let statuses = BTreeMap::new();
        Self {
            config,
            pods: Some(pods),
            issuer,
            network,
            reports,
            statuses,
            ever_ready: BTreeSet::new(),
            events: Vec::new(),
            storage: Vec::new(),
            containerd: None,
            dir,
        }
    }

    /// Stops the agent's part, abruptly, and starts it anew.
    pub(crate) async fn restart_agent(&mut self) {
        self.pods = None;
        let (sender, reports) = mpsc::channel(1024);
        self.reports = reports;
        self.statuses.clear();
        let network = self.network.clone();
        self.pods = Some(
            Pods::start(self.config.clone(), network, self.issuer.clone(), sender)
                .await
                .unwrap(),
        );
    }

    /// Ends the agent, and does what `fairlead-agent cleanup` does for pods.
    pub(crate) async fn clean_up(&mut self) {
        self.pods = None;
        Pods::destroy(&self.config, &*self.network).await.unwrap();
    }

    /// Ends the agent, and takes from a pod of the embedded runtime what a reboot takes.
    pub(crate) async fn lose_power(&mut self, pod: &Pod) {
        self.pods = None;
        let (uid, kept) = (
            pod.metadata.uid.as_ref().unwrap(),
            self.dir.path().join("kept"),
        );
        let data = self.config.data_dir.join("pods").join(uid);
        let copied = Command::new("cp").arg("-ax").args([&data, &kept]).status();
        assert!(copied.unwrap().success());
        self.clean_up().await;
        fs::rename(kept, data).unwrap();
    }

    /// Lays the test program's image into the node's archive directory.
    pub(crate) fn add_image(&self) {
        let path = self.config.data_dir.join("images/program.tar");
        let temporary = path.with_extension("part");
        fs::write(&temporary, image()).unwrap();
        fs::rename(temporary, path).unwrap();
    }

    pub(crate) async fn assign(&self, pods: &[&Pod]) {
        self.assign_with(pods, Objects::default()).await;
    }

    pub(crate) async fn assign_with(&self, pods: &[&Pod], objects: Objects) {
        let pods = pods.iter().map(|pod| (*pod).clone()).collect();
        self.pods.as_ref().unwrap().assign(pods, objects).await;
    }

    /// Waits until the pod's status satisfies `condition`, and returns it.
    pub(crate) async fn wait_for(
        &mut self,
        pod: &Pod,
        what: &str,
        condition: impl Fn(&PodStatus) -> bool,
    ) -> PodStatus {
        let uid = pod.metadata.uid.clone().unwrap();
        let waited = tokio::time::timeout(DEADLINE, async {
            loop {
                if let Some(Some(status)) = self.statuses.get(&uid)
                    && condition(status)
                {
                    return status.clone();
                }
                self.receive().await;
            }
        });
        match waited.await {
            Ok(status) => status,
            Err(_) => panic!(
                "{what}: not within {DEADLINE:?}\nstatus: {}\nevents: {:#?}",
                serde_json::to_string_pretty(&self.statuses.get(&uid)).unwrap(),
                self.events
            ),
        }
    }

    pub(crate) async fn wait_until_ready(&mut self, pod: &Pod) -> PodStatus {
        self.wait_for(pod, "ready", is_ready).await
    }

    /// Waits until the pod has run to its end.
    pub(crate) async fn wait_until_ended(&mut self, pod: &Pod) -> PodStatus {
        self.wait_for(pod, "ended", |status| {
            matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
        })
        .await
    }

    pub(crate) async fn wait_until_gone(&mut self, pod: &Pod) {
        let uid = pod.metadata.uid.clone().unwrap();
        tokio::time::timeout(DEADLINE, async {
            while self.statuses.get(&uid) != Some(&None) {
                self.receive().await;
            }
        })
        .await
        .expect("the pod is gone within the deadline");
    }

    pub(crate) fn has_event(&self, reason: &str, text: &str) -> bool {
        self.events
            .iter()
            .any(|(known, message)| *known == reason && message.contains(text))
    }

    /// Whether the pod is connected to the network.
    pub(crate) fn is_connected(&self, pod: &Pod) -> bool {
        let addresses = self.network.addresses.lock().unwrap();
        addresses.contains_key(pod.metadata.uid.as_ref().unwrap())
    }

    /// Makes the network hold on to every pod, or let go again.
    pub(crate) fn hold_networks(&self, hold: bool) {
        self.network.refuses.store(hold, Ordering::SeqCst);
    }

    /// Waits until an Event of this reason with this text has come.
    pub(crate) async fn wait_for_event(&mut self, reason: &str, text: &str) {
        tokio::time::timeout(DEADLINE, async {
            while !self.has_event(reason, text) {
                self.receive().await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("no event {reason} {text:?}"));
    }

    /// Waits for a report about volumes or drivers, and forgets those up to it.
    pub(crate) async fn wait_for_storage(&mut self, what: &str, is_it: impl Fn(&Report) -> bool) {
        let found = tokio::time::timeout(DEADLINE, async {
            loop {
                match self.storage.iter().position(&is_it) {
                    Some(position) => return position,
                    None => self.receive().await,
                }
            }
        });
        let found = found.await;
        let position = found.unwrap_or_else(|_| panic!("{what}: {:#?}", self.storage));
        self.storage.drain(..=position);
    }

    /// Waits until the pod's log is this: a container's output arrives a moment after it.
    pub(crate) async fn wait_for_log(&self, pod: &Pod, expected: &str) {
        let (what, read) = (format!("the log {expected:?}"), async || {
            self.logs(pod, |_| {}).await
        });
        let found = deadline()
            .until_seen(&what, read, |log| log == expected)
            .await;
        found.unwrap();
    }

    pub(crate) async fn logs(&self, pod: &Pod, change: impl FnOnce(&mut LogRequest)) -> String {
        let mut request = LogRequest {
            namespace: pod.metadata.namespace.clone().unwrap(),
            pod: pod.metadata.name.clone().unwrap(),
            uid: pod.metadata.uid.clone().unwrap(),
            ..LogRequest::default()
        };
        change(&mut request);
        let mut receiver = self.pods.as_ref().unwrap().logs(request).await.unwrap();
        let mut text = Vec::new();
        while let Some(chunk) = receiver.recv().await {
            text.extend_from_slice(&chunk.unwrap());
        }
        String::from_utf8(text).unwrap()
    }

    async fn receive(&mut self) {
        match self.reports.recv().await.expect("the node reports") {
            Report::Status { uid, status, .. } => {
                if is_ready(&status) {
                    self.ever_ready.insert(uid.clone());
                }
                self.statuses.insert(uid, Some(*status));
            }
            Report::Gone { uid, .. } => {
                self.statuses.insert(uid, None);
            }
            report @ (Report::Volume { .. }
            | Report::Storage { .. }
            | Report::Pool(_)
            | Report::DeviceDriversGone(_)) => self.storage.push(report),
            Report::Event(event) => self.events.push((event.reason, event.message)),
        }
    }

    /// The pod's directory below the node's `run_dir`.
    pub(crate) fn run_dir(&self, pod: &Pod) -> PathBuf {
        self.config
            .run_dir
            .join("pods")
            .join(pod.metadata.uid.as_ref().unwrap())
    }

    /// The process of a container run.
    pub(crate) fn pid(&self, pod: &Pod, run: &str) -> i32 {
        let path = self.run_dir(pod).join("containers").join(run).join("pid");
        fs::read_to_string(path).unwrap().parse().unwrap()
    }

    /// The process of the pod's shim.
    pub(crate) fn shim_pid(&self, pod: &Pod) -> i32 {
        let text = fs::read_to_string(self.run_dir(pod).join("shim.pid")).unwrap();
        text.split(' ').next().unwrap().parse().unwrap()
    }

    /// Fails if anything of any pod is left.
    pub(crate) fn assert_nothing_left(&self) {
        for dir in [
            self.config.run_dir.join("pods"),
            self.config.run_dir.join("sub-paths"),
            self.config.run_dir.join("secrets"),
            self.config.data_dir.join("pods"),
            self.config.log_links_dir(),
        ] {
            let left: Vec<_> = fs::read_dir(&dir).into_iter().flatten().collect();
            assert!(left.is_empty(), "left in {}: {left:?}", dir.display());
        }
        let here = self.dir.path().to_str().unwrap();
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        assert!(!mounts.contains(here), "mounts are left: {mounts}");
        assert_eq!(
            self.pod_cgroups(),
            Vec::<PathBuf>::new(),
            "cgroups are left"
        );
        for entry in fs::read_dir("/proc").unwrap().flatten() {
            let command = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let command = String::from_utf8_lossy(&command);
            // The parent of the shims lasts as long as the agent.
            let name = fs::read(entry.path().join("comm")).unwrap_or_default();
            let ours = command.contains(here)
                && name != b"shim-parent\n"
                && !command.contains("nextest")
                && !command.contains("--config");
            assert!(!ours, "a process is left: {command}");
        }
    }

    /// The groups of all pods, in each hierarchy.
    pub(crate) fn pod_cgroups(&self) -> Vec<PathBuf> {
        let children = |dir: PathBuf| {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            Vec::from_iter(entries.map(|entry| entry.path()))
        };
        let is_named = |path: &Path, start: &str| {
            let name = path.file_name().unwrap();
            name.to_string_lossy().starts_with(start)
        };
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        mounts
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .filter(|target| target.starts_with("/sys/fs/cgroup"))
            .map(|target| Path::new(target).join(&self.config.cgroup_prefix))
            .flat_map(children)
            .flat_map(|path| {
                if is_named(&path, "pods-of-") {
                    children(path)
                } else {
                    vec![path]
                }
            })
            .filter(|path| is_named(path, "pod"))
            .collect()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.pods = None;
        let config = self.config.clone();
        let network = self.network.clone();
        // Drop cannot wait in the test's own runtime.
        let cleaned = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime
                .block_on(Pods::destroy(&config, &*network))
                .map_err(|error| error.to_string())
        })
        .join();
        let _ = fs::remove_dir(&self.config.cgroup_v2);
        let _ = self.config.cgroup_v2.parent().map(fs::remove_dir);
        if !std::thread::panicking() {
            cleaned.unwrap().unwrap();
        }
    }
}

fn is_ready(status: &PodStatus) -> bool {
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Gives each pod a namespace and a veth to the test's own.
#[derive(Default)]
struct Network {
    last: AtomicU8,
    addresses: Mutex<BTreeMap<String, IpAddr>>,
    /// Whether it lets go of no pod.
    refuses: AtomicBool,
}

#[async_trait]
impl PodNetwork for Network {
    async fn attach(&self, uid: &str, netns: &Path) -> Result<Vec<IpAddr>, NetworkError> {
        if let Some(address) = self.addresses.lock().unwrap().get(uid) {
            return Ok(vec![*address]);
        }
        let number = self.last.fetch_add(1, Ordering::SeqCst) + 1;
        let here = nix::unistd::gettid();
        let path = netns.to_owned();
        std::thread::spawn(move || {
            if let Ok(given) = fs::File::open(&path) {
                setns(given, CloneFlags::CLONE_NEWNET).unwrap();
            } else {
                fs::File::create(&path).unwrap();
                unshare(CloneFlags::CLONE_NEWNET).unwrap();
                let source = Some("/proc/thread-self/ns/net");
                mount(source, &path, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
            }
            ip("link set lo up");
            ip(&format!(
                "link add eth0 type veth peer name pod{number} netns {here}"
            ));
            ip(&format!("addr add 10.77.{number}.2/24 dev eth0"));
            ip("link set eth0 up");
        })
        .join()
        .unwrap();
        ip(&format!("addr add 10.77.{number}.1/24 dev pod{number}"));
        ip(&format!("link set pod{number} up"));
        let address = IpAddr::from([10, 77, number, 2]);
        self.addresses
            .lock()
            .unwrap()
            .insert(uid.to_owned(), address);
        Ok(vec![address])
    }

    async fn detach(&self, uid: &str, netns: &Path) -> Result<(), NetworkError> {
        if self.refuses.load(Ordering::SeqCst) {
            return Err(NetworkError("it is busy".to_owned()));
        }
        self.addresses.lock().unwrap().remove(uid);
        let _ = umount2(netns, MntFlags::MNT_DETACH);
        let _ = fs::remove_file(netns);
        Ok(())
    }

    fn dns(&self) -> Option<ClusterDns> {
        None
    }

    fn services(&self, _: &str, namespace: &str) -> Option<Vec<ClusterService>> {
        let service = |namespace: &str, name: &str, last| ClusterService {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            address: IpAddr::from([10, 96, 0, last]),
            ports: vec![ClusterServicePort {
                name: String::new(),
                protocol: "TCP",
                number: 443,
            }],
        };
        Some(vec![
            service("default", "kubernetes", 1),
            service(namespace, "my-db", 7),
        ])
    }
}

fn ip(arguments: &str) {
    let status = Command::new("ip")
        .args(arguments.split(' '))
        .status()
        .unwrap();
    assert!(status.success(), "ip {arguments}");
}

/// A pod named `name` with this spec.
pub(crate) fn pod(name: &str, spec: Value) -> Pod {
    let mut pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": "default", "uid": format!("{name}-uid")},
        "spec": spec,
    }))
    .unwrap();
    let spec = pod.spec.as_mut().unwrap();
    spec.termination_grace_period_seconds.get_or_insert(2);
    for container in spec
        .containers
        .iter_mut()
        .chain(spec.init_containers.iter_mut().flatten())
    {
        container.image.get_or_insert(IMAGE.to_owned());
    }
    pod
}

/// The status of a pod's first container.
pub(crate) fn container(status: &PodStatus) -> &ContainerStatus {
    &status.container_statuses.as_ref().unwrap()[0]
}

/// The reason a pod's first container waits for, if it does.
pub(crate) fn waiting(status: &PodStatus) -> Option<&str> {
    container(status)
        .state
        .as_ref()?
        .waiting
        .as_ref()?
        .reason
        .as_deref()
}

/// The static program of `tests/programs/container.rs`, compiled once.
pub(crate) fn program() -> Vec<u8> {
    let shared = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let path = shared.join("test-program");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs/container.rs");
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified());
    let fresh = modified(&path).is_ok_and(|built| built > modified(&source).unwrap());
    if !fresh {
        // In a directory of its own: tests are processes, and rustc's intermediate files clash.
        let dir = tempfile::tempdir_in(shared).unwrap();
        let built = dir.path().join("program");
        let status = Command::new("rustc")
            .args([
                "--edition",
                "2024",
                "-O",
                "-C",
                "target-feature=+crt-static",
            ])
            .args(["--target", "x86_64-unknown-linux-gnu", "-o"])
            .arg(&built)
            .arg(&source)
            .status()
            .unwrap();
        assert!(status.success());
        fs::rename(&built, &path).unwrap();
    }
    fs::read(path).unwrap()
}

/// An OCI image layout with two layers: the program, and a second that hides a file of the first.
pub(crate) fn image() -> Vec<u8> {
    let digest = |bytes: &[u8]| fairlead_oci::Digest::of(bytes).hex().to_owned();
    let layer = |files: &[(&str, u32, &[u8])]| {
        let mut tar = tar::Builder::new(Vec::new());
        for (path, mode, content) in files {
            append(&mut tar, path, *mode, content);
        }
        tar.into_inner().unwrap()
    };
    let program = program();
    let lower = layer(&[("program", 0o755, &program), ("secret", 0o600, b"hidden")]);
    let upper = layer(&[
        (".wh.secret", 0o600, b""),
        ("etc/passwd", 0o644, b"app:x:7:8::/:\n"),
        ("etc/group", 0o644, b"app:x:8:\nextra:x:9:other,app\n"),
    ]);
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    compressed.write_all(&lower).unwrap();
    let compressed = compressed.finish().unwrap();
    let config = json!({
        "architecture": "amd64", "os": "linux",
        "config": {"Entrypoint": ["/program"], "Cmd": ["sleep"], "Env": ["FROM_IMAGE=yes"]},
        "rootfs": {"type": "layers", "diff_ids": [
            format!("sha256:{}", digest(&lower)), format!("sha256:{}", digest(&upper))]},
    })
    .to_string()
    .into_bytes();
    let descriptor = |kind: &str, bytes: &[u8]| {
        json!({"mediaType": format!("application/vnd.oci.image.{kind}"),
               "digest": format!("sha256:{}", digest(bytes)), "size": bytes.len()})
    };
    let manifest = json!({
        "schemaVersion": 2,
        "config": descriptor("config.v1+json", &config),
        "layers": [descriptor("layer.v1.tar+gzip", &compressed),
                   descriptor("layer.v1.tar", &upper)],
    })
    .to_string()
    .into_bytes();
    let mut entry = descriptor("manifest.v1+json", &manifest);
    entry["annotations"] = json!({"org.opencontainers.image.ref.name": IMAGE});
    let index = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();
    let mut tar = tar::Builder::new(Vec::new());
    append(
        &mut tar,
        "oci-layout",
        0o644,
        br#"{"imageLayoutVersion":"1.0.0"}"#,
    );
    append(&mut tar, "index.json", 0o644, index.as_bytes());
    for blob in [&config, &manifest, &compressed, &upper] {
        append(
            &mut tar,
            &format!("blobs/sha256/{}", digest(blob)),
            0o644,
            blob,
        );
    }
    tar.into_inner().unwrap()
}

pub(crate) fn append(tar: &mut tar::Builder<Vec<u8>>, path: &str, mode: u32, content: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_mode(mode);
    header.set_size(content.len() as u64);
    tar.append_data(&mut header, path, content).unwrap();
}
