//! `netctl image`: the nodes' images, and making new ones.

mod make;

use std::path::{self, PathBuf};

use anyhow::Context;
use clap::Subcommand;
use fairlead_client::Client;
use fairlead_views::{
    images::{Change, Image},
    merge::{self, OnNode},
    query,
};
use serde_json::json;

use crate::{
    global::Global,
    output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const IMAGES: &[Column<OnNode<Image>>] = &[
    column("NODE", |row| cell(&row.node)),
    column("IMAGE", |row| cell(&row.body.name)),
    column("ID", |row| {
        let digits = row.body.id.trim_start_matches("sha256:");
        digits.chars().take(12).collect()
    }),
    column("BYTES", |row| cell(&row.body.bytes)),
    column("ORIGIN", |row| cell(&row.body.origin)),
    column("PRIVATE", |row| cell(&row.body.private)),
    column("IN USE", |row| cell(&row.body.in_use)),
    wide("DIGEST", |row| cell(&row.body.digest)),
];

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List each node's images.
    Ls,
    /// Pull an image to one node, with that node's credentials. Needs --socket.
    Pull {
        /// The image's name.
        image: String,
    },
    /// Import an OCI or Docker archive on one node. Needs --socket.
    Import {
        /// The archive.
        file: PathBuf,
    },
    /// Remove an image from one node. Running containers are not affected. Needs --socket.
    Rm {
        /// The image's name.
        image: String,
    },
    /// Make an image from a file tree, without a daemon or a Dockerfile.
    Pack(Box<make::Pack>),
    /// Build an image from a Dockerfile. Needs BuildKit's buildctl and a running buildkitd.
    Build(Box<make::Build>),
}

pub(crate) async fn run(global: Global, command: Command) -> anyhow::Result<()> {
    let change = match command {
        Command::Ls => {
            let source = Source::new(&global)?;
            let rows: Vec<_> = merge::by_node(source.view(&query::Images {}).await?).collect();
            return print_rows(global.output, IMAGES, &rows, "No images.");
        }
        Command::Pack(pack) => return print(&global, &[pack.run().await?]),
        Command::Build(build) => return print(&global, &[build.run().await?]),
        Command::Pull { image } => Change::Pull(image),
        Command::Import { file } => Change::Import(path::absolute(file)?),
        Command::Rm { image } => Change::Remove(image),
    };
    let socket = global.socket.as_ref().context(
        "run this command on the node, with --socket /var/lib/fairlead/agent/agent.sock",
    )?;
    let agent = Client::socket(socket);
    let names = agent.post_slow("/images", &json!(change)).await?;
    print(&global, &serde_json::from_value::<Vec<String>>(names)?)
}

/// Prints one name per line.
fn print(global: &Global, names: &[String]) -> anyhow::Result<()> {
    if global.output.is_for_people() {
        output::write(&(names.join("\n") + "\n"))
    } else {
        output::document(global.output, &names)
    }
}
