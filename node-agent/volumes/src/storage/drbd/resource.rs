//! The commands for one volume in DRBD 8.4.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fairlead_api::storage::copies::{Assignment, PORTS, metadata_bytes};

use super::module;
use super::plan::Connection;
use super::status::{self, Status};
use crate::storage::pool::lvm::Lvm;
use crate::storage::tool;

/// The minor number of the volume at the first port.
const MINOR_MIN: u32 = 1000;
/// The exit code of `drbdsetup primary` for a copy that is not up to date.
const NO_DATA: i32 = 17;
const SECTOR_BYTES: i64 = 512;
/// Linux 6.1 holds a thin volume's limit for discards in 32 bits, where it becomes 0. DRBD then passes no discard on.
const DISCARD_BYTES_MAX: &str = "1073741824";

/// A resync goes on at `c-min-rate` while pods write. `rs-discard-granularity` must stay off: with it, a disk that
/// fails during a resync crashes the kernel, in `receive_rs_deallocated`.
const DISK_OPTIONS: &str = "--fencing=resource-and-stonith --on-io-error=detach --discard-zeroes-if-aligned=yes \
    --c-plan-ahead=0 --resync-rate=100M --c-min-rate=20M";
/// The kernel never chooses between two copies that differ. Timeouts are in tenths of a second, intervals in seconds.
/// With `csums-alg`, a resync writes only the blocks that differ, so a new copy's zeroes stay unmapped.
const NET_OPTIONS: &str = "--protocol=C --cram-hmac-alg=sha256 --verify-alg=crc32c --after-sb-0pri=disconnect \
    --after-sb-1pri=disconnect --after-sb-2pri=disconnect --rr-conflict=disconnect \
    --csums-alg=sha256 --ping-int=5 --ping-timeout=40 --timeout=40 --connect-int=5";

#[derive(Clone)]
pub(super) struct Resource {
    pub(super) name: String,
    pub(super) minor: u32,
}

/// Why a copy has not become the primary.
pub(super) enum Refusal {
    /// The kernel does not know it to be up to date.
    Disk,
    Other(String),
}

impl Resource {
    pub(super) fn of(assignment: &Assignment) -> Self {
        let volume = &assignment.volume;
        let port = volume.spec.port.unwrap_or_default();
        Self {
            name: volume.metadata.name.clone().unwrap_or_default(),
            minor: MINOR_MIN + port.saturating_sub(*PORTS.start()),
        }
    }

    pub(super) fn device(&self) -> PathBuf {
        format!("/dev/drbd{}", self.minor).into()
    }

    pub(super) async fn status(&self) -> Result<Option<Status>, String> {
        status(&self.name).await
    }

    /// The progress of a running comparison.
    pub(super) fn verified_percent(&self) -> u32 {
        let overview = fs::read_to_string(module::OVERVIEW).unwrap_or_default();
        status::verified_percent(&overview, self.minor).unwrap_or_default()
    }

    pub(super) async fn up(&self) -> Result<(), String> {
        let Self { name, minor } = self;
        setup(format!("new-resource {name}")).await?;
        setup(format!("new-minor {name} {minor} 0")).await
    }

    /// Makes, activates or extends the thin volume for the metadata. If that is too small, DRBD shrinks the device.
    pub(super) async fn fit_metadata(&self, lvm: &Lvm, size_bytes: i64) -> Result<(), String> {
        let (name, wanted) = (metadata_name(&self.name), metadata_bytes(size_bytes));
        let size = attribute(&Lvm::device(&name), "size");
        let sectors = size.and_then(|file| fs::read_to_string(file).ok());
        let sectors = sectors.and_then(|text| text.trim().parse::<i64>().ok());
        if sectors.is_none_or(|sectors| sectors * SECTOR_BYTES < wanted) {
            lvm.ensure(&name, wanted).await?;
        }
        Ok(())
    }

    /// A copy without metadata gets blank ones, and is then `Inconsistent`.
    pub(super) async fn attach(&self) -> Result<(), String> {
        let (minor, data) = (self.minor, Lvm::device(&self.name));
        let metadata = Lvm::device(&metadata_name(&self.name));
        let location = format!("{minor} v08 {} flex-external", metadata.display());
        if let Err(error) = run("drbdmeta", format!("{location} apply-al")).await {
            // Without `--force`, it overwrites no valid metadata.
            let made = run("drbdmeta", format!("{location} create-md")).await;
            made.map_err(|other| format!("{error}; {other}"))?;
        }
        if let Some(limit) = attribute(&data, "queue/discard_max_bytes")
            && let Err(error) = fs::write(limit, DISCARD_BYTES_MAX)
        {
            tracing::debug!(volume = self.name, %error, "cannot limit the discards");
        }
        let disks = format!("{} {}", data.display(), metadata.display());
        setup(format!("attach {minor} {disks} flexible {DISK_OPTIONS}")).await
    }

