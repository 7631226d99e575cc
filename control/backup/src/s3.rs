//! Uploads to a bucket of S3, or of a server that speaks its protocol.

mod signature;

use std::{
    fs::File, io, net::IpAddr, os::unix::fs::FileExt, path::Path, sync::Arc, time::Duration,
};

use bytes::Bytes;
use fairlead_outbound::{Destination, Endpoint, Outbound, Target, Tls, Trust};
use fairlead_privileges::file_broker;
use fairlead_types::error_chain;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use jiff::Timestamp;
use tokio::time::timeout;

pub use signature::Credentials;
use signature::{Payload, Unsigned};

use crate::{Series, in_background};

/// S3 wants at least 5 MiB in a part, and at most 10,000 parts.
const PART_BYTES: u64 = 8 << 20;
/// Lets a part pass at 0.25 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);
/// A page of 1,000 keys is far smaller.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Why a backup was not uploaded, or an old one not removed.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The backup's file fails.
    #[error("cannot read the backup")]
    Read(#[from] io::Error),
    /// The server did not answer, or refused.
    #[error("{method} {url}: {why}")]
    Request {
        /// The request's method.
        method: Method,
        /// Its URL.
        url: String,
        /// The failure, or the server's words.
        why: String,
    },
}

impl UploadError {
    /// Whether Object Lock has refused. Its code is that of a missing right, so only the server's words tell.
    fn is_lock(&self) -> bool {
        let Self::Request { why, .. } = self else {
            return false;
        };
        let why = why.to_lowercase();
        let signs = ["object lock", "objectlock", "worm protected"];
        signs.iter().any(|sign| why.contains(sign))
    }
}

/// A folder in a bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// Its path is `/BUCKET`, or empty if the host names the bucket.
    target: Target,
    /// The header `host`. The signature covers it.
    host: String,
    /// Empty, or ends in `/`.
    folder: String,
    region: String,
}

/// The requests of one upload.
struct Session<'a> {
    bucket: &'a Bucket,
    outbound: &'a Outbound,
    credentials: &'a Credentials,
}

impl Bucket {
    /// Reads `http[s]://HOST[:PORT]/BUCKET[/FOLDER]`. With `is_virtual_hosted`, requests go to `BUCKET.HOST`.
    ///
    /// # Errors
    /// A sentence that says what the URL must be.
    pub fn parse(
        url: &str,
        region: &str,
        trust: Trust,
        is_virtual_hosted: bool,
    ) -> Result<Self, &'static str> {
        const FORM: &str = "must be https://HOST[:PORT]/BUCKET[/FOLDER]";
        let url: Uri = url.parse().map_err(|_| FORM)?;
        let authority = url.authority().ok_or(FORM)?;
        let path = url.path().trim_matches('/');
        let (bucket, folder) = path.split_once('/').unwrap_or((path, ""));
        let server = authority.host().trim_matches(['[', ']']);
        let (subdomain, root) = match is_virtual_hosted {
            true if server.parse::<IpAddr>().is_ok() => {
                return Err("must have a host name, if requests name the bucket there");
            }
            true => (format!("{bucket}."), String::new()),
            false => (String::new(), format!("/{bucket}")),
        };
        let host = format!("{subdomain}{server}");
        let (tls, port) = match url.scheme_str() {
            Some("https") => (Some(Tls::new(host.clone(), trust)), 443),
            Some("http") => (None, 80),
            _ => return Err(FORM),
        };
        if bucket.is_empty() || url.query().is_some() || authority.as_str().contains('@') {
            return Err(FORM);
        }
        // Such keys need no escapes, in a URL or in XML.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        if !path.bytes().all(is_plain) {
            return Err("bucket and folder may hold only letters, digits, '-', '_' and '.'");
        }
        let port = url.port_u16().unwrap_or(port);
        Ok(Self {
            target: Target {
                destination: Destination::Endpoint(Endpoint::Direct { host, port }),
                tls,
                path: root,
            },
            host: format!("{subdomain}{authority}"),
            folder: match folder {
                "" => String::new(),
                folder => format!("{folder}/"),
            },
            region: region.to_owned(),
        })
    }

    /// Whether uploads are encrypted on their way.
    pub fn has_tls(&self) -> bool {
        self.target.tls.is_some()
    }

    /// Uploads the backup `name` of a directory, and then removes the series' expired backups from the bucket.
    /// Returns the error of a removal that Object Lock has refused. The next upload tries again.
    ///
    /// # Errors
    /// Another request fails. Repeating the call is safe.
    pub fn upload<'a>(
        &'a self,
        outbound: &'a Outbound,
        credentials: &'a Credentials,
        series: &'a Series,
        directory: &'a Path,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<UploadError>, UploadError>> {
        let session = Session {
            bucket: self,
            outbound,
            credentials,
        };
        Box::pin(async move {
            let path = directory.join(name);
            let file = in_background(move || file_broker::open(&path)).await?;
            session.put(name, Arc::new(file)).await?;
            let names = session.list(series.prefix()).await?;
            let mut locked = None;
            for old in series.expired(&names, name) {
                let none = Payload::default();
                match session.call(Method::DELETE, Some(old), &[], none).await {
                    Ok(_) => {}
                    Err(error) if error.is_lock() => locked = Some(error),
                    Err(error) => return Err(error),
                }
            }
            Ok(locked)
        })
    }
}

