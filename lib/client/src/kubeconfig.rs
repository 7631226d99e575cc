use std::path::Path;

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_pki::Leaf;

use crate::{Profile, profile::KubeconfigError};

/// A kubeconfig as the cluster itself writes them: with its authority and a client certificate. For any other, see
/// [`Profile`].
#[derive(Clone, Debug)]
pub struct Kubeconfig {
    /// `https://host:port`.
    pub server: String,
    /// The certificate authority, PEM.
    pub authority_pem: String,
    /// The user's client certificate.
    pub user: Leaf,
}

impl Kubeconfig {
    /// Reads a file and resolves its current context. Paths in it are relative to it.
    ///
    /// # Errors
    /// When it cannot be read, is malformed, or lacks what a client certificate user needs.
    pub fn load(path: &Path) -> Result<Self, KubeconfigError> {
        let profile = Profile::load(path, None)?;
        let missing = |field: &str| KubeconfigError::Content {
            path: path.to_owned(),
            message: format!("{field} is missing"),
        };
        let authority_pem = profile.authority_pem;
        Ok(Self {
            server: profile.cluster.server,
            authority_pem: authority_pem.ok_or_else(|| missing("certificate-authority"))?,
            user: profile.leaf.ok_or_else(|| missing("client-certificate"))?,
        })
    }

    /// The file's text, with everything in it: it can be copied to another machine.
    pub fn render(&self, cluster: &str, user: &str) -> String {
        self.render_in(cluster, user, None)
    }

    /// As [`render`](Self::render), with a default namespace.
    pub fn render_in(&self, cluster: &str, user: &str, namespace: Option<&str>) -> String {
        let namespace = namespace.map(|name| format!("\n    namespace: {name:?}"));
        let namespace = namespace.unwrap_or_default();
        let Self {
            server,
            authority_pem,
            user: leaf,
        } = self;
        format!(
            "apiVersion: v1
kind: Config
current-context: {cluster}
clusters:
- name: {cluster}
  cluster:
    server: {server}
    certificate-authority-data: {authority}
contexts:
- name: {cluster}
  context:
    cluster: {cluster}
    user: {user}{namespace}
users:
- name: {user}
  user:
    client-certificate-data: {certificate}
    client-key-data: {key}
",
            authority = STANDARD.encode(authority_pem),
            certificate = STANDARD.encode(&leaf.certificate_pem),
            key = STANDARD.encode(&leaf.key_pem),
        )
    }
}

impl From<&Kubeconfig> for Profile {
    fn from(kubeconfig: &Kubeconfig) -> Self {
        let mut profile = Self {
            authority_pem: Some(kubeconfig.authority_pem.clone()),
            leaf: Some(kubeconfig.user.clone()),
            ..Self::default()
        };
        profile.cluster.server.clone_from(&kubeconfig.server);
        profile
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn example() -> Kubeconfig {
        Kubeconfig {
            server: "https://127.0.0.1:6443".into(),
            authority_pem: "authority".into(),
            user: Leaf {
                certificate_pem: "certificate".into(),
                key_pem: "key".into(),
            },
        }
    }

    fn load(text: &str) -> Result<Kubeconfig, KubeconfigError> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");
        std::fs::write(&path, text).unwrap();
        Kubeconfig::load(&path)
    }

    #[test]
    fn rendered_kubeconfig_reads_back() {
        let read = load(&example().render("fairlead", "admin")).unwrap();
        assert_eq!(read.server, "https://127.0.0.1:6443");
        assert_eq!(read.authority_pem, "authority");
        assert_eq!(read.user.key_pem, "key");
    }

    #[test]
    fn list_of_files_is_merged_and_the_first_to_name_something_has_its_way() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let good = example().render("fairlead", "admin");
        let other = good.replace("127.0.0.1", "127.0.0.2");
        std::fs::write(path("context"), "current-context: fairlead\n").unwrap();
        std::fs::write(path("one"), &good).unwrap();
        std::fs::write(path("two"), &other).unwrap();
        let server = |names: &[&str]| {
            let paths: Vec<PathBuf> = names.iter().map(|name| path(name)).collect();
            Profile::load_list(&paths, None).map(|profile| profile.cluster.server)
        };
        let first = server(&["absent", "context", "one", "two"]).unwrap();
        assert_eq!(first, "https://127.0.0.1:6443");
        assert_eq!(server(&["two", "one"]).unwrap(), "https://127.0.0.2:6443");
        let error = server(&["absent", "missing"]).unwrap_err().to_string();
        assert!(
            error.contains("absent") && error.contains("missing"),
            "{error}"
        );
        let error = server(&["context"]).unwrap_err().to_string();
        assert!(error.contains("current-context \"fairlead\""), "{error}");
    }

    #[test]
    fn unusual_files_in_a_list_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["unusual", "good"].map(|name| directory.path().join(name));
        std::fs::write(&paths[1], example().render("123", "no")).unwrap();
        for text in [
            "",
            "# only a comment\n",
            "---\n",
            "current-context:\nclusters:\ncontexts: []\nusers: null\n",
            "users:\n- name: a\n  user:\n- name:\n  user: {token: t, client-key: null}\n",
            "users:\n- name: a\n  user: {as-groups: null, as-user-extra: null, exec: {args: null, env: null}}\n",
            "contexts:\n- name: a\n  context:\n    cluster:\n    user:\n",
            "clusters:\n- name: a\n  cluster:\n    server:\n",
            "preferences: {a: 1, a: .inf, b: 1e999, c: !mine x}\nkind: Config\nkind: Config\n",
            "a: &user {token: t}\nusers: [{name: a, user: *user}]\n",
            "\u{feff}kind: Config\r\n",
            "{\n\t\"kind\": \"Config\",\n\t\"users\": []\n}\n",
        ] {
            std::fs::write(&paths[0], text).unwrap();
            let read = Profile::load_list(&paths, None)
                .unwrap_or_else(|error| panic!("{text:?}: {error:?}"));
            assert_eq!(read.leaf.unwrap().key_pem, "key", "{text:?}");
        }
    }

    #[test]
    fn syntax_error_names_the_line_and_shows_no_key() {
        let good = example().render("fairlead", "admin");
        let error = load(&format!("{good}  ]\n")).unwrap_err();
        let cause = std::error::Error::source(&error).unwrap().to_string();
        assert!(cause.contains("line 19"), "{cause}");
        assert!(!cause.contains(&STANDARD.encode("key")), "{cause}");
    }

    #[test]
    fn broken_kubeconfig_names_what_is_wrong() {
        let good = example().render("fairlead", "admin");
        for (from, to, expected) in [
            (
                "current-context: fairlead",
                "current-context: other",
                "current-context \"other\"",
            ),
            ("user: admin", "user: nobody", "user \"nobody\""),
            (
                "client-key-data",
                "client-kei-data",
                "client-key is missing",
            ),
        ] {
            let error = load(&good.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
