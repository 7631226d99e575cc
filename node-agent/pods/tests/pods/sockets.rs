//! The sockets for monitoring agents, asked as Falco, crictl and dcgm-exporter ask them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use k8s_cri::v1::runtime_service_client::RuntimeServiceClient;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::node::{DEADLINE, IMAGE, Node, deadline, on_node, pod};

const COMPLETE_IMAGE: &str = "docker.io/test/program:1";

/// Serves the node's sockets until `work` is done.
pub(crate) async fn asking(node: &Node, work: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = node.pods.as_ref().unwrap().serve_sockets() => panic!("the sockets are served for ever"),
        done = tokio::time::timeout(DEADLINE, work) => done.expect("the calls end in time"),
    }
}

pub(crate) async fn connect(path: &Path) -> Channel {
    let listens = async || UnixStream::connect(path).await.is_ok();
    let waited = deadline().until_seen("the socket", listens, |it| *it).await;
    waited.unwrap();
    let endpoint = Endpoint::from_shared(format!("unix://{}", path.display()));
    endpoint.unwrap().connect().await.unwrap()
}

async fn runtime(node: &Node) -> RuntimeServiceClient<Channel> {
    RuntimeServiceClient::new(connect(&node.config.cri_socket()).await)
}

/// A pod with a finished init container, and a privileged one that mounts a directory of the node.
async fn start_watched(node: &mut Node) -> Pod {
    node.add_image();
    let mut pod = pod(
        "watched",
        json!({
            "initContainers": [{"name": "first", "args": ["print", "done"]}],
            "containers": [{
                "name": "main", "args": ["sleep"], "env": [{"name": "COLOUR", "value": "red"}],
                "securityContext": {"privileged": true}, "resources": {"limits": {"memory": "64Mi"}},
                "volumeMounts": [{"name": "node", "mountPath": "/node", "readOnly": true}],
            }],
            "volumes": [{"name": "node", "hostPath": {"path": node.config.log_dir}}],
        }),
    );
    pod.metadata.labels = Some([("app".to_owned(), "shop".to_owned())].into());
    node.assign(&[&pod]).await;
    node.wait_until_ready(&pod).await;
    pod
}

#[test]
fn cgroup_of_a_process_leads_to_its_container_and_pod() {
    on_node(|mut node| async move {
        let pod = start_watched(&mut node).await;
        let pid = node.pid(&pod, "main-0");
        // Falco takes a last part of 64 hexadecimal digits, and asks by the first 12.
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
        let id = groups.trim_end().rsplit('/').next().unwrap();
        assert!(
            id.len() == 64 && id.bytes().all(|it| it.is_ascii_hexdigit()),
            "{groups}"
        );
        asking(&node, async {
            let mut client = runtime(&node).await;
            let filter = Some(cri::ContainerFilter {
                id: id[..12].to_owned(),
                ..Default::default()
            });
            let listed = client
                .list_containers(cri::ListContainersRequest { filter })
                .await;
            let [container] = &listed.unwrap().into_inner().containers[..] else {
                panic!("one container has that id");
            };
            let request = cri::ContainerStatusRequest {
                container_id: container.id.clone(),
                verbose: true,
            };
            let response = client.container_status(request).await.unwrap().into_inner();
            let status = response.status.unwrap();
            assert_eq!(status.state(), cri::ContainerState::ContainerRunning);
            assert_eq!(status.labels["io.kubernetes.container.name"], "main");
            assert_eq!(status.image.unwrap().image, COMPLETE_IMAGE);
            assert!(Path::new(&status.log_path).is_file());
            let limits = status.resources.unwrap().linux.unwrap();
            assert_eq!(limits.memory_limit_in_bytes, 64 << 20);
            let mount = status
                .mounts
                .iter()
                .find(|it| it.container_path == "/node")
                .unwrap();
            assert_eq!(Path::new(&mount.host_path), node.config.log_dir);
            assert!(mount.readonly);
            let info: Value = serde_json::from_str(&response.info["info"]).unwrap();
            assert_eq!(info["pid"], pid);
            assert_eq!(
                info["config"]["linux"]["security_context"]["privileged"],
                true
            );
            let variables = info["config"]["envs"].as_array().unwrap();
            assert!(variables.contains(&json!({"key": "COLOUR", "value": "red"})));

            let request = cri::PodSandboxStatusRequest {
                pod_sandbox_id: container.pod_sandbox_id.clone(),
                verbose: false,
            };
            let sandbox = client
                .pod_sandbox_status(request)
                .await
                .unwrap()
                .into_inner()
                .status
                .unwrap();
            assert_eq!(sandbox.metadata.unwrap().name, "watched");
            assert_eq!(sandbox.labels["app"], "shop");
            assert_eq!(sandbox.network.unwrap().ip, "10.77.1.2");

            let mut images = ImageServiceClient::new(connect(&node.config.cri_socket()).await);
            for (name, is_there) in [(IMAGE, true), (&*status.image_id, true), ("other", false)] {
                let image = Some(cri::ImageSpec {
                    image: name.to_owned(),
                    ..Default::default()
                });
                let found = images
                    .image_status(cri::ImageStatusRequest {
                        image,
                        verbose: false,
                    })
                    .await;
                let tags = found
                    .unwrap()
                    .into_inner()
                    .image
                    .map(|it| it.repo_tags.concat());
                assert_eq!(
                    tags.as_deref(),
                    is_there.then_some(COMPLETE_IMAGE),
                    "{name}"
                );
            }
            let disk = images.image_fs_info(cri::ImageFsInfoRequest {}).await;
            assert_eq!(disk.unwrap().into_inner().image_filesystems.len(), 1);
        })
        .await;
    });
}

