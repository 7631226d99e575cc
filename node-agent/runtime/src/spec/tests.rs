use fairlead_shim::Mounts;

use super::*;
use fairlead_images::ImageConfig;

fn spec(container: Value) -> Result<Value, SpecError> {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "p", "namespace": "n"}, "spec": {"containers": [container]},
    }))
    .unwrap();
    let image = Image {
        config: ImageConfig {
            entrypoint: Some(vec!["/entry".to_owned()]),
            cmd: Some(vec!["cmd".to_owned()]),
            ..ImageConfig::default()
        },
        ..Image::default()
    };
    build(&ContainerInputs {
        pod: &pod,
        container: &pod.spec.as_ref().unwrap().containers[0],
        image: &image,
        layers_dir: Path::new("/nonexistent"),
        seccomp_dir: Path::new("/nonexistent"),
        environment: &Environment::default(),
        machine: &Machine::probe(),
        namespaces: &Namespaces {
            network: Some("/run/netns".into()),
            processes: Processes::Own,
            host_ipc: false,
            users: None,
        },
        id: "b",
        groups: &PodCgroups::of_pod(&Mounts::discover().unwrap(), "a", Path::new("/a"), "p"),
        swap: None,
        hardware: &Hardware::default(),
        mounts: &[],
    })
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
fn dropping_all_leaves_only_what_is_added() {
    let security = json!({"capabilities": {"drop": ["ALL"], "add": ["CHOWN"]}});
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
