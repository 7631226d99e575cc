use std::{collections::BTreeSet, net::IpAddr};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{
    extensions::GeneralName,
    prelude::{FromDer, X509Certificate},
    x509::X509Name,
};

use crate::{Validity, token::spki_hash};

/// What a certificate says about itself. Nothing of it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Its common name.
    pub subject: String,
    /// Its authority's common name.
    pub issuer: String,
    /// SHA-256 over its SubjectPublicKeyInfo, hex.
    pub key_hash: String,
    /// The DNS names and IP addresses that it may serve.
    pub names: BTreeSet<String>,
    /// When it is valid.
    pub validity: Validity,
}

impl Summary {
    /// Reads the first certificate in PEM text; `None` if there is none.
    pub fn of_pem(certificate_pem: &str) -> Option<Self> {
        Self::of_der(&CertificateDer::from_pem_slice(certificate_pem.as_bytes()).ok()?)
    }

    /// Reads a certificate in DER; `None` if it is malformed.
    pub fn of_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Some(Self {
            subject: common_name(certificate.subject()),
            issuer: common_name(certificate.issuer()),
            key_hash: spki_hash(der)?,
            names: names.filter_map(host).collect(),
            validity: Validity::of_der(der)?,
        })
    }
}

/// The common names of all certificates in PEM text, in their order.
pub fn subjects(certificates_pem: &str) -> Vec<String> {
    CertificateDer::pem_slice_iter(certificates_pem.as_bytes())
        .filter_map(|der| Some(Summary::of_der(&der.ok()?)?.subject))
        .collect()
}

fn common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next();
    let text = first.and_then(|name| name.as_str().ok());
    text.unwrap_or_default().to_owned()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(*octets).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*octets).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Subject, Usage};

    #[test]
    fn leaf_tells_its_issuer_and_its_names_of_all_kinds() {
        let names = ["*.example.com", "192.0.2.1", "2001:db8::1"].map(str::to_owned);
        let subject = Subject {
            common_name: "a",
            organization: None,
            names: &names,
        };
        let authority = Authority::generate("test").unwrap();
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let summary = Summary::of_pem(&leaf.certificate_pem).unwrap();
        assert_eq!(
            (summary.issuer, summary.names),
            ("test".into(), names.into())
        );
        assert_eq!(subjects(&leaf.certificate_pem), ["a", "test"]);
    }
}
