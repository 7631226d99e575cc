//! The checked-in bindings are what `protoc` makes of the `.proto` files today.

use std::{fs, path::Path};

#[test]
fn generated_code_is_current() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let out = tempfile::tempdir().expect("a temporary directory");
    let generate = |builder: tonic_prost_build::Builder, names: &[&str]| {
        let files = Vec::from_iter(
            names
                .iter()
                .map(|name| root.join(format!("proto/{name}.proto"))),
        );
        builder
            .out_dir(out.path())
            .emit_rerun_if_changed(false)
            .bytes(".")
            .compile_protos(&files, &[root.join("proto")])
            .expect("protoc accepts the files (Debian: protobuf-compiler)");
    };
    let node = tonic_prost_build::configure()
        .extern_path(".fairlead.proxy.v1", "crate::proxy")
        .codec_path("crate::codec::Codec");
    generate(node, &["node"]);
    generate(
        tonic_prost_build::configure(),
        &["raft", "device_plugin", "proxy", "log_output", "bgp"],
    );
    let follower =
        tonic_prost_build::configure().extern_path(".fairlead.log_output.v1", "crate::log_output");
    generate(follower, &["follower"]);
    let clients = tonic_prost_build::configure()
        .build_server(false)
        .btree_map(".");
    generate(clients, &["csi", "plugin_registration"]);
    for file in fs::read_dir(out.path()).expect("the directory exists") {
        let name = file.expect("the directory is readable").file_name();
        let name = name.to_str().expect("packages have ASCII names");
        let made = fs::read_to_string(out.path().join(name)).expect("protoc wrote the file");
        let kept_at = root.join("src/generated").join(name);
        if std::env::var_os("FAIRLEAD_BLESS").is_some() {
            fs::write(&kept_at, &made).expect("src/generated is writable");
        }
        let kept = fs::read_to_string(&kept_at).unwrap_or_default();
        assert!(
            kept == made,
            "{name} is stale: run FAIRLEAD_BLESS=1 cargo test -p fairlead-proto"
        );
    }
}

/// Each field, value and call of a file, after the blocks that it is in.
fn statements(text: &str) -> Vec<String> {
    let (mut blocks, mut statements) = (Vec::new(), Vec::new());
    for line in text
        .lines()
        .filter_map(|line| line.split("//").next())
        .map(str::trim)
    {
        if let Some(block) = line.strip_suffix('{') {
            blocks.push(block.trim());
        } else if line == "}" {
            blocks.pop();
        } else if line.ends_with(';') {
            statements.push(format!("{} > {line}", blocks.join(" > ")));
        }
    }
    statements
}

/// Members and agents of the last release must understand this one, and the other way round.
#[test]
fn released_fields_keep_their_numbers_and_types() {
    let node = statements(include_str!("../proto/node.proto"));
    let raft = statements(include_str!("../proto/raft.proto"));
    for line in include_str!("released.txt").lines() {
        let (file, statement) = line.split_once(": ").expect("a line names its file");
        let current = if file == "node" { &node } else { &raft };
        assert!(
            current.iter().any(|own| own == statement),
            "changed or gone: {line}"
        );
    }
}
