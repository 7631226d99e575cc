//! A node's proxy. Its agent starts it.

use std::{io::IsTerminal, process::ExitCode};

use clap::Parser;
use fairlead_proxy::Allocator;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

fn main() -> ExitCode {
    let options = fairlead_proxy::Options::parse();
    let levels = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    // h2 warns of what clients do, so any client could fill the log.
    let levels = levels.add_directive("h2=error".parse().expect("it is a directive"));
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        // The proxy outlives whoever reads its log.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal())
        .with_env_filter(levels)
        .init();
    match fairlead_proxy::run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("the proxy cannot run: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn reference_lists_the_flags() {
        reference_page::check_flags(fairlead_proxy::Options::command());
    }
}
