//! The rules for a pipeline's `spec.output`.

use crate::ingress::is_token;
use crate::kinds::located::Located;
use crate::kinds::receiver::{address_rule, check_secret_key, unless, url_rule};
use crate::log_pipeline::SASL_MECHANISMS;
use crate::names;
use crate::status::FieldError;

pub(super) const RECEIVERS: &[&str] = &["loki", "elasticsearch", "kafka", "otlp", "syslog", "http"];
const CREDENTIALS: &[&str] = &["basicAuth", "bearerToken", "apiKey"];
/// The follower sets these itself.
const OWN_HEADERS: [&str; 7] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "host",
    "transfer-encoding",
    "upgrade",
];
const OWN_LABELS: [&str; 5] = ["namespace", "pod", "container", "file", "node"];
const LABELS_MAX: usize = 10;
/// For headers, and for brokers.
const ITEMS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 2048;

pub(super) fn check(output: &Located<'_>, is_namespaced: bool, errors: &mut Vec<FieldError>) {
    let receivers = Vec::from_iter(output.set_members(RECEIVERS));
    let [(kind, receiver)] = &receivers[..] else {
        let hint = format!("set exactly one of {}", RECEIVERS.join(", "));
        errors.push(match receivers.get(1) {
            Some((_, second)) => second.forbidden(&hint),
            None => output.required(&hint),
        });
        return;
    };
    check_receiver(kind, receiver, errors);
    let unusable: &'static [&'static str] = match *kind {
        "syslog" => &["basicAuth", "bearerToken", "apiKey", "headers"],
        "kafka" => &["bearerToken", "apiKey", "headers"],
        _ => &[],
    };
    let why = format!("{kind} does not take it");
    errors.extend(
        output
            .set_members(unusable)
            .map(|(_, field)| field.forbidden(&why)),
    );
    let further = output.set_members(CREDENTIALS).skip(1);
    errors
        .extend(further.map(|(_, field)| {
            field.forbidden("set at most one of basicAuth, bearerToken, apiKey")
        }));
    if receiver.get("saslMechanism").is_set() && !output.get("basicAuth").is_set() {
        errors.push(
            output
                .get("basicAuth")
                .required("saslMechanism needs a user and a password"),
        );
    }
    check_tls(&output.get("tls"), receiver, errors);
    check_headers(output, errors);
    for key in secret_keys(output) {
        check_secret_key(&key, is_namespaced, errors);
    }
}

fn check_receiver(kind: &str, receiver: &Located<'_>, errors: &mut Vec<FieldError>) {
    match kind {
        "kafka" => {
            let brokers = receiver.get("brokers");
            errors.extend(brokers.not_empty("name a broker as host:port"));
            errors.extend(brokers.items_at_most(ITEMS_MAX));
            for broker in brokers.items() {
                errors.extend(broker.required_name(address_rule));
            }
            errors.extend(receiver.get("topic").required_name(topic_rule));
            errors.extend(receiver.get("saslMechanism").one_of(&SASL_MECHANISMS));
        }
        "syslog" => {
            errors.extend(receiver.get("address").required_name(address_rule));
            errors.extend(receiver.get("facility").between(1, 23));
            errors.extend(receiver.get("maxMessageBytes").between(2048, 1 << 20));
        }
        _ => errors.extend(receiver.get("url").required_name(url_rule)),
    }
    errors.extend(receiver.get("index").follows(index_rule));
    errors.extend(receiver.get("tenant").follows(header_value_rule));
    let labels = receiver.get("labels");
    errors.extend(labels.items_at_most(LABELS_MAX));
    for (name, value) in labels.entries() {
        errors.extend(label_rule(name).map(|rule| FieldError::invalid(&labels.path, name, &rule)));
        errors.extend(
            value
                .not_empty("")
                .or_else(|| value.bytes_at_most(TEXT_BYTES_MAX)),
        );
    }
}

fn check_tls(tls: &Located<'_>, receiver: &Located<'_>, errors: &mut Vec<FieldError>) {
    if tls.is_set() && receiver.get("url").text().starts_with("http://") {
        errors.push(tls.forbidden("has no effect with an http URL: use https"));
    }
    for (given, needed) in [("certificate", "key"), ("key", "certificate")] {
        if tls.get(given).is_set() && !tls.get(needed).is_set() {
            errors.push(
                tls.get(needed)
                    .required("a client's certificate and its key go together"),
            );
        }
    }
    if tls.value["insecureSkipVerify"] == true && tls.get("ca").is_set() {
        errors.push(
            tls.get("ca")
                .forbidden("has no effect with insecureSkipVerify"),
        );
    }
    errors.extend(tls.get("serverName").follows(names::dns_1123_subdomain));
}

fn check_headers(output: &Located<'_>, errors: &mut Vec<FieldError>) {
    let headers = output.get("headers");
    let has_credentials = output.set_members(CREDENTIALS).next().is_some();
    errors.extend(headers.items_at_most(ITEMS_MAX));
    for header in headers.items() {
        let (name, value) = (header.get("name"), header.get("value"));
        errors.extend(name.required_name(header_name_rule));
        if has_credentials && name.text().eq_ignore_ascii_case("authorization") {
            errors.push(name.forbidden("the output's credentials set this header"));
        }
        match (value.is_set(), header.get("valueFrom").is_set()) {
            (false, false) => errors.push(value.required("set value or valueFrom")),
            (true, true) => errors.push(value.forbidden("set value or valueFrom, not both")),
            _ => errors.extend(value.follows(header_value_rule)),
        }
    }
}

/// The references that are given, or that must be.
fn secret_keys<'a>(output: &Located<'a>) -> Vec<Located<'a>> {
    let mut keys = Vec::from(
        [
            "tls.ca",
            "tls.certificate",
            "tls.key",
            "bearerToken",
            "apiKey",
        ]
        .map(|path| output.get(path)),
    );
    keys.extend(
        output
            .get("headers")
            .items()
            .iter()
            .map(|header| header.get("valueFrom")),
    );
    keys.retain(Located::is_set);
    if output.get("basicAuth").is_set() {
        keys.extend(["basicAuth.username", "basicAuth.password"].map(|path| output.get(path)));
    }
    keys
}

fn topic_rule(topic: &str) -> Option<String> {
    let is_plain = topic
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    unless(
        is_plain && topic.len() <= 249,
        "must have at most 249 letters, digits, '.', '_' and '-'",
    )
}

fn index_rule(index: &str) -> Option<String> {
    let name = index.replace("{namespace}", "n").replace("{date}", "d");
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-+".contains(&byte));
    unless(
        is_plain && name.len() <= 160 && !name.starts_with(['_', '-', '+']),
        "must be a name in lower case, which may contain {namespace} and {date}",
    )
}

fn label_rule(name: &str) -> Option<String> {
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    unless(
        is_plain
            && name.len() <= 128
            && name.starts_with(char::is_alphabetic)
            && !OWN_LABELS.contains(&name),
        "must begin with a letter, have only letters, digits and '_', and not be namespace, pod, container, file or node",
    )
}

fn header_name_rule(name: &str) -> Option<String> {
    let is_own = OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own));
    unless(
        is_token(name) && !is_own,
        "must be the name of a header that the follower does not set itself",
    )
}

fn header_value_rule(value: &str) -> Option<String> {
    let is_plain = value
        .bytes()
        .all(|byte| byte.is_ascii_graphic() || byte == b' ');
    unless(
        is_plain && value.len() <= TEXT_BYTES_MAX,
        "must be at most 2048 printable ASCII characters",
    )
}
