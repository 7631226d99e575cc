//! Counts a node's call and limits its messages before tonic reads its body.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use fairlead_credentials::{Caller, Claimed, nodes};
use fairlead_proto_node::{REPORT_BYTES_MAX, node_server::NodeServer};
use tonic::{
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

use crate::{Enrollment, calls::Kind, service::NodeService, shared::Shared};

/// Of all calls but the session. A tunnel's frame has at most 16 KiB of data.
const MESSAGE_BYTES_MAX: usize = 32 << 10;
/// The unread small frames of a session. Each may keep a read buffer of 16 KiB.
const SESSION_FRAMES_MAX: usize = 2048;

/// The gRPC service that agents dial, within the limits of each node.
#[derive(Clone)]
pub struct BoundedService {
    shared: Arc<Shared>,
    service: Arc<NodeService>,
    message_bytes_max: usize,
}

impl BoundedService {
    pub(crate) fn new(shared: Arc<Shared>, enrollment: Arc<dyn Enrollment>) -> Self {
        Self {
            service: Arc::new(NodeService::new(Arc::clone(&shared), enrollment)),
            shared,
            message_bytes_max: usize::MAX,
        }
    }

    /// Lowers the limit on the messages of all calls.
    #[must_use]
    pub fn with_message_bytes_max(self, message_bytes_max: usize) -> Self {
        Self {
            message_bytes_max,
            ..self
        }
    }
}

impl NamedService for BoundedService {
    const NAME: &'static str = <NodeServer<NodeService> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for BoundedService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let holder = request
            .extensions()
            .get::<Caller>()
            .and_then(Caller::holder);
        let account = holder.and_then(|it| nodes::account(&self.shared.store.snapshot(), it));
        let call = account.map(|node| self.shared.calls.enter(&node, Kind::Unanswered));
        let call = match call.transpose() {
            Ok(call) => call,
            Err(status) => return Box::pin(std::future::ready(Ok(status.into_http::<Body>()))),
        };
        let is_session = request.uri().path().ends_with("/Session");
        let claim = holder
            .filter(|_| is_session)
            .map(|it| it.inbox.claim(SESSION_FRAMES_MAX));
        let request = request.map(|body| Body::new(Claimed::new(body, claim)));
        let bytes_max = if is_session {
            REPORT_BYTES_MAX
        } else {
            MESSAGE_BYTES_MAX
        };
        let answering = NodeServer::from_arc(Arc::clone(&self.service))
            .max_decoding_message_size(bytes_max.min(self.message_bytes_max))
            .call(request);
        Box::pin(async move {
            let _call = call;
            answering.await
        })
    }
}
