//! `netctl console`: a one-time link that signs a browser in.

use std::{
    env,
    io::{self, IsTerminal},
    process::{Command, Stdio},
};

use anyhow::{Context, ensure};
use clap::Args;
use fairlead_client::Client;
use serde_json::json;

use crate::{global::Global, output, source};

#[derive(Args)]
pub(crate) struct Options {
    /// Only print the link.
    #[arg(long)]
    no_open: bool,
}

pub(crate) async fn run(global: &Global, options: &Options) -> anyhow::Result<()> {
    ensure!(
        global.socket.is_none() && global.node.is_none(),
        "the control plane serves the console: leave out --socket and --node"
    );
    let profile = source::profile(global)?;
    let server = profile.server().trim_end_matches('/').to_owned();
    let response = Client::of(profile)?
        .post("/console/api/link", &json!({}))
        .await;
    let response =
        response.with_context(|| format!("cannot get a link to the console from {server}"))?;
    let path = response["path"]
        .as_str()
        .filter(|path| path.starts_with("/console/"));
    let url = format!(
        "{server}{}",
        path.context("the server's response has no link")?
    );
    if !global.output.is_for_people() {
        return output::document(
            global.output,
            &json!({"url": url, "expires": response["expires"]}),
        );
    }
    output::write(&format!("{url}\n"))?;
    eprintln!("The link signs you in once, within 5 minutes.");
    if !options.no_open && io::stdout().is_terminal() {
        open(&url);
    }
    Ok(())
}

/// Does nothing without a display, where xdg-open would start a text browser.
fn open(url: &str) {
    if ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .all(|name| env::var_os(name).is_none())
    {
        return;
    }
    let mut opener = Command::new("xdg-open");
    opener
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // It may last as long as the browser, so nothing waits for it.
    if let Err(error) = opener.spawn() {
        eprintln!("warning: cannot run xdg-open ({error}): open the link yourself");
    }
}
