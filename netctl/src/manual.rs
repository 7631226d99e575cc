//! Shell completion and manual pages.

use std::{io::Write, path::Path};

use anyhow::Context;
use clap::CommandFactory;
use clap_complete::{Shell, generate};

use crate::cli::Cli;

/// Prints the script that completes commands.
pub(crate) fn complete(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    generate(shell, &mut Cli::command(), "netctl", &mut script);
    std::io::stdout()
        .write_all(&script)
        .context("print the script")
}

/// Writes `netctl.1`, `netctl-service.1` and so on.
pub(crate) fn write_pages(folder: &Path) -> anyhow::Result<()> {
    clap_mangen::generate_to(Cli::command(), folder)
        .with_context(|| format!("write manual pages to {}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_lists_the_flags() {
        reference_page::check_flags(Cli::command());
    }
}
