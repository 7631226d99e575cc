//! `fairlead-control rotate`.

use std::path::Path;

use anyhow::{Context, anyhow};
use fairlead_apiserver::ROTATION_PATH;
use fairlead_client::Client;
use fairlead_config::{read, write_private};
use fairlead_store::Keys;
use serde_json::json;

use crate::config::Layout;

/// Replaces the cluster's key for service-account tokens.
pub(crate) async fn signing_key(data_dir: &Path, revoke: bool) -> anyhow::Result<()> {
    let kubeconfig = Layout::new(data_dir).load_admin()?;
    let (client, body) = (Client::new(&kubeconfig)?, json!({"revoke": revoke}));
    let response = client.post(ROTATION_PATH, &body).await;
    let response =
        response.with_context(|| format!("cannot rotate the key at {}", kubeconfig.server))?;
    eprintln!("Tokens are now signed by the key {}.", response["kid"]);
    Ok(())
}

/// Puts a new key at the top of a key file, or makes the file.
pub(crate) fn encryption_key(file: &Path) -> anyhow::Result<()> {
    let mut text = Keys::generate_line();
    if file
        .try_exists()
        .with_context(|| format!("cannot read {}", file.display()))?
    {
        let earlier = read(file)?;
        Keys::parse(&earlier).map_err(|why| anyhow!("{}: {why}", file.display()))?;
        text.push_str(&earlier);
    }
    write_private(file, &text)?;
    eprintln!(
        "The new key is the first line of {}. A member uses it after a restart: for its store with \
         --encryption-key-file, or for its backups with --backup-key-file. Keep the other lines while you keep \
         backups that were written with them.",
        file.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_key_goes_first_and_a_foreign_file_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keys");
        let [first, second] = [(); 2].map(|()| {
            encryption_key(&file).unwrap();
            read(&file).unwrap()
        });
        assert!(second.lines().skip(1).eq(first.lines()));
        std::fs::write(&file, "notes").unwrap();
        assert!(encryption_key(&file).is_err());
        assert_eq!(read(&file).unwrap(), "notes");
    }
}
