//! Why a node does not get a container's image. The node's message is all that is known of the registry's response.

use fairlead_objects::Object;
use fairlead_store::Key;
use fairlead_views::doctor::Subject;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Suspect;
use crate::{
    checks::cause::{Cause, Odds},
    remedy::word,
};

/// Of a namespace.
const SECRETS_MAX: usize = 64;

/// The servers of a pull secret. `None` for another type of Secret.
#[derive(Deserialize)]
#[serde(from = "Secret")]
struct Logins(Option<Vec<String>>);

impl From<Secret> for Logins {
    fn from(secret: Secret) -> Self {
        let is_login = secret
            .type_
            .is_some_and(|it| it.starts_with("kubernetes.io/docker"));
        let files = secret.data.into_iter().flatten();
        let files = files.filter_map(|(_, it)| serde_json::from_slice::<Value>(&it.0).ok());
        let servers = files.flat_map(|file| {
            let logins = file.get("auths").unwrap_or(&file).as_object();
            Vec::from_iter(logins.into_iter().flat_map(|it| it.keys().cloned()))
        });
        Self(is_login.then(|| servers.collect()))
    }
}

impl Suspect<'_> {
    pub(super) fn image(&self, container: &str, reason: &str, message: &str) -> Cause {
        let image = self.container(container).and_then(|it| it.image.as_deref());
        let image = image.unwrap_or_default();
        // The image's own name must not decide.
        let response = message.replace(image.split(':').next().unwrap_or_default(), "");
        let says = |parts: &[&str]| {
            parts
                .iter()
                .any(|part| response.to_lowercase().contains(part))
        };
        let other = |text: String, what: &str| {
            let remedy = self.fix(what, container, json!({"image": "IMAGE"}));
            Cause::new(Odds::Certain, text, remedy).vague()
        };
        let cause = if reason == "InvalidImageName" {
            other(format!("{image:?} is no name of an image"), "Correct it")
        } else if reason == "ErrImageNeverPull" {
            let text =
                format!("its node lacks the image {image}, and its imagePullPolicy is Never");
            other(text, "Import the image, allow a pull, or name another")
        } else if says(&["no match for platform"]) {
            let text = format!("the image {image} is not built for its node's architecture");
            other(text, "Name an image that is")
        } else if says(&["429 ", "toomanyrequests"]) {
            let text = format!("the registry of {image} limits the rate of pulls");
            Cause::new(Odds::Likely, text, self.log_in("Log in for a higher limit"))
        } else if says(&["401 ", "403 ", "unauthorized", "denied"]) {
            self.without_rights(image)
        } else if says(&["404 ", "not found", "manifest unknown"]) {
            let text = format!("the registry has no image {image}");
            other(text, "Push it, or correct its name or tag")
        } else if says(&["certificate", "tls", "handshake"]) {
            let text =
                format!("its node does not trust the registry of {image}, or that has no TLS");
            let remedy = "Give the registry an authority or plain_http in the nodes' agent.toml.";
            Cause::new(Odds::Certain, text, remedy)
        } else {
            let text = format!("its node cannot pull {image}: {message}");
            let what = "Make the registry reachable from the nodes, or correct the image's name";
            let odds = Odds::Likely;
            return Cause {
                odds,
                ..other(text, what)
            };
        };
        cause.evidence([message.to_owned()])
    }

    fn without_rights(&self, image: &str) -> Cause {
        let namespace = self.pod.namespace_name();
        let named = self
            .spec()
            .image_pull_secrets
            .as_deref()
            .unwrap_or_default();
        let missing = named.iter().find(|secret| {
            let key = Key::object("", "secrets", Some(namespace), &secret.name);
            self.facts.objects.others.get(&key).is_none()
        });
        let (why, remedy) = match (missing, named.first()) {
            (Some(secret), _) => (
                format!("its pull secret {} does not exist", secret.name),
                format!("Create it: `{}`.", self.create_login(&secret.name)),
            ),
            (None, Some(secret)) => (
                format!(
                    "its pull secret {} {}",
                    secret.name,
                    self.flaw(&secret.name, image)
                ),
                format!(
                    "Replace it: `{} --dry-run=client -o json | kubectl replace --force -f -`.",
                    self.create_login(&secret.name)
                ),
            ),
            (None, None) if self.has_login(image) => (
                "its namespace has a pull secret for that server, but the pod does not name it"
                    .to_owned(),
                self.workload
                    .fix("Name it", json!({"imagePullSecrets": [{"name": "SECRET"}]})),
            ),
            (None, None) => (
                "it has no pull secret, or the repository does not exist".to_owned(),
                self.log_in("Check the image's name, or log in"),
            ),
        };
        let text = format!("the registry refuses access to {image}: {why}");
        let missing = missing.map(|it| Subject::new("Secret", namespace, &it.name));
        let hint = missing.and_then(|it| self.facts.namesake(&it));
        Cause::new(Odds::Certain, text, remedy).hint(hint).vague()
    }

    fn has_login(&self, image: &str) -> bool {
        let prefix = Key::prefix("", "secrets", Some(self.pod.namespace_name()));
        let all = self.facts.objects.others.under(&prefix).take(SECRETS_MAX);
        // Helm's are large.
        let all = all.filter(|(key, _)| !key.name().starts_with("sh.helm."));
        all.filter_map(|(_, json)| self.facts.memo.parse::<Logins>(json))
            .any(|it| it.0.iter().flatten().any(|it| it.contains(server(image))))
    }

    /// Why a pull secret that exists does not help.
    fn flaw(&self, secret: &str, image: &str) -> String {
        let key = Key::object("", "secrets", Some(self.pod.namespace_name()), secret);
        let stored = self.facts.objects.others.get(&key);
        let logins = stored.and_then(|json| self.facts.memo.parse::<Logins>(json));
        let host = server(image);
        match logins.as_deref() {
            Some(Logins(None)) => "is not of the type kubernetes.io/dockerconfigjson".to_owned(),
            Some(Logins(Some(servers)))
                if !servers
                    .iter()
                    .any(|it| it.contains(host) || it.contains('*')) =>
            {
                format!("has no entry for the server {host}")
            }
            _ => "has no valid login for it".to_owned(),
        }
    }

    fn log_in(&self, what: &str) -> String {
        let secrets = json!({"imagePullSecrets": [{"name": "registry"}]});
        let then = self.workload.fix("Then name the Secret", secrets);
        format!("{what}: `{}`. {then}", self.create_login("registry"))
    }

    fn create_login(&self, secret: &str) -> String {
        let (secret, namespace) = (word(secret), word(self.pod.namespace_name()));
        format!(
            "kubectl create secret docker-registry {secret} -n {namespace} --docker-server=SERVER --docker-username=USER --docker-password=PASSWORD"
        )
    }
}

fn server(image: &str) -> &str {
    let host = image.split_once('/').map(|(host, _)| host);
    let host = host.filter(|it| it.contains(['.', ':']) && !it.ends_with("docker.io"));
    host.unwrap_or("docker.io")
}
