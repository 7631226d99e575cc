//! Serves the views on a Unix socket, which also works while the control plane is unreachable.

use std::{convert::Infallible, io, path::Path};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::UnixListener;

use crate::view::Views;

/// Binds the socket with access for its owner only. Replaces a socket that a dead agent left.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    UnixListener::from_std(fairlead_config::bind_private(path)?)
}

/// Serves `GET /<view>?<params>` and `POST /images`. Never returns.
pub(crate) async fn serve(listener: UnixListener, views: Views) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept on the agent's socket");
                continue;
            }
        };
        let views = views.clone();
        let service = service_fn(move |request| {
            let views = views.clone();
            async move { Ok::<_, Infallible>(respond(&views, request).await) }
        });
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}

async fn respond(views: &Views, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let view = request.uri().path().trim_start_matches('/').to_owned();
    let parameters = parameters(request.uri().query());
    let outcome = if request.method() == Method::POST && view == "images" {
        change_images(views, request.into_body()).await
    } else {
        views.of(view, parameters).await
    };
    let (code, body) = match outcome {
        Ok(body) => (StatusCode::OK, body),
        Err(message) => (
            StatusCode::BAD_REQUEST,
            json!({"reason": "BadRequest", "message": message}),
        ),
    };
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = code;
    response
}

async fn change_images(views: &Views, body: Incoming) -> Result<Value, String> {
    let images = views.images.as_ref();
    let images = images.ok_or("a standalone balancer has no images")?;
    let body = body.collect().await.map_err(|error| error.to_string())?;
    let change = serde_json::from_slice(&body.to_bytes()).map_err(|error| error.to_string())?;
    let names = crate::images::change(images, change).await;
    Ok(json!(names.map_err(|error| error.to_string())?))
}

fn parameters(query: Option<&str>) -> Value {
    let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    pairs.into_owned().collect()
}

#[cfg(test)]
mod tests {
    use fairlead_views::{Query, query::HttpTrace};

    use super::*;

    #[test]
    fn parameters_arrive_as_netctl_gave_them() {
        let sent = HttpTrace {
            url: Some("https://[::1]/a%20b?c=d&e+f#g".to_owned()),
            headers: Some("Accept: */*\nCookie: a=\"ä\"".to_owned()),
            ..HttpTrace::default()
        };
        let uri: http::Uri = format!("/{}", sent.path()).parse().unwrap();
        assert_eq!(HttpTrace::from_params(&parameters(uri.query())), sent);
    }
}
