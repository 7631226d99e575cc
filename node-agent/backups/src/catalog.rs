//! The backups of a repository, and the tags that say what they hold.

use fairlead_api::volume_backup::mover::EXTRA_SERIES_SUFFIX;
use jiff::Timestamp;
use serde::Deserialize;

use crate::restic::Restic;

/// The name of a block volume's content within its backup.
pub(crate) const IMAGE_FILE: &str = "volume.img";
/// The tag of a backup that lacks files of its volume.
const PARTIAL: &str = "partial";
/// Ends the series of the backups during which the claim's pod was not ready.
const UNREADY_SUFFIX: &str = ".unready";

/// What a backup holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A volume's files. So does a backup that a person has made with restic.
    Files,
    /// A volume without files. restic refuses to save nothing, so the backup has one file, which is never restored.
    Empty,
    /// A device, as [`IMAGE_FILE`].
    Block,
    /// A command's output, which belongs at this path within the volume.
    Output(String),
}

impl Content {
    pub(crate) fn tag(&self) -> String {
        match self {
            Self::Files => "files".to_owned(),
            Self::Empty => "empty".to_owned(),
            Self::Block => "block".to_owned(),
            Self::Output(path) => format!("file={path}"),
        }
    }

    /// The name of the backup's only file, if restic reads it from its input.
    pub(crate) fn file_name(&self) -> Option<&str> {
        match self {
            Self::Files => None,
            Self::Empty => Some("empty"),
            Self::Block => Some(IMAGE_FILE),
            Self::Output(path) => path.rsplit('/').next(),
        }
    }
}

/// The owner and the mode of a volume's root, which restic does not save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Root {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mode: u32,
}

impl Root {
    pub(crate) fn tag(self) -> String {
        format!("root={}:{}:{:o}", self.uid, self.gid, self.mode)
    }

    fn of_tag(tag: &str) -> Option<Self> {
        let mut parts = tag.strip_prefix("root=")?.split(':');
        Some(Self {
            uid: parts.next()?.parse().ok()?,
            gid: parts.next()?.parse().ok()?,
            mode: u32::from_str_radix(parts.next()?, 8).ok()?,
        })
    }
}

/// One backup, as `restic snapshots` lists it.
#[derive(Debug, Deserialize)]
pub(crate) struct Backup {
    pub(crate) id: String,
    pub(crate) short_id: String,
    pub(crate) time: Timestamp,
    tags: Option<Vec<String>>,
    /// The id that it had before its tags first changed.
    original: Option<String>,
    /// The short id of a newer backup that was not chosen, because its pod was not ready.
    #[serde(skip)]
    pub(crate) skipped: Option<String>,
}

impl Backup {
    /// All backups, the oldest first.
    pub(crate) async fn list(restic: &Restic) -> Result<Vec<Self>, String> {
        restic.open().await?;
        let listed: Option<Vec<Self>> = restic.ask(&["snapshots", "--json", "--no-lock"]).await?;
        let mut all = listed.unwrap_or_default();
        all.sort_by_key(|backup| backup.time);
        Ok(all)
    }

    /// `wanted` is an id, a time, or empty for the newest.
    pub(crate) async fn find(restic: &Restic, wanted: &str) -> Result<Self, String> {
        choose(Self::list(restic).await?, wanted)
    }

    /// Notes that the backup `id` lacks files. Returns its new short id. Of its former ids, restic keeps only `first_id`.
    pub(crate) async fn mark_partial(
        restic: &Restic,
        id: &str,
        first_id: &str,
    ) -> Result<String, String> {
        restic.run(&["tag", "--add", PARTIAL, id]).await?;
        Ok(Self::find(restic, first_id).await?.short_id)
    }

    /// Moves the backup `id` from `series` to its [`unready_series`]. Returns its new short id.
    pub(crate) async fn mark_unready(
        restic: &Restic,
        id: &str,
        series: &str,
    ) -> Result<String, String> {
        let (old, new) = (series_tag(series), series_tag(&unready_series(series)));
        restic
            .run(&["tag", "--remove", &old, "--add", &new, id])
            .await?;
        Ok(Self::find(restic, id).await?.short_id)
    }

    pub(crate) fn is_unready(&self) -> bool {
        self.series().ends_with(UNREADY_SUFFIX)
    }

    /// Whether it is a command's output that was saved beside the claim's files.
    pub(crate) fn is_extra(&self) -> bool {
        let series = self.series().trim_end_matches(UNREADY_SUFFIX);
        series.ends_with(EXTRA_SERIES_SUFFIX)
    }

    fn series(&self) -> &str {
        let mut tags = self.tags.iter().flatten();
        tags.find_map(|tag| tag.strip_prefix("series="))
            .unwrap_or_default()
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.tags.iter().flatten().any(|tag| tag == PARTIAL)
    }

    pub(crate) fn content(&self) -> Content {
        let mut tags = self.tags.iter().flatten();
        let content = tags.find_map(|tag| match tag.as_str() {
            "empty" => Some(Content::Empty),
            "block" => Some(Content::Block),
            tag => Some(Content::Output(tag.strip_prefix("file=")?.to_owned())),
        });
        content.unwrap_or(Content::Files)
    }

