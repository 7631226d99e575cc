//! Replaces an error by a page from another server.

use fairlead_routing::{self as routing, ErrorPages};
use http::{HeaderValue, Method, Request, Response, header, request::Parts};

use super::own_answer::{self, OwnAnswer};
use crate::{
    answer_body::AnswerBody,
    client::Client,
    forward::{self, Forward},
    request_body::RequestBody,
};

/// The question for a page. It is made before filters change the request.
pub(super) struct ErrorPage<'a> {
    pages: &'a ErrorPages,
    question: Box<Parts>,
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
        Self { pages, question }
    }

    pub(super) fn replaces(&self, answer: &Result<Response<AnswerBody>, OwnAnswer>) -> bool {
        match answer {
            Ok(answer) => self.pages.replace(answer.status(), true),
            Err(own @ OwnAnswer::Error(_)) => self.pages.replace(own.status(), false),
            Err(OwnAnswer::Whole(_)) => false,
        }
    }

    /// As in ingress-nginx, the page has the status that its server gives it. The body of `error` never goes out.
    pub(super) async fn fetch(
        mut self,
        client: &Client,
        error: Result<Response<AnswerBody>, OwnAnswer>,
    ) -> Response<AnswerBody> {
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
        let outcome = forward::send(client, forward, &self.question, RequestBody::Empty).await;
        let plain = |_| own_answer::text(error.status, format!("{}\n", error.status));
        let mut page = outcome.answer.unwrap_or_else(plain);
        for name in [header::WWW_AUTHENTICATE, header::RETRY_AFTER] {
            for value in error.headers.get_all(&name) {
                page.headers_mut().append(&name, value.clone());
            }
        }
        page
    }
}
