//! Runs Traefik with its own providers for Kubernetes, before a stand-in for the API.

use serde_json::{Value, json};
use testkit::{Listener, STALL};
use tokio::process::Command;

use crate::{
    objects,
    server::{self, HTTP, HTTPS, Server},
    world::World,
};

/// As in k3s, `websecure` has TLS for all routes. Our proxy does not verify pods' certificates either.
const FLAGS: [&str; 6] = [
    "--global.checkNewVersion=false",
    "--global.sendAnonymousUsage=false",
    "--entryPoints.websecure.http.tls=true",
    "--serversTransport.insecureSkipVerify=true",
    "--providers.kubernetesIngress.allowEmptyServices=true",
    "--providers.providersThrottleDuration=10ms",
];

pub(crate) fn start(api: &str) -> Server {
    let address = server::address(1);
    let providers = ["kubernetesIngress", "kubernetesCRD"];
    let mut command = Command::new(crate::tool("traefik"));
    command
        // It must find no other cluster, and no proxy.
        .env_clear()
        .env("KUBE_FEATURE_WatchListClient", "false")
        .args(FLAGS)
        .arg(format!("--entryPoints.web.address={address}:{HTTP}"))
        .arg(format!("--entryPoints.websecure.address={address}:{HTTPS}"))
        .args(providers.map(|name| format!("--providers.{name}.endpoint={api}")));
    Server::start(&mut command, tempfile::tempdir().unwrap(), address)
}

/// Lists the objects, and reports no change.
pub(crate) fn api(world: &World) -> testkit::Server<String> {
    let mut objects = objects::of(world);
    objects.push(json!({
        "kind": "IngressClass",
        "metadata": {"name": "traefik"},
        "spec": {"controller": "traefik.io/ingress-controller"},
    }));
    // There is no DNS.
    let login = world.pods.addresses["login"][0].to_string();
    Listener::loopback().serve_raw(move |request| {
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
        let target = request.split(' ').nth(1).unwrap();
        if target.contains("watch=true") {
            return format!("{head}{STALL}");
        }
        let list = list(&objects, target).to_string();
        let list = list.replace("//login/", "//login.shop.svc/");
        format!("{head}{}", list.replace("login.shop.svc", &login))
    })
}

/// It names no kind, so the client takes the one that it expects.
fn list(objects: &[Value], target: &str) -> Value {
    let path = target.split('?').next().unwrap();
    let items = objects.iter().filter(|object| {
        let kind = object["kind"].as_str().unwrap().to_lowercase();
        ["s", "es"]
            .iter()
            .any(|ending| path.ends_with(&format!("/{kind}{ending}")))
    });
    json!({"metadata": {"resourceVersion": "1"}, "items": Vec::from_iter(items)})
}
