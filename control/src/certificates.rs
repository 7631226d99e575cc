//! A member's certificates. They come from the cluster's two authorities: one for users, agents and the servers that
//! they call, and one for traffic between members.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Context;
use fairlead_api::{cluster_dns, kinds::api_service::AGGREGATOR_USER};
use fairlead_apiserver::FRONT_PROXY_USER;
use fairlead_client::Kubeconfig;
use fairlead_config::{read, write_private};
use fairlead_credentials::Trust;
use fairlead_pki::{Authority, CONTROL_SERVER_NAME, Leaf, Subject, Summary, Usage};

use crate::config::{Config, Layout};

/// A certificate that a member shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Own {
    /// To users and agents.
    Api,
    /// To other members.
    Peer,
    /// To the leader's API server, when it forwards a user's request.
    FrontProxy,
    /// To aggregated API servers. They trust its holder to name any user, so it comes from the authority that signs
    /// only for members.
    Aggregator,
}

impl Own {
    pub(crate) const ALL: [Self; 4] = [Self::Api, Self::Peer, Self::FrontProxy, Self::Aggregator];
    /// Those that have files.
    pub(crate) const SAVED: [Self; 2] = [Self::Api, Self::Peer];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Peer => "peer",
            Self::FrontProxy => "front-proxy",
            Self::Aggregator => "aggregator",
        }
    }
}

/// Both authorities that sign.
pub(crate) struct Authorities {
    /// Signs users, agents, and the API's and node gRPC's servers.
    pub(crate) cluster: Arc<Authority>,
    /// Signs members, for the peer port and for aggregated API servers.
    pub(crate) peers: Authority,
    /// These two, and the others that are trusted during a rotation.
    pub(crate) trust: Arc<Trust>,
}

impl Authorities {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        Self::of(Trust::new(
            &Authority::generate("fairlead-ca")?,
            &Authority::generate("fairlead-peer-ca")?,
        ))
    }

    pub(crate) fn of(trust: Trust) -> anyhow::Result<Self> {
        Ok(Self {
            cluster: trust.cluster.signer()?.into(),
            peers: trust.peers.signer()?,
            trust: trust.into(),
        })
    }

    pub(crate) fn load(layout: &Layout) -> anyhow::Result<Self> {
        let rotated = layout.rotated_authorities();
        if rotated.exists() {
            let (json, source) = (read(&rotated)?, rotated.display().to_string());
            return Self::of(Trust::decode(json.as_bytes(), &source)?);
        }
        let load = |name| {
            let pair = load_pair(layout, name);
            let authority =
                pair.and_then(|it| Ok(Authority::load(&it.certificate_pem, &it.key_pem)?));
            authority.with_context(|| {
                format!(
                    "{} and {} are no certificate with its key. Copy both from another member, or restore a backup",
                    layout.certificate(name).display(),
                    layout.key(name).display()
                )
            })
        };
        Self::of(Trust::new(&load("ca")?, &load("peer-ca")?))
    }

    /// Writes both authorities and this member's own certificates.
    pub(crate) fn write(&self, layout: &Layout, config: &Config) -> anyhow::Result<()> {
        // That of an earlier cluster in this directory would take precedence.
        let rotated = layout.rotated_authorities();
        if self.trust.step == 0 && rotated.exists() {
            let removed = std::fs::remove_file(&rotated);
            removed.with_context(|| format!("cannot delete {}", rotated.display()))?;
        }
        self.save(layout)?;
        for own in Own::SAVED {
            save_leaf(layout, own, &self.current(own, config, &[], None)?)?;
        }
        Ok(())
    }

    /// Writes the authorities' files that differ.
    pub(crate) fn save(&self, layout: &Layout) -> anyhow::Result<()> {
        // This file comes first, and holds all. A crash between the others then does no harm.
        if self.trust.step > 0 {
            update(&layout.rotated_authorities(), &self.trust.encode())?;
        }
        for (name, authority) in [("ca", &*self.cluster), ("peer-ca", &self.peers)] {
            update(&layout.certificate(name), authority.certificate_pem())?;
            update(&layout.key(name), authority.key_pem())?;
        }
        Ok(())
    }

    /// Returns `present` if it is what would be issued now and is not due, and else a new certificate. `addresses`
    /// are further ones of the API.
    pub(crate) fn current(
        &self,
        own: Own,
        config: &Config,
        addresses: &[IpAddr],
        present: Option<Leaf>,
    ) -> anyhow::Result<Leaf> {
        let (cluster, peers, member) = (&*self.cluster, &self.peers, config.member.name.as_str());
        let (authority, common_name, usage, mut names) = match own {
            Own::Api => (cluster, member, Usage::Server, server_names(config)),
            Own::Peer => (peers, member, Usage::Peer, server_names(config)),
            Own::FrontProxy => (cluster, FRONT_PROXY_USER, Usage::Client, Vec::new()),
            Own::Aggregator => (peers, AGGREGATOR_USER, Usage::Client, Vec::new()),
        };
        if own == Own::Api {
            names.extend(config.options.tls_names()?);
            names.extend(addresses.iter().map(IpAddr::to_string));
        }
        let subject = Subject {
            common_name,
            organization: None,
            names: &names,
        };
        match present {
            Some(leaf) if is_current(&leaf, authority, &names) => return Ok(leaf),
            Some(_) => tracing::info!(certificate = own.name(), "renewed"),
            None => {}
        }
        Ok(authority.issue(&subject, usage)?)
    }

    /// Renews the administrator's kubeconfig, if it is due or behind a rotation.
    pub(crate) fn renew_admin(&self, path: &Path) -> anyhow::Result<()> {
        // The administrator may have moved the file away.
        if !path.exists() {
            return Ok(());
        }
        let present = Kubeconfig::load(path)?;
        let is_behind =
            self.trust.step > 0 && present.authority_pem != self.trust.cluster.trusted_pem();
        if is_behind || !is_current(&present.user, &self.cluster, &[]) {
            self.write_admin(path, &present.server)?;
            tracing::info!(file = %path.display(), "renewed");
        }
        Ok(())
    }

    /// Writes the kubeconfig of the user who may do everything.
    pub(crate) fn write_admin(&self, path: &Path, server: &str) -> anyhow::Result<()> {
        let subject = Subject {
            common_name: "kubernetes-admin",
            organization: Some("system:masters"),
            names: &[],
        };
        let kubeconfig = Kubeconfig {
            server: server.to_owned(),
            authority_pem: self.trust.cluster.trusted_pem(),
            user: self.cluster.issue(&subject, Usage::Client)?,
        };
        let text = kubeconfig.render("fairlead", "kubernetes-admin");
        Ok(write_private(path, &text)?)
    }
}

