//! The console's files. `cargo xtask console` builds them into `pages/`, compressed with brotli, and they are sent as they are.

use std::{
    env, fs,
    path::{Component, Path},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

/// The files by their paths below `/console/`.
static EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// In a debug build, this variable can name a folder of uncompressed files to serve instead.
const FOLDER_VARIABLE: &str = "FAIRLEAD_CONSOLE_PAGES";
/// The names of the files in this folder contain a hash of their content.
const ASSETS: &str = "assets/";
const INDEX: &str = "index.html";

/// The terminal and the editor make style elements, so styles may be inline.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
     font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const PROTECTION: [(&str, &str); 5] = [
    ("content-security-policy", POLICY),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// The part of a path below `/console/`, if it is a page's and not a route's.
pub fn name_of(path: &str) -> Option<&str> {
    let name = match path.strip_prefix("/console")? {
        "" => "",
        rest => rest.strip_prefix('/')?,
    };
    (!name.starts_with("api/")).then_some(name)
}

/// Answers a GET of a file, or of a view's URL.
pub fn respond(name: &str, headers: &HeaderMap) -> Response<Bytes> {
    let folder = cfg!(debug_assertions).then(|| env::var_os(FOLDER_VARIABLE));
    match folder.flatten() {
        Some(folder) => respond_from(name, false, |name| read(folder.as_ref(), name)),
        None if takes_brotli(headers) => respond_from(name, true, |name| {
            let found = EMBEDDED.iter().find(|(known, _)| *known == name);
            found.map(|&(_, content)| Bytes::from_static(content))
        }),
        None => failure(
            StatusCode::NOT_ACCEPTABLE,
            "The console needs Accept-Encoding: br. Browsers send it over HTTPS; curl needs --compressed.\n",
        ),
    }
}

fn respond_from(
    name: &str,
    is_brotli: bool,
    find: impl Fn(&str) -> Option<Bytes>,
) -> Response<Bytes> {
    let is_asset = name.starts_with(ASSETS);
    let (name, content) = match find(name) {
        Some(content) => (name, content),
        // A page that is older than this member asks for it. HTML in its place would hide the cause.
        None if is_asset => {
            let message = "This version of the console has no such file: reload the page.\n";
            return failure(StatusCode::NOT_FOUND, message);
        }
        None => match find(INDEX) {
            Some(content) => (INDEX, content),
            None => {
                let message =
                    "This build has no console: run `cargo xtask console`, and build again.\n";
                return failure(StatusCode::NOT_FOUND, message);
            }
        },
    };
    let mut response = build(media_type(name), content);
    let headers = response.headers_mut();
    if is_asset {
        let for_a_year = HeaderValue::from_static("max-age=31536000, immutable");
        headers.insert(header::CACHE_CONTROL, for_a_year);
    }
    if is_brotli {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("br"));
    }
    response
}

fn failure(code: StatusCode, message: &'static str) -> Response<Bytes> {
    let mut response = build("text/plain; charset=utf-8", message.into());
    *response.status_mut() = code;
    response
}

fn build(media_type: &'static str, content: Bytes) -> Response<Bytes> {
    let mut response = Response::new(content);
    let own = [
        ("content-type", media_type),
        ("cache-control", "no-cache"),
        ("vary", "Accept-Encoding"),
    ];
    for (name, value) in own.into_iter().chain(PROTECTION) {
        let (name, value) = (
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
        response.headers_mut().insert(name, value);
    }
    response
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" | "md" => "text/plain; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    }
}

fn takes_brotli(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).into_iter();
    let mut codings = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','));
    codings.any(|coding| coding.split(';').next().map(str::trim) == Some("br"))
}

fn read(folder: &Path, name: &str) -> Option<Bytes> {
    let mut parts = Path::new(name).components();
    let is_beneath = parts.all(|part| matches!(part, Component::Normal(_)));
    let content = is_beneath.then(|| fs::read(folder.join(name)))?;
    content.ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_get_the_index_and_only_assets_are_kept() {
        let find = |name: &str| {
            let is_known = [INDEX, "assets/a.js"].contains(&name);
            is_known.then(|| Bytes::from(name.to_owned()))
        };
        for (path, expected) in [
            ("/console", Some((200, "text/html", false))),
            ("/console/pods/shop/web.1", Some((200, "text/html", false))),
            ("/console/assets/a.js", Some((200, "text/javascript", true))),
            ("/console/assets/old.js", Some((404, "text/plain", false))),
            ("/console/api/session", None),
            ("/consoles", None),
        ] {
            let response = name_of(path).map(|name| respond_from(name, true, find));
            let found = response.as_ref().map(|response| {
                let headers = response.headers();
                assert_eq!(headers["content-security-policy"], POLICY);
                let media = headers["content-type"].to_str().unwrap().split(';').next();
                let is_kept = headers["cache-control"] != "no-cache";
                (response.status().as_u16(), media.unwrap(), is_kept)
            });
            assert_eq!(found, expected, "{path}");
        }
    }

    #[test]
    fn folder_serves_nothing_outside_itself() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        assert!(read(&folder, "pages.rs").is_some());
        for name in [
            "../build.rs",
            concat!(env!("CARGO_MANIFEST_DIR"), "/build.rs"),
        ] {
            assert_eq!(read(&folder, name), None);
        }
    }
}