    pub(crate) fn root(&self) -> Option<Root> {
        self.tags.iter().flatten().find_map(|tag| Root::of_tag(tag))
    }
}

/// `keep` removes a backup only in favour of others with the same tag.
pub(crate) fn series_tag(series: &str) -> String {
    format!("series={series}")
}

pub(crate) fn unready_series(series: &str) -> String {
    format!("{series}{UNREADY_SUFFIX}")
}

/// Only an id selects an extra backup. One of an unready pod comes last.
fn choose(mut oldest_first: Vec<Backup>, wanted: &str) -> Result<Backup, String> {
    let until = wanted.parse::<Timestamp>().ok();
    oldest_first.retain(|backup| match until {
        // Lists show whole seconds.
        Some(until) => backup.time.as_second() <= until.as_second() && !backup.is_extra(),
        None if wanted.is_empty() => !backup.is_extra(),
        None => {
            let mut ids = backup.original.iter().chain([&backup.id]);
            ids.any(|id| id.starts_with(wanted))
        }
    });
    let newest = oldest_first.pop();
    let ready = oldest_first
        .into_iter()
        .rfind(|backup| !backup.is_unready());
    let chosen = match (newest, ready) {
        (Some(newest), Some(ready)) if newest.is_unready() => Some(Backup {
            skipped: Some(newest.short_id),
            ..ready
        }),
        (newest, _) => newest,
    };
    chosen.ok_or_else(|| {
        let which = match until {
            Some(until) => format!("from {until} or earlier"),
            None if wanted.is_empty() => "yet".to_owned(),
            None => wanted.to_owned(),
        };
        format!("the repository has no backup {which}: `netctl volume backups` lists them")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn backup(id: &str, time: &str, tags: &[String]) -> Backup {
        from_value(json!({"id": id, "short_id": &id[..8], "time": time, "tags": tags})).unwrap()
    }

    #[test]
    fn backup_is_chosen_by_id_or_time() {
        for (wanted, expected) in [
            ("", Some("bbbbbbbb")),
            ("aaaaaaaa", Some("aaaaaaaa")),
            ("2030-01-01T12:00:00Z", Some("aaaaaaaa")),
            ("2030-01-01T11:59:59Z", None),
            ("cccccccc", None),
        ] {
            let all = vec![
                backup("aaaaaaaa11", "2030-01-01T13:00:00.661866258+01:00", &[]),
                backup("bbbbbbbb22", "2030-01-02T12:00:00Z", &[]),
            ];
            let chosen = choose(all, wanted).ok().map(|backup| backup.short_id);
            assert_eq!(chosen.as_deref(), expected, "{wanted}");
        }
    }

    #[test]
    fn extra_backup_needs_its_id_and_an_unready_one_comes_last() {
        for (series, wanted, expected) in [
            ("a a.unready", "", Some("00000000 11111111")),
            (
                "a a.unready",
                "2030-01-09T12:00:00Z",
                Some("00000000 11111111"),
            ),
            ("a a.unready", "11111111", Some("11111111")),
            ("a a.unready a", "", Some("22222222")),
            ("a.unready a.unready", "", Some("11111111")),
            ("a a.extra a.extra.unready", "", Some("00000000")),
            ("a a.extra", "2030-01-09T12:00:00Z", Some("00000000")),
            ("a a.extra", "11111111", Some("11111111")),
            ("a.extra", "", None),
        ] {
            let all = series.split(' ').enumerate().map(|(at, series)| {
                let time = format!("2030-01-0{}T12:00:00Z", at + 1);
                backup(&at.to_string().repeat(10), &time, &[series_tag(series)])
            });
            let chosen = choose(all.collect(), wanted).ok();
            let ids =
                chosen.map(|it| format!("{} {}", it.short_id, it.skipped.unwrap_or_default()));
            assert_eq!(ids.as_deref().map(str::trim), expected, "{series} {wanted}");
        }
    }

    #[test]
    fn partial_backup_is_found_by_its_former_id() {
        let mut marked = backup("bbbbbbbb22", "2030-01-01T12:00:00Z", &[PARTIAL.to_owned()]);
        marked.original = Some("aaaaaaaa11".to_owned());
        let whole = backup("cccccccc33", "2030-01-02T12:00:00Z", &[]);
        assert!(!whole.is_partial());
        let chosen = choose(vec![marked, whole], "aaaaaaaa").unwrap();
        assert_eq!(
            (chosen.is_partial(), chosen.content()),
            (true, Content::Files)
        );
    }

    #[test]
    fn tags_bring_back_the_content_and_the_root() {
        let (uid, gid, mode) = (999, 7, 0o2750);
        let root = Root { uid, gid, mode };
        let output = Content::Output("restore/dump.sql".to_owned());
        for content in [Content::Files, Content::Empty, Content::Block, output] {
            let tags = ["series=a".to_owned(), content.tag(), root.tag()];
            let listed = backup("aaaaaaaa", "2030-01-01T12:00:00Z", &tags);
            assert_eq!((listed.content(), listed.root()), (content, Some(root)));
        }
    }
}
