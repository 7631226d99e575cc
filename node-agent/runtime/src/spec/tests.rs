use fairlead_shim::Mounts;

use super::*;
use fairlead_images::ImageConfig;

const V1: &str = "cgroup /none/memory cgroup rw 0 0\n";

/// What a spec depends on, beside the pod.
struct Node {
    config: ImageConfig,
    mounts: Mounts,
    binds: Vec<BindMount>,
    machine: Machine,
    single_process_oom_kill: bool,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            config: ImageConfig {
                entrypoint: Some(vec!["/entry".to_owned()]),
                cmd: Some(vec!["cmd".to_owned()]),
                ..ImageConfig::default()
            },
            mounts: Mounts::parse(V1),
            binds: Vec::new(),
            machine: Machine::granting_all(1000 << 20),
            single_process_oom_kill: false,
        }
    }
}

impl Node {
    /// The spec of the container that starts first.
    fn spec(&self, spec: Value) -> Result<Value, SpecError> {
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let image = Image {
            config: self.config.clone(),
            ..Image::default()
        };
        let built = build(&ContainerInputs {
            pod: &pod,
            container: fairlead_podspec::roles(&pod).next().unwrap().1,
            image: &image,
            layers_dir: Path::new("/nonexistent"),
            seccomp_dir: Path::new("/nonexistent"),
            environment: &Environment::default(),
            machine: &self.machine,
            namespaces: &Namespaces {
                network: Some("/run/netns".into()),
                processes: Processes::Own,
                host_ipc: false,
                users: None,
            },
            id: "b",
            groups: &PodCgroups::of_pod(&self.mounts, "a", Path::new("/a"), "p"),
            swap: None,
            single_process_oom_kill: self.single_process_oom_kill,
            hardware: &Hardware::default(),
            mounts: &self.binds,
            is_of_tenant: false,
        });
        built.map(|(spec, _)| spec)
    }
}

fn spec(container: Value) -> Result<Value, SpecError> {
    Node::default().spec(json!({"containers": [container]}))
}

#[test]
fn pure_v2_gives_a_cgroup_namespace_and_an_oom_group() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cgroup.controllers"), "cpu memory\n").unwrap();
    let v2 = format!("cgroup2 {} cgroup2 rw 0 0\n", dir.path().display());
    let own = Path::new("/a/podp/b");
    // The mounts, privileged, the setting; then a namespace, an OOM group, and what /sys/fs/cgroup shows.
    for (given, expected) in [
        ((&*v2, false, false), (true, true, own)),
        ((&*v2, false, true), (true, false, own)),
        ((&*v2, true, false), (false, true, dir.path())),
        ((V1, false, false), (false, false, Path::new("tmpfs"))),
    ] {
        let node = Node {
            mounts: Mounts::parse(given.0),
            single_process_oom_kill: given.2,
            ..Node::default()
        };
        let container = json!({"name": "c", "securityContext": {"privileged": given.1}});
        let spec = node.spec(json!({"containers": [container]})).unwrap();
        let namespaces = spec["linux"]["namespaces"].as_array().unwrap();
        let mut mounts = spec["mounts"].as_array().unwrap().iter();
        let shown = mounts
            .find(|one| one["destination"] == CGROUP_ROOT)
            .unwrap();
        let found = (
            namespaces.contains(&json!({"type": "cgroup"})),
            spec["linux"]["resources"]["unified"]["memory.oom.group"] == "1",
            Path::new(shown["source"].as_str().unwrap()),
        );
        assert_eq!(found, expected, "{given:?}");
    }
}

#[test]
fn bind_mount_options_can_only_restrict() {
    for (option, is_allowed) in [
        ("noexec", true),
        ("nodev", true),
        ("nosuid", true),
        ("rw", false),
        ("rshared", false),
        ("nodev,rw", false),
    ] {
        let node = Node {
            binds: vec![BindMount {
                target: "/data".to_owned(),
                restrictions: vec!["nosuid".to_owned(), option.to_owned()],
                ..BindMount::default()
            }],
            ..Node::default()
        };
        let spec = node.spec(json!({"containers": [{"name": "c"}]}));
        assert_eq!(spec.is_ok(), is_allowed, "{option}");
    }
}

#[test]
fn mover_follows_no_link_in_its_claims() {
    let mover = fairlead_api::volume_backup::mover::IMAGE;
    for (image, target, follows_links) in [
        (mover, "/data", false),
        (mover, "/destination", false),
        (mover, "/secret", true),
        ("shop", "/data", true),
    ] {
        let node = Node {
            binds: vec![BindMount {
                target: target.to_owned(),
                ..BindMount::default()
            }],
            ..Node::default()
        };
        let spec = node.spec(json!({"containers": [{"name": "c", "image": image}]}));
        let is_barred = spec.unwrap()["mounts"].to_string().contains("nosymfollow");
        assert_eq!(!is_barred, follows_links, "{image} {target}");
    }
}

