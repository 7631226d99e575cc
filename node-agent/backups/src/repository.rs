//! From a destination and its Secret to what restic needs to reach a repository.

use fairlead_api::volume_backup::SftpDestination;
use fairlead_api::volume_backup::mover::Task;
use fairlead_http::{Origin, Proxies};
use url::Url;

use crate::paths::Paths;

/// The name of the private key's copy in the scratch directory.
pub(crate) const SSH_KEY_FILE: &str = "ssh-key";

/// The way to one repository.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Repository {
    /// For messages.
    pub(crate) name: String,
    /// For each command.
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The content of [`SSH_KEY_FILE`], if ssh is needed.
    pub(crate) ssh_key: Option<String>,
}

impl Repository {
    /// `secret` gives the value of a key of the VolumeBackup's Secret.
    pub(crate) fn of(
        task: &Task,
        paths: &Paths,
        secret: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let value = |key: &str| {
            let value = secret(key).map(|value| value.trim().to_owned());
            value.filter(|value| !value.is_empty()).ok_or_else(|| {
                format!("the Secret in spec.secretName is missing, or lacks the key {key}: add it")
            })
        };
        let within = |base: &str| format!("{}/{}", base.trim_end_matches('/'), task.repository);
        value("RESTIC_PASSWORD")?;
        let mut own = Self::default();
        let (destination, files) = (&task.destination, &paths.secret);
        let location = if let Some(s3) = &destination.s3 {
            for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
                own.variables.push((key, value(key)?));
            }
            if value("ca.crt").is_ok() {
                own.arguments.push(format!("--cacert={files}/ca.crt"));
            }
            if !s3.region.is_empty() {
                own.add_option("s3.region", &s3.region);
            }
            if s3.virtual_hosted {
                own.add_option("s3.bucket-lookup", "dns");
            }
            own.name = within(&s3.url);
            format!("s3:{}", own.name)
        } else if let Some(sftp) = &destination.sftp {
            // ssh cannot read a key without its last line break, which templates often drop.
            own.ssh_key = Some(value("ssh-privatekey")? + "\n");
            value("known_hosts")?;
            own.add_option("sftp.command", &ssh_command(sftp, paths)?);
            own.name = format!("{} on {}", within(&sftp.path), sftp.server);
            // The command names the server.
            format!("sftp:server:{}", within(&sftp.path))
        } else if let Some(directory) = &destination.directory {
            let folder = within(&directory.path);
            let folder = folder.trim_start_matches('/');
            own.name = format!("{folder} in the claim {}", directory.claim_name);
            format!("{}/{folder}", paths.destination)
        } else {
            return Err("this node does not know the destination: upgrade its agent".to_owned());
        };
        own.arguments.extend([
            format!("--repo={location}"),
            format!("--password-file={files}/RESTIC_PASSWORD"),
            format!("--cache-dir={}/cache", paths.scratch),
        ]);
        Ok(own)
    }

    /// Sends restic through the node's proxy, if its S3 server is on the Internet.
    pub(crate) async fn add_proxy(&mut self, task: &Task, proxies: &Proxies) -> Result<(), String> {
        let s3 = task.destination.s3.as_ref();
        let Some(url) = s3.and_then(|s3| Url::parse(&s3.url).ok()) else {
            return Ok(());
        };
        let origin = Origin::of(&url);
        let detour = proxies.detour(origin).await;
        if let Some(detour) = detour.map_err(|error| format!("on the node, {error}"))? {
            let proxy = detour.proxy;
            self.variables
                .push((origin.variable(), proxy.url().to_owned()));
            self.name = format!("{} (through the node's HTTP proxy {proxy})", self.name);
        }
        Ok(())
    }

    fn add_option(&mut self, name: &str, value: &str) {
        self.arguments.push(format!("--option={name}={value}"));
    }
}

/// restic splits this line into words, so no value may be more than one.
fn ssh_command(sftp: &SftpDestination, paths: &Paths) -> Result<String, String> {
    let (server, user) = (sftp.server.as_str(), sftp.user.as_str());
    let (host, port) = server.rsplit_once(':').unwrap_or((server, "22"));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._@:+".contains(it);
    for (field, word) in [("server", host), ("server", port), ("user", user)] {
        if word.is_empty() || !word.chars().all(is_plain) {
            return Err(format!(
                "spec.destination.sftp.{field} may have only letters, digits and -._@:+"
            ));
        }
    }
    Ok(format!(
        "ssh -F none -o BatchMode=yes -o StrictHostKeyChecking=yes -o UserKnownHostsFile={}/known_hosts \
         -o IdentitiesOnly=yes -o ConnectTimeout=30 -o ServerAliveInterval=30 -i {}/{SSH_KEY_FILE} \
         -p {port} -l {user} -s -- {host} sftp",
        paths.secret, paths.scratch
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn open(destination: Value, missing: &str) -> Result<Repository, String> {
        let task = json!({"destination": destination, "repository": "shop/data", "isBlock": false, "work": "List"});
        let secret = |key: &str| (key != missing).then(|| format!("{key}\n"));
        Repository::of(&from_value(task).unwrap(), &Paths::below(""), secret)
    }

    fn sftp(server: &str, user: &str) -> Value {
        json!({"sftp": {"server": server, "user": user, "path": "backups"}})
    }

    #[test]
    fn each_claim_has_its_folder_in_any_destination() {
        let s3 =
            json!({"s3": {"url": "https://s3.example/b/", "region": "r", "virtualHosted": true}});
        for (destination, expected) in [
            (
                s3,
                "--cacert=/secret/ca.crt --option=s3.region=r --option=s3.bucket-lookup=dns \
                 --repo=s3:https://s3.example/b/shop/data ",
            ),
            (
                sftp("[2001:db8::1]:23", "ann"),
                "-p 23 -l ann -s -- 2001:db8::1 sftp --repo=sftp:server:backups/shop/data ",
            ),
            (
                json!({"directory": {"claimName": "nas"}}),
                "--repo=/destination/shop/data ",
            ),
            (
                json!({"directory": {"claimName": "nas", "path": "a/b"}}),
                "--repo=/destination/a/b/shop/data ",
            ),
        ] {
            let line = open(destination, "").unwrap().arguments.join(" ");
            assert!(line.contains(expected), "{line}");
        }
    }

    #[test]
    fn refusal_names_the_key_or_the_field() {
        let s3 = json!({"s3": {"url": "https://s3.example/b"}});
        for (destination, named) in [
            (s3.clone(), "RESTIC_PASSWORD"),
            (s3, "AWS_SECRET_ACCESS_KEY"),
            (sftp("nas:22", "ann"), "known_hosts"),
            (sftp("nas:22", "ann smith"), "sftp.user"),
            (sftp("nas,b:22", "ann"), "sftp.server"),
        ] {
            let error = open(destination, named).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }
}
