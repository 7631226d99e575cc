//! The authorities of a `ca.crt`, and the revocation lists beside it.

mod lists;
mod trust;

use std::collections::BTreeMap;

use fairlead_proto_proxy::{RevocationList, Revocations};
use k8s_openapi::ByteString;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use x509_parser::parse_x509_certificate;

pub(crate) use self::trust::Trust;

/// The certificates that a proxy trusts, and the revoked ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Authorities {
    pub(crate) pem: String,
    /// `None` if no entry has lists.
    pub(crate) revocations: Option<Revocations>,
}

pub(crate) struct Unusable {
    /// For the user. It names the object and the entry.
    pub(crate) why: String,
    /// If only the lists are at fault: the authorities without any list, under which no certificate is valid.
    pub(crate) closed: Option<Authorities>,
    /// It has lists and no `ca.crt`. They were meant for another object's authorities, which must then not be trusted.
    pub(crate) has_stray_lists: bool,
}

impl Authorities {
    /// `object` names the Secret or the ConfigMap that has the `entries`, and `pem` is the text of its `ca.crt`.
    ///
    /// Lists count in any entry, because one that was stored under a wrong name must not let revoked clients in.
    pub(crate) fn read(
        object: &str,
        pem: String,
        entries: &BTreeMap<String, ByteString>,
        is_tenants: bool,
    ) -> Result<Self, Unusable> {
        let has_lists =
            |(key, file): &(&String, &ByteString)| key.ends_with(".crl") || lists::are_in(&file.0);
        let files = Vec::from_iter(entries.iter().filter(has_lists));
        if pem.is_empty() && !files.is_empty() {
            let why = format!(
                "{object} has revocation lists but no ca.crt; put each list beside its authority's ca.crt"
            );
            return Err(Unusable {
                has_stray_lists: true,
                ..why.into()
            });
        }
        let mut store = RootCertStore::empty();
        let anchors = certificates(&pem)
            .filter(|all| all.iter().all(|one| store.add(one.clone()).is_ok()))
            .ok_or_else(|| format!("{object}: ca.crt must be PEM certificates"))?;
        if files.is_empty() {
            return Ok(Self {
                pem,
                revocations: None,
            });
        }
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
        let mut checks_left = is_tenants.then_some(lists::TENANTS_CHECKS_MAX);
        let read = files.iter().map(|(key, file)| {
            lists::read(&file.0, &anchors, &mut checks_left)
                .map_err(|why| format!("{object}: {key} {why}"))
        });
        match read.collect::<Result<Vec<Vec<RevocationList>>, _>>() {
            Ok(lists) => Ok(with(lists.concat())),
            Err(why) => Err(Unusable {
                closed: Some(with(Vec::new())),
                ..why.into()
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
        Self {
            why,
            closed: None,
            has_stray_lists: false,
        }
    }
}

pub(crate) fn certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty())
}

#[cfg(test)]
pub(crate) mod tests {
    use rustls::pki_types::CertificateRevocationListDer;

    use super::lists::MALFORMED;
    use super::*;

    /// The files are OpenSSL's. This one is the authority `CN=root`.
    pub(crate) const ROOT: &str = include_str!("../testdata/root.crt");
    /// Its list, from `openssl ca -gencrl` without `crlnumber`. It revokes 0x8001.
    pub(crate) const VERSION_1: &str = include_str!("../testdata/version1.crl");
    /// A list of `CN=second`, with a number, a distribution point and a reason. It revokes 7.
    const VERSION_2: &str = include_str!("../testdata/version2.crl");

    fn read_entry(key: &str, file: &[u8]) -> Result<Option<Revocations>, String> {
        let entries = BTreeMap::from([(key.to_owned(), ByteString(file.to_vec()))]);
        let read = Authorities::read("Secret a/b", ROOT.to_owned(), &entries, false);
        read.map(|found| found.revocations)
            .map_err(|unusable| unusable.why)
    }

    fn read(crl: &[u8]) -> Result<Revocations, String> {
        read_entry("ca.crl", crl).map(Option::unwrap)
    }

    fn der(pem: &str) -> Vec<u8> {
        let list = CertificateRevocationListDer::from_pem_slice(pem.as_bytes());
        list.unwrap().to_vec()
    }

