//! A member's certificates. They come from the cluster's two authorities: one for users, agents and the servers that
//! they call, and one for traffic between members.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use fairlead_api::{cluster_dns, kinds::api_service::AGGREGATOR_USER};
use fairlead_apiserver::FRONT_PROXY_USER;
use fairlead_client::Kubeconfig;
use fairlead_config::{read, write_private};
use fairlead_pki::{Authority, CONTROL_SERVER_NAME, Leaf, Subject, Usage};

use crate::config::{Config, Layout};

/// The certificate that this member shows users and agents.
const API: &str = "api";
/// The certificate that it shows other members.
const PEER: &str = "peer";
const OWN: [&str; 2] = [API, PEER];

/// Both authorities.
pub(crate) struct Authorities {
    /// Signs users, agents, and the API's and node gRPC's servers.
    pub(crate) cluster: Arc<Authority>,
    /// Signs members, for the peer port and for aggregated API servers.
    pub(crate) peers: Authority,
}

impl Authorities {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        Ok(Self {
            cluster: Authority::generate("fairlead-ca")?.into(),
            peers: Authority::generate("fairlead-peer-ca")?,
        })
    }

    pub(crate) fn load(layout: &Layout) -> anyhow::Result<Self> {
        let load = |name| -> anyhow::Result<Authority> {
            Ok(Authority::load(
                &read(&layout.certificate(name))?,
                &read(&layout.key(name))?,
            )?)
        };
        Ok(Self {
            cluster: load("ca")?.into(),
            peers: load("peer-ca")?,
        })
    }

    /// Writes both authorities and this member's own certificates.
    pub(crate) fn write(&self, layout: &Layout, config: &Config) -> anyhow::Result<()> {
        for (name, authority) in [("ca", &*self.cluster), ("peer-ca", &self.peers)] {
            write_private(&layout.certificate(name), authority.certificate_pem())?;
            write_private(&layout.key(name), authority.key_pem())?;
        }
        for own in OWN {
            self.write_own(own, layout, config)?;
        }
        Ok(())
    }

    /// Renews this member's certificates and the administrator's kubeconfig, if they are due.
    pub(crate) fn renew(&self, layout: &Layout, config: &Config) -> anyhow::Result<()> {
        for own in OWN {
            if is_due(&read(&layout.certificate(own))?) {
                self.write_own(own, layout, config)?;
                tracing::info!(certificate = own, "renewed");
            }
        }
        let path = layout.admin_kubeconfig();
        // The administrator may have moved the file away.
        if path.exists() {
            let present = Kubeconfig::load(&path)?;
            if is_due(&present.user.certificate_pem) {
                self.write_admin(&path, &present.server)?;
                tracing::info!(file = %path.display(), "renewed");
            }
        }
        Ok(())
    }

    /// Writes the kubeconfig of the user who may do everything.
    pub(crate) fn write_admin(&self, path: &Path, server: &str) -> anyhow::Result<()> {
        let kubeconfig = Kubeconfig {
            server: server.to_owned(),
            authority_pem: self.cluster.certificate_pem().to_owned(),
            user: self.admin()?,
        };
        let text = kubeconfig.render("fairlead", "kubernetes-admin");
        Ok(write_private(path, &text)?)
    }

    fn write_own(&self, own: &str, layout: &Layout, config: &Config) -> anyhow::Result<()> {
        let names = server_names(config);
        let subject = Subject {
            common_name: config.member.name.as_str(),
            organization: None,
            names: &names,
        };
        let leaf = if own == API {
            self.cluster.issue(&subject, Usage::Server)?
        } else {
            self.peers.issue(&subject, Usage::Peer)?
        };
        // Write the certificate last. If only the key is written, the old certificate is still due, so the renewal
        // repeats.
        write_private(&layout.key(own), &leaf.key_pem)?;
        Ok(write_private(
            &layout.certificate(own),
            &leaf.certificate_pem,
        )?)
    }

    /// The certificate that this member shows the leader's API server when it forwards a user's request.
    pub(crate) fn front_proxy(&self) -> anyhow::Result<Leaf> {
        let subject = Subject {
            common_name: FRONT_PROXY_USER,
            organization: None,
            names: &[],
        };
        Ok(self.cluster.issue(&subject, Usage::Client)?)
    }

    /// The certificate that this member shows aggregated API servers. They trust its holder to name any user, so it
    /// comes from the authority that signs only for members.
    pub(crate) fn aggregator(&self) -> anyhow::Result<Leaf> {
        let subject = Subject {
            common_name: AGGREGATOR_USER,
            ..Subject::default()
        };
        Ok(self.peers.issue(&subject, Usage::Client)?)
    }

    fn admin(&self) -> anyhow::Result<Leaf> {
        let subject = Subject {
            common_name: "kubernetes-admin",
            organization: Some("system:masters"),
            names: &[],
        };
        Ok(self.cluster.issue(&subject, Usage::Client)?)
    }
}

/// A certificate that [`Authorities::write`] wrote.
pub(crate) fn load_leaf(layout: &Layout, name: &str) -> anyhow::Result<Leaf> {
    Ok(Leaf {
        certificate_pem: read(&layout.certificate(name))?,
        key_pem: read(&layout.key(name))?,
    })
}

fn is_due(certificate_pem: &str) -> bool {
    fairlead_pki::renewal_in(certificate_pem, SystemTime::now()).is_none_or(|wait| wait.is_zero())
}

