//! Runs LVM on the node's pool, and on no other device.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use fairlead_api::storage::pool::{MARKER_FILE, THIN_POOL, VOLUME_GROUP};

use super::inventory::{BLANK_TAG, Inventory, OWNER_TAG, Thin};
use crate::storage::{locked, tool};

/// Starts no daemon, works without udev, and keeps no file for each change.
const SETTINGS: &str = "activation{monitoring=0 verify_udev_operations=1} backup{archive=0}";
/// For the searches for the pool's disks. A frozen DRBD device would stop them. Pods write what they like into the loop
/// devices of their block volumes, so LVM reads those only if the first search has missed a disk.
const SEARCH_FILTERS: [&str; 2] = [r#""r|^/dev/drbd|","r|^/dev/loop|""#, r#""r|^/dev/drbd|""#];
/// Only the agent activates a volume. At boot, a label that a pod has written could pass for that of the machine's own
/// disk, or of cloud-init's.
const NOT_AT_BOOT: &str = "--setactivationskip y -K";

/// The node's thin pool. Clones take turns. The default has no disks, and runs no tool.
#[derive(Clone, Default)]
pub(in crate::storage) struct Lvm {
    /// Lists the UUIDs of the pool's disks.
    marker: PathBuf,
    /// The marker's text, and the filter that admits only these disks. A pod can write a volume group of any name into
    /// a block volume, so LVM must not look at other devices.
    filter: Arc<Mutex<Option<(String, String)>>>,
    /// Two volumes must not count on the same space.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// What a thin volume begins with, if the pool lacks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin<'a> {
    Zeroes,
    /// The content of this volume. The new one is writable.
    CloneOf(&'a str),
    /// The same, but it is read-only, and gets no device.
    SnapshotOf(&'a str),
}

impl Lvm {
    /// The pool of the agent whose data directory is `root`.
    pub(super) fn new(root: &Path) -> Self {
        Self {
            marker: root.join(MARKER_FILE),
            ..Self::default()
        }
    }

    /// The device of an active volume.
    pub(in crate::storage) fn device(name: &str) -> PathBuf {
        Path::new("/dev").join(qualified(name))
    }

    /// Creates or extends a volume of zeroes, and activates it. Returns whether it is new.
    pub(in crate::storage) async fn ensure(&self, name: &str, bytes: i64) -> Result<bool, String> {
        let is_new = self.find(name).await?.is_none();
        let origin = is_new.then_some(Origin::Zeroes);
        self.provide(name, bytes, origin, None).await?;
        Ok(is_new)
    }

    /// Removes a volume, if the pool has it.
    pub(in crate::storage) async fn remove(&self, name: &str) -> Result<(), String> {
        let _turn = self.turn.lock().await;
        if self.find(name).await?.is_some() {
            self.run(&format!("lvremove -y {}", qualified(name)))
                .await?;
        }
        Ok(())
    }

    /// Makes a volume that has at least `bytes`, and is active unless it is a snapshot. Without an `origin` it must
    /// exist. The pool's volumes stay within `overcommit_percent`.
    pub(super) async fn provide(
        &self,
        name: &str,
        bytes: i64,
        origin: Option<Origin<'_>>,
        overcommit_percent: Option<u32>,
    ) -> Result<Thin, String> {
        let _turn = self.turn.lock().await;
        let mut inventory = self.inventory().await?;
        let own = logical(name);
        let present_bytes = inventory.thin(&own).map_or(0, |thin| thin.bytes);
        if let Some(percent) = overcommit_percent {
            inventory.check_space(bytes - present_bytes, percent)?;
        }
        if let (0, Some(origin)) = (present_bytes, origin) {
            self.run(&creation(name, bytes, origin)).await?;
            inventory = self.inventory().await?;
        }
        let mut thin = inventory.thin(&own).ok_or_else(|| missing(name))?;
        for command in completion(name, thin, bytes) {
            self.run(&command).await?;
        }
        thin.bytes = thin.bytes.max(bytes);
        Ok(thin)
    }

    pub(super) async fn find(&self, name: &str) -> Result<Option<Thin>, String> {
        Ok(self.inventory().await?.thin(&logical(name)))
    }

    /// Notes that a volume holds data, and must never be formatted.
    pub(super) async fn mark_used(&self, name: &str) -> Result<(), String> {
        let command = format!("lvchange --deltag {BLANK_TAG} {}", qualified(name));
        self.run(&command).await.map(drop)
    }

    /// The uid of the record that has confirmed a volume.
    pub(super) async fn owner(&self, name: &str) -> Result<Option<String>, String> {
        let inventory = self.inventory().await?;
        Ok(inventory.owner(&logical(name)).map(str::to_owned))
    }

    pub(super) async fn set_owner(&self, name: &str, uid: &str) -> Result<(), String> {
        let former = self.owner(name).await?.filter(|former| former != uid);
        let removal = former.map(|former| format!(" --deltag {OWNER_TAG}{former}"));
        let (removal, name) = (removal.unwrap_or_default(), qualified(name));
        let command = format!("lvchange --addtag {OWNER_TAG}{uid}{removal} {name}");
        self.run(&command).await.map(drop)
    }

    /// Activates the pool itself, which has no figures otherwise.
    pub(super) async fn survey(&self) -> Result<Inventory, String> {
        let inventory = self.inventory().await?;
        if inventory.is_active() {
            return Ok(inventory);
        }
        self.run(&format!("lvchange -ay {VOLUME_GROUP}/{THIN_POOL}"))
            .await?;
        self.inventory().await
    }

    /// The marker's text, or `None` if the node has no pool.
    pub(super) fn disks(&self) -> Option<String> {
        std::fs::read_to_string(&self.marker).ok()
    }

    async fn inventory(&self) -> Result<Inventory, String> {
        let columns = Inventory::COLUMNS;
        let command =
            format!("lvs --reportformat json --units b --nosuffix -o {columns} {VOLUME_GROUP}");
        let read = self.run(&command).await;
        let read = read.and_then(|json| Inventory::parse(&json));
        if !read.as_ref().is_ok_and(Inventory::has_all_disks) {
            // A disk may be back under another name.
            *locked(&self.filter) = None;
        }
        read
    }

    async fn run(&self, command: &str) -> Result<String, String> {
        lvm(command, &self.own_filter().await?).await
    }

    async fn own_filter(&self) -> Result<String, String> {
        let disks = self.disks();
        let disks = disks.ok_or("the node has no pool: run `fairlead disk add DEVICE` there")?;
        let known = locked(&self.filter).clone();
        if let Some((_, filter)) = known.filter(|(text, _)| *text == disks) {
            return Ok(filter);
        }
        tool::require("lvm", "lvm2")?;
        let mut listed = String::new();
        for search in SEARCH_FILTERS {
            listed = lvm("pvs --noheadings -o pv_uuid,pv_name", search).await?;
            if has_all(&disks, &listed) {
                break;
            }
        }
        let filter = filter_for(&disks, &listed)?;
        *locked(&self.filter) = Some((disks, filter.clone()));
        Ok(filter)
    }
}

/// The message about a volume whose data are lost.
pub(super) fn missing(name: &str) -> String {
    format!(
        "the volume's data are missing: the pool has no {}; bring its disk back, or restore a backup",
        qualified(name)
    )
}

/// The message about a finished volume that its record must not touch.
pub(super) fn guarded(name: &str, owner: &str) -> String {
    let name = qualified(name);
    format!(
        "{name} has data that its record does not know, as after a restore of the control plane: save them, and then give them up by `lvm lvchange --deltag {OWNER_TAG}{owner} {name}` on the node"
    )
}

async fn lvm(command: &str, filter: &str) -> Result<String, String> {
    let settings = format!("{SETTINGS} devices{{scan_lvs=0 global_filter=[{filter}]}}");
    let mut words = Vec::from_iter(command.split(' '));
    words.extend(["--config", settings.as_str()]);
    tool::run("lvm", &words, &[]).await
}

/// The UUID and the path of each attached disk. `listed` has a line for each disk that LVM knows.
fn attached(listed: &str) -> impl Iterator<Item = (&str, &str)> {
    listed.lines().filter_map(|line| {
        let (uuid, path) = line.trim().split_once(' ')?;
        path.trim().starts_with('/').then_some((uuid, path.trim()))
    })
}

fn has_all(disks: &str, listed: &str) -> bool {
    let mut wanted = disks.split_whitespace();
    wanted.all(|own| attached(listed).any(|(uuid, _)| uuid == own))
}

fn filter_for(disks: &str, listed: &str) -> Result<String, String> {
    let mut rules = Vec::new();
    for (uuid, path) in attached(listed) {
        if disks.split_whitespace().any(|own| own == uuid) {
            rules.push(format!(r#""a|^{path}$|""#));
        }
    }
    if rules.is_empty() {
        return Err(
            "no disk of the pool is attached: attach them, and run `fairlead disk add DEVICE` again"
                .to_owned(),
        );
    }
    Ok(format!(r#"{},"r|.*|""#, rules.join(",")))
}

/// A volume's name in LVM, which reserves two prefixes. No record's name has a `_`.
fn logical(name: &str) -> String {
    if name == THIN_POOL || name.starts_with("snapshot") || name.starts_with("pvmove") {
        format!("_{name}")
    } else {
        name.to_owned()
    }
}

fn qualified(name: &str) -> String {
    format!("{VOLUME_GROUP}/{}", logical(name))
}

/// `--snapshot` would do the same for an origin, but needs the module of LVM's other kind of snapshots.
fn creation(name: &str, bytes: i64, origin: Origin<'_>) -> String {
    let how = match origin {
        Origin::Zeroes => format!(
            "{NOT_AT_BOOT} -V {bytes}b --thinpool {THIN_POOL} --addtag {BLANK_TAG} {VOLUME_GROUP}"
        ),
        Origin::CloneOf(source) => format!("{NOT_AT_BOOT} --permission rw {}", qualified(source)),
        Origin::SnapshotOf(source) => format!("--permission r {}", qualified(source)),
    };
    format!("lvcreate -n {} --type thin {how}", logical(name))
}

/// The commands that an existing volume still needs.
fn completion(name: &str, thin: Thin, bytes: i64) -> Vec<String> {
    let (name, mut commands) = (qualified(name), Vec::new());
    if !thin.is_snapshot && !thin.is_active {
        commands.push(format!("lvchange -ay -K {name}"));
    }
    if !thin.is_snapshot && thin.bytes < bytes {
        commands.push(format!("lvextend -L {bytes}b {name}"));
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pools_own_disks_are_scanned() {
        let listed = "aa-1 /dev/vda  \n  bb-2 /dev/loop3\n  cc-3   /dev/vdb\n  dd-4 [unknown]";
        assert_eq!(
            filter_for("aa-1\ncc-3\ndd-4\n", listed).unwrap(),
            r#""a|^/dev/vda$|","a|^/dev/vdb$|","r|.*|""#
        );
        assert!(has_all("aa-1\ncc-3\n", listed));
        assert!(!has_all("aa-1\ndd-4\n", listed));
        let refusal = filter_for("dd-4\n", listed).unwrap_err();
        assert!(refusal.contains("fairlead disk add"), "{refusal}");
    }

    #[test]
    fn records_get_no_name_that_lvm_reserves() {
        assert_eq!(Lvm::device("pvc-1"), Path::new("/dev/fairlead/pvc-1"));
        assert_eq!(qualified("pool"), "fairlead/_pool");
        assert_eq!(
            creation("snapshot-1", 4, Origin::SnapshotOf("pvc-1")),
            "lvcreate -n _snapshot-1 --type thin --permission r fairlead/pvc-1"
        );
        let clone = creation("pvc-2", 4, Origin::CloneOf("snapshot-1"));
        assert!(clone.ends_with(" rw fairlead/_snapshot-1"), "{clone}");
    }

    #[test]
    fn boot_activates_no_volume() {
        for origin in [Origin::Zeroes, Origin::CloneOf("pvc-1")] {
            let command = creation("pvc-2", 4, origin);
            assert!(command.contains(" --setactivationskip y "), "{command}");
        }
    }

    #[test]
    fn volume_is_activated_and_extended_but_never_shrunk() {
        for (bytes, is_active, is_snapshot, expected) in [
            (8, true, false, ""),
            (12, true, false, ""),
            (4, true, false, "lvextend -L 8b fairlead/v"),
            (8, false, false, "lvchange -ay -K fairlead/v"),
            (4, false, true, ""),
        ] {
            let thin = Thin {
                bytes,
                is_active,
                is_snapshot,
                is_blank: false,
            };
            assert_eq!(completion("v", thin, 8).concat(), expected, "{thin:?}");
        }
    }

    #[tokio::test]
    async fn node_without_a_pool_says_how_to_get_one() {
        let refusal = Lvm::default().ensure("v", 8).await.unwrap_err();
        assert!(refusal.contains("fairlead disk add"), "{refusal}");
    }
}
