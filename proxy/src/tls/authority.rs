//! A site's demands on clients' certificates.

use std::{fmt::Write as _, io, sync::Arc};

use anyhow::Result;
use fairlead_proto_proxy::ClientAuthentication;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, ServerConfig,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::KeyUsage;
use x509_parser::{
    objects::{oid_registry, oid2abbrev},
    x509::{AttributeTypeAndValue, X509Name},
};

use super::{
    PROVIDER, certificates,
    revocations::{Revocations, Unknown},
    roots, server_config, version1,
};

/// Each unfinished handshake holds the authorities' names, and TLS has room for 64 KiB of them. Beyond this it names none.
const NAMES_BYTES_MAX: usize = 56 << 10;
/// The two lengths before each name.
const NAME_HEAD_BYTES: usize = 6;

/// For the access log.
pub(crate) const NO_CERTIFICATE: &str = "the client sent no certificate";

pub(crate) struct ClientAuthority {
    verifier: Arc<Verifier>,
    /// It resumes no session: a ticket would outlast a change of the authorities or their lists.
    config: ServerConfig,
}

/// The certificate that a client presented.
pub(crate) struct ClientCertificate {
    /// Why it is invalid. Only a site with `accepts_invalid` serves such a client.
    pub(crate) problem: Option<String>,
    /// Distinguished names as RFC 2253 writes them, in printable ASCII.
    pub(crate) subject: String,
    pub(crate) issuer: String,
    pub(crate) der: Vec<u8>,
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
struct Verifier {
    strict: Arc<dyn ClientCertVerifier>,
    revocations: Option<Revocations>,
    is_optional: bool,
    accepts_invalid: bool,
    /// Whether unfit clients pass the handshake, so that their requests can be redirected.
    has_error_page: bool,
}

impl ClientAuthority {
    pub(super) fn new(spec: &ClientAuthentication) -> Result<Self> {
        let (roots, provider) = (roots(&spec.authorities_pem)?, Arc::clone(&PROVIDER));
        let trusted = certificates(&spec.authorities_pem)?;
        let names = roots
            .roots
            .iter()
            .map(|root| NAME_HEAD_BYTES + root.subject.len());
        let names_bytes: usize = names.sum();
        let mut strict = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        if names_bytes > NAMES_BYTES_MAX {
            strict = strict.clear_root_hint_subjects();
        }
        let verifier = Arc::new(Verifier {
            strict: strict.build()?,
            revocations: (spec.revocations.as_ref()).map(|lists| Revocations::new(lists, &trusted)),
            // Any client could make itself an invalid certificate.
            is_optional: spec.optional || spec.accepts_invalid,
            accepts_invalid: spec.accepts_invalid,
            has_error_page: !spec.error_page.is_empty(),
        });
        let config = server_config(verifier.clone())?;
        Ok(Self { verifier, config })
    }

    pub(super) fn config(&self) -> &ServerConfig {
        &self.config
    }

    /// Why its revocation lists keep valid clients out.
    pub(super) fn fault(&self) -> Option<String> {
        let revocations = self.verifier.revocations.as_ref()?;
        Some(revocations.fault(UnixTime::now())?.to_string())
    }

    /// Describes the chain that a client presented in a handshake with this authority.
    pub(crate) fn describe(&self, chain: &[CertificateDer<'static>]) -> Option<ClientCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        let names = x509_parser::parse_x509_certificate(leaf)
            .map(|(_, parsed)| [parsed.subject(), parsed.issuer()].map(rfc_2253));
        let [subject, issuer] = names.unwrap_or_default();
        // Otherwise the handshake has verified it.
        let is_unchecked = self.verifier.accepts_invalid || self.verifier.has_error_page;
        Some(ClientCertificate {
            problem: (is_unchecked.then(|| self.problem(leaf, intermediates))).flatten(),
            subject,
            issuer,
            der: leaf.to_vec(),
            intermediates: intermediates.to_vec(),
        })
    }

    /// Whether a handshake with this authority would say the same of a client as an earlier handshake did.
    pub(crate) fn agrees_with(&self, certificate: Option<&ClientCertificate>) -> bool {
        let Some(certificate) = certificate else {
            return self.verifier.is_optional;
        };
        let leaf = CertificateDer::from(&certificate.der[..]);
        match (self.verifier).verify(&leaf, &certificate.intermediates, UnixTime::now()) {
            Ok(_) => certificate.problem.is_none(),
            Err(error) => certificate.problem.is_some() && self.verifier.tolerates(&error),
        }
    }

    fn problem(&self, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Option<String> {
        let verified = self.verifier.verify(leaf, others, UnixTime::now());
        verified.err().as_ref().map(reason)
    }
}

/// Why a handshake failed, if that was over the client's certificate.
pub(crate) fn refusal(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    match error {
        Error::NoCertificatesPresented => Some(NO_CERTIFICATE.to_owned()),
        Error::InvalidCertificate(_) => Some(reason(error)),
        _ => None,
    }
}

fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(cause)))
            if cause.is::<version1::Unsupported>() || cause.is::<Unknown>() =>
        {
            cause.to_string()
        }
        _ => error.to_string(),
    }
}

