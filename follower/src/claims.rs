//! The places in claims' files, which pass from one pod to the next.
//!
//! Between two pods, the node may have no source, and so no pipeline and no follower. These places therefore lie beside
//! the follower's own folder, in one file for each pipeline and claim.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};

use crate::{
    places::{SavedLog, SavedSource},
    store,
};

/// Nobody tells the follower that a claim is gone. This is longer than the pauses of a monthly Job.
const AGE_MAX: Duration = Duration::from_hours(90 * 24);

/// One pipeline's places.
pub(crate) struct Claims {
    folder: PathBuf,
    pipeline: String,
}

/// The folder for a follower whose own is `state`.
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

    /// The places that the last pod has left.
    pub(crate) fn load(&self, claim: &str) -> io::Result<Vec<SavedLog>> {
        let path = self.path(claim);
        match store::read::<SavedSource>(&path)?.pop() {
            None if path.exists() => Err(io::Error::other("the file is damaged")),
            source => Ok(source.unwrap_or_default().logs),
        }
    }

    /// Keeps a source's places for the next pod.
    pub(crate) fn save(&self, claim: &str, source: &SavedSource) -> io::Result<()> {
        // The pod may have ended before its volume was mounted.
        if source.logs.is_empty() {
            return Ok(());
        }
        self.remove_old()?;
        store::write(&self.path(claim), source).map(drop)
    }

    fn remove_old(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)?.flatten() {
            let written = entry.metadata().and_then(|file| file.modified());
            if written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > AGE_MAX)) {
                fairlead_files::remove_file_if_any(&entry.path())?;
            }
        }
        Ok(())
    }

    /// The names together may be too long for a file.
    fn path(&self, claim: &str) -> PathBuf {
        let hash = digest(&SHA256, format!("{}/{claim}", self.pipeline).as_bytes());
        self.folder.join(URL_SAFE_NO_PAD.encode(hash))
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::places::SavedSegment;

    #[test]
    fn places_belong_to_one_pipeline_and_expire() {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        fs::create_dir(folder(&state)).unwrap();
        let [own, other] = ["own", "other"].map(|key| Claims::new(&state, key));
        let source = SavedSource {
            key: "pod".into(),
            logs: vec![SavedLog {
                segments: vec![SavedSegment::default()],
                ..SavedLog::default()
            }],
        };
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