impl Session<'_> {
    async fn put(&self, name: &str, file: Arc<File>) -> Result<(), UploadError> {
        let length = file.metadata()?.len();
        if length <= PART_BYTES {
            let whole = read_part(file, 0, length).await?;
            let put = self.call(Method::PUT, Some(name), &[], whole);
            return put.await.map(drop);
        }
        let (query, none) = ([("uploads", "")], Payload::default());
        let (_, begun) = self.call(Method::POST, Some(name), &query, none).await?;
        let id = elements(&begun, "UploadId").next().unwrap_or_default();
        let outcome = self.put_parts(name, id, file, length).await;
        if outcome.is_err() {
            // The parts would take space for ever. The first error says more than this one.
            let (query, none) = ([("uploadId", id)], Payload::default());
            let _ = self.call(Method::DELETE, Some(name), &query, none).await;
        }
        outcome
    }

    async fn put_parts(
        &self,
        name: &str,
        id: &str,
        file: Arc<File>,
        length: u64,
    ) -> Result<(), UploadError> {
        let mut parts = String::new();
        for index in 0..length.div_ceil(PART_BYTES) {
            let part = read_part(Arc::clone(&file), index * PART_BYTES, length).await?;
            let number = (index + 1).to_string();
            let query = [("partNumber", number.as_str()), ("uploadId", id)];
            let (headers, _) = self.call(Method::PUT, Some(name), &query, part).await?;
            let tag = headers.get(header::ETAG).and_then(|tag| tag.to_str().ok());
            let tag = tag.unwrap_or_default();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        }
        let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let (query, parts) = ([("uploadId", id)], Payload::new(parts.into()));
        let completed = self.call(Method::POST, Some(name), &query, parts);
        completed.await.map(drop)
    }

    /// The first page of the folder's names that begin with `prefix`. It holds the 1,000 oldest backups.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, UploadError> {
        let folder = self.bucket.folder.as_str();
        let prefix = format!("{folder}{prefix}");
        let query = [("list-type", "2"), ("prefix", prefix.as_str())];
        let none = Payload::default();
        let (_, page) = self.call(Method::GET, None, &query, none).await?;
        let names = elements(&page, "Key").filter_map(|key| key.strip_prefix(folder));
        Ok(names.map(str::to_owned).collect())
    }

    /// Sends a request about the object `name`, or about the bucket. `query` must be sorted.
    async fn call(
        &self,
        method: Method,
        name: Option<&str>,
        query: &[(&str, &str)],
        payload: Payload,
    ) -> Result<(HeaderMap, String), UploadError> {
        let mut target = self.bucket.target.clone();
        if let Some(name) = name {
            target.path += &format!("/{}{name}", self.bucket.folder);
        } else if target.path.is_empty() {
            target.path.push('/');
        }
        let query = signature::query(query);
        let unsigned = Unsigned {
            method: method.as_str(),
            host: &self.bucket.host,
            path: &target.path,
            query: &query,
            payload: &payload,
        };
        let mut request = Request::builder().method(method.clone());
        for (name, value) in unsigned.sign(self.credentials, &self.bucket.region, Timestamp::now())
        {
            request = request.header(name, value);
        }
        let url = target.url();
        if !query.is_empty() {
            target.path += &format!("?{query}");
        }
        let exchange = self.exchange(&target, request, payload.into_bytes());
        let response = timeout(REQUEST_TIMEOUT, exchange).await;
        let response = response.unwrap_or_else(|_| Err("no answer in time".to_owned()));
        response.map_err(|why| UploadError::Request { method, url, why })
    }

    async fn exchange(
        &self,
        target: &Target,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<(HeaderMap, String), String> {
        let request = request.header(header::CONTENT_LENGTH, body.len());
        let body = Full::new(body).map_err(|never| match never {});
        let request = request.body(body.boxed_unsync());
        let request = request.map_err(|error| error.to_string())?;
        let response = self.outbound.send(target, request).await;
        let (head, body) = response.map_err(|cause| cause.to_string())?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error_chain(&*error))?.to_bytes();
        let body = String::from_utf8_lossy(&body).into_owned();
        // The completion of an upload can fail after its status 200 was sent.
        if head.status.is_success() && !body.contains("<Error>") {
            return Ok((head.headers, body));
        }
        let words = elements(&body, "Code").chain(elements(&body, "Message"));
        let words: Vec<_> = [head.status.as_str()].into_iter().chain(words).collect();
        Err(words.join(": "))
    }
}

