//! Reads the state of a resource from what `drbdsetup events2 --now --statistics` prints.

use std::collections::BTreeMap;

use fairlead_api::storage::copies::Disk;
use fairlead_copies::node::{Kernel, Link};

const KIB: i64 = 1024;

#[derive(Clone, Copy)]
pub(super) struct Status {
    pub(super) kernel: Kernel,
    pub(super) minor: u32,
    pub(super) size_bytes: i64,
    /// What a resync has still to copy, or what a comparison has found.
    pub(super) out_of_sync_bytes: i64,
    /// Whether a comparison runs that this end has begun.
    pub(super) is_verifier: bool,
}

impl Status {
    /// Whether both copies are up to date and connected, and nothing else goes on.
    pub(super) fn is_at_rest(&self) -> bool {
        let kernel = &self.kernel;
        kernel.link == Link::Connected
            && (kernel.disk, kernel.peer_disk) == (Disk::UpToDate, Some(Disk::UpToDate))
    }

    pub(super) fn synced_percent(&self) -> Option<u32> {
        let done = (self.size_bytes - self.out_of_sync_bytes).max(0);
        let percent = u32::try_from(done * 100 / self.size_bytes.max(1)).ok();
        percent.filter(|_| self.kernel.link == Link::Syncing)
    }
}

/// `None` if the resource is down, or has no device yet.
pub(super) fn parse(text: &str, name: &str) -> Result<Option<Status>, String> {
    let mut fields: BTreeMap<(&str, &str), &str> = BTreeMap::new();
    for line in text.lines() {
        let mut words = line.split_whitespace().skip(1);
        let object = words.next().unwrap_or_default();
        let pairs = Vec::from_iter(words.filter_map(|word| word.split_once(':')));
        if pairs.contains(&("name", name)) {
            fields.extend(pairs.into_iter().map(|(key, value)| ((object, key), value)));
        }
    }
    let optional = |object, key| fields.get(&(object, key)).copied();
    let Some(minor) = optional("device", "minor").and_then(|minor| minor.parse().ok()) else {
        return Ok(None);
    };
    let field = |object, key| {
        optional(object, key).ok_or_else(|| format!("drbdsetup has not told the {object}'s {key}"))
    };
    let bytes = |object, key| {
        let kib = optional(object, key).and_then(|text| text.parse::<i64>().ok());
        kib.unwrap_or_default() * KIB
    };
    let replication = field("peer-device", "replication")?;
    let link = match (field("connection", "connection")?, replication) {
        ("StandAlone", _) => Link::StandAlone,
        (_, "Off") => Link::Connecting,
        (_, "Established") => Link::Connected,
        (_, "VerifyS" | "VerifyT") => Link::Verifying,
        _ => Link::Syncing,
    };
    let peer_disk = field("peer-device", "peer-disk")?;
    let kernel = Kernel {
        is_primary: field("resource", "role")? == "Primary",
        disk: disk(field("device", "disk")?),
        peer_disk: (peer_disk != "DUnknown").then(|| disk(peer_disk)),
        is_peer_primary: optional("connection", "role") == Some("Primary"),
        link,
        is_frozen: field("resource", "suspended")?.contains("fencing"),
    };
    Ok(Some(Status {
        kernel,
        minor,
        size_bytes: bytes("device", "size"),
        out_of_sync_bytes: bytes("peer-device", "out-of-sync"),
        is_verifier: replication == "VerifyS",
    }))
}

/// Only `/proc/drbd` tells it. There, a device's first line has its minor number and ` cs:`.
pub(super) fn verified_percent(overview: &str, minor: u32) -> Option<u32> {
    let first = format!("{minor}: cs:");
    let lines = overview.lines();
    let own = lines.skip_while(|line| !line.trim_start().starts_with(&first));
    let mut own = own.skip(1).take_while(|line| !line.contains(" cs:"));
    let (_, progress) = own.find_map(|line| line.split_once("verified:"))?;
    progress.split_once('.')?.0.trim().parse().ok()
}

/// The states between two of these have no usable data either.
fn disk(state: &str) -> Disk {
    match state {
        "UpToDate" => Disk::UpToDate,
        "Consistent" => Disk::Consistent,
        "Outdated" => Disk::Outdated,
        "Inconsistent" => Disk::Inconsistent,
        _ => Disk::Diskless,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONNECTED: &str = "\
exists resource name:ra role:Primary suspended:no write-ordering:flush
exists connection name:ra peer-node-id:0 conn-name:peer connection:Connected role:Secondary congested:no
exists device name:ra volume:0 minor:1000 disk:UpToDate size:65536 read:480 written:70022 blocked:no
exists peer-device name:ra peer-node-id:0 conn-name:peer volume:0 replication:Established peer-disk:UpToDate out-of-sync:16384
exists resource name:rb role:Secondary suspended:no
exists -";

    /// The state after each `old>new` has been replaced.
    fn read(changes: &str) -> Status {
        let changes = changes.split(' ').filter_map(|one| one.split_once('>'));
        let text = changes.fold(CONNECTED.to_owned(), |text, (old, new)| {
            text.replace(old, new)
        });
        parse(&text, "ra").unwrap().unwrap()
    }

    #[test]
    fn link_and_disks_are_read() {
        let (whole, old) = (Some(Disk::UpToDate), Some(Disk::Outdated));
        for (changes, link, peer_disk) in [
            ("", Link::Connected, whole),
            ("Established>VerifyT", Link::Verifying, whole),
            (
                "Established>WFBitMapS r-disk:UpToDate>r-disk:Outdated",
                Link::Syncing,
                old,
            ),
            (
                "r-disk:UpToDate>r-disk:Failed",
                Link::Connected,
                Some(Disk::Diskless),
            ),
            (
                "Connected>StandAlone Established>Off r-disk:UpToDate>r-disk:Outdated",
                Link::StandAlone,
                old,
            ),
            (
                "Connected>NetworkFailure Established>Off r-disk:UpToDate>r-disk:DUnknown",
                Link::Connecting,
                None,
            ),
        ] {
            let status = read(changes);
            let kernel = status.kernel;
            assert_eq!(
                (kernel.link, kernel.peer_disk),
                (link, peer_disk),
                "{changes}"
            );
            assert!(kernel.is_primary && !kernel.is_peer_primary && !kernel.is_frozen);
            assert_eq!(status.is_at_rest(), changes.is_empty(), "{changes}");
        }
        assert!(read("suspended:no>suspended:user,fencing").kernel.is_frozen);
    }

    #[test]
    fn resource_without_a_device_is_down_and_a_torn_state_is_an_error() {
        assert!(parse("exists -", "ra").unwrap().is_none());
        assert!(parse(CONNECTED, "rb").unwrap().is_none());
        assert!(parse(&CONNECTED.replace(" role:Primary", ""), "ra").is_err());
    }

    #[test]
    fn long_work_has_a_percentage() {
        assert_eq!(read("").synced_percent(), None);
        assert_eq!(read("Established>SyncSource").synced_percent(), Some(75));
        let overview = "version: 8.4.11 (api:1/proto:86-101)\n\n\
            1000: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n    ns:0 oos:0\n\
            1001: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----\n    ns:0 oos:0\n\
            \t[>...................] verified:  4.2% (62784/65536)K\n";
        assert_eq!(verified_percent(overview, 1001), Some(4));
        assert_eq!(verified_percent(overview, 1000), None);
    }
}
