//! Writes to stdout: text for people, JSON or YAML for programs.

use std::io::{self, Write};

use anyhow::Context;
use clap::ValueEnum;
use fairlead_types::terminal;
use serde::Serialize;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Aligned columns.
    Table,
    /// Aligned columns, with additional ones.
    Wide,
    /// A JSON array of objects.
    Json,
    /// The same in YAML.
    Yaml,
}

impl Output {
    /// Whether the format is a table.
    pub(crate) fn is_for_people(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }
}

/// Writes JSON or YAML.
pub(crate) fn document(output: Output, document: &impl Serialize) -> anyhow::Result<()> {
    let text = if output == Output::Yaml {
        yaml(document, true)?
    } else {
        format!("{}\n", serde_json::to_string_pretty(document)?)
    };
    write_exactly(&text).map(drop)
}

/// Writes a YAML document for kubectl, which reads YAML 1.1. There a bare `yes` or `on` is no text.
pub(crate) fn manifest(object: &impl Serialize) -> anyhow::Result<()> {
    write_exactly(&format!("---\n{}", yaml(object, false)?)).map(drop)
}

/// Formats YAML. kubectl reads version 1.1.
pub(crate) fn yaml(document: &impl Serialize, is_yaml_12: bool) -> anyhow::Result<String> {
    // Each value stays on its line, for `grep`.
    let options = serde_saphyr::ser_options! { yaml_12: is_yaml_12, no_lang_directive: true, prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(document, options).context("cannot write YAML")
}

/// Writes text for people. Others chose the names in it, so nothing but its line breaks may command the terminal.
pub(crate) fn write(text: &str) -> anyhow::Result<()> {
    write_exactly(&printable(text)).map(drop)
}

/// Writes a warning to stderr, as one line.
pub(crate) fn warn(text: &str) {
    eprintln!("warning: {}", terminal::escape(text));
}

/// Escapes each line of `text`.
pub(crate) fn printable(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(terminal::escape)).join("\n")
}

/// Writes a document, or text that is escaped already. Returns whether anybody still reads it.
pub(crate) fn write_exactly(text: &str) -> anyhow::Result<bool> {
    match io::stdout().write_all(text.as_bytes()) {
        // A reader such as `head` may close the pipe early.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        outcome => outcome.map(|()| true).context("cannot write the output"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn text_keeps_its_lines_and_commands_no_terminal() {
        assert_eq!(
            printable("path  /\x1bc\u{202e}\r\n\nhost  é\n"),
            "path  /\\u001bc\\u202e\\u000d\n\nhost  é\n"
        );
    }

    #[test]
    fn yaml_for_kubectl_quotes_what_it_would_read_as_booleans() {
        let text = yaml(&json!({"on": "yes"}), false).unwrap();
        assert_eq!(text, "\"on\": \"yes\"\n");
    }

    #[test]
    fn yaml_reads_back_as_the_same_values() {
        let texts = [
            "", "null", "true", "12", "0080", "1e3", "0x1f", "a: b", "::", "fd00::", "[::1]:80",
            "*", "- a", "# a", " a ", "a\nb\n",
        ];
        let document = json!([{"texts": texts, "long": "word ".repeat(40), "empty": [[], {}], "numbers": [0.0, u64::MAX]}]);
        let text = yaml(&document, true).unwrap();
        assert_eq!(
            serde_saphyr::from_str::<Value>(&text).unwrap(),
            document,
            "{text}"
        );
    }
}
