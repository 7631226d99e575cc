//! The `format`s of strings that Kubernetes checks.

use std::{net::Ipv6Addr, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use regex_automata::meta::Regex;

use fairlead_syntax::names;

/// Whether a text matches a regular expression, which is compiled on first use.
macro_rules! has_form {
    ($text:expr, $pattern:expr) => {{
        static FORM: LazyLock<Regex> =
            LazyLock::new(|| Regex::new($pattern).expect("a test compiles every format"));
        FORM.is_match($text)
    }};
}

/// Whether `text` has the format. Any text has a format that Kubernetes does not know.
pub(super) fn admits(format: &str, text: &str) -> bool {
    match format.replace('-', "").as_str() {
        "bsonobjectid" => has_form!(text, "^[[:xdigit:]]{24}$"),
        "byte" => STANDARD.decode(text).is_ok(),
        "cidr" => is_cidr(text),
        "creditcard" => is_card_number(text),
        "date" => is_date(text),
        "datetime" => is_date_time(text),
        "duration" => is_duration(text),
        "email" => is_email(text),
        "hexcolor" => has_form!(text, "^#?([[:xdigit:]]{3}){1,2}$"),
        "hostname" => is_host_name(text),
        "ipv4" => is_ipv4(text),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10(text),
        "isbn13" => is_isbn13(text),
        "k8slongname" => names::dns_1123_subdomain(text).is_none(),
        "k8sshortname" => names::dns_1123_label(text).is_none(),
        "mac" => is_mac(text),
        "rgbcolor" => is_rgb_color(text),
        "ssn" => has_form!(text, "^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$"),
        "uri" => is_uri(text),
        "uuid" => uuid_digits(text).is_some(),
        "uuid3" => uuid_digits(text).is_some_and(|digits| digits[12] == 3),
        "uuid4" => uuid_digits(text).is_some_and(|digits| digits[12] == 4 && digits[16] >> 2 == 2),
        "uuid5" => uuid_digits(text).is_some_and(|digits| digits[12] == 5 && digits[16] >> 2 == 2),
        _ => true,
    }
}

fn is_date(text: &str) -> bool {
    has_form!(text, "^[0-9]{4}-[0-9]{2}-[0-9]{2}$") && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    const TIME: &str =
        r"^([01][0-9]|2[0-3])(:[0-5][0-9]){2}(\.[0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})$";
    let parts = text.split_once(['T', 't']);
    parts.is_some_and(|(date, time)| is_date(date) && has_form!(time, TIME))
}

/// Go's form (`1h30m`), or numbers with units in words (`3 days`).
fn is_duration(text: &str) -> bool {
    const GO: &str = r"^[-+]?(0|(([0-9]+\.?[0-9]*|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))+)$";
    const WORDS: &str = r"(?i)[0-9]+ *((ns|us|µs|ms|s|m|h|hr|d|w|wk)([^a-z]|$)|nano|micro|milli|sec|min|hour|day|week)";
    has_form!(text, GO) || has_form!(text, WORDS)
}

/// An address of RFC 5322, alone or as `Name <address>`.
fn is_email(text: &str) -> bool {
    const ADDRESS: &str = r#"^([^\x00-\x20()<>\[\]:;@\\,."]+(\.[^\x00-\x20()<>\[\]:;@\\,."]+)*|"[^"]+")@[^\x00-\x20()<>:;@\\,."]+(\.[^\x00-\x20()<>:;@\\,."]+)*$"#;
    let text = text.trim();
    let named = text
        .strip_suffix('>')
        .and_then(|rest| rest.rsplit_once('<'));
    has_form!(named.map_or(text, |(_, address)| address), ADDRESS)
}

fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_alphanumeric() || c == '-')
    };
    let has_top_level = text
        .rsplit_once('.')
        .is_none_or(|(_, last)| last.len() > 1 && last.chars().all(char::is_alphabetic));
    text.len() <= 255 && has_top_level && text.split('.').all(is_label)
}

/// Kubernetes admits leading zeros here, which the standard library refuses.
fn is_ipv4(text: &str) -> bool {
    has_form!(text, r"^[0-9]+(\.[0-9]+){3}$") && text.split('.').all(|n| n.parse::<u8>().is_ok())
}

fn is_cidr(text: &str) -> bool {
    text.split_once('/').is_some_and(|(address, prefix)| {
        let fits = |bits_max| prefix.parse::<u8>().is_ok_and(|bits| bits <= bits_max);
        (is_ipv4(address) && fits(32)) || (address.parse::<Ipv6Addr>().is_ok() && fits(128))
    })
}