impl Verifier {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.verify_chain(leaf, intermediates, now);
        // A client must not hide its revocation behind a tolerated fault, such as a missing intermediate.
        if verified.as_ref().is_err_and(|error| self.tolerates(error))
            && let Some(lists) = &self.revocations
            && (lists.names(leaf) || intermediates.iter().any(|one| lists.names(one)))
        {
            return Err(CertificateError::Revoked.into());
        }
        verified
    }

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if version1::Key::of(leaf).is_some() {
            let cause = OtherError(Arc::new(version1::Unsupported));
            return Err(CertificateError::Other(cause).into());
        }
        let verified = self.strict.verify_client_cert(leaf, intermediates, now)?;
        if let Some(revocations) = &self.revocations {
            revocations.check(leaf, intermediates, KeyUsage::client_auth(), now)?;
        }
        Ok(verified)
    }

    /// Whether the handshake goes on. A revoked certificate never reaches a pod, as in nginx: a pod that checks chains
    /// itself would not know of the list.
    fn tolerates(&self, error: &Error) -> bool {
        if self.accepts_invalid {
            return *error != Error::InvalidCertificate(CertificateError::Revoked);
        }
        self.has_error_page
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional && !self.has_error_page
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Given hints, clients withhold other authorities' certificates.
        match self.accepts_invalid {
            true => &[],
            false => self.strict.root_hint_subjects(),
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.verify(leaf, intermediates, now) {
            Err(error) if self.tolerates(&error) => Ok(ClientCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match version1::Key::of(leaf) {
            Some(key) => key.verify_tls12(message, signed),
            None => self.strict.verify_tls12_signature(message, leaf, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match version1::Key::of(leaf) {
            Some(key) => key.verify_tls13(message, signed),
            None => self.strict.verify_tls13_signature(message, leaf, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

/// The last part comes first. Pods parse the text, so a value must not be able to pose as a further part.
fn rfc_2253(name: &X509Name<'_>) -> String {
    let parts = (name.iter_rdn()).map(|part| part.iter().map(attribute).collect::<Vec<_>>());
    let mut parts: Vec<String> = parts.map(|attributes| attributes.join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let kind = attribute.attr_type();
    let mut text =
        oid2abbrev(kind, oid_registry()).map_or_else(|_| kind.to_id_string(), Into::into);
    text.push('=');
    let value = attribute.as_slice();
    for (at, &byte) in value.iter().enumerate() {
        let is_special = b",+\"\\<>;".contains(&byte)
            || (at == 0 && b" #".contains(&byte))
            || (at + 1 == value.len() && byte == b' ');
        let _infallible = match byte {
            _ if is_special => write!(text, "\\{}", char::from(byte)),
            b' '..=b'~' => write!(text, "{}", char::from(byte)),
            _ => write!(text, "\\{byte:02X}"),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_names_no_authority_if_they_are_too_many() {
        let mut params = rcgen::CertificateParams::default();
        (params.distinguished_name).push(rcgen::DnType::CommonName, "x".repeat(1000));
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        for (count, named) in [(2, 2), (100, 0)] {
            let spec = ClientAuthentication {
                authorities_pem: pem.repeat(count),
                ..ClientAuthentication::default()
            };
            let authority = ClientAuthority::new(&spec).unwrap();
            assert_eq!(authority.verifier.root_hint_subjects().len(), named);
        }
    }
}
