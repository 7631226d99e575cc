//! Points the links in a pod's response back at the proxy.

use std::{cell::Cell, io::Read, sync::Arc};

use bytes::Bytes;
use fairlead_api::status::Status;
use flate2::read::GzDecoder;
use futures::{StreamExt, stream};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt;

use super::html;
use crate::{
    budget::{Budget, Payer},
    response::{self, Response},
};

/// A longer page passes unchanged.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// A page as it came, unpacked, and with its new links.
const WORK_BYTES_MAX: usize = 4 * PAGE_BYTES_MAX;

/// Where the proxy is.
#[derive(Clone)]
pub(super) struct Links {
    /// Its path, which ends in `/proxy`.
    pub(super) prefix: String,
    /// The API server, as the client names it.
    pub(super) host: String,
    /// The pod's address and port.
    pub(super) backend: String,
}

impl Links {
    /// Rewrites `Location`, or else the links of an HTML page. A page passes unchanged if its reader has no capacity.
    pub(super) async fn rewrite(
        self,
        response: Response,
        budget: &Budget,
        payer: Option<Payer>,
    ) -> Result<Response, Status> {
        let (mut parts, body) = response.into_parts();
        let text = |name| {
            parts
                .headers
                .get(name)
                .and_then(|value: &HeaderValue| value.to_str().ok())
        };
        let location = text(header::LOCATION).and_then(|url| self.url(url));
        let media = text(header::CONTENT_TYPE).and_then(|text| text.split(';').next());
        let is_page = media.is_some_and(|media| media.trim().eq_ignore_ascii_case("text/html"));
        let encoding = text(header::CONTENT_ENCODING);
        let (is_plain, is_gzip) = (encoding.is_none(), encoding == Some("gzip"));
        if let Some(location) = location {
            parts
                .headers
                .insert(header::LOCATION, super::text(&location)?);
            return Ok(Response::from_parts(parts, body));
        }
        if !is_page || !(is_plain || is_gzip) || parts.status == StatusCode::PARTIAL_CONTENT {
            return Ok(Response::from_parts(parts, body));
        }
        // A 429 would make the client repeat a request that the pod has served.
        let charge = payer.map(|payer| budget.charge(payer, WORK_BYTES_MAX));
        let Ok(mut charge) = charge.transpose() else {
            return Ok(Response::from_parts(parts, body));
        };
        let (mut rest, mut page) = (body.into_data_stream().fuse(), Vec::new());
        while page.len() <= PAGE_BYTES_MAX
            && let Some(piece) = rest.next().await
        {
            let broken =
                |error| Status::unavailable(format!("the pod's response ended early: {error}"));
            page.extend_from_slice(&piece.map_err(broken)?);
        }
        let mut page = Bytes::from(page);
        if (1..=PAGE_BYTES_MAX).contains(&page.len()) {
            let whole = page.clone();
            // The work goes on if the client leaves, so it keeps the charge.
            let rewriting =
                tokio::task::spawn_blocking(move || (self.page(&whole, is_gzip), charge));
            let (rewritten, kept) = rewriting.await.unwrap_or_default();
            charge = kept;
            if let Some(rewritten) = rewritten {
                page = rewritten.into();
                parts.headers.remove(header::CONTENT_ENCODING);
                parts
                    .headers
                    .insert(header::CONTENT_LENGTH, page.len().into());
            }
        }
        if let Some(mut charge) = charge {
            charge.lower_to(page.len());
            page = Arc::new(charge).attach(page);
        }
        let body = response::streamed(stream::iter([Ok(page)]).chain(rest));
        Ok(Response::from_parts(parts, body))
    }

    /// `None` if the page cannot be unpacked within the limit, or if its new links would exceed it.
    fn page(&self, body: &[u8], is_gzip: bool) -> Option<Vec<u8>> {
        let mut unpacked = Vec::new();
        if is_gzip {
            let mut limited = GzDecoder::new(body).take(PAGE_BYTES_MAX as u64 + 1);
            limited
                .read_to_end(&mut unpacked)
                .ok()
                .filter(|length| *length <= PAGE_BYTES_MAX)?;
        }
        let page = if is_gzip { &unpacked } else { body };
        rewrite_within_limit(page, |url| self.url(url))
    }

