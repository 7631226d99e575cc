//! Where an image may come from: peers, then mirrors, then its own registry.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fairlead_oci::{Digest, Document, INDEX_DEPTH_MAX, Manifest, Reference};
use fairlead_privileges::file_broker::Grant;
use http::StatusCode;

use crate::credentials::{Credential, Provider};
use crate::registry::Repository;
use crate::{Error, Keyring, PullSecret, Settings, pattern};

/// The node's credentials, in its data directory. It is read for each pull.
const CREDENTIALS_FILE: &str = "config.json";
/// Each of a pod's matching credentials makes a source, with its own tokens and TLS settings.
const PODS_LOGINS_MAX: usize = 100;

/// Indexes and manifests by their digests.
pub(crate) type Documents = BTreeMap<Digest, Bytes>;

/// A node's settings and credentials.
pub(crate) struct Access {
    pub(crate) settings: Settings,
    credentials_file: PathBuf,
    providers: Vec<Provider>,
}

/// The sources to ask for one image, in order.
#[derive(Default)]
pub(crate) struct Sources {
    /// The image's `REGISTRY/REPOSITORY`.
    pub(crate) location: String,
    /// Whether the image is known to need no pod's credential.
    pub(crate) is_public: bool,
    list: Vec<Source>,
    /// The list begins with this many peers.
    peer_count: usize,
    /// Why the list is shorter than it should be. Reported only if the pull fails.
    problems: Vec<String>,
}

struct Source {
    repository: Repository,
    /// See [`PullSecret::proofs`]. Empty unless the credential is a pod's.
    proofs: Vec<String>,
    is_useless: AtomicBool,
}

/// What a name means for this machine.
pub(crate) struct Resolved {
    /// The digest of the index or manifest that the name refers to.
    pub(crate) digest: Digest,
    pub(crate) manifest_digest: Digest,
    pub(crate) manifest: Manifest,
    /// The manifest, and the indexes that lead to it.
    pub(crate) documents: Documents,
    /// Empty if the manifest was available without a pod's credential.
    pub(crate) proofs: Vec<String>,
    /// Whether a peer has answered. Nothing can verify that it has imported the image, or that the image is public.
    pub(crate) is_from_peer: bool,
}

impl Access {
    pub(crate) fn new(data_dir: &Path, settings: Settings) -> Result<Self, Error> {
        settings.check()?;
        let providers = settings.credential_providers.iter().cloned();
        Ok(Self {
            credentials_file: data_dir.join(CREDENTIALS_FILE),
            providers: providers.map(Provider::new).collect(),
            settings,
        })
    }

    /// Lets a confined process read the credentials and the registries' certificates, and ask the providers.
    pub(crate) fn grants(&self) -> Vec<Grant> {
        let registries = self.settings.registries.values();
        let named = registries.flat_map(|one| one.authority.iter().chain(&one.client_certificate));
        let files = Grant::files(named.chain([&self.credentials_file]).cloned());
        let providers = self.providers.iter().map(Provider::grant);
        providers.chain([files]).collect()
    }

    /// Lists the sources of `name`. Only the image's own registry gets a pod's credentials.
    pub(crate) async fn sources(
        &self,
        name: &Reference,
        secrets: &[PullSecret],
    ) -> Result<Sources, Error> {
        name.check_for_registry()?;
        let (settings, location) = (&self.settings, name.location());
        let mut sources = Sources {
            location: location.clone(),
            ..Sources::default()
        };
        for peer in &settings.peers {
            let peer = Repository::at_peer(settings, &peer.to_string(), &name.repository);
            sources.add(peer, Some(&name.registry), None, Vec::new());
        }
        sources.peer_count = sources.list.len();
        if let Err(excluded) = self.check_allowed(&location) {
            sources.problems.push(excluded.to_string());
            return Ok(sources);
        }
        let registry = settings.registries.get(&name.registry);
        for mirror in registry.map_or(&[][..], |registry| &registry.mirrors) {
            let location = format!("{}/{}", mirror.trim_end_matches('/'), name.repository);
            self.add_server(&mut sources, &location, Some(&name.registry), &[])
                .await;
        }
        self.add_server(&mut sources, &location, None, secrets)
            .await;
        Ok(sources)
    }

    /// Adds a source for each matching credential, or an anonymous one.
    async fn add_server(
        &self,
        sources: &mut Sources,
        location: &str,
        origin: Option<&str>,
        secrets: &[PullSecret],
    ) {
        let logins = self.logins(location, secrets, &mut sources.problems).await;
        let (host, name) = location.split_once('/').unwrap_or((location, ""));
        for (proofs, credential) in logins {
            let repository = Repository::new(&self.settings, host, name);
            sources.add(repository, origin, credential, proofs);
        }
    }

    pub(crate) fn check_allowed(&self, location: &str) -> Result<(), Error> {
        let is_allowed =
            |allow: &Vec<String>| allow.iter().any(|one| pattern::matches(one, location));
        if self.settings.allow.as_ref().is_none_or(is_allowed) {
            return Ok(());
        }
        Err(Error::Other(format!(
            "images.allow in the node's agent.toml excludes {location}"
        )))
    }

