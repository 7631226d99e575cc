//! Checks a certificate's chain against revocation lists.
//!
//! webpki's own check reads no list of version 1, and misses a revoked intermediate that is itself a trust anchor.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use fairlead_proto_proxy as proto;
use jiff::Timestamp;
use rustls::{
    CertificateError, Error, OtherError,
    pki_types::{CertificateDer, TrustAnchor, UnixTime},
};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::{
    asn1_rs::FromDer as _,
    certificate::X509Certificate,
    extensions::{DistributionPointName, GeneralName, ParsedExtension},
    parse_x509_certificate,
    x509::X509Name,
};

use super::PROVIDER;

/// How many authorities of `ca.crt` a chain may pass. Each costs a handshake one search of that file.
const AUTHORITIES_MAX: usize = 16;
/// A message leaves out a longer name of an authority.
const NAME_BYTES_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Revocations {
    /// By the issuer's name. Several lists of one issuer are merged.
    lists: HashMap<Bytes, List>,
    /// The names of the authorities whose chains need lists.
    strict: HashSet<Bytes>,
    anchors: Vec<TrustAnchor<'static>>,
    /// One for each of `anchors`.
    authorities: Vec<Arc<Link>>,
}

#[derive(Debug, Default)]
struct List {
    serials: HashSet<Bytes>,
    /// The certificates that the issuer's lists cover, and until when, in seconds since 1970.
    expires: HashMap<Scope, i64>,
}

/// The certificates that a list would name if they were revoked (RFC 5280 §5.2.5).
#[derive(Debug, PartialEq, Eq, Hash)]
struct Scope {
    points: Vec<Bytes>,
    omits_authorities: bool,
    omits_leaves: bool,
}

/// One certificate of a chain. The names are in DER.
#[derive(Debug)]
struct Link {
    subject: Vec<u8>,
    issuer: Vec<u8>,
    serial: Vec<u8>,
    is_authority: bool,
    /// Its distribution points, which name the lists that cover it.
    points: HashSet<Vec<u8>>,
}

/// Why nobody can tell whether a certificate is revoked.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unknown {
    #[error("ca.crl has no usable list of {0}; add one")]
    Missing(String),
    #[error(
        "no list of {0} in ca.crl covers this certificate; add the one that its distribution point names"
    )]
    Uncovered(String),
    #[error("the list of {0} in ca.crl expired at {1}; replace it")]
    Expired(String, Timestamp),
}

impl Revocations {
    /// `trusted` are all certificates that a chain may end at.
    pub(super) fn new(spec: &proto::Revocations, trusted: &[CertificateDer<'_>]) -> Self {
        let mut lists = HashMap::<Bytes, List>::new();
        for given in &spec.lists {
            let list = lists.entry(given.issuer.clone()).or_default();
            list.serials.extend(given.serials.iter().cloned());
            let scope = Scope {
                points: given.points.clone(),
                omits_authorities: given.omits_authorities,
                omits_leaves: given.omits_leaves,
            };
            let expires = list.expires.entry(scope).or_default();
            *expires = given.expires.unwrap_or(i64::MAX).max(*expires);
        }
        let usable = trusted.iter().filter_map(|certificate| {
            let anchor = anchor_from_trusted_cert(certificate).ok()?;
            Some((anchor.to_owned(), Arc::new(Link::of(certificate)?)))
        });
        let (anchors, authorities) = usable.unzip();
        Self {
            lists,
            strict: spec.authorities.iter().cloned().collect(),
            anchors,
            authorities,
        }
    }

    /// For a certificate that is otherwise valid for `usage`.
    pub(super) fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain = self.chain(leaf, intermediates, usage, now);
        let chain = chain.ok_or(CertificateError::UnknownRevocationStatus)?;
        if chain.iter().any(|link| self.is_revoked(link)) {
            return Err(CertificateError::Revoked.into());
        }
        let is_strict = |link: &Arc<Link>| self.strict.contains(&link.subject[..]);
        let unknown = |pair: &[Arc<Link>]| self.unknown(&pair[1].subject, Some(&pair[0]), now);
        if chain[1..].iter().any(is_strict)
            && let Some(unknown) = chain.windows(2).find_map(unknown)
        {
            return Err(CertificateError::Other(OtherError(Arc::new(unknown))).into());
        }
        Ok(())
    }