#[test]
fn lists_are_filtered_and_no_call_changes_a_pod() {
    on_node(|mut node| async move {
        let pod = start_watched(&mut node).await;
        asking(&node, async {
            let mut client = runtime(&node).await;
            for (app, count) in [("shop", 1), ("bank", 0)] {
                let filter = Some(cri::PodSandboxFilter {
                    label_selector: [("app".to_owned(), app.to_owned())].into(),
                    ..Default::default()
                });
                let listed = client
                    .list_pod_sandbox(cri::ListPodSandboxRequest { filter })
                    .await;
                assert_eq!(listed.unwrap().into_inner().items.len(), count);
            }
            let state = cri::ContainerState::ContainerExited.into();
            let filter = Some(cri::ContainerFilter {
                state: Some(cri::ContainerStateValue { state }),
                ..Default::default()
            });
            let ended = client
                .list_containers(cri::ListContainersRequest { filter })
                .await;
            let ended = ended.unwrap().into_inner().containers.into_iter();
            assert_eq!(
                Vec::from_iter(ended.map(|it| it.metadata.unwrap().name)),
                ["first"]
            );

            let stats = client
                .list_pod_sandbox_stats(cri::ListPodSandboxStatsRequest::default())
                .await;
            let of_pod = stats.unwrap().into_inner().stats.remove(0).linux.unwrap();
            let [running] = &of_pod.containers[..] else {
                panic!("one container runs");
            };
            let container_id = running.attributes.clone().unwrap().id;
            let request = cri::StopContainerRequest {
                container_id: container_id.clone(),
                timeout: 0,
            };
            let refusal = client.stop_container(request).await.unwrap_err();
            assert_eq!(refusal.code(), Code::PermissionDenied);
            assert!(refusal.message().contains("only reads"), "{refusal}");
            let refusal = client.exec_sync(cri::ExecSyncRequest::default()).await;
            assert_eq!(refusal.unwrap_err().code(), Code::PermissionDenied);
            let stats = client
                .container_stats(cri::ContainerStatsRequest { container_id })
                .await;
            let memory = stats.unwrap().into_inner().stats.unwrap().memory.unwrap();
            let [used, left] =
                [memory.working_set_bytes, memory.available_bytes].map(|it| it.unwrap().value);
            assert_eq!(used + left, 64 << 20);
        })
        .await;

        node.restart_agent().await;
        asking(&node, async {
            let listed = runtime(&node)
                .await
                .list_containers(cri::ListContainersRequest::default())
                .await;
            assert_eq!(listed.unwrap_err().code(), Code::Unavailable);
        })
        .await;
        node.assign(&[&pod]).await;
        node.wait_until_ready(&pod).await;
    });
}

