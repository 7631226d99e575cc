//! What `lvs` says of the pool and its volumes. No I/O.

use fairlead_api::storage::pool::{StoragePoolStatus, THIN_POOL, VOLUME_GROUP};
use serde::Deserialize;

/// The tag of a volume from its creation until it holds data. Only such a volume is ever formatted.
pub(super) const BLANK_TAG: &str = "blank";
/// Begins the tag of a finished volume. The uid of the record that has confirmed it follows.
pub(super) const OWNER_TAG: &str = "record=";

/// From here on the pool takes no new volume, because full metadata need a repair.
const METADATA_PERCENT_MAX: u32 = 90;

/// The volume group.
pub(super) struct Inventory {
    pool: Row,
    volumes: Vec<Row>,
}

/// A thin volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Thin {
    pub(super) bytes: i64,
    pub(super) is_active: bool,
    pub(super) is_snapshot: bool,
    /// See [`BLANK_TAG`].
    pub(super) is_blank: bool,
}

#[derive(Deserialize)]
struct Output {
    report: Vec<Section>,
}

#[derive(Deserialize)]
struct Section {
    lv: Vec<Row>,
}

/// An inactive volume has empty percentages.
#[derive(Deserialize)]
struct Row {
    lv_name: String,
    lv_size: String,
    lv_attr: String,
    lv_tags: String,
    pool_lv: String,
    data_percent: String,
    metadata_percent: String,
    lv_active: String,
    lv_health_status: String,
}

impl Row {
    fn bytes(&self) -> i64 {
        self.lv_size.parse().unwrap_or_default()
    }
}

impl Inventory {
    pub(super) const COLUMNS: &str = "lv_name,lv_size,lv_attr,lv_tags,pool_lv,data_percent,metadata_percent,lv_active,lv_health_status";

    pub(super) fn parse(json: &str) -> Result<Self, String> {
        let output: Output = serde_json::from_str(json)
            .map_err(|error| format!("cannot read what lvs has printed: {error}"))?;
        let rows = output.report.into_iter().flat_map(|section| section.lv);
        let (volumes, others): (Vec<_>, Vec<_>) = rows.partition(|row| row.pool_lv == THIN_POOL);
        // A size of 0 would pass for a missing volume.
        if let Some(row) = volumes.iter().find(|row| row.bytes() <= 0) {
            return Err(format!("lvs has printed no size for {}", row.lv_name));
        }
        let pool = others.into_iter().find(|row| row.lv_name == THIN_POOL);
        let pool = pool.ok_or_else(|| {
            format!("{VOLUME_GROUP}/{THIN_POOL} is missing: run `fairlead disk add DEVICE` again")
        })?;
        Ok(Self { pool, volumes })
    }

    pub(super) fn is_active(&self) -> bool {
        !self.pool.lv_active.is_empty()
    }

    pub(super) fn has_all_disks(&self) -> bool {
        self.pool.lv_health_status != "partial"
    }

    /// By its name in LVM.
    pub(super) fn thin(&self, name: &str) -> Option<Thin> {
        let row = self.volumes.iter().find(|row| row.lv_name == name)?;
        Some(Thin {
            bytes: row.bytes(),
            is_active: !row.lv_active.is_empty(),
            is_snapshot: row.lv_attr.starts_with("Vr"),
            is_blank: row.lv_tags.split(',').any(|tag| tag == BLANK_TAG),
        })
    }

    /// See [`OWNER_TAG`].
    pub(super) fn owner(&self, name: &str) -> Option<&str> {
        let row = self.volumes.iter().find(|row| row.lv_name == name)?;
        let mut tags = row.lv_tags.split(',');
        tags.find_map(|tag| tag.strip_prefix(OWNER_TAG))
    }

    /// Checks that the volumes may become larger by `more_bytes`.
    pub(super) fn check_space(
        &self,
        more_bytes: i64,
        overcommit_percent: u32,
    ) -> Result<(), String> {
        let limit = self.pool.bytes().saturating_mul(overcommit_percent.into()) / 100;
        let sizes = self.volumes.iter().map(Row::bytes);
        let space = limit - sizes.fold(0, i64::saturating_add).min(limit);
        if more_bytes <= space {
            return Ok(());
        }
        Err(format!(
            "the pool has room for {} MiB, and {} MiB are needed: add a disk with `fairlead disk add`, or delete volumes or snapshots",
            space >> 20,
            more_bytes >> 20
        ))
    }

