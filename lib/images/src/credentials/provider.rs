//! Kubelet's credential provider plugins: a request on standard input, a response on standard output.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::time::{Duration, Instant};

use fairlead_privileges::file_broker::{self, Grant};
use jiff::SignedDuration;
use serde::Deserialize;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::Mutex;

use super::{Credential, Keyring};
use crate::{CredentialProvider, Error, pattern};

const API_VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";
/// Kubelet's limit.
const RUN_MAX: Duration = Duration::from_secs(60);

/// A plugin and its cached responses.
pub(crate) struct Provider {
    plugin: CredentialProvider,
    /// Responses and their expiry, by location, by registry, or under the empty key. Locked while the plugin
    /// runs, so that many pods cause one run.
    cache: Mutex<BTreeMap<String, (Keyring, Instant)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    cache_key_type: Scope,
    cache_duration: Option<SignedDuration>,
    auth: Option<BTreeMap<String, Credential>>,
}

#[derive(Deserialize)]
enum Scope {
    Image,
    Registry,
    Global,
}

impl Provider {
    pub(crate) fn new(plugin: CredentialProvider) -> Self {
        let cache = Mutex::default();
        Self { plugin, cache }
    }

    /// The credentials for `HOST[:PORT]/REPOSITORY`.
    pub(crate) async fn lookup(&self, location: &str) -> Result<Vec<Credential>, Error> {
        if !self.is_for(location) {
            return Ok(Vec::new());
        }
        let registry = location.split('/').next().unwrap_or_default();
        let mut cache = self.cache.lock().await;
        cache.retain(|_, (_, expiry)| *expiry > Instant::now());
        for key in [location, registry, ""] {
            if let Some((keyring, _)) = cache.get(key) {
                return Ok(keyring.lookup(location));
            }
        }
        let response = self.run(location).await.map_err(|why| {
            let command = self.plugin.command.display();
            Error::Other(format!("credential provider {command} failed: {why}"))
        })?;
        let keyring = Keyring::new(response.auth.unwrap_or_default());
        let credentials = keyring.lookup(location);
        let lifetime = match response.cache_duration {
            Some(duration) => duration.try_into().unwrap_or_default(),
            None => Duration::from_secs(self.plugin.default_cache_seconds.into()),
        };
        let key = match response.cache_key_type {
            Scope::Image => location,
            Scope::Registry => registry,
            Scope::Global => "",
        };
        if let Some(expiry) = Instant::now().checked_add(lifetime) {
            cache.insert(key.to_owned(), (keyring, expiry));
        }
        Ok(credentials)
    }

    /// Lets the file broker run the plugin, which may need root's credentials, for a confined process.
    pub(crate) fn grant(&self) -> Grant {
        let own = Self::new(self.plugin.clone());
        Grant::task(&self.task(), move |location| {
            let location = String::from_utf8_lossy(location);
            if !own.is_for(&location) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let output = builder
                .enable_all()
                .build()?
                .block_on(own.output(&location));
            let output = output.map_err(io::Error::other)?;
            Ok(file_broker::Response::with_bytes(output))
        })
    }

    fn is_for(&self, location: &str) -> bool {
        let patterns = &self.plugin.match_images;
        patterns.iter().any(|one| pattern::matches(one, location))
    }

    /// Its name at the file broker. Two plugins may differ in any setting.
    fn task(&self) -> String {
        format!("{:?}", self.plugin)
    }

    async fn run(&self, location: &str) -> Result<Response, String> {
        let (task, input) = (self.task(), location.to_owned());
        let output = if file_broker::has_task(&task) {
            let asked =
                tokio::task::spawn_blocking(move || file_broker::run(&task, input.as_bytes()));
            let response = asked.await.ok().flatten().ok_or("it was not started")?;
            response.map_err(|error| error.to_string())?.bytes
        } else {
            self.output(location).await?
        };
        let response = serde_json::from_slice::<Response>(&output).ok();
        response
            .filter(|response| response.api_version == API_VERSION)
            .ok_or_else(|| format!("its output is no CredentialProviderResponse of {API_VERSION}"))
    }

    async fn output(&self, location: &str) -> Result<Vec<u8>, String> {
        let mut child = Command::new(&self.plugin.command)
            .args(&self.plugin.args)
            .envs(&self.plugin.env)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| error.to_string())?;
        let request = json!({"apiVersion": API_VERSION, "kind": "CredentialProviderRequest", "image": location});
        let mut stdin = child.stdin.take().expect("stdin is a pipe");
        // A plugin may answer without reading; its exit status and output decide.
        let _ = stdin.write_all(format!("{request}\n").as_bytes()).await;
        drop(stdin);
        let output = tokio::time::timeout(RUN_MAX, child.wait_with_output())
            .await
            .map_err(|_| format!("no answer in {} s", RUN_MAX.as_secs()))?
            .map_err(|error| error.to_string())?;
        if !output.status.success() {
            // Only the node's log gets this: the error reaches the pod's owner.
            let stderr = String::from_utf8_lossy(&output.stderr);
            tracing::warn!(command = ?self.plugin.command, %stderr, "a credential provider failed");
            return Err(output.status.to_string());
        }
        Ok(output.stdout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::basic;

    fn provider(script: &str, env: &[(&str, String)]) -> Provider {
        let env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()));
        Provider::new(CredentialProvider {
            command: "/bin/sh".into(),
            args: vec!["-c".to_owned(), script.to_owned()],
            env: env.collect(),
            match_images: vec!["*.example".to_owned()],
            default_cache_seconds: 0,
        })
    }

    #[tokio::test]
    async fn responses_are_cached_in_their_scope_for_their_duration() {
        for (scope, duration, runs) in [
            ("Image", json!("12h0m0s"), 3),
            ("Registry", json!("5m0s"), 2),
            ("Global", json!("5m"), 1),
            ("Global", json!("0s"), 4),
            ("Global", json!(null), 4),
        ] {
            let log = tempfile::NamedTempFile::new().unwrap();
            let response = json!({
                "apiVersion": API_VERSION, "cacheKeyType": scope, "cacheDuration": duration,
                "auth": {"*.example": {"username": "u", "password": "p"}},
            });
            let env = [
                ("LOG", log.path().display().to_string()),
                ("ANSWER", response.to_string()),
            ];
            let provider = provider(r#"cat >> "$LOG"; echo "$ANSWER""#, &env);
            for location in ["a.example/x", "a.example/x", "a.example/y", "b.example/x"] {
                let found = provider.lookup(location).await.unwrap();
                assert_eq!(found[0].basic(), basic("u:p"));
            }
            assert_eq!(provider.lookup("other.test/x").await.unwrap(), []);
            let requests = std::fs::read_to_string(log.path()).unwrap();
            assert_eq!(requests.lines().count(), runs, "{scope} {duration}");
            assert!(requests.contains(r#""image":"a.example/x""#), "{requests}");
        }
    }

    #[tokio::test]
    async fn failing_plugin_is_named_without_its_output() {
        for (script, expected) in [("echo hunter2 >&2; exit 3", "3"), ("echo hunter2", "is no")] {
            let error = provider(script, &[]).lookup("a.example/x").await;
            let error = error.unwrap_err().to_string();
            assert!(
                error.contains("/bin/sh") && error.contains(expected),
                "{error}"
            );
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