    /// `None` for a URL that is right as it is: a relative one, or one of another host.
    fn url(&self, url: &str) -> Option<String> {
        let schemeless = ["https:", "http:"]
            .iter()
            .find_map(|scheme| url.strip_prefix(scheme));
        let (origin, path) = match schemeless.unwrap_or(url).strip_prefix("//") {
            None => (String::new(), url),
            Some(rest) => match rest.split_at(rest.find('/')?) {
                (host, path) if host == self.host => (format!("https://{host}"), path),
                (host, path) if host == self.backend => (String::new(), path),
                _ => return None,
            },
        };
        let prefix = if path.starts_with(&self.prefix) {
            ""
        } else {
            &self.prefix
        };
        path.starts_with('/')
            .then(|| format!("{origin}{prefix}{path}"))
    }
}

/// `None` if the new links exceed the limit. Each grows by the prefix, and a page may consist of nothing else.
fn rewrite_within_limit(page: &[u8], replace: impl Fn(&str) -> Option<String>) -> Option<Vec<u8>> {
    let link_bytes = Cell::new(0);
    let fits = || link_bytes.get() <= PAGE_BYTES_MAX;
    let rewritten = html::rewrite(page, |url| {
        if !fits() {
            return None;
        }
        let url = replace(url)?;
        link_bytes.set(link_bytes.get() + url.len());
        fits().then_some(url)
    });
    fits().then_some(rewritten)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn links() -> Links {
        Links {
            prefix: "/p/proxy".to_owned(),
            host: "api:6443".to_owned(),
            backend: "10.0.0.1:80".to_owned(),
        }
    }

    #[test]
    fn only_absolute_paths_of_this_server_get_the_prefix() {
        for (url, expected) in [
            ("/a/?b#c", "/p/proxy/a/?b#c"),
            ("/p/proxy/a", "/p/proxy/a"),
            ("http://10.0.0.1:80/a", "/p/proxy/a"),
            ("http://api:6443/a", "https://api:6443/p/proxy/a"),
            ("//other/a", "//other/a"),
            ("../a", "../a"),
            ("mailto:a@b", "mailto:a@b"),
        ] {
            assert_eq!(links().url(url).as_deref().unwrap_or(url), expected);
        }
    }

    #[test]
    fn page_whose_new_links_exceed_the_limit_stays_as_it_is() {
        let links = Links {
            prefix: "/p".repeat(1_000),
            ..links()
        };
        let page = |count: usize| links.page("<a href=/>".repeat(count).as_bytes(), false);
        assert!(page(2_000).is_some());
        assert_eq!(page(2_100), None);
    }

    #[test]
    fn no_link_is_made_once_the_limit_is_passed() {
        let made = Cell::new(0);
        let page = rewrite_within_limit("<a href=/>".repeat(10).as_bytes(), |_| {
            made.set(made.get() + 1);
            Some("p".repeat(PAGE_BYTES_MAX / 2))
        });
        assert_eq!((page, made.get()), (None, 3));
    }

    #[tokio::test]
    async fn unread_page_takes_its_readers_capacity() {
        let budget = Budget::new(crate::budget::Limits {
            of_one: WORK_BYTES_MAX,
            ..crate::forwarding::BUFFERS
        });
        let get = || {
            let mut page = Response::new(response::full(Bytes::from_static(b"<a href=/a>")));
            let html = HeaderValue::from_static("text/html");
            page.headers_mut().insert(header::CONTENT_TYPE, html);
            links().rewrite(page, &budget, Some(Payer::User("jane".to_owned())))
        };
        let (first, second) = (get().await.unwrap(), get().await.unwrap());
        for (response, expected) in [(first, "<a href=/p/proxy/a>"), (second, "<a href=/a>")] {
            let page = response.into_body().collect().await.unwrap();
            assert_eq!(page.to_bytes(), expected);
        }
    }

    #[test]
    fn packed_page_is_rewritten_within_the_limit() {
        let pack = |page: &[u8]| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(page).unwrap();
            encoder.finish().unwrap()
        };
        let page = links().page(&pack(b"<a href=/a>"), true);
        assert_eq!(page.unwrap(), b"<a href=/p/proxy/a>");
        assert_eq!(
            links().page(&pack(&vec![0; PAGE_BYTES_MAX + 1]), true),
            None
        );
    }
}