/// 6, 8 or 20 bytes, as `00:00:5e:00:53:01`, `00-00-5e-00-53-01` or `0000.5e00.5301`.
fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)].iter().any(|&(mark, width)| {
        let is_group = |group: &str| group.len() == width && digits(group, 16).len() == width;
        text.split(mark).all(is_group) && matches!(digits(text, 16).len(), 12 | 16 | 40)
    })
}

fn is_rgb_color(text: &str) -> bool {
    let inner = text
        .strip_prefix("rgb(")
        .and_then(|rest| rest.strip_suffix(')'));
    inner.is_some_and(|inner| {
        let is_byte = |part: &str| part.trim().parse::<u8>().is_ok();
        inner.split(',').count() == 3 && inner.split(',').all(is_byte)
    })
}

/// An absolute URI or an absolute path, without control characters or spaces in its host.
fn is_uri(text: &str) -> bool {
    const URI: &str = r"^(/|[A-Za-z][A-Za-z0-9+.-]*:(//[^/?# ]*([/?#]|$)|/?([^/]|$)))";
    has_form!(text, URI) && !text.contains(char::is_control)
}

fn uuid_digits(text: &str) -> Option<Vec<u32>> {
    const UUID: &str = "^[[:xdigit:]]{8}(-?[[:xdigit:]]{4}){3}-?[[:xdigit:]]{12}$";
    has_form!(text, UUID).then(|| digits(text, 16))
}

fn is_isbn10(text: &str) -> bool {
    let text = text.replace([' ', '-'], "");
    let values = text.chars().map(|c| c.to_digit(10).unwrap_or(10));
    has_form!(&text, "^[0-9]{9}[0-9X]$")
        && values
            .zip(1..)
            .map(|(n, w)| n * w)
            .sum::<u32>()
            .is_multiple_of(11)
}

fn is_isbn13(text: &str) -> bool {
    let text = text.replace([' ', '-'], "");
    let weighted = digits(&text, 10).into_iter().zip([1, 3].iter().cycle());
    has_form!(&text, "^[0-9]{13}$") && weighted.map(|(n, w)| n * w).sum::<u32>().is_multiple_of(10)
}

/// 13 to 16 digits with Luhn's checksum (ISO/IEC 7812-1).
fn is_card_number(text: &str) -> bool {
    let digits = digits(text, 10);
    let weighted = digits.iter().rev().zip([1, 2].iter().cycle());
    let sum: u32 = weighted.map(|(n, w)| n * w / 10 + n * w % 10).sum();
    (13..=16).contains(&digits.len()) && sum.is_multiple_of(10)
}

/// The values of the digits in a text.
fn digits(text: &str, radix: u32) -> Vec<u32> {
    text.chars().filter_map(|c| c.to_digit(radix)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_tells_good_text_from_bad() {
        const UUID: &str = "f47ac10b-58cc-4372-a567-0e02b2c3d479";
        for (format, good, bad) in [
            ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
            ("byte", "aGk=", "a*"),
            ("cidr", "2001:db8::/64", "10.0.0.0/33"),
            ("creditcard", "4111 1111 1111 1111", "4111111111111112"),
            ("date", "2024-02-29", "2023-02-29"),
            (
                "date-time",
                "2024-01-01T10:00:00.5+01:00",
                "2024-01-01T10:00",
            ),
            ("duration", "1h30.5m", "soon"),
            ("duration", "3 days", "3 years"),
            ("email", "Jo <jo.x@example.com>", "jo@"),
            ("hexcolor", "#fa0", "#fa01"),
            ("hostname", "a-1.example.com", "-a.example.com"),
            ("ipv4", "010.0.0.1", "10.0.0.256"),
            ("ipv6", "::1", "10.0.0.1"),
            ("isbn", "0321751043", "0321751044"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("k8s-long-name", "a.b", "A.b"),
            ("k8s-short-name", "a-b", "a.b"),
            ("mac", "00:00:5e:00:53:01", "00:00:5e:00:53"),
            ("rgbcolor", "rgb(1, 2, 255)", "rgb(1,2,256)"),
            ("ssn", "111-22-3333", "111-22-333"),
            ("uri", "https://example.com/a?b", "example.com/a"),
            ("uri", "urn:a:b", "http://a b/"),
            ("uuid", UUID, "f47ac10b"),
            ("uuid4", UUID, "f47ac10b-58cc-3372-a567-0e02b2c3d479"),
        ] {
            assert!(admits(format, good), "{format} {good}");
            assert!(!admits(format, bad), "{format} {bad}");
        }
        assert!(admits("unheard-of", "anything"));
    }
}
