//! What a backup holds beside the objects.

use std::{
    collections::BTreeMap,
    path::{self, Path, PathBuf},
};

use anyhow::Context;
use fairlead_backup::Head;
use fairlead_config::{read, write_private};
use fairlead_credentials::Trust;
use fairlead_pki::Authority;
use serde::{Deserialize, Serialize};

use crate::{certificates::Authorities, config::Config, options::Options};

/// All that makes an empty machine a member of the cluster. Its JSON is part of the backups' format. It holds no key
/// that protects the store or the backups.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Kit {
    /// Its options are those in force, whether from the file or from flags.
    pub(super) config: Config,
    ca_pem: String,
    ca_key: String,
    peer_ca_pem: String,
    peer_ca_key: String,
    /// The files that the options name, by option.
    documents: BTreeMap<String, String>,
}

impl Kit {
    pub(super) fn gather(mut config: Config, authorities: &Authorities) -> anyhow::Result<Self> {
        let mut documents = BTreeMap::new();
        for (option, file) in document_options(&mut config.options) {
            if let Some(file) = file {
                documents.insert(option.to_owned(), read(file)?);
            }
        }
        Ok(Self {
            config,
            ca_pem: authorities.cluster.certificate_pem().to_owned(),
            ca_key: authorities.cluster.key_pem().to_owned(),
            peer_ca_pem: authorities.peers.certificate_pem().to_owned(),
            peer_ca_key: authorities.peers.key_pem().to_owned(),
            documents,
        })
    }

    /// The same kit with the authorities of today. After a rotation, a backup must not hold the retired keys.
    pub(super) fn with(&self, authorities: &Authorities) -> Self {
        Self {
            ca_pem: authorities.cluster.certificate_pem().to_owned(),
            ca_key: authorities.cluster.key_pem().to_owned(),
            peer_ca_pem: authorities.peers.certificate_pem().to_owned(),
            peer_ca_key: authorities.peers.key_pem().to_owned(),
            ..self.clone()
        }
    }

    /// The kit of a backup, if this version can use it.
    pub(super) fn of(head: &Head) -> anyhow::Result<Self> {
        let kit = Self::deserialize(&head.member).with_context(|| {
            let version = &head.version;
            format!("its settings are unknown: use Fairlead {version}, which wrote it")
        })?;
        kit.authorities()?;
        Ok(kit)
    }

    /// They count unless the backup has the record of a rotation.
    pub(super) fn authorities(&self) -> anyhow::Result<Authorities> {
        Authorities::of(Trust::new(
            &Authority::load(&self.ca_pem, &self.ca_key)?,
            &Authority::load(&self.peer_ca_pem, &self.peer_ca_key)?,
        ))
    }

    /// If this machine lacks a file that an option names, writes the backup's copy into `directory`, and makes the
    /// option name that copy.
    pub(super) fn supply_documents(&mut self, directory: &Path) -> anyhow::Result<()> {
        for (option, file) in document_options(&mut self.config.options) {
            if let (Some(file), Some(text)) = (file, self.documents.get(option))
                && !file.exists()
            {
                *file = path::absolute(directory.join(option))?;
                write_private(file, text)?;
            }
        }
        Ok(())
    }
}

/// The options that name a file without secrets.
fn document_options(options: &mut Options) -> [(&'static str, &mut Option<PathBuf>); 4] {
    [
        ("audit_policy_file", &mut options.audit_policy_file),
        ("backup_s3_ca_file", &mut options.backup_s3_ca_file),
        ("oidc_ca_file", &mut options.oidc_ca_file),
        ("scheduler_config_file", &mut options.scheduler_config_file),
    ]
}
