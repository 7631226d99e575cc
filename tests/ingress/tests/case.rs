//! The form of the files in `cases/`.

use std::{collections::BTreeMap, net::Ipv4Addr};

use serde::Deserialize;
use serde_json::Value;

/// The objects of one host, and the requests for it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Case {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) ingresses: Vec<Ingress>,
    /// Further objects of the namespace.
    #[serde(default)]
    pub(crate) objects: Vec<Value>,
    /// What ingress-nginx would write into the host's `server` block.
    #[serde(default)]
    pub(crate) nginx: String,
    /// What it would write beside that block.
    #[serde(default)]
    pub(crate) nginx_http: String,
    /// A [`Request`] in each line.
    requests: String,
    #[serde(skip)]
    pub(crate) is_for_traefik: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Ingress {
    /// Each is `TYPE PATH SERVICE`. The default is `Prefix / web`.
    pub(crate) paths: Vec<String>,
    /// The names lack the peer's prefix.
    pub(crate) annotations: BTreeMap<String, String>,
    /// The specs of its Middlewares.
    pub(crate) middlewares: Vec<Value>,
    pub(crate) tls: bool,
}

/// `[LABEL:] STATUS METHOD TARGET`, and then headers and options, each after ` | `.
///
/// The status is the peer's. `404,400` gives nginx's and then Traefik's, and with 0 the request stays open until the
/// case ends.
#[derive(Clone)]
pub(crate) struct Request {
    /// `CASE` or `CASE/LABEL`.
    pub(crate) name: String,
    pub(crate) line: String,
    pub(crate) status: u16,
    pub(crate) method: String,
    pub(crate) target: String,
    /// The case's own, unless the line has the header `Host`.
    pub(crate) host: String,
    /// `Name: value`. `{N}` in a value stands for so many letters.
    pub(crate) headers: Vec<String>,
    /// `body N` or `chunks N`: the size of a body with or without a length.
    pub(crate) body_size: Option<usize>,
    /// Also the option `tls`, `http1.0`, `http2`, `certificate` or `foreign-certificate`.
    options: Vec<String>,
    /// `from ADDRESS`.
    pub(crate) source: Ipv4Addr,
}

impl Case {
    pub(crate) fn host(&self) -> String {
        format!("{}.shop.test", self.name)
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests
            .lines()
            .map(|line| self.request(line))
            .collect()
    }

    fn request(&self, line: &str) -> Request {
        let mut parts = line.split(" | ");
        let words = Vec::from_iter(parts.next().unwrap().split(' '));
        let (label, statuses, method, target) = match words[..] {
            [statuses, method, target] => (String::new(), statuses, method, target),
            [label, statuses, method, target] => {
                let label = format!("/{}", label.trim_end_matches(':'));
                (label, statuses, method, target)
            }
            _ => panic!("{}: no request: {line}", self.name),
        };
        let (first, second) = statuses.split_once(',').unwrap_or((statuses, statuses));
        let status = if self.is_for_traefik { second } else { first };
        let mut request = Request {
            name: format!("{}{label}", self.name),
            line: line.to_owned(),
            status: status.parse().expect(line),
            method: method.to_owned(),
            target: expand(target),
            host: self.host(),
            headers: Vec::new(),
            body_size: None,
            options: Vec::new(),
            source: Ipv4Addr::LOCALHOST,
        };
        for part in parts {
            let (word, value) = part.split_once(' ').unwrap_or((part, ""));
            match word {
                "Host:" => value.clone_into(&mut request.host),
                _ if word.ends_with(':') => request.headers.push(expand(part)),
                "from" => request.source = value.parse().expect(line),
                "body" | "chunks" => request.body_size = Some(value.parse().expect(line)),
                "tls" | "http1.0" | "http2" | "certificate" | "foreign-certificate" => {}
                _ => panic!("{}: no header and no option: {part}", self.name),
            }
            request.options.push(word.to_owned());
        }
        request
    }
}

impl Request {
    pub(crate) fn has(&self, option: &str) -> bool {
        self.options.iter().any(|own| own == option)
    }
}

fn expand(text: &str) -> String {
    let expanded = text.split_once('{').and_then(|(before, rest)| {
        let (count, after) = rest.split_once('}')?;
        Some(format!(
            "{before}{}{after}",
            "x".repeat(count.parse().ok()?)
        ))
    });
    expanded.unwrap_or_else(|| text.to_owned())
}
