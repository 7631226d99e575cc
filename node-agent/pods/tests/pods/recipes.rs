//! Images that a test describes file by file, on top of the test program.

use std::fs;

use fairlead_oci::Digest;
use serde_json::{Value, json};
use tar::EntryType;

use crate::node::{IMAGE, Node, append, program};

/// One layer.
pub(crate) struct Layer(tar::Builder<Vec<u8>>);

impl Layer {
    pub(crate) fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    pub(crate) fn file(self, path: &str, mode: u32, owner: u64, content: &[u8]) -> Self {
        self.entry(EntryType::Regular, path, (mode, owner), content)
    }

    pub(crate) fn dir(self, path: &str, mode: u32, owner: u64) -> Self {
        self.entry(EntryType::Directory, path, (mode, owner), b"")
    }

    pub(crate) fn link(mut self, path: &str, target: &str) -> Self {
        let mut header = header(EntryType::Symlink, (0o777, 0));
        self.0.append_link(&mut header, path, target).unwrap();
        self
    }

    /// Gives the next entry a file capability, in the form of `struct vfs_cap_data`.
    pub(crate) fn capability(mut self, number: u32) -> Self {
        let value = [0x0200_0001_u32, 1 << number, 0, 0, 0].map(u32::to_le_bytes);
        let attribute = ("SCHILY.xattr.security.capability", value.as_flattened());
        self.0.append_pax_extensions([attribute]).unwrap();
        self
    }

    fn entry(mut self, kind: EntryType, path: &str, rights: (u32, u64), content: &[u8]) -> Self {
        let mut header = header(kind, rights);
        header.set_size(content.len() as u64);
        self.0.append_data(&mut header, path, content).unwrap();
        self
    }
}

fn header(kind: EntryType, (mode, owner): (u32, u64)) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(owner);
    header.set_gid(owner);
    header.set_size(0);
    header
}

/// Imports the program and `layers` as the image of test pods. By default it sleeps.
pub(crate) async fn import(
    node: &Node,
    mut config: Value,
    layers: impl IntoIterator<Item = Layer>,
) {
    (config["Entrypoint"], config["Cmd"]) = (json!(["/program"]), json!(["sleep"]));
    let base = Layer::new().file("program", 0o755, 0, &program());
    let (mut archive, mut names) = (tar::Builder::new(Vec::new()), Vec::new());
    for layer in [base].into_iter().chain(layers) {
        let bytes = layer.0.into_inner().unwrap();
        let name = Digest::of(&bytes).to_string();
        append(&mut archive, &name, 0o644, &bytes);
        names.push(name);
    }
    let config = json!({"config": config, "rootfs": {"diff_ids": names}});
    let manifest = json!([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": names}]);
    for (name, document) in [("config.json", config), ("manifest.json", manifest)] {
        append(&mut archive, name, 0o644, document.to_string().as_bytes());
    }
    let path = node.config.data_dir.with_file_name("recipe.tar");
    fs::write(&path, archive.into_inner().unwrap()).unwrap();
    let images = node.pods.as_ref().unwrap().images();
    images.import(path).await.unwrap();
}
