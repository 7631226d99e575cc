//! Named formats: `format.dns1123Label().validate(name)`.

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_syntax::names;

use super::{Function, overloads, strings, time, url::Url};
use crate::value::Value::{self, String as Text};

/// A kind of text, and the rules that a text can break.
pub(crate) struct Format {
    pub name: &'static str,
    broken_rules: fn(&str) -> Vec<String>,
}

/// Defines `FORMATS`, and `FUNCTIONS` with one `format.NAME()` for each.
macro_rules! formats {
    ($($name:literal => $broken_rules:expr,)+) => {
        static FORMATS: &[Format] = &[$(Format { name: $name, broken_rules: $broken_rules },)+];

        pub(super) static FUNCTIONS: &[Function] = &[
            $(overloads!(concat!("format.", $name), "-> format", |_|
                [] => named($name).map_or_else(super::no_overload, Ok),
            ),)+
            overloads!("format.named", "string -> optional:format", |_|
                [Text(name)] => Value::optional(named(name)),
            ),
            overloads!("validate", ".format string -> optional:list:string", |meter|
                [Value::Format(format), Text(text)] => {
                    meter.scan(text.len() * 8)?;
                    let rules = (format.broken_rules)(text);
                    let list = strings::list_of(meter, rules.iter().map(String::as_str))?;
                    Value::optional((!rules.is_empty()).then_some(list))
                }
            ),
        ];
    };
}

formats! {
    "dns1123Label" => |text| Vec::from_iter(names::dns_1123_label(text)),
    "dns1123Subdomain" => |text| Vec::from_iter(names::dns_1123_subdomain(text)),
    "dns1035Label" => |text| Vec::from_iter(names::dns_1035_label(text)),
    "dns1123LabelPrefix" => |text| Vec::from_iter(names::dns_1123_label(&completed(text))),
    "dns1123SubdomainPrefix" => |text| Vec::from_iter(names::dns_1123_subdomain(&completed(text))),
    "dns1035LabelPrefix" => |text| Vec::from_iter(names::dns_1035_label(&completed(text))),
    "qualifiedName" => names::qualified_name,
    "labelValue" => |text| Vec::from_iter(names::label_value(text)),
    "uri" => |text| Vec::from_iter(Url::parse(text).err()),
    "uuid" => |text| unless(is_uuid(text), "does not match the UUID format"),
    "byte" => |text| unless(STANDARD.decode(text).is_ok(), "invalid base64"),
    "date" => |text| unless(time::parse_date(text).is_some(), "invalid date"),
    "datetime" => |text| unless(time::parse_timestamp(text).is_some(), "invalid datetime"),
}

fn named<'a>(name: &str) -> Option<Value<'a>> {
    FORMATS
        .iter()
        .find(|format| format.name == name)
        .map(Value::Format)
}

fn unless(holds: bool, rule: &str) -> Vec<String> {
    Vec::from_iter((!holds).then(|| rule.to_owned()))
}

/// A prefix may end with a dash, because generated characters follow.
fn completed(prefix: &str) -> String {
    match prefix.strip_suffix('-') {
        Some(start) if !start.is_empty() => format!("{start}a"),
        _ => prefix.to_owned(),
    }
}

/// Five groups of hexadecimal digits; the dashes between them are optional.
fn is_uuid(text: &str) -> bool {
    let mut rest = text;
    for length in [8, 4, 4, 4, 12] {
        if length != 8 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        match rest.split_at_checked(length) {
            Some((group, after)) if group.bytes().all(|b| b.is_ascii_hexdigit()) => rest = after,
            _ => return false,
        }
    }
    rest.is_empty()
}
