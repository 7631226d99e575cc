use std::{net::IpAddr, sync::Arc};

use fairlead_client::Kubeconfig;
use fairlead_pki::{Leaf, Validity};
use fairlead_store::Tls;

use crate::{
    certificates::{Authorities, Own, load_leaf, save_leaf},
    config::{Config, Layout},
};

/// The certificates that a member shows, and the authorities that they go with.
pub(super) struct Issued {
    pub(super) authorities: Arc<Authorities>,
    pub(super) api: Leaf,
    pub(super) peer: Leaf,
    front_proxy: Leaf,
    pub(super) aggregator: Leaf,
}

impl Issued {
    /// Keeps what the files have and is still current. A file that cannot be read counts as due.
    pub(super) fn load(layout: &Layout, config: &Config) -> anyhow::Result<Self> {
        let authorities = Arc::new(Authorities::load(layout)?);
        Self::new(authorities, config, &[], |own| load_leaf(layout, own).ok())
    }

    /// The certificates for these authorities and addresses now; `None` if nothing changes.
    pub(super) fn renewed(
        &self,
        authorities: Arc<Authorities>,
        config: &Config,
        addresses: &[IpAddr],
    ) -> anyhow::Result<Option<Self>> {
        let present = |own| Some(self.leaf(own).clone());
        let new = Self::new(authorities, config, addresses, present)?;
        let is_same = new.authorities.trust.step == self.authorities.trust.step
            && Own::ALL.iter().all(|own| new.leaf(*own) == self.leaf(*own));
        Ok((!is_same).then_some(new))
    }

    fn new(
        authorities: Arc<Authorities>,
        config: &Config,
        addresses: &[IpAddr],
        present: impl Fn(Own) -> Option<Leaf>,
    ) -> anyhow::Result<Self> {
        let current = |own| authorities.current(own, config, addresses, present(own));
        Ok(Self {
            api: current(Own::Api)?,
            peer: current(Own::Peer)?,
            front_proxy: current(Own::FrontProxy)?,
            aggregator: current(Own::Aggregator)?,
            authorities,
        })
    }

    /// Writes the files that differ, and renews the administrator's kubeconfig if it is due.
    pub(super) fn save(&self, layout: &Layout) -> anyhow::Result<()> {
        self.authorities.save(layout)?;
        for own in Own::SAVED {
            save_leaf(layout, own, self.leaf(own))?;
        }
        self.authorities.renew_admin(&layout.admin_kubeconfig())
    }

    /// When each certificate is valid, by its name.
    pub(super) fn validities(&self, layout: &Layout) -> Vec<(&'static str, Validity)> {
        let admin = Kubeconfig::load(&layout.admin_kubeconfig()).ok();
        let own = Own::ALL.map(|own| (own.name(), self.leaf(own).certificate_pem.as_str()));
        let authorities = [
            ("ca", self.authorities.cluster.certificate_pem()),
            ("peer-ca", self.authorities.peers.certificate_pem()),
        ];
        let admin = admin
            .iter()
            .map(|admin| ("admin", admin.user.certificate_pem.as_str()));
        let all = own.into_iter().chain(authorities).chain(admin);
        all.filter_map(|(name, pem)| Some((name, Validity::of_pem(pem)?)))
            .collect()
    }

    pub(super) fn peer_tls(&self) -> anyhow::Result<Tls> {
        let trusted = self.authorities.trust.peers.trusted_pem();
        Ok(Tls {
            client: fairlead_pki::client_config(Some(&self.peer), &trusted)?.into(),
            name: fairlead_pki::CONTROL_SERVER_NAME.try_into()?,
        })
    }

    pub(super) fn front_proxy_tls(&self) -> anyhow::Result<Arc<rustls::ClientConfig>> {
        let trusted = self.authorities.trust.cluster.trusted_pem();
        Ok(fairlead_pki::client_config(Some(&self.front_proxy), &trusted)?.into())
    }

    fn leaf(&self, own: Own) -> &Leaf {
        match own {
            Own::Api => &self.api,
            Own::Peer => &self.peer,
            Own::FrontProxy => &self.front_proxy,
            Own::Aggregator => &self.aggregator,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, process::Command};

    use fairlead_config::read;
    use fairlead_pki::{Subject, Summary, Usage};
    use tempfile::TempDir;

    use super::*;

    /// The data directory of a member of the first release.
    fn earlier() -> (TempDir, Layout, Config) {
        fairlead_pki::install_crypto_provider();
        let earlier = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lib/pki/testdata/earlier");
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        layout.create().unwrap();
        for file in ["control.toml", "admin.kubeconfig"] {
            fs::copy(earlier.join(file), directory.path().join(file)).unwrap();
        }
        for file in earlier.join("pki").read_dir().unwrap() {
            let file = file.unwrap();
            let to = directory.path().join("pki").join(file.file_name());
            fs::copy(file.path(), to).unwrap();
        }
        let config = layout.load_config().unwrap();
        (directory, layout, config)
    }

    /// The complaint of `openssl verify` about a certificate, now or at `time` in seconds; `None` if it is valid.
    fn refusal(authority_pem: &str, certificate_pem: &str, time: Option<u64>) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let [authority, certificate] =
            ["ca.pem", "own.pem"].map(|name| directory.path().join(name));
        fs::write(&authority, authority_pem).unwrap();
        fs::write(&certificate, certificate_pem).unwrap();
        let mut verify = Command::new("openssl");
        verify.args(["verify", "-x509_strict", "-untrusted"]);
        verify.arg(&certificate);
        if let Some(time) = time {
            verify.args(["-attime", &time.to_string()]);
        }
        verify.arg("-CAfile");
        let verified = verify.arg(authority).arg(certificate).output();
        let verified = verified.expect("openssl runs: `cargo xtask setup` installs it");
        (!verified.status.success()).then(|| String::from_utf8_lossy(&verified.stderr).into_owned())
    }