#[test]
fn events_follow_a_container_from_its_creation_to_its_deletion() {
    use cri::ContainerEventType as Type;
    on_node(|node| async move {
        node.add_image();
        let pod = pod(
            "brief",
            json!({"terminationGracePeriodSeconds": 0, "containers": [{"name": "a", "args": ["sleep"]}]}),
        );
        asking(&node, async {
            let mut client = runtime(&node).await;
            let mut events = client
                .get_container_events(cri::GetEventsRequest {})
                .await
                .unwrap()
                .into_inner();
            node.assign(&[&pod]).await;
            for expected in [
                Type::ContainerCreatedEvent,
                Type::ContainerStartedEvent,
                Type::ContainerStoppedEvent,
                Type::ContainerDeletedEvent,
            ] {
                let event = events.message().await.unwrap().unwrap();
                assert_eq!(event.container_event_type(), expected);
                assert_eq!(
                    event.pod_sandbox_status.unwrap().metadata.unwrap().name,
                    "brief"
                );
                if expected == Type::ContainerStartedEvent {
                    node.assign(&[]).await;
                }
            }
        })
        .await;
    });
}

#[test]
fn client_that_sends_the_sockets_path_as_authority_is_answered() {
    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, stream][..], payload].concat()
    }
    fn literal(index: u8, value: &str) -> Vec<u8> {
        let length = u8::try_from(value.len()).unwrap();
        [&[0x40 | index, length][..], value.as_bytes()].concat()
    }
    on_node(|node| async move {
        // As Go's gRPC: the first request fills HPACK's table, and the second names its entries.
        let first = [
            b"\x83\x86".to_vec(),
            literal(4, "/runtime.v1.RuntimeService/Version"),
            literal(1, "%2Frun%2Ffairlead%2Fcri%2Fcri.sock"),
            literal(31, "application/grpc"),
        ];
        asking(&node, async {
            let path = node.config.cri_socket();
            connect(&path).await;
            let mut socket = UnixStream::connect(path).await.unwrap();
            let mut sent = [
                b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
                frame(4, 0, 0, &[]),
            ]
            .concat();
            for (stream, headers) in [(1, first.concat()), (3, b"\x83\x86\xc0\xbf\xbe".to_vec())] {
                sent.extend(frame(1, 4, stream, &headers));
                sent.extend(frame(0, 1, stream, &[0; 5]));
            }
            socket.write_all(&sent).await.unwrap();
            let mut received = Vec::new();
            while String::from_utf8_lossy(&received)
                .matches("fairlead")
                .count()
                < 2
            {
                assert_ne!(socket.read_buf(&mut received).await.unwrap(), 0);
            }
        })
        .await;
    });
}

#[test]
fn other_user_gets_no_response_even_if_the_mode_is_opened() {
    const NOBODY: libc::uid_t = 65_534;
    on_node(|mut node| async move {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("cri.sock");
        node.config.settings.cri_socket = Some(path.clone());
        node.restart_agent().await;
        asking(&node, async {
            connect(&path).await;
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            for opened in [dir.path(), path.as_path()] {
                fs::set_permissions(opened, fs::Permissions::from_mode(0o777)).unwrap();
            }
            let own = path.clone();
            let connected = std::thread::spawn(move || {
                // SAFETY: the call takes no pointer. Unlike libc's wrapper, it changes only this thread's user.
                let changed = unsafe { libc::syscall(libc::SYS_setresuid, NOBODY, NOBODY, NOBODY) };
                assert_eq!(changed, 0);
                std::os::unix::net::UnixStream::connect(own).unwrap()
            });
            let socket = connected.join().unwrap();
            socket.set_nonblocking(true).unwrap();
            // A server of HTTP/2 would send its settings.
            let read = UnixStream::from_std(socket)
                .unwrap()
                .read(&mut [0; 9])
                .await;
            assert_eq!(read.unwrap(), 0);
        })
        .await;
    });
}
