//! Serves a standalone balancer's `/metrics`, at an address that a reload may change.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fairlead_api::error_chain;
use fairlead_dataplane::Dataplane;
use fairlead_metrics::{CONTENT_TYPE, Page, write_process};
use fairlead_vrrp::Metrics;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use tokio::{net::TcpListener, sync::Mutex, task::JoinHandle};

use crate::{bgp::Bgp, plain_http};

/// How long a page is served again. Making one takes the dataplane's lock, and anybody may ask without a login.
const PAGE_AGE_MAX: Duration = Duration::from_millis(500);
const PLAIN: &str = "text/plain; charset=utf-8";

/// The port, while the file names one.
pub(super) struct MetricsPort {
    pages: Pages,
    open: Option<(SocketAddr, JoinHandle<()>)>,
}

#[derive(Clone)]
struct Pages {
    dataplane: Arc<Dataplane>,
    failover: Metrics,
    bgp: Arc<Bgp>,
    /// The newest page, and when it was made.
    newest: Arc<Mutex<Option<(Instant, Bytes)>>>,
}

impl MetricsPort {
    /// A port that is closed.
    pub(super) fn new(dataplane: Arc<Dataplane>, failover: Metrics, bgp: Arc<Bgp>) -> Self {
        let newest = Arc::default();
        Self {
            pages: Pages {
                dataplane,
                failover,
                bgp,
                newest,
            },
            open: None,
        }
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.open.as_ref().map(|(address, _)| *address)
    }

    /// Opens, moves or closes the port. If the new address cannot be opened, the port is closed.
    pub(super) async fn move_to(&mut self, address: Option<SocketAddr>) -> io::Result<()> {
        if address == self.address() {
            return Ok(());
        }
        // The old one closes first, because a wildcard address excludes all others with its port.
        if let Some((_, task)) = self.open.take() {
            task.abort();
            let _cancelled = task.await;
        }
        if let Some(address) = address {
            let (listener, pages) = (TcpListener::bind(address).await?, self.pages.clone());
            let serving = plain_http::serve(listener, move |request| pages.clone().handle(request));
            self.open = Some((address, tokio::spawn(serving)));
            tracing::info!(%address, "serving metrics");
        }
        Ok(())
    }
}

impl Pages {
    async fn handle(self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if request.uri().path() != "/metrics" {
            let text = Bytes::from("this port serves only /metrics");
            return respond(StatusCode::NOT_FOUND, PLAIN, text);
        }
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let text = Bytes::from("this page is read-only");
            return respond(StatusCode::METHOD_NOT_ALLOWED, PLAIN, text);
        }
        match self.page().await {
            Ok(page) => respond(StatusCode::OK, CONTENT_TYPE, page),
            Err(reason) => respond(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, reason.into()),
        }
    }

    async fn page(self) -> Result<Bytes, String> {
        let Self {
            dataplane,
            failover,
            bgp,
            newest,
        } = self;
        let mut newest = newest.lock_owned().await;
        if let Some((made, page)) = &*newest
            && made.elapsed() < PAGE_AGE_MAX
        {
            return Ok(page.clone());
        }
        let sessions = bgp.metrics().await;
        // The thread keeps the lock even if the client leaves.
        let making = tokio::task::spawn_blocking(move || -> Result<Bytes, String> {
            let packets = dataplane.metrics().map_err(|error| error_chain(&error))?;
            let mut process = Page::default();
            write_process(&mut process);
            failover.write(&mut process);
            let page = Bytes::from(packets + &sessions + &process.finish());
            *newest = Some((Instant::now(), page.clone()));
            Ok(page)
        });
        making.await.map_err(|error| error.to_string())?
    }
}

fn respond(code: StatusCode, media: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = code;
    let media = HeaderValue::from_static(media);
    response.headers_mut().insert(header::CONTENT_TYPE, media);
    response
}
