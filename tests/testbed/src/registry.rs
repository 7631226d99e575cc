//! Debian's docker-registry, on the loopback of a test's own network namespace.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{Deadline, Workspace};

/// The bcrypt hash of [`Registry::PASSWORD`], at the lowest cost.
const PASSWORD_HASH: &str = "$2b$04$UhgzZIRQ6jc5Q2H/5dcpi./A21u/0DlOAQKSRkN915Ie9KEmdk2Na";

/// A running registry. Dropping it kills the process.
pub struct Registry {
    process: Child,
    log: PathBuf,
}

impl Registry {
    /// Where it listens. The port is fixed, because the namespace is the test's own.
    pub const HOST: &str = "127.0.0.1:5000";
    /// Its only user.
    pub const USER: &str = "user";
    /// That user's password.
    pub const PASSWORD: &str = "secret";

    /// Where `cargo xtask setup` puts the program.
    pub fn program(workspace: &Workspace) -> PathBuf {
        workspace.tools().join("docker-registry")
    }

    /// A Docker `config.json` that logs in with `password`.
    pub fn login(password: &str) -> String {
        json!({"auths": {Self::HOST: {"username": Self::USER, "password": password}}}).to_string()
    }

    /// Its user's line in a file of users.
    pub fn htpasswd() -> String {
        format!("{}:{PASSWORD_HASH}", Self::USER)
    }

    /// Starts `command`, which runs [`Self::program`] in the namespace, with its files in `folder`. It has TLS and a password.
    ///
    /// # Errors
    /// It does not start to listen.
    pub fn start(
        command: Command,
        folder: &Path,
        certificate_pem: &str,
        key_pem: &str,
    ) -> Result<Self> {
        let (certificate, key) = (folder.join("registry.pem"), folder.join("registry.key"));
        fs::write(&certificate, certificate_pem)?;
        fs::write(&key, key_pem)?;
        let config = json!({
            "http": {"tls": {"certificate": certificate, "key": key}},
            "auth": Self::password_in(folder)?,
        });
        Self::start_with(command, folder, config)
    }

    /// Like [`Self::start`], without TLS.
    ///
    /// # Errors
    /// It does not start to listen.
    pub fn start_without_tls(command: Command, folder: &Path) -> Result<Self> {
        let config = json!({"auth": Self::password_in(folder)?});
        Self::start_with(command, folder, config)
    }

    /// Like [`Self::start`], without TLS and a password. containerd expects that of a registry on the loopback.
    ///
    /// # Errors
    /// It does not start to listen.
    pub fn start_open(command: Command, folder: &Path) -> Result<Self> {
        Self::start_with(command, folder, json!({}))
    }

    /// Starts a registry at `address`, with TLS and without a password.
    ///
    /// # Errors
    /// It does not start to listen.
    pub fn start_at(
        address: &str,
        command: Command,
        folder: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Self> {
        let http = json!({"addr": address, "tls": {"certificate": certificate, "key": key}});
        Self::start_with(command, folder, json!({"http": http}))
    }

    /// Writes the file of users, and returns the settings that name it.
    fn password_in(folder: &Path) -> Result<Value> {
        let users = folder.join("htpasswd");
        fs::write(&users, Self::htpasswd() + "\n")?;
        Ok(json!({"htpasswd": {"realm": "test", "path": users}}))
    }

    fn start_with(mut command: Command, folder: &Path, mut config: Value) -> Result<Self> {
        config["version"] = "0.1".into();
        config["storage"] = json!({"filesystem": {"rootdirectory": folder.join("storage")}});
        if config["http"]["addr"].is_null() {
            config["http"]["addr"] = Self::HOST.into();
        }
        let path = folder.join("registry.yaml");
        fs::write(&path, config.to_string())?;
        let log = folder.join("registry.log");
        let output = File::options().append(true).create(true).open(&log)?;
        command.arg("serve").arg(path);
        let process = command.stdout(output.try_clone()?).stderr(output).spawn();
        let process = process.context("start docker-registry (run `cargo xtask setup`)")?;
        let registry = Self { process, log };
        let is_listening = || registry.log().contains("listening on");
        let started = Deadline::seconds(60).until("docker-registry listening", is_listening);
        started.with_context(|| registry.log())?;
        Ok(registry)
    }

    /// Everything that it has logged.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
