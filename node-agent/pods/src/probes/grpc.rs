//! The gRPC health checking protocol (`grpc.health.v1`), over HTTP/2 without TLS as kubelet speaks it.

use std::future::{Ready, pending, ready};
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use http::uri::{PathAndQuery, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, DuplexStream, copy_bidirectional};
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codegen::Service;
use tonic::transport::Endpoint;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

/// For all that the server sends. A healthy one needs about 200 bytes.
const REPLY_BYTES_MAX: usize = 32 << 10;
const PIPE_BYTES: usize = 8 << 10;

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct HealthCheckResponse {
    #[prost(enumeration = "ServingStatus", tag = "1")]
    status: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
enum ServingStatus {
    Unknown = 0,
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

/// Gives tonic its one connection.
struct Connector(Option<DuplexStream>);

impl Service<Uri> for Connector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<TokioIo<DuplexStream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let pipe = self.0.take().map(TokioIo::new);
        ready(pipe.ok_or_else(|| io::Error::other("the server has closed the connection")))
    }
}

/// Asks the server at `address` how `service` is; an empty one means the server itself.
///
/// Tonic gets only a pipe. Its task would keep a socket after the probe's timeout, for as long as the server does not read.
pub(super) async fn check(service: &str, address: SocketAddr) -> Result<(), String> {
    let fail = |error: io::Error| not_connected(address, &error);
    let socket = TcpStream::connect(address).await.map_err(fail)?;
    socket.set_nodelay(true).map_err(fail)?;
    let (reader, writer) = socket.into_split();
    let mut server = tokio::io::join(reader.take(REPLY_BYTES_MAX as u64), writer);
    let (pipe, mut other_end) = tokio::io::duplex(PIPE_BYTES);
    let relay = async {
        // Tonic reports a broken connection when the pipe closes.
        let _ = copy_bidirectional(&mut server, &mut other_end).await;
        drop(other_end);
        pending::<Result<(), String>>().await
    };
    let outcome = tokio::select! {
        outcome = ask(service, address, pipe) => outcome,
        never = relay => never,
    };
    if server.reader().limit() == 0 {
        return Err(format!(
            "health rpc probe failed: the reply exceeds {} KiB",
            REPLY_BYTES_MAX >> 10
        ));
    }
    outcome
}

fn not_connected(address: SocketAddr, error: &dyn std::error::Error) -> String {
    let error = fairlead_api::error_chain(error);
    format!("failed to connect grpc service {address:?}: {error}")
}

async fn ask(service: &str, address: SocketAddr, pipe: DuplexStream) -> Result<(), String> {
    let fail = |error: &dyn std::error::Error| not_connected(address, error);
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .and_then(|endpoint| endpoint.user_agent("kube-probe/fairlead"))
        .map_err(|error| fail(&error))?;
    let channel = endpoint
        .connect_with_connector(Connector(Some(pipe)))
        .await
        .map_err(|error| fail(&error))?;
    let mut client = Grpc::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
    client.ready().await.map_err(|error| fail(&error))?;
    let request = Request::new(HealthCheckRequest {
        service: service.to_owned(),
    });
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    let response = client.unary(request, path, codec).await;
    match response.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(status) => Err(format!("service unhealthy (responded with {status:?})")),
        Err(status) if status.code() == Code::Unimplemented => Err(
            "this server does not implement the grpc health protocol (grpc.health.v1.Health)"
                .to_owned(),
        ),
        Err(status) => Err(format!(
            "health rpc probe failed: {:?}: {}",
            status.code(),
            status.message()
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::stream;
    use http::{HeaderMap, HeaderValue, Response};
    use http_body_util::{BodyExt as _, StreamBody};
    use hyper::body::{Frame, Incoming};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message as _;
    use tokio::net::TcpListener;

    use super::*;

    /// A server of the protocol that knows `shop` to be well and `bank` not to be, and has no word for others.
    async fn serve() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let service = hyper::service::service_fn(respond);
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        address
    }

    async fn respond(
        request: http::Request<Incoming>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible>
    {
        assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
        let body = request.into_body().collect().await.unwrap().to_bytes();
        // A byte for the compression and four for the length come first.
        let asked = HealthCheckRequest::decode(&body[5..]).unwrap();
        let (status, code) = match asked.service.as_str() {
            "shop" | "verbose" => (ServingStatus::Serving, "0"),
            "bank" => (ServingStatus::NotServing, "0"),
            "" => (ServingStatus::Unknown, "12"),
            _ => (ServingStatus::Unknown, "5"),
        };
        let told = HealthCheckResponse {
            status: status.into(),
        };
        let told = told.encode_to_vec();
        let mut data = vec![0, 0, 0, 0, told.len() as u8];
        data.extend(told);
        if asked.service == "verbose" {
            data = data.repeat(10_000);
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static(code));
        let frames = [Frame::data(Bytes::from(data)), Frame::trailers(trailers)];
        let body = StreamBody::new(stream::iter(frames.map(Ok)));
        let response = Response::builder().header("content-type", "application/grpc");
        Ok(response.body(body).unwrap())
    }

    #[tokio::test]
    async fn service_is_well_only_if_its_server_says_so() {
        let address = serve().await;
        assert_eq!(check("shop", address).await, Ok(()));
        for (service, expected) in [
            ("bank", "service unhealthy (responded with NotServing)"),
            ("", "does not implement the grpc health protocol"),
            ("none", "health rpc probe failed: NotFound"),
            ("verbose", "the reply exceeds 32 KiB"),
        ] {
            let refused = check(service, address).await.unwrap_err();
            assert!(refused.contains(expected), "{service}: {refused}");
        }
    }
}
