//! The table of paths in the layouts that need no special kernel. `cargo xtask kernels` runs the others.

mod vips;

use std::process::Command;

use testbed::cluster::NetworkLayout;

#[test]
fn plain() {
    run(NetworkLayout::Plain);
}

#[test]
fn rented() {
    run(NetworkLayout::Rented);
}

#[test]
fn office() {
    run(NetworkLayout::Office);
}

#[test]
fn cloud() {
    run(NetworkLayout::Cloud);
}

#[test]
fn sites() {
    run(NetworkLayout::Sites);
}

#[test]
fn ipv6() {
    run(NetworkLayout::Ipv6);
}

#[test]
fn ufw() {
    run(NetworkLayout::Ufw);
}

#[test]
fn firewalld() {
    run(NetworkLayout::Firewalld);
}

#[test]
fn docker() {
    run(NetworkLayout::Docker);
}

fn run(layout: NetworkLayout) {
    let mut check = Command::new(env!("CARGO_BIN_EXE_layout-check"));
    let status = check.arg(layout.to_string()).status();
    assert!(status.expect("run layout-check").success());
}
