//! Tests of the whole crate, through its table.

mod effort;
mod explain;
mod filters;
mod guards;
mod matching;
mod naive;
mod peers;
mod spelling;

use fairlead_proto_proxy::{self as proto, Item, Update, item::Value, r#match::Path};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};

use crate::{Client, Found, Location, Refusal, Request, Table};

const CLIENT: Client = Client {
    address: std::net::IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7)),
    is_https: false,
    port: 80,
};

fn item(key: &str, value: Value) -> Item {
    let (key, value) = (key.to_owned(), Some(value));
    Item { key, value }
}

fn listener(change: impl FnOnce(&mut proto::Listener)) -> Item {
    let mut spec = proto::Listener {
        public_port: 80,
        ..Default::default()
    };
    change(&mut spec);
    item("listener", Value::Listener(spec))
}

/// Its key is `site/` and its name.
fn site(hostname: &str, change: impl FnOnce(&mut proto::Site)) -> Item {
    let mut spec = proto::Site {
        listener: "listener".into(),
        hostname: hostname.into(),
        ..Default::default()
    };
    change(&mut spec);
    item(&format!("site/{hostname}"), Value::Site(spec))
}

/// A route of the site without a name.
fn route(key: &str, path: Path, change: impl FnOnce(&mut proto::Route)) -> Item {
    let mut spec = proto::Route {
        attachments: vec![proto::Attachment {
            site: "site/".into(),
            hostnames: vec![],
        }],
        matches: vec![proto::Match {
            path: Some(path),
            ..Default::default()
        }],
        ..Default::default()
    };
    change(&mut spec);
    item(key, Value::Route(spec))
}

fn prefix(text: &str) -> Path {
    Path::Prefix(text.into())
}

fn field(name: &str, value: &str) -> proto::Field {
    proto::Field {
        name: name.into(),
        value: value.into(),
        is_pattern: false,
    }
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

fn put(table: &mut Table, items: impl IntoIterator<Item = Item>) {
    table.apply(&Update {
        items: items.into_iter().collect(),
        ..Default::default()
    });
}

/// With a listener and a site for any host, unless `items` replace them.
fn table(items: impl IntoIterator<Item = Item>) -> Table {
    let mut table = Table::default();
    put(&mut table, [listener(|_| {}), site("", |_| {})]);
    put(&mut table, items);
    table
}

/// From lines like `name: value`.
fn headers(lines: &str) -> HeaderMap {
    let fields = lines.lines().map(|line| line.split_once(": ").unwrap());
    let field = |(name, value): (&str, &str)| -> (HeaderName, HeaderValue) {
        (name.parse().unwrap(), value.parse().unwrap())
    };
    fields.map(field).collect()
}

/// The opposite of [`headers`], sorted.
fn lines(headers: &HeaderMap) -> String {
    let line = |(name, value): (_, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
    let mut lines: Vec<String> = headers.iter().map(line).collect();
    lines.sort();
    lines.join("\n")
}

/// Routes `text`, which is like `GET host/path?query` and then headers.
fn ask<T>(
    table: &Table,
    text: &str,
    then: impl FnOnce(Found<'_>, &Request<'_>) -> T,
) -> Result<T, Refusal> {
    let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
    let (method, url) = first.split_once(' ').unwrap_or(("GET", first));
    let (host, target) = url.split_at(url.find('/').unwrap());
    let (method, headers): (Method, _) = (method.parse().unwrap(), headers(rest));
    let (host, uri): (HeaderValue, Uri) = (host.parse().unwrap(), target.parse().unwrap());
    let location = Location::of(&host, &uri)?;
    let request = location.request(&method, &headers);
    let listener = table.listener("listener").unwrap();
    let site = table.site_of_request(listener, request.host, request.host)?;
    let found = table.find(listener, site.map(|site| &**site), &request)?;
    Ok(then(found, &request))
}

/// The route's key, or the status of the refusal.
fn winner(table: &Table, text: &str) -> String {
    let key = ask(table, text, |found, _| found.route.key.to_string());
    key.unwrap_or_else(|refusal| refusal.status().as_str().to_owned())
}
