//! The authorities of a `ca.crt`, and the revocation lists of the `ca.crl` beside it.

use fairlead_proto_proxy::{RevocationList, Revocations};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject},
};
use x509_parser::{
    certificate::X509Certificate,
    error::X509Error,
    extensions::{ParsedExtension, X509Extension},
    parse_x509_certificate, parse_x509_crl,
    revocation_list::CertificateRevocationList,
};

const MALFORMED: &str =
    "must be revocation lists in PEM or DER; check it with `openssl crl`, or remove the entry";

/// The certificates that a proxy trusts, and the revoked ones.
#[derive(Default)]
pub(crate) struct Authorities {
    pub(crate) pem: String,
    /// `None` without `ca.crl`.
    pub(crate) revocations: Option<Revocations>,
}

pub(crate) struct Unusable {
    /// For the user. It names the object and the entry.
    pub(crate) why: String,
    /// If only `ca.crl` is at fault: the authorities without any list, under which no certificate is valid.
    pub(crate) closed: Option<Authorities>,
}

impl Authorities {
    /// `object` names the Secret or the ConfigMap that has the two entries.
    pub(crate) fn read(object: &str, pem: String, crl: Option<Vec<u8>>) -> Result<Self, Unusable> {
        let mut store = RootCertStore::empty();
        let anchors = certificates(&pem)
            .filter(|all| all.iter().all(|one| store.add(one.clone()).is_ok()))
            .ok_or_else(|| format!("{object}: ca.crt must be PEM certificates"))?;
        let Some(crl) = crl else {
            return Ok(Self {
                pem,
                revocations: None,
            });
        };
        let anchors: Vec<_> = (anchors.iter())
            .map(|one| parse_x509_certificate(one).map(|(_, parsed)| parsed))
            .collect::<Result<_, _>>()
            .map_err(|_| format!("{object}: ca.crt has a malformed certificate"))?;
        let names = anchors.iter().map(|one| one.subject().as_raw().to_vec());
        let with = |lists| Self {
            pem,
            revocations: Some(Revocations {
                lists,
                authorities: names.map(Into::into).collect(),
            }),
        };
        match lists(&crl, &anchors) {
            Ok(lists) => Ok(with(lists)),
            Err(why) => Err(Unusable {
                why: format!("{object}: ca.crl {why}"),
                closed: Some(with(Vec::new())),
            }),
        }
    }

    /// Adds those of another object.
    pub(crate) fn add(&mut self, other: Self) {
        if !self.pem.is_empty() {
            self.pem.push('\n');
        }
        self.pem.push_str(&other.pem);
        if let Some(Revocations { lists, authorities }) = other.revocations {
            let own = self.revocations.get_or_insert_default();
            own.lists.extend(lists);
            own.authorities.extend(authorities);
        }
    }
}

impl From<String> for Unusable {
    fn from(why: String) -> Self {
        Self { why, closed: None }
    }
}

/// An empty file is an error, because a failed download must not let revoked clients in.
fn lists(file: &[u8], anchors: &[X509Certificate<'_>]) -> Result<Vec<RevocationList>, String> {
    let der = from_pem(file)?.unwrap_or_else(|| file.to_vec());
    let (mut rest, mut lists) = (&der[..], Vec::new());
    while lists.is_empty() || !rest.is_empty() {
        let (after, list) = parse_x509_crl(rest).or(Err(MALFORMED))?;
        check(&list, anchors)?;
        let revoked = list.iter_revoked_certificates();
        lists.push(RevocationList {
            issuer: list.issuer().as_raw().to_vec().into(),
            serials: (revoked.map(|one| one.serial().to_bytes_be().into())).collect(),
            expires: list.next_update().map(|time| time.timestamp()),
        });
        rest = after;
    }
    Ok(lists)
}

/// The DER of all lists, one after another. `None` if the file is not PEM.
fn from_pem(file: &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
    let text = String::from_utf8_lossy(file).replace('\u{feff}', "");
    let count = text.matches("BEGIN X509 CRL").count();
    if count == 0 {
        return Ok(None);
    }
    let blocks = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
    let blocks: Vec<_> = blocks.collect::<Result<_, _>>().or(Err(MALFORMED))?;
    // The parser skips a block whose first line is joined to the one before it.
    if blocks.len() != count {
        return Err(MALFORMED);
    }
    let bytes = blocks.iter().flat_map(|block| block.iter().copied());
    Ok(Some(bytes.collect()))
}

/// The list of an intermediate that only clients send cannot be verified. It is as trusted as the `ca.crt` beside it.
fn check(
    list: &CertificateRevocationList<'_>,
    anchors: &[X509Certificate<'_>],
) -> Result<(), String> {
    let name = list.issuer();
    let of_entries = (list.iter_revoked_certificates()).flat_map(|one| one.extensions());
    if !list.extensions().iter().chain(of_entries).all(is_harmless) {
        return Err(format!(
            "has a list of {name} that is a delta, indirect, or has an unknown critical extension; use its complete list"
        ));
    }
    let mut issuers = (anchors.iter())
        .filter(|one| one.subject().as_raw() == name.as_raw())
        .peekable();
    let is_wrong = |issuer: &X509Certificate<'_>| {
        list.verify_signature(issuer.public_key()) == Err(X509Error::SignatureVerificationError)
    };
    if issuers.peek().is_some() && issuers.all(is_wrong) {
        return Err(format!(
            "has a list of {name} that this authority of ca.crt has not signed; use its own list"
        ));
    }
    Ok(())
}

/// Whether the list still means that its issuer has revoked these serial numbers (RFC 5280 §5.2).
fn is_harmless(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::IssuingDistributionPoint(point) => !point.indirect_crl,
        _ => !extension.critical,
    }
}