    pub(super) async fn detach(&self) -> Result<(), String> {
        setup(format!("detach {} --force", self.minor)).await
    }

    /// Ends a freeze. **With a disk attached, this acknowledges writes that the peer lacks.**
    pub(super) async fn resume(&self) -> Result<(), String> {
        setup(format!("resume-io {}", self.minor)).await
    }

    pub(super) async fn connect(
        &self,
        connection: &Connection,
        secret: &str,
        discards: bool,
    ) -> Result<(), String> {
        let (name, ends) = (&self.name, ends(connection));
        let discard = flag(discards, "--discard-my-data");
        setup(format!(
            "connect {name} {ends} {NET_OPTIONS} --shared-secret={secret} {discard}"
        ))
        .await
    }

    /// It waits for the responses to the handler's calls. Meanwhile the kernel takes no other command for this resource.
    pub(super) async fn promote(&self, by_force: bool) -> Result<(), Refusal> {
        let line = format!("primary {} {}", self.minor, flag(by_force, "--force"));
        let words = Vec::from_iter(line.split_whitespace());
        let output = tool::output("drbdsetup", &words, &[]).await;
        let output = output.map_err(Refusal::Other)?;
        match output.status.code() {
            Some(0) => Ok(()),
            Some(NO_DATA) => Err(Refusal::Disk),
            _ => Err(Refusal::Other(tool::failure("drbdsetup", &output))),
        }
    }

    pub(super) async fn demote(&self) -> Result<(), String> {
        setup(format!("secondary {}", self.minor)).await
    }

    /// Declares two connected, blank copies equal.
    pub(super) async fn skip_first_sync(&self) -> Result<(), String> {
        setup(format!("new-current-uuid {} --clear-bitmap", self.minor)).await
    }

    /// The new space is zeroes on both sides, so it needs no resync.
    pub(super) async fn resize(&self, is_alone: bool) -> Result<(), String> {
        let alone = flag(is_alone, "--assume-peer-has-space");
        setup(format!("resize {} --assume-clean {alone}", self.minor)).await
    }

    /// Begins a comparison of all blocks.
    pub(super) async fn verify(&self) -> Result<(), String> {
        setup(format!("verify {} --start=0", self.minor)).await
    }
}

/// `None` if the resource is down.
pub(super) async fn status(name: &str) -> Result<Option<Status>, String> {
    let text = run("drbdsetup", format!("events2 --now --statistics {name}")).await?;
    status::parse(&text, name)
}

/// With `by_force`, both ends see a broken link, so a primary calls the handler. Otherwise the secondary outdates itself.
pub(super) async fn disconnect(connection: &Connection, by_force: bool) -> Result<(), String> {
    let force = flag(by_force, "--force");
    setup(format!("disconnect {} {force}", ends(connection))).await
}

/// It succeeds for an unknown resource too.
pub(super) async fn down(name: &str) -> Result<(), String> {
    setup(format!("down {name}")).await
}

/// The thin volume for the metadata of the volume `name`.
pub(super) fn metadata_name(name: &str) -> String {
    format!("{name}-meta")
}

async fn setup(line: String) -> Result<(), String> {
    run("drbdsetup", line).await.map(drop)
}

/// Names of objects and secrets have no spaces.
async fn run(program: &str, line: String) -> Result<String, String> {
    let words = Vec::from_iter(line.split_whitespace());
    tool::run(program, &words, &[]).await
}

fn flag(is_set: bool, flag: &str) -> &str {
    if is_set { flag } else { "" }
}

fn ends(connection: &Connection) -> String {
    let end = |address: SocketAddr| match address {
        SocketAddr::V4(_) => format!("ipv4:{address}"),
        SocketAddr::V6(_) => format!("ipv6:{address}"),
    };
    format!("{} {}", end(connection.own), end(connection.peer))
}

/// A device's file in sysfs. Without udev, the device's name does not tell it.
fn attribute(device: &Path, name: &str) -> Option<PathBuf> {
    let number = device.metadata().ok()?.rdev();
    let (major, minor) = (libc::major(number), libc::minor(number));
    Some(format!("/sys/dev/block/{major}:{minor}/{name}").into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn port_gives_the_device_and_both_ends() {
        for (own, peer, expected) in [
            (
                "10.0.0.1",
                "10.0.0.2",
                "ipv4:10.0.0.1:28007 ipv4:10.0.0.2:28007",
            ),
            (
                "fd00::1",
                "fd00::2",
                "ipv6:[fd00::1]:28007 ipv6:[fd00::2]:28007",
            ),
        ] {
            let volume = json!({"spec": {"nodes": ["a", "b"], "port": 28_007}});
            let told = json!({"volume": volume, "addresses": {"a": own, "b": peer}, "secret": "s"});
            let told: Assignment = serde_json::from_value(told).unwrap();
            assert_eq!(Resource::of(&told).device(), Path::new("/dev/drbd1007"));
            assert_eq!(ends(&Connection::of(&told, "a").unwrap()), expected);
        }
    }
}