    /// The pod's credentials with their proofs, then the node's; or else one anonymous login.
    pub(crate) async fn logins(
        &self,
        location: &str,
        secrets: &[PullSecret],
        problems: &mut Vec<String>,
    ) -> Vec<(Vec<String>, Option<Credential>)> {
        let mut logins = Vec::new();
        for secret in secrets {
            for credential in secret.keyring.lookup(location) {
                logins.push((secret.proofs(&credential), Some(credential)));
            }
        }
        if logins.len() > PODS_LOGINS_MAX {
            logins.truncate(PODS_LOGINS_MAX);
            problems.push(format!(
                "only the first {PODS_LOGINS_MAX} of the pod's matching credentials are tried: name fewer"
            ));
        }
        let mut own = vec![Keyring::load(&self.credentials_file).map(|all| all.lookup(location))];
        for provider in &self.providers {
            own.push(provider.lookup(location).await);
        }
        for found in own {
            match found {
                Ok(found) => logins.extend(found.into_iter().map(|one| (Vec::new(), Some(one)))),
                Err(error) => problems.push(error.to_string()),
            }
        }
        if logins.is_empty() {
            logins.push((Vec::new(), None));
        }
        logins
    }
}

impl Sources {
    fn add(
        &mut self,
        repository: Result<Repository, Error>,
        origin: Option<&str>,
        credential: Option<Credential>,
        proofs: Vec<String>,
    ) {
        match repository {
            Ok(mut repository) => {
                repository.origin = origin.map(str::to_owned);
                repository.credential = credential;
                self.list.push(Source {
                    repository,
                    proofs,
                    is_useless: AtomicBool::new(false),
                });
            }
            Err(error) => self.problems.push(error.to_string()),
        }
    }

    /// Asks each source for the manifest, until one has it. If the name still refers to one of the `known` documents,
    /// that one is not fetched again.
    pub(crate) async fn resolve(
        &self,
        name: &Reference,
        known: &Documents,
    ) -> Result<Resolved, Error> {
        let mut failures = Vec::new();
        for (position, source) in self.list.iter().enumerate() {
            if source.is_useless.load(Ordering::Relaxed) {
                continue;
            }
            match source
                .resolve(name, known, position < self.peer_count)
                .await
            {
                Ok(resolved) => return Ok(resolved),
                Err(error) => {
                    self.record(source, &error);
                    failures.push(error.shortened());
                }
            }
        }
        Err(self.failure(failures))
    }

    /// The repositories that may have blobs. One that lacked the manifest may still have them.
    pub(crate) fn usable(&self) -> Vec<&Repository> {
        let sources = self.list.iter();
        let usable = sources.filter(|source| !source.is_useless.load(Ordering::Relaxed));
        usable.map(|source| &source.repository).collect()
    }

    /// Joins the failures of all sources.
    pub(crate) fn failure(&self, failures: Vec<Error>) -> Error {
        let mut texts: Vec<_> = failures.iter().map(Error::to_string).collect();
        texts.extend_from_slice(&self.problems);
        texts.dedup();
        Error::Other(texts.join("; "))
    }

    /// Spares later requests a refused login, or a server that does not answer.
    fn record(&self, failed: &Source, error: &Error) {
        match error {
            Error::Connection(_) => {
                let server = failed.repository.server();
                for source in &self.list {
                    let is_same = source.repository.server() == server;
                    source.is_useless.fetch_or(is_same, Ordering::Relaxed);
                }
            }
            Error::Refused { status, .. } if *status == StatusCode::NOT_FOUND => {}
            _ => failed.is_useless.store(true, Ordering::Relaxed),
        }
    }
}

impl Source {
    async fn resolve(
        &self,
        name: &Reference,
        known: &Documents,
        is_peer: bool,
    ) -> Result<Resolved, Error> {
        let mut target = name.target().to_owned();
        // Only the server may say what the name means, because it thereby checks the credential.
        let mut confirmed = None;
        if !known.is_empty() {
            confirmed = self.repository.manifest_digest(&target).await?;
        }
        let (mut first, mut documents) = (None, Documents::new());
        for _ in 0..INDEX_DEPTH_MAX {
            let bytes = match confirmed.take().and_then(|digest| known.get(&digest)) {
                Some(bytes) => bytes.clone(),
                None => self.repository.manifest(&target).await?,
            };
            let found = Digest::of(&bytes);
            let what = format!("the manifest from {}", self.repository.server());
            if let Ok(expected) = target.parse::<Digest>() {
                expected.check(&what, found.clone())?;
            }
            let digest = first.get_or_insert_with(|| found.clone()).clone();
            documents.insert(found.clone(), bytes.clone());
            match Document::parse(&what, &bytes)? {
                Document::Manifest(manifest) => {
                    let mut proofs = self.proofs.clone();
                    proofs.retain(|_| self.repository.was_challenged());
                    return Ok(Resolved {
                        digest,
                        manifest_digest: found,
                        manifest: *manifest,
                        documents,
                        proofs,
                        is_from_peer: is_peer,
                    });
                }
                Document::Index(entries) => match fairlead_oci::choose(&entries) {
                    Some(entry) => {
                        (target, confirmed) = (entry.digest.to_string(), Some(entry.digest.clone()))
                    }
                    None => break,
                },
            }
        }
        let architecture = fairlead_oci::architecture();
        Err(Error::Other(format!(
            "no match for platform linux/{architecture} in the index of {name}"
        )))
    }
}
