//! A device plugin with two devices.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use fairlead_proto_device_plugin::device_plugin_server::{DevicePlugin, DevicePluginServer};
use fairlead_proto_device_plugin::pod_resources::pod_resources_lister_client::PodResourcesListerClient;
use fairlead_proto_device_plugin::registration_client::RegistrationClient;
use fairlead_proto_device_plugin::*;
use futures::stream::{self, BoxStream, StreamExt as _};
use serde_json::json;
use tokio::net::UnixListener;
use tokio::sync::Notify;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::node::{DEADLINE, Node, deadline, on_node, pod};
use crate::sockets::{asking, connect};

pub(crate) const RESOURCE: &str = "example.com/loop";

type Reply<T> = Result<Response<T>, Status>;

const DEVICES: [(&str, &str); 3] = [
    ("one", "Healthy"),
    ("two", "Healthy"),
    ("broken", "Unhealthy"),
];

struct Plugin {
    /// Makes the allocation for a list of ids.
    allocate: fn(String) -> Allocation,
    devices: Vec<Device>,
    /// Ends its list of devices.
    end: Arc<Notify>,
}

#[tonic::async_trait]
impl DevicePlugin for Plugin {
    type ListAndWatchStream = BoxStream<'static, Result<ListAndWatchResponse, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Reply<DevicePluginOptions> {
        Ok(Response::new(DevicePluginOptions {
            pre_start_required: true,
            get_preferred_allocation_available: true,
        }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Reply<Self::ListAndWatchStream> {
        let list = stream::iter([Ok(ListAndWatchResponse {
            devices: self.devices.clone(),
        })]);
        let end = Arc::clone(&self.end);
        let rest = stream::pending().take_until(async move { end.notified().await });
        Ok(Response::new(list.chain(rest).boxed()))
    }

    async fn get_preferred_allocation(
        &self,
        _: Request<PreferredAllocationRequest>,
    ) -> Reply<PreferredAllocationResponse> {
        Ok(Response::new(PreferredAllocationResponse {
            containers: vec![DeviceIds {
                ids: vec!["two".to_owned()],
            }],
        }))
    }

    async fn allocate(&self, request: Request<AllocateRequest>) -> Reply<AllocateResponse> {
        let allocation = (self.allocate)(request.get_ref().containers[0].ids.join(","));
        Ok(Response::new(AllocateResponse {
            containers: vec![allocation],
        }))
    }

    async fn pre_start_container(&self, _: Request<DeviceIds>) -> Reply<Empty> {
        Ok(Response::new(Empty {}))
    }
}

fn device((id, health): (&str, &str)) -> Device {
    Device {
        id: id.to_owned(),
        health: health.to_owned(),
        topology: None,
    }
}

fn loop_control(ids: String) -> Allocation {
    Allocation {
        envs: HashMap::from([("GIVEN".to_owned(), ids)]),
        devices: vec![DeviceSpec {
            container_path: "/dev/given".to_owned(),
            host_path: "/dev/loop-control".to_owned(),
            permissions: "rw".to_owned(),
        }],
        ..Allocation::default()
    }
}

pub(crate) async fn register(node: &Node, allocate: fn(String) -> Allocation) {
    let plugin = Plugin {
        allocate,
        devices: DEVICES.map(device).into(),
        end: Arc::default(),
    };
    start(node, "p.sock", plugin).await;
    wait_for_offer(node, (3, 2)).await;
}

async fn start(node: &Node, endpoint: &str, plugin: Plugin) {
    let dir = node.config.data_dir.join("device-plugins");
    let sockets = UnixListenerStream::new(UnixListener::bind(dir.join(endpoint)).unwrap());
    let service = DevicePluginServer::new(plugin).max_decoding_message_size(usize::MAX);
    tokio::spawn(Server::builder().serve_with_incoming(service, sockets));
    let mut agent = RegistrationClient::connect(format!("unix://{}/kubelet.sock", dir.display()))
        .await
        .unwrap();
    let request = |name: &str| RegisterRequest {
        version: "v1beta1".to_owned(),
        endpoint: endpoint.to_owned(),
        resource_name: name.to_owned(),
    };
    assert!(agent.register(request("cpu")).await.is_err());
    agent.register(request(RESOURCE)).await.unwrap();
}

async fn wait_for_offer(node: &Node, all_and_healthy: (usize, usize)) {
    let mut availability = node.pods.as_ref().unwrap().availability();
    let offered = availability
        .wait_for(|availability| availability.devices.get(RESOURCE) == Some(&all_and_healthy));
    tokio::time::timeout(DEADLINE, offered)
        .await
        .unwrap()
        .unwrap();
}

/// Asks the socket for pod resources, as an exporter of GPUs does.
async fn holders_are_told(node: &Node) {
    let mut client =
        PodResourcesListerClient::new(connect(&node.config.pod_resources_socket()).await);
    let ids = |devices: &[pod_resources::ContainerDevices]| {
        assert!(devices.iter().all(|one| one.resource_name == RESOURCE));
        Vec::from_iter(devices.iter().map(|one| one.device_ids.join("+"))).join(",")
    };
    let listed = client.list(pod_resources::ListPodResourcesRequest {}).await;
    let listed = listed.unwrap().into_inner().pod_resources;
    let held = listed
        .iter()
        .map(|pod| format!("{} {}", pod.name, ids(&pod.containers[0].devices)));
    assert_eq!(Vec::from_iter(held), ["first two", "second one"]);
    let mut older = tonic::client::Grpc::new(connect(&node.config.pod_resources_socket()).await);
    older.ready().await.unwrap();
    let response: Reply<pod_resources::ListPodResourcesResponse> = older
        .unary(
            Request::new(pod_resources::ListPodResourcesRequest {}),
            http::uri::PathAndQuery::from_static("/v1alpha1.PodResourcesLister/List"),
            tonic_prost::ProstCodec::default(),
        )
        .await;
    assert_eq!(response.unwrap().into_inner().pod_resources, listed);
    let all = client.get_allocatable_resources(pod_resources::AllocatableResourcesRequest {});
    assert_eq!(ids(&all.await.unwrap().into_inner().devices), "one,two");
    let request = |namespace: &str| pod_resources::GetPodResourcesRequest {
        pod_name: "second".to_owned(),
        pod_namespace: namespace.to_owned(),
    };
    let found = client.get(request("default")).await.unwrap().into_inner();
    assert_eq!(found.pod_resources.as_ref(), listed.get(1));
    let missing = client.get(request("other")).await.unwrap_err();
    assert_eq!(missing.code(), tonic::Code::NotFound);
}

#[test]
fn device_belongs_to_one_pod_across_a_restart_of_the_agent() {
    on_node(|mut node| async move {
        node.add_image();
        register(&node, loop_control).await;
        let [first, second, third] = ["first", "second", "third"].map(|name| {
            pod(name, json!({"containers": [{"name": "a", "args": ["env", "GIVEN", "open", "/dev/given", "sleep"], "resources": {"limits": {RESOURCE: "1"}}}]}))
        });
        node.assign(&[&first]).await;
        node.wait_until_ready(&first).await;
        node.wait_for_log(&first, "GIVEN=two\nopened\n").await;

        node.restart_agent().await;
        // Without an entry, the control plane would take the old capacity for an operator's, and offer it.
        let availability = node.pods.as_ref().unwrap().availability();
        assert_eq!(availability.borrow().devices.get(RESOURCE), Some(&(0, 0)));
        node.assign(&[&first, &second]).await;
        node.wait_for_event(
            "Failed",
            "the device plugin for example.com/loop is not running",
        )
        .await;
        register(&node, loop_control).await;
        node.wait_until_ready(&second).await;
        node.wait_for_log(&second, "GIVEN=one\nopened\n").await;
        asking(&node, holders_are_told(&node)).await;

        node.assign(&[&first, &second, &third]).await;
        node.wait_for_event("Failed", "Requested: 1, Available: 0")
            .await;
    });
}

#[test]
fn older_instance_of_a_plugin_serves_again_if_the_newer_ends() {
    on_node(|mut node| async move {
        node.add_image();
        register(&node, loop_control).await;
        let end = Arc::new(Notify::new());
        let newer = Plugin {
            allocate: |_| Allocation::default(),
            devices: vec![device(DEVICES[0])],
            end: Arc::clone(&end),
        };
        start(&node, "newer.sock", newer).await;
        wait_for_offer(&node, (1, 1)).await;
        end.notify_one();
        wait_for_offer(&node, (3, 2)).await;
        let container = json!({"name": "a", "args": ["env", "GIVEN", "sleep"], "resources": {"limits": {RESOURCE: "1"}}});
        let user = pod("user", json!({"containers": [container]}));
        node.assign(&[&user]).await;
        node.wait_until_ready(&user).await;
        node.wait_for_log(&user, "GIVEN=two\n").await;
    });
}

#[test]
fn plugin_may_list_a_device_for_each_mib_of_a_card() {
    const COUNT: usize = 80 << 10;
    on_node(|mut node| async move {
        node.add_image();
        // Together they exceed gRPC's usual 4 MiB.
        let ids = (0..COUNT).map(|index| format!("{index:060}"));
        let plugin = Plugin {
            allocate: |ids| loop_control(ids.split(',').count().to_string()),
            devices: ids.map(|id| device((&id, "Healthy"))).collect(),
            end: Arc::default(),
        };
        start(&node, "p.sock", plugin).await;
        wait_for_offer(&node, (COUNT, COUNT)).await;
        let container = json!({"name": "a", "args": ["env", "GIVEN", "sleep"], "resources": {"limits": {RESOURCE: "40000"}}});
        let user = pod("user", json!({"containers": [container]}));
        node.assign(&[&user]).await;
        node.wait_until_ready(&user).await;
        node.wait_for_log(&user, "GIVEN=40000\n").await;
    });
}

#[test]
fn exporters_are_not_told_of_a_pod_that_has_ended() {
    on_node(|mut node| async move {
        node.add_image();
        let containers = json!([{"name": "a", "args": ["print", "done"]}]);
        let done = pod(
            "done",
            json!({"restartPolicy": "Never", "containers": containers}),
        );
        node.assign(&[&done]).await;
        node.wait_until_ended(&done).await;
        asking(&node, async {
            let channel = connect(&node.config.pod_resources_socket()).await;
            let request = pod_resources::ListPodResourcesRequest {};
            let listed = PodResourcesListerClient::new(channel).list(request).await;
            assert_eq!(listed.unwrap().into_inner().pod_resources, []);
        })
        .await;
    });
}

#[test]
fn missing_source_of_a_plugins_mount_becomes_a_directory() {
    static SOURCE: OnceLock<PathBuf> = OnceLock::new();
    on_node(|mut node| async move {
        node.add_image();
        let source = SOURCE.get_or_init(|| node.config.data_dir.join("of-plugin/card"));
        register(&node, |_| Allocation {
            mounts: vec![Mount {
                container_path: "/given".to_owned(),
                host_path: SOURCE.get().unwrap().display().to_string(),
                read_only: false,
            }],
            ..Allocation::default()
        })
        .await;
        let container = json!({"name": "a", "args": ["touch", "/given/made", "sleep"], "resources": {"limits": {RESOURCE: "1"}}});
        let user = pod("user", json!({"containers": [container]}));
        node.assign(&[&user]).await;
        node.wait_until_ready(&user).await;
        let written = deadline()
            .until_async("the pod writes there", async || {
                source.join("made").exists()
            })
            .await;
        written.unwrap();
    });
}
