//! HTTP servers on loopback that stand in for pods, and the objects that lead to them.

use std::sync::Arc;

use bytes::Bytes;
use fairlead_pki::{Authority, Clients, Identity, Leaf, Subject, Usage};
use fairlead_stream::Stream;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::json;
use testkit::{ClientChain, Listener, Reply};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{fixture::Client, objects::pod};

/// The address of the pod that [`expose`] creates.
pub(crate) const POD_IP: &str = "10.244.0.9";

/// It stops when it is dropped.
pub(crate) type Backend = testkit::Server<Uri>;

/// What a backend shows, and whose client certificates it recognises.
pub(crate) struct Secured {
    pub(crate) leaf: Leaf,
    pub(crate) clients_pem: String,
}

impl Secured {
    /// A certificate for `name`, and the PEM of its new authority.
    pub(crate) fn named(name: &str) -> (Self, String) {
        let authority = Authority::generate("backend").unwrap();
        let subject = Subject {
            common_name: name,
            organization: None,
            names: &[name.to_owned()],
        };
        let pem = authority.certificate_pem().to_owned();
        let secured = Self {
            leaf: authority.issue(&subject, Usage::Server).unwrap(),
            clients_pem: pem.clone(),
        };
        (secured, pem)
    }
}

/// Answers with `respond`. A request has the client's verified `Identity` as an extension.
pub(crate) fn serve<F: Future<Output = Reply> + Send + 'static>(
    secured: Option<Secured>,
    respond: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
) -> Backend {
    let Some(secured) = secured else {
        return Listener::loopback().serve_async(respond);
    };
    let clients = Arc::new(Clients::of_authority(&secured.clients_pem).unwrap());
    let config = fairlead_pki::server_config(&secured.leaf, Arc::clone(&clients)).unwrap();
    let listener = Listener::loopback().tls(Arc::new(config));
    listener.serve_async(move |mut request| {
        let chain = request.extensions().get::<ClientChain>();
        if let Some(identity) = chain.and_then(|chain| clients.identity(&chain.0)) {
            request.extensions_mut().insert(identity);
        }
        respond(request)
    })
}

/// What an agent does with a stream to a pod's port.
pub(crate) fn connect(port: u16) -> Stream {
    let (near, far) = Stream::pair();
    let (sender, mut receiver) = (far.sender, far.receiver);
    tokio::spawn(async move {
        let (mut reader, mut writer) = match TcpStream::connect(("127.0.0.1", port)).await {
            Ok(socket) => socket.into_split(),
            Err(error) => return sender.fail(format!("in the pod: {error}")),
        };
        tokio::spawn(async move {
            while let Ok(Some(chunk)) = receiver.recv().await {
                let _closed = writer.write_all(&chunk.data).await;
            }
        });
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            if sender.send(buffer[..length].to_vec()).await.is_err() {
                break;
            }
        }
        sender.finish();
    });
    near
}

/// Creates a running pod and a Service, both `default/NAME`. The Service's port 443, named `web`,
/// leads to the pod's `port`.
pub(crate) async fn expose(client: &Client, name: &str, port: u16) {
    let core = "/api/v1/namespaces/default";
    let mut pod = pod(name);
    pod["spec"]["nodeName"] = "node-1".into();
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": port}]);
    client.post(&format!("{core}/pods"), &pod).await.expect(201);
    let status = json!({"status": {"podIP": POD_IP, "podIPs": [{"ip": POD_IP}]}});
    let path = format!("{core}/pods/{name}/status");
    client.patch(&path, "merge", &status).await.expect(200);
    let service = json!({
        "metadata": {"name": name},
        "spec": {"ports": [{"name": "web", "port": 443}]},
    });
    let path = format!("{core}/services");
    client.post(&path, &service).await.expect(201);
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": [{"name": "web", "port": port}],
        "endpoints": [{
            "addresses": [POD_IP],
            "targetRef": {"kind": "Pod", "namespace": "default", "name": name},
        }],
    });
    let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    client.post(path, &slice).await.expect(201);
}

/// Answers with the request as JSON: `method`, `uri`, `headers`, `body`, and the TLS `client`.
pub(crate) async fn echo(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (parts, body) = request.into_parts();
    let mut seen = json!({
        "method": parts.method.as_str(),
        "uri": parts.uri.to_string(),
        "client": parts.extensions.get::<Identity>().map(|identity| &identity.user),
        "body": String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()),
    });
    for name in parts.headers.keys() {
        let values = parts.headers.get_all(name).iter();
        let values: Vec<_> = values.map(|value| value.to_str().unwrap()).collect();
        seen["headers"][name.as_str()] = values.join(",").into();
    }
    Response::new(seen.to_string().into())
}
