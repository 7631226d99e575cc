//! Certificate requests of users (PKCS#10), and the certificates that answer them.

use x509_parser::{
    certification_request::X509CertificationRequest,
    prelude::{FromDer, X509Certificate},
    x509::AttributeTypeAndValue,
};

use crate::Identity;

/// A request whose sender holds its key.
#[derive(Debug)]
pub struct SigningRequest {
    /// The distinguished name, as DER.
    pub(crate) subject: Vec<u8>,
    /// The `SubjectPublicKeyInfo`, as DER.
    pub(crate) public_key: Vec<u8>,
    identity: Option<Identity>,
}

impl SigningRequest {
    /// Reads PEM, and verifies the request's signature.
    ///
    /// # Errors
    /// A sentence for the sender.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let block = pem::parse(text).ok();
        let block = block.filter(|block| block.tag() == "CERTIFICATE REQUEST");
        let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;
        let (_, request) = X509CertificationRequest::from_der(block.contents())
            .map_err(|error| format!("x509: malformed certificate request: {error}"))?;
        request
            .verify_signature()
            .map_err(|error| format!("x509: {error}"))?;
        let info = &request.certification_request_info;
        let names = texts(info.subject.iter_common_name());
        let groups = texts(info.subject.iter_organization());
        let identity = match (names.as_deref(), groups) {
            (Some([user]), Some(groups)) if !user.is_empty() => Some(Identity {
                user: user.clone(),
                groups,
            }),
            _ => None,
        };
        Ok(Self {
            subject: info.subject.as_raw().to_vec(),
            public_key: info.subject_pki.raw.to_vec(),
            identity,
        })
    }

    /// The user that a certificate with this subject names. `None` if servers could disagree on that: it needs
    /// exactly one CN, and text in UTF-8 or ASCII.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }
}

fn texts<'a, 'b: 'a>(
    attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'b>>,
) -> Option<Vec<String>> {
    let texts = attributes.map(|attribute| attribute.as_str().ok().map(str::to_owned));
    texts.collect()
}

/// Checks that a PEM text holds certificates and nothing else.
///
/// # Errors
/// A sentence for the sender.
pub fn check_certificates(text: &[u8]) -> Result<(), String> {
    let blocks = pem::parse_many(text).map_err(|error| error.to_string())?;
    if blocks.is_empty() {
        return Err("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    for block in &blocks {
        if block.tag() != "CERTIFICATE" {
            let found = block.tag();
            return Err(format!(
                "only CERTIFICATE PEM blocks are allowed, found {found:?}"
            ));
        }
        if block.headers().iter().next().is_some() {
            return Err("no PEM block headers are permitted".to_owned());
        }
        X509Certificate::from_der(block.contents())
            .map_err(|error| format!("x509: malformed certificate: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Authority, Clients, Validity};

    /// Made by openssl, with an RSA key and three groups.
    const JANE: &[u8] = include_bytes!("../testdata/jane.csr");

    #[test]
    fn certificate_keeps_all_groups_and_is_accepted_by_servers() {
        crate::install_crypto_provider();
        let authority = Authority::generate("test").unwrap();
        let request = SigningRequest::parse(JANE).unwrap();
        assert_eq!(request.identity().unwrap().groups, ["dev", "ops", "qa"]);
        for (asked_h, granted_h) in [(1, 1), (99_999, 365 * 24)] {
            let lifetime = Duration::from_hours(asked_h);
            let issued = authority.sign_client(&request, lifetime, true).unwrap();
            assert_eq!(check_certificates(issued.as_bytes()), Ok(()));
            let Validity { begin, end } = Validity::of_pem(&issued).unwrap();
            let expected = Duration::from_hours(granted_h) + Duration::from_mins(5);
            assert_eq!(end.duration_since(begin).unwrap(), expected);
            let chain = [pem::parse(issued).unwrap().into_contents().into()];
            let clients = Clients::of_authority(authority.certificate_pem()).unwrap();
            assert_eq!(clients.identity(&chain).as_ref(), request.identity());
        }
    }

    #[test]
    fn changed_request_and_other_blocks_are_refused() {
        let mut der = pem::parse(JANE).unwrap().into_contents();
        let at = der.windows(4).position(|bytes| bytes == b"jane").unwrap();
        der[at] = b'k';
        let changed = pem::encode(&pem::Pem::new("CERTIFICATE REQUEST", der));
        for text in [changed.as_bytes(), b"", b"text"] {
            assert!(SigningRequest::parse(text).is_err());
            assert!(check_certificates(text).is_err());
        }
    }
}
