//! Reads certificates and keys from PEM into rustls' types.

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

/// Why a TLS configuration could not be made.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM text is not what it should be.
    #[error("{0} is not valid PEM")]
    Pem(&'static str),
    /// The parts do not make a configuration.
    #[error("the certificate, its key and its authority do not fit together")]
    Config(#[source] rustls::Error),
    /// The authority cannot verify clients.
    #[error("the certificate authority cannot verify clients")]
    Verifier(#[source] rustls::client::VerifierBuilderError),
}

pub(crate) fn roots(authority_pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in chain(authority_pem)? {
        roots.add(certificate).map_err(TlsError::Config)?;
    }
    Ok(roots)
}

pub(crate) fn chain(certificate_pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(certificate_pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| TlsError::Pem("the certificate"))?;
    if chain.is_empty() {
        return Err(TlsError::Pem("the certificate"));
    }
    Ok(chain)
}

pub(crate) fn key(key_pem: &str) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| TlsError::Pem("the private key"))
}
