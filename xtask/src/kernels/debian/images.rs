//! A registry with a self-signed certificate on the router, which holds busybox and PostgreSQL.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use testbed::Registry;

use super::server::{ROUTER, Server};
use crate::cargo::run_to_end;
use crate::kernels::initramfs::libraries;
use crate::setup::{guest, server::postgres};

/// The registry's address.
pub(super) const REGISTRY: &str = "192.0.2.1:5000";
/// The name of its certificate's file, for [`Server::file`].
pub(super) const CERTIFICATE: &str = "certificate.pem";

pub(in crate::kernels) const POSTGRES_PROGRAMS: &str = "usr/lib/postgresql/15/bin";

/// Starts the registry, and pushes the images.
pub(super) fn serve(server: &Server) -> Result<Registry> {
    let (certificate, key) = (server.file(CERTIFICATE), server.file("key.pem"));
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext".split(' '));
    openssl.arg(format!("subjectAltName=IP:{ROUTER}"));
    openssl.arg("-out").arg(&certificate);
    run_to_end(openssl.arg("-keyout").arg(&key), "openssl req")?;
    let command = server
        .router
        .command(Registry::program(&server.workspace))?;
    let registry = Registry::start_at(REGISTRY, command, &server.file(""), &certificate, &key)?;

    let tree = server.file("image");
    let busybox = guest::root(&server.workspace).join("bin/busybox");
    copy(&busybox, &tree.join("bin/sh"))?;
    push(server, &tree, "busybox")?;
    add_postgres(&postgres(&server.workspace), &tree)?;
    push(server, &tree, "postgres")?;
    Ok(registry)
}

/// Adds the files that the server, `initdb` and `psql` need.
pub(in crate::kernels) fn add_postgres(packages: &Path, tree: &Path) -> Result<()> {
    let programs = ["postgres", "initdb", "psql"].map(|name| format!("{POSTGRES_PROGRAMS}/{name}"));
    for program in programs {
        copy(&packages.join(&program), &tree.join(&program))?;
        for library in libraries(&packages.join(&program))? {
            copy(&library, &tree.join(library.strip_prefix("/")?))?;
        }
    }
    for path in [
        "usr/lib/postgresql/15/lib/plpgsql.so",
        "usr/lib/postgresql/15/lib/dict_snowball.so",
        "usr/share/postgresql/15",
    ] {
        copy(&packages.join(path), &tree.join(path))?;
    }
    let zone = "usr/share/zoneinfo/UTC";
    copy(&Path::new("/").join(zone), &tree.join(zone))?;
    fs::create_dir(tree.join("etc"))?;
    let user = "postgres:x:999:999::/data:/bin/sh\n";
    fs::write(tree.join("etc/passwd"), user).context("write the image's users")
}

/// Copies a file or a folder, following links.
pub(in crate::kernels) fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().expect("the path has a folder"))?;
    run_to_end(Command::new("cp").arg("-rLT").args([from, to]), "cp")
}

/// The image waits until it is told to stop, so that it can also be containerd's sandbox.
fn push(server: &Server, tree: &Path, name: &str) -> Result<()> {
    let mut netctl = server.router.command(server.workspace.binary("netctl")?)?;
    netctl.env("NO_PROXY", ROUTER);
    netctl.args(["image", "pack"]).arg(tree);
    netctl.args(["--tag", &format!("{REGISTRY}/{name}:1"), "--push"]);
    netctl.arg("--authority").arg(server.file(CERTIFICATE));
    netctl.args(["--env", &format!("PATH=/bin:/{POSTGRES_PROGRAMS}")]);
    for word in ["/bin/sh", "-c", "trap exit TERM; sleep 1d & wait"] {
        netctl.args(["--entrypoint", word]);
    }
    run_to_end(&mut netctl, &format!("push {name}"))
}
