use std::fmt;

use fairlead_pki::Authority;
use fairlead_store::{Entry, Key, Snapshot};
use serde::{Deserialize, Serialize};

use crate::{Error, record};

/// A chain vouches for its signer with this many earlier authorities at most.
const ANCESTORS_MAX: usize = 3;

/// The cluster's authorities, with their keys. The store has them from the first rotation on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Trust {
    /// Counts the changes of `phase`.
    pub step: u64,
    /// How far a rotation is.
    pub phase: Phase,
    /// The store's revision when an authority was last retired. Join tokens up to it are void: whoever had a leaked
    /// credential may have made them.
    pub retired_at: u64,
    /// For users, agents, and the servers that they call.
    pub cluster: Signers,
    /// For the traffic between members, and for aggregated API servers.
    pub peers: Signers,
}

/// The phases of a rotation, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// One authority signs, and only it is trusted.
    Single,
    /// The old authority signs, and the new one is trusted too.
    Trusting,
    /// The new authority signs, and the old one is still trusted.
    Issuing,
}

/// The authority that signs, and the other one during a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signers {
    active: Signer,
    other: Option<Signer>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Signer {
    /// The certificate's common name. No other authority of the cluster has or had it.
    name: String,
    certificate: String,
    key: String,
    /// What follows each leaf: this authority's key as its predecessor has certified it, then the same for the
    /// predecessor, and so on. A client that knows only an earlier authority can thus verify the leaf.
    chain: Vec<String>,
}

impl Trust {
    /// The key of the store's record. It is also a prefix that can be watched cheaply.
    pub const KEY: &str = "/keys/pki/cluster/authorities";

    /// Authorities that have never been rotated.
    pub fn new(cluster: &Authority, peers: &Authority) -> Self {
        let only = |authority: &Authority| Signers {
            active: Signer::new(authority, vec![authority.certificate_pem().to_owned()]),
            other: None,
        };
        Self {
            step: 0,
            phase: Phase::Single,
            retired_at: 0,
            cluster: only(cluster),
            peers: only(peers),
        }
    }

    /// The store's record, if a rotation has ever begun.
    ///
    /// # Errors
    /// It is of a later version.
    pub fn stored(snapshot: &Snapshot) -> Result<Option<Self>, Error> {
        record::read(Self::entry(snapshot))
    }

    /// Reads the store's record, or what [`encode`](Self::encode) returned. `source` names it in the error.
    ///
    /// # Errors
    /// It is damaged, or of a later version.
    pub fn decode(json: &[u8], source: &str) -> Result<Self, Error> {
        record::decode(json, source)
    }

    /// JSON with a version.
    pub fn encode(&self) -> String {
        record::encode(self)
    }

    pub(crate) fn entry(snapshot: &Snapshot) -> Option<&Entry> {
        snapshot.get(&Key::raw(Self::KEY))
    }

    /// The next phase. `revision` is the store's.
    pub(crate) fn next(&self, revision: u64) -> Result<Self, Error> {
        let mut next = self.clone();
        next.step += 1;
        for signers in [&mut next.cluster, &mut next.peers] {
            match (self.phase, signers.other.take()) {
                (Phase::Single, _) => signers.other = Some(signers.active.successor()?),
                (Phase::Trusting, Some(new)) => {
                    signers.other = Some(std::mem::replace(&mut signers.active, new));
                }
                (Phase::Trusting, None) => return Err(Error::Format(Self::KEY.to_owned())),
                (Phase::Issuing, _) => {}
            }
        }
        (next.phase, next.retired_at) = match self.phase {
            Phase::Single => (Phase::Trusting, self.retired_at),
            Phase::Trusting => (Phase::Issuing, self.retired_at),
            Phase::Issuing => (Phase::Single, revision),
        };
        Ok(next)
    }
}

impl Signers {
    /// The authority that signs.
    ///
    /// # Errors
    /// Its certificate or key is malformed.
    pub fn signer(&self) -> Result<Authority, fairlead_pki::Error> {
        self.active.load()
    }

    /// The name of the authority that signs.
    pub fn issuer(&self) -> &str {
        &self.active.name
    }

