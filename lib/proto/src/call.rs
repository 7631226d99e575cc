//! Two calls of the service `Node`, for callers that should not be rebuilt when the rest of `node.proto` changes.

use tonic::{
    IntoStreamingRequest, Request, Response, Status, Streaming, client::Grpc,
    codegen::http::uri::PathAndQuery, transport::Channel,
};

use crate::codec::Codec;
use crate::join::{JoinRequest, JoinResponse};
use crate::tunnel::TunnelFrame;

/// Calls `Node.Join`.
///
/// # Errors
/// The connection failed, or the member refused.
pub async fn join(channel: Channel, request: JoinRequest) -> Result<JoinResponse, Status> {
    let path = PathAndQuery::from_static("/fairlead.node.v1.Node/Join");
    let mut client = ready(channel).await?;
    let response = client.unary(Request::new(request), path, Codec::default());
    response.await.map(Response::into_inner)
}

/// Calls `Node.Tunnel`, and returns the control plane's frames.
///
/// # Errors
/// The connection failed, or the member refused.
pub async fn tunnel(
    channel: Channel,
    frames: impl IntoStreamingRequest<Message = TunnelFrame>,
) -> Result<Streaming<TunnelFrame>, Status> {
    let path = PathAndQuery::from_static("/fairlead.node.v1.Node/Tunnel");
    let mut client = ready(channel).await?;
    let response = client.streaming(frames.into_streaming_request(), path, Codec::default());
    response.await.map(Response::into_inner)
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel);
    match client.ready().await {
        Ok(()) => Ok(client),
        Err(error) => Err(Status::unknown(format!(
            "the connection is not ready: {error}"
        ))),
    }
}
