//! Reads the JSON files in a pod's directory.

use std::{fs, path::Path};

use crate::failure::Cannot;

pub(crate) fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, String> {
    let bytes = fs::read(path).cannot(format_args!("read {}", path.display()))?;
    serde_json::from_slice(&bytes).cannot(format_args!("understand {}", path.display()))
}