/// Reads what [`save_leaf`] wrote.
///
/// # Errors
/// Also if the key is not the certificate's, as after a crash between the two files.
pub(crate) fn load_leaf(layout: &Layout, own: Own) -> anyhow::Result<Leaf> {
    load_pair(layout, own.name())
}

fn load_pair(layout: &Layout, name: &str) -> anyhow::Result<Leaf> {
    let leaf = Leaf {
        certificate_pem: read(&layout.certificate(name))?,
        key_pem: read(&layout.key(name))?,
    };
    fairlead_pki::client_config(Some(&leaf), &leaf.certificate_pem)?;
    Ok(leaf)
}

pub(crate) fn save_leaf(layout: &Layout, own: Own, leaf: &Leaf) -> anyhow::Result<()> {
    update(&layout.key(own.name()), &leaf.key_pem)?;
    update(&layout.certificate(own.name()), &leaf.certificate_pem)
}

fn update(path: &Path, text: &str) -> anyhow::Result<()> {
    if !read(path).is_ok_and(|present| present == text) {
        write_private(path, text)?;
    }
    Ok(())
}

/// Whether a certificate is from this authority, has these names, is valid, and is not due.
fn is_current(leaf: &Leaf, authority: &Authority, names: &[String]) -> bool {
    let (pem, now) = (&leaf.certificate_pem, SystemTime::now());
    let matches = |summary: Summary| {
        fairlead_pki::subjects(authority.certificate_pem()).contains(&summary.issuer)
            && summary.names == names.iter().map(|name| canonical(name)).collect()
            && summary.validity.begin <= now
    };
    Summary::of_pem(pem).is_some_and(matches)
        && fairlead_pki::renewal_in(pem, now).is_some_and(|wait| !wait.is_zero())
}

/// A name as a certificate gives it back.
fn canonical(name: &str) -> String {
    let address = name.parse::<IpAddr>();
    address.map_or_else(|_| name.to_owned(), |address| address.to_string())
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