/// All names by which a client may call this member: those of the Service `kubernetes`, its own address, and
/// loopback for forwarded ports.
fn server_names(config: &Config) -> Vec<String> {
    let mut names: Vec<String> = [
        CONTROL_SERVER_NAME,
        &config.member.name,
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        &format!("kubernetes.default.svc.{}", cluster_dns::DOMAIN),
    ]
    .map(str::to_owned)
    .into();
    let addresses = [
        Some(config.member.advertise),
        Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        Some(IpAddr::V6(Ipv6Addr::LOCALHOST)),
        config.cluster.kubernetes_service_ip(),
    ];
    names.extend(
        addresses
            .into_iter()
            .flatten()
            .map(|address| address.to_string()),
    );
    names
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Duration};

    use fairlead_pki::Validity;

    use super::*;

    const CONFIG: &str = r#"
        [cluster]
        id = "test"
        cluster_cidr = "10.244.0.0/16"
        service_cidr = "10.96.0.0/16"
        vip_pools = []
        hash_seed = "00112233445566778899aabbccddeeff"
        [member]
        name = "a"
        id = 1
        advertise = "192.0.2.11"
    "#;

    #[test]
    fn certificates_that_are_soon_over_are_made_anew_and_others_kept() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        layout.create().unwrap();
        std::fs::write(layout.config(), CONFIG).unwrap();
        let config = layout.load_config().unwrap();
        let made = Authorities::generate().unwrap();
        let minute = Duration::from_secs(60);
        let short = Authorities {
            cluster: Arc::into_inner(made.cluster)
                .unwrap()
                .with_leaf_lifetime(minute)
                .into(),
            peers: made.peers,
        };
        short.write(&layout, &config).unwrap();
        let admin = layout.admin_kubeconfig();
        short
            .write_admin(&admin, "https://192.0.2.11:6443")
            .unwrap();
        let all = || {
            let files = [
                layout.certificate(API),
                layout.certificate(PEER),
                admin.clone(),
            ];
            files.map(|file| read(&file).unwrap())
        };

        let before = all();
        let authorities = Authorities::load(&layout).unwrap();
        authorities.renew(&layout, &config).unwrap();
        let after = all();
        let is_new = [0, 1, 2].map(|file| before[file] != after[file]);
        assert_eq!(is_new, [true, false, true]);
        let renewed = Kubeconfig::load(&admin).unwrap();
        assert_eq!(renewed.server, "https://192.0.2.11:6443");
        assert!(!is_due(&after[0]) && !is_due(&renewed.user.certificate_pem));
        // What is written goes together.
        fairlead_pki::install_crypto_provider();
        let own = load_leaf(&layout, API).unwrap();
        fairlead_pki::client_config(Some(&own), authorities.cluster.certificate_pem()).unwrap();

        authorities.renew(&layout, &config).unwrap();
        assert_eq!(all(), after);
    }

    /// The complaint of `openssl verify` about a certificate, now or at `time` in seconds; `None` if it is valid.
    fn refusal(authority_pem: &str, certificate_pem: &str, time: Option<u64>) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let [authority, certificate] =
            ["ca.pem", "own.pem"].map(|name| directory.path().join(name));
        std::fs::write(&authority, authority_pem).unwrap();
        std::fs::write(&certificate, certificate_pem).unwrap();
        let mut verify = Command::new("openssl");
        verify.args(["verify", "-x509_strict"]);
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
        // A member that the version before wrote, and a node's certificate.
        let earlier = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lib/pki/testdata/earlier");
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        layout.create().unwrap();
        for file in ["control.toml", "admin.kubeconfig"] {
            std::fs::copy(earlier.join(file), directory.path().join(file)).unwrap();
        }
        for file in earlier.join("pki").read_dir().unwrap() {
            let file = file.unwrap();
            let to = directory.path().join("pki").join(file.file_name());
            std::fs::copy(file.path(), to).unwrap();
        }
        let certificate = |name: &str| read(&layout.certificate(name)).unwrap();
        let admin = || Kubeconfig::load(&layout.admin_kubeconfig()).unwrap().user;
        let authorities = Authorities::load(&layout).unwrap();
        let [cluster, peers] =
            [&*authorities.cluster, &authorities.peers].map(Authority::certificate_pem);
        for (authority, present) in [
            (cluster, certificate(API)),
            (peers, certificate(PEER)),
            (cluster, admin().certificate_pem),
        ] {
            let begin = Validity::of_pem(&present).unwrap().begin;
            let begin = begin.duration_since(SystemTime::UNIX_EPOCH).unwrap();
            let refusal = refusal(authority, &present, Some(begin.as_secs() + 3600));
            let refusal = refusal.expect("strict clients refuse it");
            assert!(refusal.contains("Authority Key Identifier"), "{refusal}");
        }

        let config = layout.load_config().unwrap();
        authorities.renew(&layout, &config).unwrap();
        assert_eq!(
            [certificate("ca"), certificate("peer-ca")],
            [cluster, peers]
        );
        let (request, _) = fairlead_pki::certificate_request("system:node:n1").unwrap();
        let node = Subject {
            common_name: "system:node:n1",
            organization: Some("system:nodes"),
            names: &[],
        };
        for (authority, present) in [
            (cluster, cluster.to_owned()),
            (peers, peers.to_owned()),
            (cluster, certificate(API)),
            (peers, certificate(PEER)),
            (cluster, admin().certificate_pem),
            (cluster, authorities.front_proxy().unwrap().certificate_pem),
            (peers, authorities.aggregator().unwrap().certificate_pem),
            (
                cluster,
                authorities
                    .cluster
                    .sign(&request, &node, Usage::Client)
                    .unwrap(),
            ),
        ] {
            assert_eq!(refusal(authority, &present, None), None);
        }
    }
}