/// The part at `offset` of a file of `length` bytes.
async fn read_part(file: Arc<File>, offset: u64, length: u64) -> io::Result<Payload> {
    in_background(move || {
        let mut bytes = vec![0; PART_BYTES.min(length - offset) as usize];
        file.read_exact_at(&mut bytes, offset)?;
        Ok(Payload::new(bytes.into()))
    })
    .await
}

/// The texts of the XML elements of this name.
fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split('<')
        .filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('>'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_names_server_bucket_and_folder() {
        let parse = |url| Bucket::parse(url, "r", Trust::System, false);
        for (url, expected) in [
            (
                "https://s3.test/b",
                ["https://s3.test:443/b", "s3.test", ""],
            ),
            (
                "http://[::1]:9/b/x/y/",
                ["http://[::1]:9/b", "[::1]:9", "x/y/"],
            ),
        ] {
            let bucket = parse(url).unwrap();
            assert_eq!([bucket.target.url(), bucket.host, bucket.folder], expected);
        }
        for url in [
            "s3://b/x",
            "https://s3.test",
            "https://s3.test/b?x",
            "https://id:key@s3.test/b",
            "https://s3.test/b/a&b",
        ] {
            assert!(parse(url).is_err(), "{url}");
        }
    }

    #[test]
    fn virtual_host_has_the_bucket_and_the_path_does_not() {
        let parse = |url| Bucket::parse(url, "r", Trust::System, true);
        let bucket = parse("https://s3.test/b/x").unwrap();
        assert_eq!(
            [bucket.target.url(), bucket.host, bucket.folder],
            ["https://b.s3.test:443", "b.s3.test", "x/"]
        );
        assert!(parse("http://[::1]:9/b").is_err());
    }

    #[test]
    fn elements_are_found_by_their_whole_name() {
        let page = "<R><KeyCount>2</KeyCount><C><Key>a</Key></C><C><Key>b/c</Key></C></R>";
        assert!(elements(page, "Key").eq(["a", "b/c"]));
    }

    #[test]
    fn only_a_lock_excuses_a_failed_removal() {
        for (why, expected) in [
            (
                "403: AccessDenied: Access Denied because object protected by object lock.",
                true,
            ),
            (
                "400: InvalidRequest: Object is WORM protected and cannot be overwritten",
                true,
            ),
            ("403: AccessDenied: Access Denied", false),
            ("no answer in time", false),
        ] {
            let error = UploadError::Request {
                method: Method::DELETE,
                url: String::new(),
                why: why.to_owned(),
            };
            assert_eq!(error.is_lock(), expected, "{why}");
        }
    }
}