    pub(super) fn status(&self) -> StoragePoolStatus {
        let percent = |text: &str| text.parse::<f64>().unwrap_or_default();
        let size_bytes = self.pool.bytes();
        let metadata_percent = percent(&self.pool.metadata_percent) as u32;
        let problem = match self.pool.lv_health_status.as_str() {
            "" if metadata_percent < METADATA_PERCENT_MAX => String::new(),
            "" => format!(
                "the pool's metadata are nearly full: delete snapshots, or add a disk with `fairlead disk add`, which extends those of {VOLUME_GROUP}/{THIN_POOL} too"
            ),
            "out_of_data" => "the pool is full, and writes fail: add a disk with `fairlead disk add`, or delete volumes or snapshots".to_owned(),
            "partial" => "a disk of the pool is missing: attach it again, or see docs/tasks/storage/recover-from-a-lost-disk.md".to_owned(),
            other => format!(
                "the pool's state is {other}: look at the node's kernel log, and at \"Metadata check and repair\" in lvmthin(7)"
            ),
        };
        StoragePoolStatus {
            size_bytes,
            used_bytes: (size_bytes as f64 * percent(&self.pool.data_percent) / 100.0) as i64,
            metadata_percent,
            problem,
            ..StoragePoolStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From lvm2 2.03.16.
    const OUTPUT: &str = r#"{"report": [{"lv": [
        {"lv_name":"pool", "lv_size":"1073741824", "lv_attr":"twi-aotz--", "lv_tags":"", "pool_lv":"", "data_percent":"25.00", "metadata_percent":"11.23", "lv_active":"active", "lv_health_status":"HEALTH"},
        {"lv_name":"s1", "lv_size":"67108864", "lv_attr":"Vri---tz-k", "lv_tags":"x=1,record=u1", "pool_lv":"pool", "data_percent":"", "metadata_percent":"", "lv_active":"", "lv_health_status":""},
        {"lv_name":"v1", "lv_size":"134217728", "lv_attr":"Vwi-aotz--", "lv_tags":"blank,x=1", "pool_lv":"pool", "data_percent":"7.13", "metadata_percent":"", "lv_active":"active", "lv_health_status":""}]}]}"#;

    fn inventory(health: &str) -> Inventory {
        Inventory::parse(&OUTPUT.replace("HEALTH", health)).unwrap()
    }

    #[test]
    fn volumes_and_snapshots_are_told_apart() {
        let read = |name: &str| {
            let thin = inventory("").thin(name)?;
            let flags = [thin.is_active, thin.is_snapshot, thin.is_blank];
            Some((thin.bytes >> 20, flags))
        };
        assert_eq!(read("v1"), Some((128, [true, false, true])));
        assert_eq!(read("s1"), Some((64, [false, true, false])));
        assert_eq!(read("pool"), None);
        assert_eq!(inventory("").owner("s1"), Some("u1"));
        assert_eq!(inventory("").owner("v1"), None);
        assert!(Inventory::parse(r#"{"report": [{"lv": []}]}"#).is_err());
    }

    #[test]
    fn snapshots_count_against_the_space() {
        for (more_mib, percent, expected) in [
            (832, 100, true),
            (833, 100, false),
            (833, 200, true),
            (0, 1, true),
        ] {
            let checked = inventory("").check_space(more_mib << 20, percent);
            assert_eq!(checked.is_ok(), expected, "{more_mib} {percent}");
        }
    }

    #[test]
    fn failing_pool_reports_a_problem() {
        let status = inventory("").status();
        assert_eq!(
            (status.used_bytes >> 20, status.metadata_percent),
            (256, 11)
        );
        assert_eq!(status.problem, "");
        for (health, expected) in [
            ("out_of_data", "is full"),
            ("partial", "is missing"),
            ("metadata_read_only", "repair"),
        ] {
            let problem = inventory(health).status().problem;
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