pub(crate) fn certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The files are OpenSSL's. This one is the authority `CN=root`.
    pub(crate) const ROOT: &str = include_str!("../testdata/root.crt");
    /// Its list, from `openssl ca -gencrl` without `crlnumber`. It revokes 0x8001.
    pub(crate) const VERSION_1: &str = include_str!("../testdata/version1.crl");
    /// A list of `CN=second`, with a number, a distribution point and a reason. It revokes 7.
    const VERSION_2: &str = include_str!("../testdata/version2.crl");

    fn read(crl: &[u8]) -> Result<Revocations, String> {
        let read = Authorities::read("Secret a/b", ROOT.to_owned(), Some(crl.to_vec()));
        read.map(|found| found.revocations.unwrap())
            .map_err(|unusable| unusable.why)
    }

    fn der(pem: &str) -> Vec<u8> {
        from_pem(pem.as_bytes()).unwrap().unwrap()
    }

    #[test]
    fn lists_of_both_versions_are_read_from_pem_and_der() {
        for file in [
            format!("\u{feff}{VERSION_1}a remark\n\u{feff}{VERSION_2}").into_bytes(),
            [der(VERSION_1), der(VERSION_2)].concat(),
        ] {
            let Revocations { lists, authorities } = read(&file).unwrap();
            let serials = Vec::from_iter(lists.iter().map(|list| list.serials.concat()));
            assert_eq!(serials, [vec![0x80, 1], vec![7]]);
            // The first second of 2040.
            assert_eq!(lists[0].expires, Some(2_208_988_800));
            assert_eq!(authorities, [lists[0].issuer.clone()]);
            assert!(lists[1].issuer.ends_with(b"second"));
        }
    }

    #[test]
    fn list_that_could_hide_a_revocation_is_refused() {
        let whole = der(VERSION_2);
        let mut bad_entry = whole.clone();
        let serial = whole.windows(4).position(|w| w == [2, 1, 7, 0x17]);
        bad_entry[serial.unwrap() + 3] = 0x05;
        let joined = format!("{}{VERSION_2}", VERSION_1.trim_end());
        let cut = format!("{VERSION_1}{}", &VERSION_2[..100]);
        for (file, expected) in [
            (&b""[..], MALFORMED),
            (ROOT.as_bytes(), MALFORMED),
            (&whole[..whole.len() - 1], MALFORMED),
            (&bad_entry[..], MALFORMED),
            (joined.as_bytes(), MALFORMED),
            (cut.as_bytes(), MALFORMED),
            (&include_bytes!("../testdata/twin.crl")[..], "not signed"),
            (
                &include_bytes!("../testdata/delta.crl")[..],
                "complete list",
            ),
            (
                &include_bytes!("../testdata/indirect.crl")[..],
                "complete list",
            ),
        ] {
            let why = read(file).unwrap_err();
            assert!(why.starts_with("Secret a/b: ca.crl "), "{why}");
            assert!(why.contains(expected), "{why}");
        }
    }
}