    /// Whether a list has the issuer and the serial number of a certificate, which need not be valid.
    pub(super) fn names(&self, certificate: &CertificateDer<'_>) -> bool {
        Link::of(certificate).is_some_and(|link| self.is_revoked(&link))
    }

    fn is_revoked(&self, link: &Link) -> bool {
        let list = self.lists.get(&link.issuer[..]);
        list.is_some_and(|list| list.serials.contains(&link.serial[..]))
    }

    /// The reason why some valid certificates are refused: an expired list, or an authority without one.
    pub(super) fn fault(&self, now: UnixTime) -> Option<Unknown> {
        let names = self.strict.iter().chain(self.lists.keys());
        names
            .filter_map(|name| Some((name, self.unknown(name, None, now)?)))
            .min_by_key(|(name, _)| *name)
            .map(|(_, unknown)| unknown)
    }

    /// For one `certificate` of the issuer, or for any.
    fn unknown(&self, issuer: &[u8], certificate: Option<&Link>, now: UnixTime) -> Option<Unknown> {
        let name = || match X509Name::from_der(&issuer[..issuer.len().min(NAME_BYTES_MAX)]) {
            Ok((_, name)) => name.to_string(),
            Err(_) => "an authority".to_owned(),
        };
        let Some(list) = self.lists.get(issuer) else {
            return Some(Unknown::Missing(name()));
        };
        let ends = list.expires.iter();
        let end = match certificate {
            Some(link) => ends
                .filter(|(scope, _)| scope.covers(link))
                .map(|it| *it.1)
                .max(),
            None => ends.map(|it| *it.1).min(),
        };
        let Some(end) = end else {
            return Some(Unknown::Uncovered(name()));
        };
        let expired = u64::try_from(end).is_ok_and(|end| end < now.as_secs());
        let time = Timestamp::from_second(end).unwrap_or(Timestamp::MAX);
        expired.then(|| Unknown::Expired(name(), time))
    }

    /// The leaf first. It goes on above the trust anchor, because a `ca.crt` often has intermediates beside their root.
    fn chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Option<Vec<Arc<Link>>> {
        let (end, all) = (
            EndEntityCert::try_from(leaf).ok()?,
            PROVIDER.signature_verification_algorithms.all,
        );
        let path = end.verify_for_usage(all, &self.anchors, intermediates, now, usage, None, None);
        let path = path.ok()?;
        let mut chain = vec![Arc::new(Link::of(leaf)?)];
        for certificate in path.intermediate_certificates() {
            chain.push(Arc::new(Link::of(&certificate.der())?));
        }
        let anchor = self.anchors.iter().position(|one| one == path.anchor())?;
        let mut top = &self.authorities[anchor];
        for _ in 0..AUTHORITIES_MAX {
            chain.push(Arc::clone(top));
            let mut issuers = (self.authorities.iter()).filter(|one| one.subject == top.issuer);
            match issuers.find(|one| !chain.iter().any(|link| Arc::ptr_eq(link, one))) {
                Some(issuer) if top.subject != top.issuer => top = issuer,
                Some(_) | None => return Some(chain),
            }
        }
        None
    }
}

impl Scope {
    fn covers(&self, certificate: &Link) -> bool {
        let is_omitted = if certificate.is_authority {
            self.omits_authorities
        } else {
            self.omits_leaves
        };
        let is_named = |point: &Bytes| certificate.points.contains(&point[..]);
        !is_omitted && (self.points.is_empty() || self.points.iter().any(is_named))
    }
}

impl Link {
    fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        Some(Self {
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            serial: parsed.serial.to_bytes_be(),
            is_authority: parsed.is_ca(),
            points: points(&parsed),
        })
    }
}

fn points(certificate: &X509Certificate<'_>) -> HashSet<Vec<u8>> {
    let mut found = HashSet::new();
    for extension in certificate.extensions() {
        let ParsedExtension::CRLDistributionPoints(points) = extension.parsed_extension() else {
            continue;
        };
        for point in points.iter() {
            if let Some(DistributionPointName::FullName(names)) = &point.distribution_point {
                found.extend(names.iter().filter_map(|name| match name {
                    GeneralName::URI(uri) => Some(uri.as_bytes().to_vec()),
                    GeneralName::DirectoryName(name) => Some(name.as_raw().to_vec()),
                    _ => None,
                }));
            }
        }
    }
    found
}