#[test]
fn oom_scores_are_kubelets() {
    let asking = |name: &str, memory: &str| json!({"name": name, "resources": {"requests": {"memory": memory}}});
    let of_class = |name: &str| json!({"priorityClassName": name, "priority": 2_000_001_000, "containers": [{"name": "c"}]});
    let mains = [asking("a", "300Mi"), asking("b", "200Mi")];
    let sidecar = json!({"name": "s", "restartPolicy": "Always"});
    for (pod, expected) in [
        (of_class("system-node-critical"), -997),
        (of_class("system-cluster-critical"), 1000),
        (json!({"containers": mains}), 700),
        (
            json!({"initContainers": [sidecar], "containers": mains}),
            800,
        ),
        (
            json!({"initContainers": [{"name": "i"}], "containers": mains}),
            999,
        ),
    ] {
        let spec = Node::default().spec(pod.clone()).unwrap();
        assert_eq!(spec["process"]["oomScoreAdj"], expected, "{pod}");
    }
}

#[test]
fn empty_entrypoint_and_working_dir_count_as_absent() {
    let mut node = Node::default();
    node.config.entrypoint = Some(vec![String::new()]);
    node.config.working_dir = Some("srv".to_owned());
    let pod = json!({"containers": [{"name": "c", "workingDir": ""}]});
    let process = node.spec(pod).unwrap()["process"].take();
    assert_eq!(process["args"], json!(["cmd"]));
    assert_eq!(process["cwd"], "/srv");
}

#[test]
fn spec_is_one_that_the_runtime_understands() {
    let spec = spec(json!({"name": "c"})).unwrap();
    let spec: libcontainer::oci_spec::runtime::Spec = serde_json::from_value(spec).unwrap();
    assert_eq!(spec.root().as_ref().unwrap().path(), Path::new("rootfs"));
    assert_eq!(
        spec.linux()
            .as_ref()
            .unwrap()
            .namespaces()
            .as_ref()
            .unwrap()
            .len(),
        4
    );
}

#[test]
fn command_and_args_replace_the_images_as_in_kubernetes() {
    let check = |container: Value, expected: &[&str]| {
        assert_eq!(spec(container).unwrap()["process"]["args"], json!(expected));
    };
    check(json!({"name": "c"}), &["/entry", "cmd"]);
    check(json!({"name": "c", "args": ["x"]}), &["/entry", "x"]);
    check(json!({"name": "c", "command": ["/own"]}), &["/own"]);
    check(
        json!({"name": "c", "command": ["/own"], "args": ["x"]}),
        &["/own", "x"],
    );
}

#[test]
fn limits_become_shares_and_quota() {
    let limits = json!({"limits": {"cpu": "500m", "memory": "64Mi"}});
    let spec = spec(json!({"name": "c", "resources": limits})).unwrap();
    let resources = &spec["linux"]["resources"];
    assert_eq!(
        resources["cpu"],
        json!({"shares": 512, "period": 100_000, "quota": 50_000})
    );
    assert_eq!(resources["memory"], json!({"limit": 64 << 20}));
}

#[test]
fn dropping_all_leaves_what_is_added_and_not_dropped() {
    let security = json!({"capabilities": {"drop": ["ALL", "KILL"], "add": ["CHOWN", "KILL"]}});
    let spec = spec(json!({"name": "c", "securityContext": security})).unwrap();
    assert_eq!(
        spec["process"]["capabilities"]["bounding"],
        json!(["CAP_CHOWN"])
    );
}

#[test]
fn root_is_refused_where_the_pod_must_not_run_as_it() {
    let refused = spec(json!({"name": "c", "securityContext": {"runAsNonRoot": true}}));
    assert_eq!(refused, Err(SpecError::Root));
}

#[test]
fn container_gets_its_pods_limits_and_a_share_of_its_request() {
    let own = json!({"requests": {"memory": "100Mi"}, "limits": {"cpu": "1"}});
    let spec = Node::default().spec(json!({
        "resources": {"requests": {"memory": "500Mi"}, "limits": {"cpu": "2", "memory": "600Mi"}},
        "containers": [{"name": "a", "resources": own}, {"name": "b"}],
    }));
    let spec = spec.unwrap();
    let resources = &spec["linux"]["resources"];
    assert_eq!(resources["cpu"]["quota"], 100_000);
    assert_eq!(resources["memory"]["limit"], 600 << 20);
    // Its own 100 MiB and half of the other 400, on a node of 1,000.
    assert_eq!(spec["process"]["oomScoreAdj"], 700);
}
