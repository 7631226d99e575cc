//! What a parser has against a file, in the terms of who wrote it.

use fairlead_config::unseen;
use serde_saphyr::Error;

/// Where a file is wrong, and how.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    /// Counted from 1; 0 where no line is to blame.
    pub(crate) line: u64,
    /// Counted from 1, in characters.
    pub(crate) column: u64,
    /// Whether it is a field that is wrong, and not the text as such.
    pub(crate) is_of_field: bool,
    pub(crate) text: String,
}

impl Problem {
    /// Tells what is wrong with `text`.
    pub(crate) fn of(error: &Error, text: &str) -> Self {
        let location = error.location();
        let (line, column) =
            location.map_or((0, 0), |location| (location.line(), location.column()));
        // The parser stumbles where the next word begins, or on the line after, or only misses a field.
        let until = usize::try_from(line).unwrap_or(usize::MAX);
        let of_text = |(line, column, text): (usize, usize, String)| Self {
            line: line as u64,
            column: column as u64,
            is_of_field: false,
            text,
        };
        if let Some(one) = unseen(text, until).or_else(|| unseen(text, usize::MAX)) {
            return of_text((one.line, one.column, one.to_string()));
        }
        if let Some(problem) = tab_before_text(text, until).or_else(|| no_colon(error, text, until))
        {
            return of_text(problem);
        }
        Self {
            line,
            column,
            is_of_field: true,
            text: told(error.without_snippet()),
        }
    }
}

/// The last tab that a line begins with, after spaces or none. YAML takes no indentation by tabs.
fn tab_before_text(text: &str, until: usize) -> Option<(usize, usize, String)> {
    let lines = text.lines().enumerate().take(until);
    let locations = lines.filter_map(|(index, line)| {
        let column = line.find(|character| character != ' ')?;
        let is_tab = line[column..].starts_with('\t') && !line.trim().is_empty();
        is_tab.then_some((index + 1, column + 1))
    });
    let (line, column) = locations.last()?;
    let problem = "there is a tab before the text: indent with spaces".to_owned();
    Some((line, column, problem))
}

/// A line that was to be a field and is none.
fn no_colon(error: &Error, text: &str, line: usize) -> Option<(usize, usize, String)> {
    let written = text.lines().nth(line.checked_sub(1)?)?;
    let field = written.trim().trim_start_matches("- ");
    let is_field = field.contains(": ") || field.ends_with(':');
    let is_open = field.contains(['[', ']', '{', '}', '"', '\'']);
    let is_syntax = matches!(error.without_snippet(), Error::ExternalMessage { .. });
    if is_field || is_open || !is_syntax {
        return None;
    }
    let problem = format!("`{field}` has no colon with a space behind it: write `name: value`");
    Some((
        line,
        written.len() - written.trim_start().len() + 1,
        problem,
    ))
}

fn told(error: &Error) -> String {
    match error {
        Error::NullIntoString { .. } => "has no value".to_owned(),
        Error::SerdeMissingField { field, .. } => format!("`{field}` is missing, or has no value"),
        Error::Unexpected {
            expected: "sequence start",
            ..
        } => "has to be a list: begin each entry with `- `, or write them as [a, b]".to_owned(),
        Error::Unexpected {
            expected: "mapping start",
            ..
        } => "has to be fields with their values, `name: value`".to_owned(),
        Error::DuplicateMappingKey { key, .. } => {
            let key = key.as_deref().unwrap_or("a field");
            format!(
                "`{key}` is given twice: if the next entry of a list begins here, put `- ` before it"
            )
        }
        Error::InvalidScalar { ty: "u16", .. } => whole_number(u16::MAX.into()),
        Error::InvalidScalar { ty: "u32", .. } => whole_number(u32::MAX.into()),
        Error::InvalidScalar { ty: "u64", .. } => whole_number(u64::MAX),
        Error::InvalidScalar { ty: "boolean", .. } => "is neither true nor false".to_owned(),
        Error::SerdeUnknownVariant {
            variant, expected, ..
        } => format!("`{variant}` is none of {}", expected.join(", ")),
        Error::Eof { .. } => "there is nothing in the file".to_owned(),
        Error::MultipleDocuments { .. } => {
            "there is a second document: remove the line `---`".to_owned()
        }
        other => {
            let text = other.to_string();
            // It ends with its location, which is told already.
            let location = other.location().map(|location| {
                format!(" at line {}, column {}", location.line(), location.column())
            });
            text.replace(&location.unwrap_or_default(), "")
        }
    }
}

