//! Replaces an error by a page from another server.

use fairlead_routing::{self as routing, Author, ErrorPages};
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

    pub(super) fn replaces(&self, answer: &Result<Response<AnswerBody>, OwnAnswer>) -> bool {
        match answer {
            Ok(answer) => self.pages.replace(answer.status(), Author::Target),
            Err(own @ OwnAnswer::Error(_)) => self.pages.replace(own.status(), Author::Proxy),
            // The proxy's own whole answers are no errors.
            Err(OwnAnswer::Whole(answer)) if answer.status().as_u16() >= 400 => {
                self.pages.replace(answer.status(), Author::Login)
            }
            Err(OwnAnswer::Whole(_)) => false,
        }
    }

    /// The body of `error` never goes out.
    pub(super) async fn fetch(
        mut self,
        client: &Client,
        error: Result<Response<AnswerBody>, OwnAnswer>,
    ) -> Response<AnswerBody> {
        // The login that follows may need its server's cookies.
        let cookies = matches!(error, Err(OwnAnswer::Whole(_))).then_some(header::SET_COOKIE);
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
        if let Some(place) = self.pages.place(error.status, &self.url) {
            self.question.uri = place;
            let outcome = forward::send(client, forward, &self.question, RequestBody::Empty).await;
            page = outcome.answer.ok();
        }
        if let Some((page, status)) = page.as_mut().zip(self.pages.status_for(error.status)) {
            *page.status_mut() = status;
        }
        let plain = || own_answer::text(error.status, format!("{}\n", error.status));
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
