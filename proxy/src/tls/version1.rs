//! Clients' certificates of X.509 version 1, which rustls does not read.
//!
//! They are never valid. For a site that accepts invalid ones, the client must still prove that it has the key.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::verify_tls13_signature_with_raw_key,
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer},
};
use x509_parser::{
    asn1_rs::{Any, FromDer as _},
    x509::{SubjectPublicKeyInfo, X509Version},
};

use super::PROVIDER;

#[derive(Debug, thiserror::Error)]
#[error("the certificate has X.509 version 1; issue one of version 3")]
pub(super) struct Unsupported;

/// The public key of such a certificate.
pub(super) struct Key<'a>(SubjectPublicKeyInfo<'a>);

impl<'a> Key<'a> {
    /// `None` for any other certificate.
    pub(super) fn of(leaf: &'a CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
        (parsed.version() == X509Version::V1).then_some(Self(parsed.tbs_certificate.subject_pki))
    }

    pub(super) fn verify_tls12(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let schemes = PROVIDER.signature_verification_algorithms.mapping.iter();
        let mut algorithms = (schemes.filter(|(scheme, _)| *scheme == signed.scheme))
            .flat_map(|(_, algorithms)| algorithms.iter());
        let key = &self.0.subject_public_key.data;
        let fitting = algorithms.find(|a| self.algorithm() == Some(a.public_key_alg_id().as_ref()));
        fitting
            .and_then(|a| a.verify_signature(key, message, signed.signature()).ok())
            .map(|()| HandshakeSignatureValid::assertion())
            .ok_or(CertificateError::BadSignature.into())
    }

    pub(super) fn verify_tls13(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(self.0.raw);
        let algorithms = &PROVIDER.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }

    /// The contents of its `AlgorithmIdentifier`.
    fn algorithm(&self) -> Option<&[u8]> {
        let (_, info) = Any::from_der(self.0.raw).ok()?;
        Some(Any::from_der(info.data).ok()?.1.data)
    }
}

/// The algorithm of the key in such a certificate. `None` for any other certificate.
pub fn version1_algorithm(der: &[u8]) -> Option<Vec<u8>> {
    let leaf = CertificateDer::from(der);
    Key::of(&leaf)?.algorithm().map(<[u8]>::to_vec)
}
