//! The positions in claims' files, which pass from one pod to the next.
//!
//! Between two pods, the node may have no source, and so no pipeline and no log shipper. So these positions lie beside
//! the shipper's own folder, in one file for each pipeline and claim.

use std::{
    cmp::Reverse,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use fairlead_files::remove_file_if_any;
use fairlead_types::shares::sort_in_turns;

use crate::{
    positions::{SavedLog, SavedSource},
    store,
};

/// Nobody tells the shipper that a claim is gone. This is longer than the pauses of a monthly Job.
const AGE_MAX: Duration = Duration::from_hours(90 * 24);
/// For all files. Each new name of a pipeline, a claim or a volume makes another, and no quota counts those.
const BYTES_MAX: usize = 64 << 20;
/// A smaller file counts as this much, which also bounds their number.
const FILE_BYTES_MIN: usize = 16 << 10;

/// One pipeline's positions.
pub(crate) struct Claims {
    folder: PathBuf,
    pipeline: String,
}

/// The folder for a shipper whose own is `state`.
pub(crate) fn folder(state: &Path) -> PathBuf {
    state.with_added_extension("claims")
}

impl Claims {
    pub(crate) fn new(state: &Path, pipeline: &str) -> Self {
        Self {
            folder: folder(state),
            pipeline: pipeline.to_owned(),
        }
    }

    /// The positions that the last pod has left.
    pub(crate) fn load(&self, claim: &str) -> io::Result<Vec<SavedLog>> {
        let path = Some(self.path(claim)).filter(|path| path.exists());
        let path = path.unwrap_or_else(|| self.bare_path(claim));
        match store::read::<SavedSource>(&path)?.pop() {
            None if path.exists() => Err(io::Error::other("the file is damaged")),
            source => Ok(source.unwrap_or_default().logs),
        }
    }

    /// Keeps a source's positions for the next pod.
    pub(crate) fn save(&self, claim: &str, source: &SavedSource) -> io::Result<()> {
        // The pod may have ended before its volume was mounted.
        if source.logs.is_empty() {
            return Ok(());
        }
        store::write(&self.path(claim), source)?;
        remove_file_if_any(&self.bare_path(claim))?;
        self.trim()
    }

    /// Removes old files. Beyond [`BYTES_MAX`], the namespace that takes the most loses its oldest ones.
    fn trim(&self) -> io::Result<()> {
        let mut files = Vec::from_iter(fs::read_dir(&self.folder)?.flatten().filter_map(|entry| {
            let file = entry.metadata().ok()?;
            let bytes = FILE_BYTES_MIN.max(file.len().try_into().ok()?);
            Some((entry.path(), file.modified().ok()?, bytes))
        }));
        files.sort_by_key(|(_, written, _)| Reverse(*written));
        sort_in_turns(&mut files, |(path, _, bytes)| {
            (path.extension().map(ToOwned::to_owned), *bytes)
        });
        let mut total = 0;
        for (path, written, bytes) in files {
            total += bytes;
            if total > BYTES_MAX || written.elapsed().is_ok_and(|age| age > AGE_MAX) {
                remove_file_if_any(&path)?;
            }
        }
        Ok(())
    }

    /// Its extension is the namespace, with which `claim` begins.
    fn path(&self, claim: &str) -> PathBuf {
        let namespace = claim.split('/').next().unwrap_or_default();
        self.bare_path(claim).with_extension(namespace)
    }

    /// The path that version 0.2 has written. The names together may be too long for a file.
    fn bare_path(&self, claim: &str) -> PathBuf {
        let hash = digest(&SHA256, format!("{}/{claim}", self.pipeline).as_bytes());
        self.folder.join(URL_SAFE_NO_PAD.encode(hash))
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::positions::SavedSegment;

    fn source() -> SavedSource {
        SavedSource {
            key: "pod".into(),
            logs: vec![SavedLog {
                segments: vec![SavedSegment::default()],
                ..SavedLog::default()
            }],
        }
    }

    #[test]
    fn largest_namespace_gives_way_and_a_file_of_version_0_2_stays() {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        fs::create_dir(folder(&state)).unwrap();
        let (claims, source) = (Claims::new(&state, "own"), source());
        let released = folder(&state).join("n3IA0Yf7_zqWj-VGsxevStJMVSBfDvNxqpuXhgjtiHY");
        store::write(&released, &source).unwrap();
        claims.save("quiet/db/v", &source).unwrap();
        for number in 0..100 {
            let file = fs::File::create(claims.path(&format!("loud/{number}/v"))).unwrap();
            file.set_len(1 << 20).unwrap();
            file.set_modified(SystemTime::now() - AGE_MAX / 2).unwrap();
        }
        claims.save("loud/newest/v", &source).unwrap();

        assert_eq!(fs::read_dir(folder(&state)).unwrap().count(), 63 + 3);
        for claim in ["shop/db/v", "quiet/db/v", "loud/newest/v"] {
            assert_eq!(claims.load(claim).unwrap(), source.logs, "{claim}");
        }
    }

    #[test]
    fn positions_belong_to_one_pipeline_and_expire() {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        fs::create_dir(folder(&state)).unwrap();
        let [own, other] = ["own", "other"].map(|key| Claims::new(&state, key));
        let source = source();
        own.save("shop/old", &source).unwrap();
        let old = fs::File::open(own.path("shop/old")).unwrap();
        old.set_modified(SystemTime::now() - 2 * AGE_MAX).unwrap();
        own.save("shop/db", &source).unwrap();
        own.save("shop/db", &SavedSource::default()).unwrap();

        assert_eq!(own.load("shop/db").unwrap(), source.logs);
        assert_eq!(own.load("shop/old").unwrap(), []);
        assert_eq!(other.load("shop/db").unwrap(), []);

        let whole = fs::read(own.path("shop/db")).unwrap();
        fs::write(own.path("shop/db"), &whole[..whole.len() - 1]).unwrap();
        assert!(own.load("shop/db").is_err());
    }
}
