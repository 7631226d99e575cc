//! Compiles the objects as a member does, and gives the result to the real proxy as its agent does.

use std::{sync::Arc, time::Duration};

use fairlead_ingress::{Compiler, Plan};
use fairlead_objects::{Cache, Object, Serialized, Table};
use fairlead_proto_proxy::{Endpoint, Item, Reply, Request, Update, item, request};
use fairlead_store::Key;
use fairlead_supervisor::{Connection, Daemon, Supervisor};
use serde_json::{Value, json};
use testbed::Workspace;
use testkit::Deadline;
use tokio::process::Command;

use crate::{
    objects::{self, NAMESPACE},
    server::{self, HTTP, HTTPS, Server},
    world::World,
};

pub(crate) async fn start(world: &World) -> (Server, Connection) {
    let program = Workspace::locate()
        .unwrap()
        .binary("fairlead-proxy")
        .unwrap();
    let address = server::address(0);
    let mut command = Command::new(&program);
    command
        .args(["--socket", "proxy.sock", "--state", "state", "--threads=2"])
        .args([
            "--access-log",
            "access.log",
            "--address",
            &address.to_string(),
        ]);
    let proxy = Server::start(&mut command, tempfile::tempdir().unwrap(), address);
    let socket = proxy.folder.path().join("proxy.sock");
    // It binds this after the agent's socket. A supervisor that came earlier would start another proxy.
    let offer = socket.with_extension(format!("sock.{}", proxy.process.id().unwrap()));
    let deadline = Deadline::seconds(60);
    let waited = deadline
        .until_async("the proxy", async || offer.exists())
        .await;
    waited.unwrap_or_else(|error| panic!("{error}\n{}", proxy.log()));
    let mut supervisor = Supervisor::new(Daemon {
        name: "the proxy",
        program,
        arguments: Vec::new(),
        socket,
        pause_max: Duration::ZERO,
    });
    let mut agent = supervisor.connect().await.unwrap();

    let plan = Compiler::default().update(&cache(world)).clone();
    for (source, notices) in &plan.notices {
        println!("{}: {notices:?}", source.name);
    }
    let update = Update {
        generation: 1,
        items: plan
            .items
            .values()
            .map(|item| complete(item, &plan, world))
            .collect(),
        ..Update::default()
    };
    let request = Request {
        request: Some(request::Request::Update(update)),
    };
    let reply: Reply = agent.request(&request).await.unwrap();
    assert_eq!(reply.faults, []);
    (proxy, agent)
}

fn cache(world: &World) -> Cache {
    let mut cache = Cache::default();
    let class = json!({
        "metadata": {"name": world.peer, "annotations": {"fairlead.io/profile": world.peer}},
        "spec": {"controller": "fairlead.io/proxy"},
    });
    put(&mut cache.ingress_classes, class);
    let certificate = json!({"namespace": NAMESPACE, "name": "server"});
    let settings =
        json!({"metadata": {"name": "default"}, "spec": {"defaultCertificate": certificate}});
    put(&mut cache.proxy_settings, settings);
    for object in objects::of(world) {
        let kind = object["kind"].as_str().unwrap().to_lowercase();
        let group = match kind.as_str() {
            "secret" | "configmap" => "",
            _ => "traefik.io",
        };
        match kind.as_str() {
            "ingress" => put(&mut cache.ingresses, object),
            "service" => put(&mut cache.services, object),
            "endpointslice" => put(&mut cache.endpoint_slices, object),
            _ => {
                let name = object["metadata"]["name"].as_str().unwrap();
                let key = Key::object(group, &format!("{kind}s"), Some(NAMESPACE), name);
                let json = Serialized(object.to_string().into());
                cache.others.set(&key, Some(Arc::new(json)));
            }
        }
    }
    cache
}

fn put<K: Object>(table: &mut Table<K>, object: Value) {
    let object: K = serde_json::from_value(object).unwrap();
    table.set(object.object_name(), Some(Arc::new(object)));
}

/// Adds the ports and the endpoints, which are the publisher's to add.
fn complete(item: &Item, plan: &Plan, world: &World) -> Item {
    let mut item = item.clone();
    match (&mut item.value, plan.upstreams.get(&item.key)) {
        (Some(item::Value::Listener(listener)), _) => {
            listener.node_port = u32::from(if listener.tls { HTTPS } else { HTTP });
        }
        (Some(item::Value::Upstream(upstream)), Some(port)) => {
            let addresses = &world.pods.addresses[port.service.name.as_str()];
            upstream
                .endpoints
                .extend(addresses.iter().map(|address| Endpoint {
                    address: fairlead_proto::octets(address.ip()),
                    port: address.port().into(),
                    name: format!("pod-{}", address.port()),
                    ..Endpoint::default()
                }));
        }
        _ => {}
    }
    item
}
