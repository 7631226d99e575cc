//! What a running member gives up. It does so before it starts a thread or listens.

use std::{
    fs,
    path::{Path, PathBuf},
};

use fairlead_privileges::{
    Calls, Capability, Identity, give_up, is_open_to_roots_user, user_to_become, users,
};

use crate::{config::Layout, options::Options};

/// To use files as if they were its own.
const FOR_OTHERS_FILES: [Capability; 2] = [Capability::CAP_DAC_OVERRIDE, Capability::CAP_FOWNER];
/// The data directory has folders, and files in them.
const DEPTH: u32 = 2;

/// For files the member stays root's user: root's commands write into its data directory while it runs, and it reads the
/// files that its options name again and again. It keeps capabilities only if one of those is another user's.
pub(crate) fn enter(data_dir: &Path, flags: Options) -> anyhow::Result<()> {
    let options = flags.or(Layout::new(data_dir).load_config()?.options);
    let mut paths = options.paths();
    add_tree(&mut paths, data_dir.to_owned(), DEPTH);
    let foreign = paths.iter().find(|path| !is_open_to_roots_user(path));
    if let (Some(path), Some(_)) = (foreign, user_to_become(users::MEMBER)) {
        tracing::warn!(
            path = %path.display(),
            "the member keeps CAP_DAC_OVERRIDE and CAP_FOWNER for this path: give it and its folders to root, and restart the member"
        );
    }
    let kept: &[Capability] = if foreign.is_some() {
        &FOR_OTHERS_FILES
    } else {
        &[]
    };
    let identity = Identity::WithRootsFiles(users::MEMBER);
    Ok(give_up(identity, kept, &[Calls::Network])?)
}

fn add_tree(paths: &mut Vec<PathBuf>, path: PathBuf, depth: u32) {
    let entries = fs::read_dir(&path).ok().filter(|_| depth > 0);
    paths.push(path);
    for entry in entries.into_iter().flatten().flatten() {
        add_tree(paths, entry.path(), depth - 1);
    }
}
