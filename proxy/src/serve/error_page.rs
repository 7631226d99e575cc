//! Replaces an error by a page from another server.

use fairlead_routing::{self as routing, Author, ErrorPages};
use http::{HeaderValue, Method, Request, Response, header, request::Parts};

use super::own_response::{self, OwnResponse};
use crate::{
    client::Client,
    forward::{self, Forward},
    request_body::RequestBody,
    response_body::ResponseBody,
};

/// The question for a page. It is made before filters change the request.
pub(super) struct ErrorPage<'a> {
    pages: &'a ErrorPages,
    question: Box<Parts>,
    url: Box<str>,
}

impl<'a> ErrorPage<'a> {
    pub(super) fn new(
        pages: &'a ErrorPages,
        client: &routing::Client,
        request: &routing::Request<'_>,
    ) -> Self {
        let mut question = Box::new(Request::new(()).into_parts().0);
        question.headers = pages.question(client, request);
        if request.method == Method::HEAD {
            question.method = Method::HEAD;
        }
        let url = pages.url(client, request).into();
        Self {
            pages,
            question,
            url,
        }
    }

    pub(super) fn replaces(&self, response: &Result<Response<ResponseBody>, OwnResponse>) -> bool {
        match response {
            Ok(response) => self.pages.replace(response.status(), Author::Target),
            Err(own @ OwnResponse::Error(_)) => self.pages.replace(own.status(), Author::Proxy),
            // The proxy's own whole responses are no errors.
            Err(OwnResponse::Whole(response)) if response.status().as_u16() >= 400 => {
                self.pages.replace(response.status(), Author::Login)
            }
            Err(OwnResponse::Whole(_)) => false,
        }
    }

    /// The body of `error` never goes out.
    pub(super) async fn fetch(
        mut self,
        client: &Client,
        error: Result<Response<ResponseBody>, OwnResponse>,
    ) -> Response<ResponseBody> {
        // The login that follows may need its server's cookies.
        let cookies = matches!(error, Err(OwnResponse::Whole(_))).then_some(header::SET_COOKIE);
        let (error, body) = error
            .unwrap_or_else(|own| own.into_response(false))
            .into_parts();
        drop(body);
        let code = HeaderValue::from(error.status.as_u16());
        self.question.headers.insert("x-code", code);
        let forward = Forward {
            upstream: &self.pages.upstream,
            ..Forward::default()
        };
        let mut page = None;
        if let Some(uri) = self.pages.location(error.status, &self.url) {
            self.question.uri = uri;
            let outcome = forward::send(client, forward, &self.question, RequestBody::Empty).await;
            page = outcome.response.ok();
        }
        if let Some((page, status)) = page.as_mut().zip(self.pages.status_for(error.status)) {
            *page.status_mut() = status;
        }
        let plain = || own_response::text(error.status, format!("{}\n", error.status));
        let mut page = page.unwrap_or_else(plain);
        for name in [header::WWW_AUTHENTICATE, header::RETRY_AFTER]
            .into_iter()
            .chain(cookies)
        {
            for value in error.headers.get_all(&name) {
                page.headers_mut().append(&name, value.clone());
            }
        }
        page
    }
}
