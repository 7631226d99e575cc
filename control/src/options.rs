//! A member's optional settings: the table `[options]` of `control.toml`, and the flags of `run`, which override it.

use std::{
    io::ErrorKind,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use fairlead_access::{
    audit::{AuditLog, Policy, Rotation},
    oidc::{ALGORITHMS, Provider},
};
use fairlead_api::names::dns_1123_subdomain;
use fairlead_apiserver::ExportedLabels;
use fairlead_config::{log_grant, read};
use fairlead_outbound::{Target, Trust};
use fairlead_privileges::file_broker::Grant;
use fairlead_scheduler::Profiles;
use fairlead_store::{Keys, Limits};
use serde::{Deserialize, Serialize};

const AUDIT_SIZE_MB_DEFAULT: u32 = 100;
const AUDIT_BACKUPS_DEFAULT: u32 = 10;

macro_rules! options {
    (struct Options { $($(#[$attribute:meta])* $name:ident: Option<$kind:ty>,)+ }) => {
        // Their names are those of kube-apiserver's flags.
        #[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(crate) struct Options {
            $($(#[$attribute])* pub(crate) $name: Option<$kind>,)+
        }

        impl Options {
            /// These settings, with `other` supplying the unset ones.
            pub(crate) fn or(self, other: Self) -> Self {
                Self { $($name: self.$name.or(other.$name),)+ }
            }
        }
    };
}

options! {
    struct Options {
        /// A further DNS name or IP address for the API's certificate; may be given several times.
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        tls_san: Option<Vec<String>>,
        /// Write an audit log to this file.
        #[arg(long, value_name = "FILE")]
        audit_log_path: Option<PathBuf>,
        /// An audit.k8s.io/v1 Policy that selects what is recorded [default: the metadata of all requests].
        #[arg(long, value_name = "FILE")]
        audit_policy_file: Option<PathBuf>,
        /// Rename the audit log to FILE.1 at this size, in MiB [default: 100].
        #[arg(long, value_name = "MB")]
        audit_log_maxsize: Option<u32>,
        /// Keep this many renamed audit logs; 0 keeps none [default: 10].
        #[arg(long, value_name = "COUNT")]
        audit_log_maxbackup: Option<u32>,
        /// Accept the ID tokens of this OpenID Connect provider: its https URL, exactly as in the claim iss.
        #[arg(long, value_name = "URL")]
        oidc_issuer_url: Option<String>,
        /// The audience that an ID token must have.
        #[arg(long, value_name = "ID")]
        oidc_client_id: Option<String>,
        /// A file with the client's secret, if the provider demands one when a user signs in to the console.
        #[arg(long, value_name = "FILE")]
        oidc_client_secret_file: Option<PathBuf>,
        /// The scopes that the console asks for, separated by commas [default: openid,email,profile].
        #[arg(long, value_name = "SCOPES")]
        oidc_scopes: Option<String>,
        /// The authority that signs the provider's certificate [default: the machine's authorities].
        #[arg(long, value_name = "FILE")]
        oidc_ca_file: Option<PathBuf>,
        /// The claim with the user's name [default: sub].
        #[arg(long, value_name = "CLAIM")]
        oidc_username_claim: Option<String>,
        /// The prefix of the user's name; - means none [default: the issuer's URL and #, or nothing for the claim email].
        #[arg(long, value_name = "PREFIX")]
        oidc_username_prefix: Option<String>,
        /// The claim with the user's groups.
        #[arg(long, value_name = "CLAIM")]
        oidc_groups_claim: Option<String>,
        /// The prefix of each group's name.
        #[arg(long, value_name = "PREFIX")]
        oidc_groups_prefix: Option<String>,
        /// Claims that an ID token must have, as CLAIM=VALUE, separated by commas.
        #[arg(long, value_name = "CLAIM=VALUE")]
        oidc_required_claims: Option<String>,
        /// The accepted signature algorithms, separated by commas [default: RS256].
        #[arg(long, value_name = "ALGORITHMS")]
        oidc_signing_algs: Option<String>,
        /// Encrypt the store's files with the keys in this file. `rotate encryption-key` creates such a file.
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
        /// Once the stored objects reach this total size in MiB, refuse writes that would increase the size
        /// [default: 2048].
        #[arg(long, value_name = "MB")]
        store_quota_mb: Option<u32>,
        /// Write a backup this often, as 30m, 12h or 7d; 0 writes none [default: 12h].
        #[arg(long, value_name = "DURATION")]
        backup_interval: Option<String>,
        /// Keep this many scheduled backups, on the disk and in S3 [default: 5].
        #[arg(long, value_name = "COUNT")]
        backup_keep: Option<u32>,
        /// Write the scheduled backups to this directory [default: backups in the data directory].
        #[arg(long, value_name = "DIR")]
        backup_dir: Option<PathBuf>,
        /// Encrypt backups with the first key of this file. `rotate encryption-key` creates such a file
        /// [default: the store's key file].
        #[arg(long, value_name = "FILE")]
        backup_key_file: Option<PathBuf>,
        /// Upload the scheduled backups to this bucket, as `https://HOST/BUCKET/FOLDER`; the folder is optional.
        #[arg(long, value_name = "URL")]
        backup_s3_url: Option<String>,
        /// The bucket's access key, in the format of `~/.aws/credentials`.
        #[arg(long, value_name = "FILE")]
        backup_s3_credentials_file: Option<PathBuf>,
        /// The bucket's region [default: us-east-1].
        #[arg(long, value_name = "REGION")]
        backup_s3_region: Option<String>,
        /// Send requests to BUCKET.HOST, for a server that does not accept the bucket's name in the path
        /// [default: false].
        #[arg(long, value_name = "BOOL")]
        backup_s3_virtual_hosted: Option<bool>,
        /// The authority that signs the S3 server's certificate [default: the machine's authorities].
        #[arg(long, value_name = "FILE")]
        backup_s3_ca_file: Option<PathBuf>,
        /// A KubeSchedulerConfiguration with the scheduler's profiles [default: default-scheduler alone].
        #[arg(long, value_name = "FILE")]
        scheduler_config_file: Option<PathBuf>,
        /// Add a kind and an apiVersion to each item of every list that the API returns. Otherwise only the items of
        /// custom kinds have these fields [default: false].
        #[arg(long, value_name = "BOOL")]
        kind_in_list_items: Option<bool>,
        /// The key of a label to include in the objects' metrics at /metrics/state; may be given several times.
        #[arg(long, value_name = "KEY", value_delimiter = ',')]
        metric_labels: Option<Vec<String>>,
    }
}

impl Options {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These settings, with another key file if one is given.
    pub(crate) fn with_key_file(mut self, file: Option<PathBuf>) -> Self {
        self.encryption_key_file = file.or(self.encryption_key_file);
        self
    }

    /// Lets the file broker write the audit log, if there is one.
    pub(crate) fn audit_grant(&self) -> Option<Grant> {
        self.audit_log_path.as_deref().map(log_grant)
    }

    /// The files that the member reads.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let named = [
            &self.audit_policy_file,
            &self.backup_key_file,
            &self.backup_s3_ca_file,
            &self.backup_s3_credentials_file,
            &self.encryption_key_file,
            &self.oidc_ca_file,
            &self.oidc_client_secret_file,
            &self.scheduler_config_file,
        ];
        named.into_iter().flatten().cloned().collect()
    }

    pub(crate) fn has_kind_in_list_items(&self) -> bool {
        self.kind_in_list_items.unwrap_or(false)
    }

    pub(crate) fn exported_labels(&self) -> anyhow::Result<ExportedLabels> {
        let keys = self.metric_labels.as_deref().unwrap_or_default();
        ExportedLabels::new(keys).map_err(|why| anyhow!("--metric-labels: {why}"))
    }

    /// The options of a new member.
    pub(crate) fn with_tls_san(tls_san: Option<Vec<String>>) -> anyhow::Result<Self> {
        let options = Self {
            tls_san,
            ..Self::default()
        };
        options.tls_names()?;
        Ok(options)
    }

    /// The further names of the API's certificate.
    pub(crate) fn tls_names(&self) -> anyhow::Result<Vec<String>> {
        let names = self.tls_san.iter().flatten();
        let checked = names.map(|name| {
            let lower = name.to_ascii_lowercase();
            let host = lower.strip_prefix("*.").unwrap_or(&lower);
            // A last label of digits is a mistyped address.
            let is_name = dns_1123_subdomain(host).is_none()
                && host.rsplit('.').next().is_some_and(|last| last.parse::<u64>().is_err());
            ensure!(
                is_name || lower.parse().is_ok_and(|ip: IpAddr| !ip.is_unspecified()),
                "--tls-san {name:?}: must be a DNS name or a host's IP address, without a scheme or a port"
            );
            Ok(lower)
        });
        checked.collect()
    }

    /// Opens the audit log, if there is one.
    pub(crate) fn audit_log(&self) -> anyhow::Result<Option<AuditLog>> {
        let Some(path) = self.audit_log_path.clone() else {
            let limit = self.audit_log_maxsize.or(self.audit_log_maxbackup);
            let is_unused = self.audit_policy_file.is_none() && limit.is_none();
            ensure!(is_unused, "the audit options need --audit-log-path");
            return Ok(None);
        };
        let policy = match &self.audit_policy_file {
            Some(file) => Policy::parse(read(file)?.as_bytes())
                .map_err(|why| anyhow!("{}: {why}", file.display()))?,
            None => Policy::metadata_of_all(),
        };
        let size_mb = self.audit_log_maxsize.unwrap_or(AUDIT_SIZE_MB_DEFAULT);
        ensure!(size_mb > 0, "--audit-log-maxsize must be at least 1");
        let rotation = Rotation {
            path: path.clone(),
            size_bytes_max: u64::from(size_mb) << 20,
            backups_max: self.audit_log_maxbackup.unwrap_or(AUDIT_BACKUPS_DEFAULT),
        };
        AuditLog::open(policy, rotation).map(Some).map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::ReadOnlyFilesystem => "; under systemd, use /var/log/fairlead, or add the directory to the unit's ReadWritePaths",
                _ => "",
            };
            anyhow!("cannot open {}: {error}{hint}", path.display())
        })
    }

    pub(crate) fn oidc_provider(&self) -> anyhow::Result<Option<Provider>> {
        let details = [
            &self.oidc_username_claim,
            &self.oidc_username_prefix,
            &self.oidc_groups_claim,
            &self.oidc_groups_prefix,
            &self.oidc_required_claims,
            &self.oidc_signing_algs,
            &self.oidc_scopes,
        ];
        let has_details = self.oidc_ca_file.is_some()
            || self.oidc_client_secret_file.is_some()
            || details.iter().any(|one| one.is_some());
        let mut provider = match (self.oidc_issuer_url.clone(), self.oidc_client_id.clone()) {
            (Some(issuer), Some(client)) if !client.is_empty() => Provider::new(issuer, client),
            (None, None) if !has_details => return Ok(None),
            _ => bail!("OpenID Connect needs both --oidc-issuer-url and --oidc-client-id"),
        };
        Target::from_url(&provider.issuer, Trust::System)
            .map_err(|error| anyhow!("--oidc-issuer-url: {error}"))?;
        if let Some(file) = &self.oidc_ca_file {
            let pem = read(file)?;
            fairlead_pki::check_certificates(pem.as_bytes())
                .map_err(|why| anyhow!("{}: {why}", file.display()))?;
            provider.authority_pem = Some(pem);
        }
        if let Some(file) = &self.oidc_client_secret_file {
            provider.client_secret = Some(read(file)?.trim().to_owned());
        }
        if let Some(scopes) = &self.oidc_scopes {
            provider.scopes = scopes.split(',').map(str::to_owned).collect();
            if !provider.scopes.iter().any(|scope| scope == "openid") {
                bail!("--oidc-scopes: add openid, or the provider issues no ID token");
            }
        }
        if let Some(claim) = &self.oidc_username_claim {
            provider.username_claim.clone_from(claim);
        }
        provider.username_prefix = match self.oidc_username_prefix.as_deref() {
            None | Some("") => None,
            Some("-") => Some(String::new()),
            Some(prefix) => Some(prefix.to_owned()),
        };
        provider.groups_claim.clone_from(&self.oidc_groups_claim);
        provider.groups_prefix = self.oidc_groups_prefix.clone().unwrap_or_default();
        for pair in self
            .oidc_required_claims
            .iter()
            .flat_map(|all| all.split(','))
        {
            let split = pair.split_once('=');
            let (claim, value) =
                split.with_context(|| format!("--oidc-required-claims: {pair:?} lacks a '='"))?;
            provider
                .required_claims
                .push((claim.to_owned(), value.to_owned()));
        }
        if let Some(algorithms) = &self.oidc_signing_algs {
            provider.algorithms = algorithms.split(',').map(str::to_owned).collect();
        }
        let mut algorithms = provider.algorithms.iter();
        if let Some(unknown) = algorithms.find(|one| !ALGORITHMS.contains(&one.as_str())) {
            bail!(
                "--oidc-signing-algs: {unknown:?} is none of {}",
                ALGORITHMS.join(", ")
            );
        }
        Ok(Some(provider))
    }

    pub(crate) fn scheduler_profiles(&self) -> anyhow::Result<Profiles> {
        let Some(file) = &self.scheduler_config_file else {
            return Ok(Profiles::default());
        };
        Profiles::parse(read(file)?.as_bytes()).map_err(|why| anyhow!("{}: {why}", file.display()))
    }

    pub(crate) fn store_limits(&self) -> anyhow::Result<Limits> {
        let mut limits = Limits::default();
        if let Some(quota_mb) = self.store_quota_mb {
            ensure!(quota_mb > 0, "--store-quota-mb must be at least 1");
            limits.quota_bytes = u64::from(quota_mb) << 20;
        }
        Ok(limits)
    }

    /// The keys of the store in the directory `store`.
    pub(crate) fn encryption_keys(&self, store: &Path) -> anyhow::Result<Keys> {
        let Some(file) = &self.encryption_key_file else {
            return Ok(Keys::default());
        };
        let text =
            read(file).context("`fairlead-control rotate encryption-key` makes a key file")?;
        if let (Ok(file), Ok(store)) = (file.canonicalize(), store.canonicalize()) {
            let why = "--encryption-key-file must not lie in the directory that it protects";
            ensure!(!file.starts_with(store), why);
        }
        Keys::parse(&text).map_err(|why| anyhow!("{}: {why}", file.display()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Command};

    fn flags(line: &str) -> Options {
        let words = ["control", "run"]
            .into_iter()
            .chain(line.split_whitespace());
        let Command::Run(run) = Cli::parse_from(words).command else {
            panic!("another command")
        };
        run.options
    }

    #[test]
    fn flags_override_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("options.toml");
        let text = "oidc_issuer_url = 'https://id.example'\noidc_client_id = 'file'";
        std::fs::write(&path, text).unwrap();
        let file = fairlead_config::load(&path).unwrap().unwrap();
        let options = flags("--oidc-client-id flag --oidc-username-prefix -").or(file);
        let provider = options.oidc_provider().unwrap().unwrap();
        assert_eq!(
            [provider.issuer, provider.client_id],
            ["https://id.example", "flag"]
        );
        assert_eq!(provider.username_prefix.as_deref(), Some(""));
    }

    #[test]
    fn further_names_are_hosts_or_addresses() {
        let given = flags("--tls-san API.example.com,*.example.org --tls-san 2001:db8::1");
        let expected = ["api.example.com", "*.example.org", "2001:db8::1"];
        assert_eq!(given.tls_names().unwrap(), expected);
        for wrong in [
            "https://a",
            "a:6443",
            "192.0.2.256",
            "0.0.0.0",
            "*",
            "a..b",
            "a,",
        ] {
            let error = flags(&format!("--tls-san {wrong}"))
                .tls_names()
                .unwrap_err();
            assert!(error.to_string().starts_with("--tls-san"), "{wrong}");
        }
    }

    #[test]
    fn options_that_cannot_work_are_refused_by_flag() {
        let issuer = "--oidc-client-id a --oidc-issuer-url";
        for (line, expected) in [
            ("--oidc-groups-claim g".to_owned(), "needs both"),
            (format!("{issuer} http://a"), "--oidc-issuer-url"),
            (
                format!("{issuer} https://a --oidc-scopes email"),
                "add openid",
            ),
            (
                format!("{issuer} https://a --oidc-signing-algs RS256,HS256"),
                "\"HS256\" is none",
            ),
            (
                format!("{issuer} https://a --oidc-required-claims a=b,c"),
                "\"c\" lacks",
            ),
            ("--audit-log-maxsize 1".to_owned(), "need --audit-log-path"),
            (
                "--audit-log-path a --audit-log-maxsize 0".to_owned(),
                "at least 1",
            ),
        ] {
            let options = flags(&line);
            let error = options
                .oidc_provider()
                .and_then(|_| options.audit_log())
                .err();
            assert!(error.unwrap().to_string().contains(expected), "{line}");
        }
    }
}