    #[test]
    fn list_under_another_name_counts() {
        for (key, file, count) in [
            ("crl.pem", VERSION_1.into(), 1),
            ("revoked", der(VERSION_1), 1),
            ("ca.crt", format!("{ROOT}{VERSION_1}").into_bytes(), 1),
            ("ca.crt", ROOT.into(), 0),
            ("password", b"0\x01".to_vec(), 0),
        ] {
            let found = read_entry(key, &file).unwrap();
            assert_eq!(found.map_or(0, |found| found.lists.len()), count, "{key}");
        }
        let why = read_entry("root.crl", b"<html>").unwrap_err();
        assert!(why.starts_with("Secret a/b: root.crl must"), "{why}");
    }

    #[test]
    fn lists_of_both_versions_are_read_from_pem_and_der() {
        for file in [
            format!("\u{feff}{VERSION_1}a remark\n\u{feff}{VERSION_2}").into_bytes(),
            format!("{}{VERSION_2}", VERSION_1.trim_end()).into_bytes(),
            format!("{VERSION_1}{VERSION_2}")
                .replace('\n', "\r\n")
                .into_bytes(),
            [der(VERSION_1), der(VERSION_2)].concat(),
            [VERSION_1.into(), der(VERSION_2), b"\n".to_vec()].concat(),
            [der(VERSION_1), VERSION_2.into()].concat(),
        ] {
            let Revocations { lists, authorities } = read(&file).unwrap();
            let serials = Vec::from_iter(lists.iter().map(|list| list.serials.concat()));
            assert_eq!(serials, [vec![0x80, 1], vec![7]]);
            // The first second of 2040.
            assert_eq!(lists[0].expires, Some(2_208_988_800));
            assert_eq!(authorities, [lists[0].issuer.clone()]);
            assert!(lists[1].issuer.ends_with(b"second"));
            assert!(lists[0].points.is_empty());
            assert_eq!(lists[1].points, ["http://ca.example/ca.crl"]);
        }
    }

    #[test]
    fn tenants_object_has_few_signatures_to_check() {
        for (authorities, lists, is_tenants, is_usable) in [
            (1, 16, true, true),
            (1, 17, true, false),
            (5, 4, true, false),
            (1, 17, false, true),
        ] {
            let file = ByteString(VERSION_1.repeat(lists).into_bytes());
            let entries = BTreeMap::from([("ca.crl".to_owned(), file)]);
            let read =
                Authorities::read("Secret a/b", ROOT.repeat(authorities), &entries, is_tenants);
            assert_eq!(read.is_ok(), is_usable, "{authorities} {lists}");
        }
    }

    #[test]
    fn signer_is_judged_as_openssl_does() {
        let read = |authority: &str, list: &[u8]| {
            let entries = BTreeMap::from([("ca.crl".to_owned(), ByteString(list.to_vec()))]);
            let read = Authorities::read("Secret a/b", authority.to_owned(), &entries, false);
            read.err().map(|unusable| unusable.why)
        };
        // Signed by RSA-PSS with the longest salt.
        let pss = include_bytes!("../testdata/pss.crl");
        assert_eq!(read(include_str!("../testdata/pss.crt"), pss), None);
        let unfit = include_bytes!("../testdata/unfit.crl");
        let why = read(include_str!("../testdata/unfit.crt"), unfit).unwrap();
        assert!(why.contains("cRLSign"), "{why}");
    }

    #[test]
    fn list_that_could_hide_a_revocation_is_refused() {
        let whole = der(VERSION_2);
        let mut bad_entry = whole.clone();
        let serial = whole.windows(4).position(|w| w == [2, 1, 7, 0x17]);
        bad_entry[serial.unwrap() + 3] = 0x05;
        let cut_der = [VERSION_1.as_bytes(), &whole[..100]].concat();
        let headless = format!("{VERSION_1}{}", &VERSION_2[100..]);
        let endless = format!("{}{VERSION_1}", &VERSION_2[..90]);
        let cut = format!("{VERSION_1}{}", &VERSION_2[..100]);
        for (file, expected) in [
            (&b""[..], MALFORMED),
            (ROOT.as_bytes(), MALFORMED),
            (&whole[..whole.len() - 1], MALFORMED),
            (&bad_entry[..], MALFORMED),
            (&cut_der[..], MALFORMED),
            (headless.as_bytes(), MALFORMED),
            (endless.as_bytes(), MALFORMED),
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
