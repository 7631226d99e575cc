//! A file that has passed its checks, and what it asks of the balancer.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::Context;
use fairlead_proto_node as proto;
use fairlead_vrrp::{RouterSettings, SyncSettings};
use serde_saphyr::Location;

use crate::{
    bgp,
    check::check,
    compile::{compile, try_plan},
    failover,
    field::Seed,
    file::{File, Invalid, Node},
    floods,
    machine::{self, Lack},
};

/// A standalone balancer's file, with the lists of sources that it names.
pub struct CheckedFile {
    path: PathBuf,
    /// Changes whenever the file, a list or a password does.
    text: String,
    file: File,
}

impl CheckedFile {
    /// Reads and checks the file at `path`.
    ///
    /// # Errors
    /// It cannot be read, or is [`Invalid`].
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::read_with(path, &|address| address)
    }

    /// Like [`Self::read`], with each address in the file replaced by its `current` one. A machine's own
    /// address may also be that of a service, of a server or of the metrics.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub fn read_with(path: &Path, current: &dyn Fn(IpAddr) -> IpAddr) -> anyhow::Result<Self> {
        let text =
            fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let text = replace_addresses(&text, current);
        let mut file = File::parse(path, &text)?;
        check(path, &file)?;
        let lists = floods::load(path, &mut file)?;
        let passwords = bgp::password_files(&file).into_iter();
        let passwords = Vec::from_iter(passwords.map(|path| fs::read(path).ok()));
        Ok(Self {
            path: path.to_owned(),
            text: format!("{text}{lists}{passwords:?}"),
            file,
        })
    }

    /// Applies the remaining rules, which a running balancer applies when it puts the file in force.
    ///
    /// # Errors
    /// The rules of BGP or of the plan refuse the file.
    pub fn try_plan(&self) -> anyhow::Result<()> {
        try_plan(&self.path, &self.file)
    }

    /// Looks for the interfaces, programs and users that the file names, and returns warnings.
    ///
    /// # Errors
    /// This machine has `node.address`, so the file is its own, and the agent would not start with it.
    pub fn try_machine(&self) -> Result<Vec<Invalid>, Invalid> {
        let mut lacks = machine::missing_uplinks(&self.file);
        lacks.extend(machine::missing_scripts(&self.file));
        if !lacks.is_empty() && machine::has_address(self.node().address) {
            return Err(self.lacking(lacks.remove(0)));
        }
        lacks.extend(machine::missing_router_interfaces(&self.file));
        lacks.extend(machine::unlisted_uplinks(&self.file));
        Ok(lacks.into_iter().map(|lack| self.lacking(lack)).collect())
    }

    /// Warnings about the interfaces that lead to servers of nat, and are no uplinks.
    pub fn unlisted_uplinks(&self) -> Vec<Invalid> {
        let lacks = machine::unlisted_uplinks(&self.file).into_iter();
        lacks.map(|lack| self.lacking(lack)).collect()
    }

    /// Looks for the programs and users of the routers' scripts.
    ///
    /// # Errors
    /// One is missing.
    pub fn try_scripts(&self) -> Result<(), Invalid> {
        let first = machine::missing_scripts(&self.file).into_iter().next();
        first.map_or(Ok(()), |lack| Err(self.lacking(lack)))
    }

    /// Whether the file, its lists and its passwords are the same in both readings.
    pub fn is_same(&self, other: &Self) -> bool {
        self.text == other.text
    }

    /// The files of its lists and its passwords.
    pub fn named_files(&self) -> Vec<PathBuf> {
        [
            floods::paths(&self.path, &self.file),
            bgp::password_files(&self.file),
        ]
        .concat()
    }

    /// The machine's own settings.
    pub fn node(&self) -> &Node {
        &self.file.node.value
    }

    /// Where `/metrics` is served, if anywhere.
    pub fn metrics(&self) -> Option<SocketAddr> {
        self.file.metrics.as_ref().map(|metrics| metrics.value)
    }

    /// The number of entries in `services`.
    pub fn service_count(&self) -> usize {
        self.file.services.len()
    }

    /// The dataplane's state, without the addresses that virtual routers announce.
    pub fn state(&self, seed: Seed) -> proto::DataplaneState {
        compile(&self.file, seed)
    }

    /// The peers of BGP, and the routes that they get.
    ///
    /// # Errors
    /// The section `bgp` breaks a rule, or a password cannot be read.
    pub fn bgp(&self) -> Result<proto::Bgp, Invalid> {
        bgp::compile(&self.path, &self.file)
    }

    /// The virtual routers of VRRP.
    pub fn routers(&self) -> Vec<RouterSettings> {
        failover::routers(&self.file)
    }

    /// The sync of flows with the other balancers, if the file asks for it.
    pub fn sync(&self, seed: Seed) -> Option<SyncSettings> {
        failover::sync(&self.file, seed)
    }

    /// An error that points at the key `node`.
    pub fn invalid_node(&self, problem: String) -> Invalid {
        self.invalid("node", self.file.node.referenced, problem)
    }

    /// An error that points at the key `metrics`.
    pub fn invalid_metrics(&self, problem: String) -> Invalid {
        let metrics = self.file.metrics.as_ref();
        let at = metrics.map_or(Location::UNKNOWN, |metrics| metrics.referenced);
        self.invalid("metrics", at, problem)
    }

    fn lacking(&self, lack: Lack) -> Invalid {
        self.invalid(&lack.field, lack.location, lack.problem)
    }

    fn invalid(&self, field: &str, at: Location, problem: String) -> Invalid {
        Invalid {
            path: self.path.clone(),
            line: at.line(),
            column: at.column(),
            field: field.to_owned(),
            problem,
        }
    }
}

