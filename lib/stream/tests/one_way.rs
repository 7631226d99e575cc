//! The agent's end of a tunnel against a control plane that speaks the one-way protocol. The
//! publisher's `session` tests cover the two-way protocol and one-way agents.

use std::time::Duration;

use fairlead_proto_node::{
    AgentMessage, ControlMessage, JoinRequest, JoinResponse, OpenTunnel, RenewRequest,
    RenewResponse, TokenRequest, TokenResponse, TunnelFrame,
    node_server::{Node, NodeServer},
};
use fairlead_stream::{Stream, tunnel};
use tokio::{net::TcpListener, sync::mpsc, time::timeout};
use tokio_stream::{
    StreamExt,
    wrappers::{ReceiverStream, TcpListenerStream},
};
use tonic::{
    Request, Response, Result, Status, Streaming,
    transport::{Endpoint, Server},
};

const DEADLINE: Duration = Duration::from_secs(30);

/// The control plane's side of a call. It sends nothing; dropping it ends the response.
struct Call {
    frames: Streaming<TunnelFrame>,
    _response: mpsc::Sender<Result<TunnelFrame>>,
}

impl Call {
    async fn read_to_end(self) -> Vec<TunnelFrame> {
        let frames = self.frames.map(Result::unwrap).collect();
        timeout(DEADLINE, frames).await.unwrap()
    }
}

struct ControlPlane(mpsc::Sender<Call>);

#[tonic::async_trait]
impl Node for ControlPlane {
    type SessionStream = ReceiverStream<Result<ControlMessage>>;
    type TunnelStream = ReceiverStream<Result<TunnelFrame>>;

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>> {
        Err(Status::unimplemented("join"))
    }

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewResponse>> {
        Err(Status::unimplemented("renew"))
    }

    async fn token(&self, _: Request<TokenRequest>) -> Result<Response<TokenResponse>> {
        Err(Status::unimplemented("token"))
    }

    async fn session(
        &self,
        _: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>> {
        Err(Status::unimplemented("session"))
    }

    async fn tunnel(
        &self,
        request: Request<Streaming<TunnelFrame>>,
    ) -> Result<Response<Self::TunnelStream>> {
        let (_response, body) = mpsc::channel(1);
        let frames = request.into_inner();
        self.0.send(Call { frames, _response }).await.unwrap();
        Ok(Response::new(body.into()))
    }
}

async fn open() -> (Stream, Call) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (calls, mut accepted) = mpsc::channel(1);
    let server = Server::builder().add_service(NodeServer::new(ControlPlane(calls)));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let channel = Endpoint::from_shared(url).unwrap().connect().await.unwrap();
    let open = OpenTunnel {
        tunnel_id: "id".to_owned(),
        ..OpenTunnel::default()
    };
    let stream = tunnel::connect(channel, &open);
    let call = timeout(DEADLINE, accepted.recv()).await.unwrap().unwrap();
    (stream, call)
}

#[tokio::test]
async fn output_needs_no_credit_and_ends_the_call() {
    const LENGTH: usize = 5 << 20;
    let (mut agent, call) = open().await;
    let sending = async {
        assert_eq!(agent.receiver.recv().await, Ok(None));
        agent.sender.send(vec![7; LENGTH]).await.unwrap();
        agent.sender.finish();
    };
    let ((), frames) = tokio::join!(sending, call.read_to_end());
    assert_eq!(frames[0].tunnel_id, "id");
    assert!(frames.iter().all(|frame| frame.error.is_empty()));
    let length: usize = frames.iter().map(|frame| frame.data.len()).sum();
    assert_eq!(length, LENGTH);
}

#[tokio::test]
async fn failure_arrives_as_text() {
    let (agent, call) = open().await;
    agent.sender.fail("no such pod");
    assert_eq!(
        call.read_to_end().await.last().unwrap().error,
        "no such pod"
    );
}

#[tokio::test]
async fn end_of_the_response_cancels_the_output() {
    let (agent, call) = open().await;
    drop(call);
    timeout(DEADLINE, agent.sender.closed()).await.unwrap();
}