    #[test]
    fn certificates_of_earlier_versions_are_replaced_by_strictly_valid_ones() {
        let (_directory, layout, config) = earlier();
        let certificate = |name: &str| read(&layout.certificate(name)).unwrap();
        let admin = || Kubeconfig::load(&layout.admin_kubeconfig()).unwrap();
        let (cluster, peers, server) = (certificate("ca"), certificate("peer-ca"), admin().server);
        let saved = || {
            [
                (&cluster, certificate("api")),
                (&peers, certificate("peer")),
                (&cluster, admin().user.certificate_pem),
            ]
        };
        for (authority, present) in saved() {
            let begin = Validity::of_pem(&present).unwrap().begin;
            let begin = begin.duration_since(std::time::UNIX_EPOCH).unwrap();
            let refusal = refusal(authority, &present, Some(begin.as_secs() + 3600));
            let refusal = refusal.expect("strict clients refuse it");
            assert!(refusal.contains("Authority Key Identifier"), "{refusal}");
        }

        let issued = Issued::load(&layout, &config).unwrap();
        issued.save(&layout).unwrap();
        assert_eq!(
            [&certificate("ca"), &certificate("peer-ca")],
            [&cluster, &peers]
        );
        assert_eq!(admin().server, server);
        let (request, _) = fairlead_pki::certificate_request("system:node:n1").unwrap();
        let node = Subject {
            common_name: "system:node:n1",
            organization: Some("system:nodes"),
            names: &[],
        };
        let node = issued
            .authorities
            .cluster
            .sign(&request, &node, Usage::Client);
        for (authority, present) in saved().into_iter().chain([
            (&cluster, cluster.clone()),
            (&peers, peers.clone()),
            (&cluster, issued.front_proxy.certificate_pem.clone()),
            (&peers, issued.aggregator.certificate_pem.clone()),
            (&cluster, node.unwrap()),
        ]) {
            assert_eq!(refusal(authority, &present, None), None);
        }

        // The next start finds nothing to do.
        let before = saved();
        Issued::load(&layout, &config)
            .unwrap()
            .save(&layout)
            .unwrap();
        assert_eq!(saved(), before);
    }

    #[test]
    fn new_address_renews_only_the_certificate_of_the_api() {
        let (_directory, layout, config) = earlier();
        let first = Issued::load(&layout, &config).unwrap();
        let with = |issued: &Issued, addresses: &[IpAddr]| {
            let authorities = Arc::clone(&issued.authorities);
            issued.renewed(authorities, &config, addresses).unwrap()
        };
        let has_it = |issued: &Issued| {
            let names = Summary::of_pem(&issued.api.certificate_pem).unwrap().names;
            names.contains("2001:db8::7")
        };
        let addresses = ["2001:db8:0::7".parse().unwrap()];
        assert!(with(&first, &[]).is_none());
        let second = with(&first, &addresses).unwrap();
        assert!(has_it(&second) && second.peer == first.peer);
        assert!(with(&second, &addresses).is_none());
        assert!(!has_it(&with(&second, &[]).unwrap()));
    }

    #[test]
    fn foreign_or_cut_key_of_an_authority_is_refused_by_name() {
        let (_directory, layout, config) = earlier();
        let foreign = read(&layout.key("peer-ca")).unwrap();
        for key in [&foreign, &foreign[..60]] {
            fs::write(layout.key("ca"), key).unwrap();
            let refusal = Issued::load(&layout, &config).err().unwrap().to_string();
            assert!(refusal.contains("/ca.key are no certificate"), "{refusal}");
        }
    }

    #[test]
    fn certificate_whose_key_was_replaced_in_a_crash_is_issued_again() {
        let (_directory, layout, config) = earlier();
        let first = Issued::load(&layout, &config).unwrap();
        first.save(&layout).unwrap();
        fs::write(layout.key("api"), &first.peer.key_pem).unwrap();
        let second = Issued::load(&layout, &config).unwrap();
        assert_ne!(second.api.certificate_pem, first.api.certificate_pem);
        assert_eq!(second.peer, first.peer);
    }
}