/// Replaces each word that is an address, with or without a port. Other text keeps its spelling and its line.
fn replace_addresses(text: &str, current: &dyn Fn(IpAddr) -> IpAddr) -> String {
    let ends_word = |one: char| !one.is_alphanumeric() && !matches!(one, '.' | ':' | '-' | '_');
    let mut replaced = String::with_capacity(text.len());
    for piece in text.split_inclusive(ends_word) {
        let word = piece.trim_end_matches(ends_word);
        let before_port = word.split(':').next().unwrap_or(word);
        let mut spellings = [word, before_port].into_iter();
        match spellings.find_map(|it| Some((it.len(), it.parse::<IpAddr>().ok()?))) {
            Some((length, old)) if current(old) != old => {
                replaced += &current(old).to_string();
                replaced += &piece[length..];
            }
            _ => replaced += piece,
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_address_is_replaced_wherever_it_stands_alone() {
        let current = |address: IpAddr| match address.to_string().as_str() {
            "192.0.2.1" => IpAddr::from([192, 0, 2, 77]),
            "2001:db8::1" => "2001:db8::77".parse().unwrap(),
            _ => address,
        };
        for (text, expected) in [
            ("{address: 192.0.2.1}", "{address: 192.0.2.77}"),
            ("metrics: 192.0.2.1:9100\n", "metrics: 192.0.2.77:9100\n"),
            ("'[2001:DB8::1]:9100'", "'[2001:db8::77]:9100'"),
            ("[192.0.2.11, 192.0.2.1]", "[192.0.2.11, 192.0.2.77]"),
            ("lb-192.0.2.1 2001:DB8::2 é", "lb-192.0.2.1 2001:DB8::2 é"),
        ] {
            assert_eq!(replace_addresses(text, &current), expected);
        }
    }

    #[test]
    fn missing_uplink_is_an_error_only_on_the_files_own_machine() {
        let told = |address: &str, uplink: &str, router: &str| {
            let text = format!(
                "node: {{address: {address}, uplinks: [lo, {uplink}]}}\n\
                 failover: {{routers: [{{id: 1, {router}}}]}}"
            );
            // Unchecked, because the only address that every machine has is not a valid one.
            let path = PathBuf::new();
            let file = File::parse(&path, &text).unwrap();
            match (CheckedFile { path, text, file }).try_machine() {
                Ok(warnings) => Ok(Vec::from_iter(warnings.into_iter().map(|it| it.field))),
                Err(error) => Err(error.field),
            }
        };
        let (own, other) = ("127.0.0.1", "198.18.255.254");
        let (uplink, script) = ("node.uplinks[1]", "failover.routers[0].notify.stop");
        let (router, lost) = ("failover.routers[0]", "notify: {stop: [no-such-program]}");
        for (address, name, keys, expected) in [
            (
                own,
                "lo",
                "track: [lo, {script: [sh], user: root}]",
                Ok(&[][..]),
            ),
            (own, "eht0", "", Err(uplink)),
            (own, "lo", lost, Err(script)),
            (own, "lo", "track: [eht0]", Ok(&[router][..])),
            (other, "eht0", lost, Ok(&[uplink, script][..])),
        ] {
            let expected = expected.map(|fields| fields.iter().map(|it| it.to_string()).collect());
            assert_eq!(told(address, name, keys), expected.map_err(str::to_owned));
        }
    }

    #[test]
    fn new_password_counts_as_a_change_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let [path, password] = ["services.yaml", "password"].map(|name| folder.path().join(name));
        let text = format!(
            "node: {{name: lb, address: 192.0.2.11, uplinks: [eth0]}}\n\
             bgp: {{peers: [{{name: tor, address: 192.0.2.1, local_asn: 64513, password_file: {}}}]}}\n",
            password.display()
        );
        fs::write(&path, text).unwrap();
        let read_with = |word: &str| {
            fs::write(&password, word).unwrap();
            CheckedFile::read(&path).unwrap()
        };
        assert!(read_with("old").is_same(&read_with("old")));
        assert!(!read_with("old").is_same(&read_with("new")));
    }
}
