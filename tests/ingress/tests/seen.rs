//! What the client and the pods have seen of one request.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    message::{Message, text},
    pods::Arrival,
};

/// They concern one connection, or one moment.
const UNCOMPARED: [&str; 3] = ["connection", "date", "keep-alive"];
/// The header whose spelling is compared.
const MIXED_CASE: &str = "x-mixed-case";

pub(crate) struct Seen {
    /// 0 without a response.
    pub(crate) status: u16,
    /// The Services that were asked, in order.
    pods: Vec<&'static str>,
    /// By `WHO HEADER` or `WHO (PART)`. `WHO` is `client` or a Service.
    aspects: BTreeMap<String, String>,
}

impl Seen {
    pub(crate) fn new(response: Option<Message>, arrivals: Vec<Arrival>) -> Self {
        let mut seen = Self {
            status: response
                .as_ref()
                .map_or(0, |response| response.status().unwrap()),
            pods: arrivals.iter().map(|(service, _)| *service).collect(),
            aspects: BTreeMap::new(),
        };
        for (service, request) in arrivals {
            seen.add(service, &request);
            seen.aspects
                .insert(format!("{service} (line)"), request.first_line);
        }
        if let Some(response) = response {
            seen.add("client", &response);
            seen.aspects.remove("client transfer-encoding");
            // Each proxy has its own words for an error, and its own compressor.
            let is_own = response.header("served-by").is_none();
            if is_own || response.header("content-encoding").is_some() {
                seen.aspects.remove("client (body)");
                seen.aspects.remove("client content-length");
            }
            if is_own {
                seen.aspects.remove("client content-type");
                seen.aspects.remove("client x-content-type-options");
            }
        }
        seen
    }

    /// Each aspect that differs, with both values. Another class of status or other pods stand for all that follows from them.
    pub(crate) fn differences(&self, ours: &Self) -> Vec<(String, String)> {
        let both = format!(
            "{} {:?} there, {} {:?} here",
            self.status, self.pods, ours.status, ours.pods
        );
        let status =
            (self.status != ours.status).then(|| (format!("status {}", ours.status), both.clone()));
        if self.status / 100 != ours.status / 100 || self.pods != ours.pods {
            return vec![status.unwrap_or(("pods".to_owned(), both))];
        }
        let aspects = BTreeSet::from_iter(self.aspects.keys().chain(ours.aspects.keys()));
        let different = aspects.into_iter().filter_map(|aspect| {
            let (there, here) = (self.aspects.get(aspect), ours.aspects.get(aspect));
            (there != here).then(|| (aspect.clone(), format!("{there:?} there, {here:?} here")))
        });
        status.into_iter().chain(different).collect()
    }

    fn add(&mut self, who: &str, message: &Message) {
        for (spelled, _) in &message.headers {
            let name = spelled.to_ascii_lowercase();
            let mut value = message.all(&name).join("\n");
            if name == "x-request-id" && value.len() == 32 {
                "(random)".clone_into(&mut value);
            }
            if name.starts_with("access-control-") {
                value = value.replace(", ", ",");
            }
            // Traefik has the address for want of a DNS.
            if name == "host" && value.starts_with("127.0.0.1:") {
                value = format!("{who}.shop.svc");
            }
            if name == MIXED_CASE {
                self.aspects
                    .insert(format!("{who} (spelling)"), spelled.clone());
            }
            if !UNCOMPARED.contains(&name.as_str()) {
                self.aspects.insert(format!("{who} {name}"), value);
            }
        }
        let size = message.body.len();
        let is_intact = message.body == text(size).as_bytes();
        self.aspects.insert(
            format!("{who} (body)"),
            format!("{size} bytes, intact: {is_intact}"),
        );
    }
}
