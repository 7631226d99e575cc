//! The algorithms of all TLS and of its keys, and the first step of each configuration.

use std::sync::Arc;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier,
    crypto::CryptoProvider,
    server::{ClientCertVerifierBuilder, WebPkiClientVerifier},
};

const HAS_BOTH_VERSIONS: &str = "ring has cipher suites for TLS 1.2 and 1.3";

/// ring's algorithms.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but certificates and stored secrets need it anyway"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes the key of a certificate, for ECDSA with P-256. rcgen's default is P-384, which makes each handshake several
/// times as costly.
///
/// # Errors
/// The system gives no random numbers.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Begins a client's configuration, for TLS 1.2 and 1.3.
pub fn client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    (builder.with_safe_default_protocol_versions()).expect(HAS_BOTH_VERSIONS)
}

/// Begins a server's configuration, for TLS 1.2 and 1.3.
pub fn server() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(Arc::new(provider()));
    (builder.with_safe_default_protocol_versions()).expect(HAS_BOTH_VERSIONS)
}

/// Begins a verifier of the clients' certificates that `roots` have signed.
pub fn client_verifier(roots: Arc<RootCertStore>) -> ClientCertVerifierBuilder {
    WebPkiClientVerifier::builder_with_provider(roots, Arc::new(provider()))
}