    /// The certificates of the trusted authorities, as PEM.
    pub fn trusted_pem(&self) -> String {
        let trusted = self.trusted();
        trusted.map(|signer| signer.certificate.as_str()).collect()
    }

    /// Whether a node has nothing to change, if it trusts the authorities with these names and has its certificate
    /// from `issuer`.
    pub fn are_followed_by(&self, trusted: &[String], issuer: &str) -> bool {
        issuer == self.issuer() && self.trusted().map(|signer| &signer.name).eq(trusted)
    }

    /// By name, so that the order stays when the two change their roles.
    fn trusted(&self) -> impl Iterator<Item = &Signer> {
        let mut trusted: Vec<_> = self.other.iter().chain([&self.active]).collect();
        trusted.sort_by_key(|signer| signer.name.as_str());
        trusted.into_iter()
    }
}

impl Signer {
    fn new(authority: &Authority, chain: Vec<String>) -> Self {
        let certificate = authority.certificate_pem().to_owned();
        let name = fairlead_pki::subjects(&certificate).into_iter().next();
        Self {
            name: name.unwrap_or_default(),
            certificate,
            key: authority.key_pem().to_owned(),
            chain,
        }
    }

    fn load(&self) -> Result<Authority, fairlead_pki::Error> {
        Ok(Authority::load(&self.certificate, &self.key)?.with_chain(self.chain.concat()))
    }

    fn successor(&self) -> Result<Self, fairlead_pki::Error> {
        let stem = self.name.split('@').next().unwrap_or_default();
        let name = format!("{stem}@{:08x}", rand::random::<u32>());
        let (authority, certified) = self.load()?.successor(&name)?;
        let mut chain = vec![certified];
        chain.extend(self.chain.iter().take(ANCESTORS_MAX - 1).cloned());
        Ok(Self::new(&authority, chain))
    }
}

/// Shows no key.
impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use fairlead_pki::{Clients, Subject, Usage};
    use rustls::pki_types::{CertificateDer, pem::PemObject};

    use super::*;

    /// A new cluster's authorities, and those after each of `count` steps.
    pub(crate) fn steps(count: u64) -> Vec<Trust> {
        fairlead_pki::install_crypto_provider();
        let [cluster, peers] = ["ca", "peer-ca"].map(|name| Authority::generate(name).unwrap());
        let mut steps = vec![Trust::new(&cluster, &peers)];
        for step in 1..=count {
            steps.push(steps.last().unwrap().next(100 * step).unwrap());
        }
        steps
    }

    fn accepts(verifier: &Signers, issuer: &Signers) -> bool {
        let subject = Subject {
            common_name: "jane",
            ..Subject::default()
        };
        let leaf = issuer.signer().unwrap().issue(&subject, Usage::Client);
        let pem = leaf.unwrap().certificate_pem;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let clients = Clients::of_authority(&verifier.trusted_pem()).unwrap();
        clients.identity(&chain.unwrap()).is_some()
    }

    #[test]
    fn only_the_last_phase_ends_certificates_and_only_older_ones() {
        let steps = steps(9);
        for verifier in &steps {
            for issuer in &steps {
                let expected = (issuer.step + 1) / 3 >= verifier.step / 3;
                let found = [
                    accepts(&verifier.cluster, &issuer.cluster),
                    accepts(&verifier.peers, &issuer.peers),
                ];
                assert_eq!(found, [expected; 2], "{verifier:?} of {issuer:?}");
            }
            assert!(!accepts(&verifier.peers, &verifier.cluster));
            assert_eq!(verifier.retired_at, verifier.step / 3 * 300);
        }
    }

    #[test]
    fn retired_key_is_gone_and_a_later_format_is_refused() {
        let steps = steps(3);
        let json = steps[3].encode();
        assert!(!json.contains(steps[0].cluster.active.key.lines().nth(2).unwrap()));
        assert_eq!(Trust::decode(json.as_bytes(), "file").unwrap(), steps[3]);
        let later = json.replace(r#""version":1"#, r#""version":2"#);
        assert!(Trust::decode(later.as_bytes(), "file").is_err());
    }
}