fn whole_number(max: u64) -> String {
    format!("has to be a whole number from 0 to {max}")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fairlead_api::balancing::Scheduler;
    use fairlead_proto_node::DataplaneState;

    use crate::{compile::compile, field::Seed, file::File};

    const FILE: &str = "\
node:
  address: 192.0.2.11
  uplinks: [eth0]
services:
- name: web
  vips: [203.0.113.1]
  ports: [80]
  scheduler: rr
  backends:
  - address: 192.0.2.21
    weight: 2
";

    fn parse(from: &str, to: &str) -> Result<File, String> {
        assert!(FILE.contains(from), "{from}");
        let text = FILE.replace(from, to);
        File::parse(Path::new("f"), &text).map_err(|invalid| invalid.to_string())
    }

    #[test]
    fn words_may_be_in_any_case() {
        for word in ["maglev", "Maglev", "MAGLEV", "\"Maglev\""] {
            let file = parse("rr", word).unwrap();
            assert_eq!(file.services[0].scheduler, Scheduler::Maglev, "{word}");
        }
    }

    /// What becomes of a file, wherever its words stand.
    fn meaning(from: &str, to: &str) -> DataplaneState {
        compile(&parse(from, to).unwrap(), Seed([0; 16]))
    }

    #[test]
    fn empty_value_is_as_if_the_field_were_left_out() {
        let without = meaning("    weight: 2\n", "");
        assert_eq!(meaning("weight: 2", "weight:"), without);
        assert_eq!(meaning("weight: 2", "weight: ~"), without);
        let without = meaning("  scheduler: rr\n", "");
        let optional = "scheduler protocol forwarding tunnel tracking affinity timeouts drain source_ranges \
                        announce health group_ports affinity_prefix quorum hysteresis sorry";
        for field in optional.split_whitespace() {
            assert_eq!(
                meaning("scheduler: rr", &format!("{field}:")),
                without,
                "{field}"
            );
        }
        let without = parse("rr", "rr").unwrap().node.value;
        for field in
            "name other_address hash_seed bpffs cgroup state_dir flows xdp".split_whitespace()
        {
            let file = parse("uplinks", &format!("{field}:\n  uplinks")).unwrap();
            assert_eq!(file.node.value, without, "{field}");
        }
        let health =
            |rest: &str| meaning("scheduler: rr", &format!("health: {{check: TCP{rest}}}"));
        for field in "port path host status body send name command interval timeout rise fall"
            .split_whitespace()
        {
            assert_eq!(health(&format!(", {field}: ")), health(""), "{field}");
        }
    }

    #[test]
    fn slips_of_the_hand_are_told_in_the_writers_terms() {
        let cases = [
            (
                "name: web",
                "name:",
                "f:5:7: services[0].name: has no value",
            ),
            (
                "  address: 192.0.2.11\n",
                "",
                "f:2:3: node: `address` is missing, or has no value",
            ),
            (
                "address: 192.0.2.11",
                "address:",
                "f:2:10: node.address: has no value",
            ),
            (
                "scheduler: rr",
                "scheduler\u{a0}: rr",
                "f:8:12: there is a no-break space (U+00A0): write a plain one",
            ),
            (
                "scheduler: rr",
                "scheduler:\u{a0}rr",
                "f:8:13: there is a no-break space (U+00A0): write a plain one",
            ),
            (
                "  scheduler: rr",
                "\u{a0} scheduler: rr",
                "f:8:1: there is a no-break space (U+00A0): write a plain one",
            ),
            (
                "  scheduler: rr",
                "\tscheduler: rr",
                "f:8:1: there is a tab before the text: indent with spaces",
            ),
            (
                "  scheduler: rr",
                "  \tscheduler: rr",
                "f:8:3: there is a tab before the text: indent with spaces",
            ),
            (
                "- name: web",
                "  name: web",
                "f:5:3: services: has to be a list: begin each entry with `- `, or write them as [a, b]",
            ),
            (
                "  - address: 192.0.2.21",
                "    address: 192.0.2.21",
                "f:10:5: services[0].backends: has to be a list: begin each entry with `- `, or write them as [a, b]",
            ),
            (
                "  - address: 192.0.2.21",
                "  - 192.0.2.21",
                "f:10:5: services[0].backends[0]: has to be fields with their values, `name: value`",
            ),
            (
                "  - address: 192.0.2.21\n    weight: 2",
                "  - 192.0.2.21",
                "f:10:5: services[0].backends[0]: has to be fields with their values, `name: value`",
            ),
            (
                "    weight: 2",
                "    address: 192.0.2.22",
                "f:11:5: services[0].backends[0]: `address` is given twice: if the next entry of a list begins here, put `- ` before it",
            ),
            (
                "[203.0.113.1]",
                "203.0.113.1",
                "f:6:9: services[0].vips: has to be a list: begin each entry with `- `, or write them as [a, b]",
            ),
            (
                "[80]",
                "80",
                "f:7:10: services[0].ports: has to be a list: begin each entry with `- `, or write them as [a, b]",
            ),
            (
                "weight: 2",
                "weight: heavy",
                "f:11:13: services[0].backends[0].weight: has to be a whole number from 0 to 65535",
            ),
            (
                "weight: 2",
                "quic_server_id: 192.0.2.21",
                "f:11:21: services[0].backends[0].quic_server_id: has to be a whole number from 0 to 18446744073709551615",
            ),
            (
                "weight: 2",
                "weight: 70000",
                "f:11:13: services[0].backends[0].weight: has to be a whole number from 0 to 65535",
            ),
            (
                "scheduler: rr",
                "scheduler: fastest",
                "f:8:3: services[0].scheduler: `fastest` is none of maglev, rr, wrr, lc, wlc, sh, dh, sed, nq",
            ),
            (
                "scheduler: rr",
                "scheduler rr",
                "f:8:3: `scheduler rr` has no colon with a space behind it: write `name: value`",
            ),
            (
                "scheduler: rr",
                "scheduler:rr",
                "f:8:3: `scheduler:rr` has no colon with a space behind it: write `name: value`",
            ),
            (
                "scheduler: rr",
                "announce: maybe",
                "f:8:13: services[0].announce: is neither true nor false",
            ),
            (
                "scheduler: rr",
                "affinity: 10",
                "f:8:3: services[0].affinity: invalid type: integer `10`, expected a duration with its unit, such as 500ms, 30s, 15m or 1h",
            ),
            (
                "services:",
                "---\nservices:",
                "f:5:1: there is a second document: remove the line `---`",
            ),
            (FILE, "", "f:1:1: there is nothing in the file"),
            (FILE, "# nothing\n", "f:2:1: there is nothing in the file"),
        ];
        let wrong: Vec<String> = cases
            .into_iter()
            .filter_map(|(from, to, expected)| {
                let told = parse(from, to).map_or_else(|told| told, |_| "fine".to_owned());
                (told != expected).then(|| format!("{to:?}\n    {told}\n    {expected}"))
            })
            .collect();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
