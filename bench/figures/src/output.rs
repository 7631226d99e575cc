//! The options by which a benchmark prints and saves its figures.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;

use crate::table::{Style, Table};

/// Where figures go, and in which form.
#[derive(Args, Debug)]
pub struct Output {
    /// Print JSON instead of tables.
    #[arg(long)]
    json: bool,
    /// Print tables as bench/results.md has them.
    #[arg(long)]
    markdown: bool,
    /// Also write the figures to JSON files in this folder.
    #[arg(long, value_name = "FOLDER")]
    output: Option<PathBuf>,
}

impl Output {
    /// Writes `NAME.json`, if the user has named a folder.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, name: &str, figures: &Value) -> Result<()> {
        let Some(folder) = &self.output else {
            return Ok(());
        };
        let path = folder.join(format!("{name}.json"));
        std::fs::write(&path, format!("{figures:#}"))
            .with_context(|| format!("write {}", path.display()))
    }

    /// Prints either the figures or their tables.
    ///
    /// # Errors
    /// The standard output is closed.
    pub fn print(&self, figures: &Value, tables: &[Table]) -> Result<()> {
        let text = self.text(figures, tables);
        io::stdout()
            .write_all(text.as_bytes())
            .context("print the figures")
    }

    fn text(&self, figures: &Value, tables: &[Table]) -> String {
        let style = match (self.json, self.markdown) {
            (true, _) => return format!("{figures:#}\n"),
            (false, true) => Style::Markdown,
            (false, false) => Style::Plain,
        };
        tables.iter().map(|table| table.text(style)).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Options {
        #[command(flatten)]
        output: Output,
    }

    fn parse(flags: &[&str]) -> Output {
        Options::parse_from(["bench"].iter().chain(flags)).output
    }

    #[test]
    fn flags_choose_the_form() {
        for (flags, expected) in [
            (&[][..], "\nRates\nget\n7\n"),
            (&["--markdown"], "\n### Rates\n\n| get |\n|---|\n| 7 |\n"),
            (&["--json"], "7\n"),
        ] {
            let mut table = Table::new("Rates", ["get"]);
            table.add(["7"]);
            assert_eq!(parse(flags).text(&json!(7), &[table]), expected);
        }
    }

    #[test]
    fn figures_are_saved_in_the_named_folder() {
        let folder = tempfile::tempdir().unwrap();
        let output = parse(&["--output", folder.path().to_str().unwrap()]);
        output.save("api", &json!(7)).unwrap();
        assert_eq!(std::fs::read(folder.path().join("api.json")).unwrap(), b"7");
    }
}
