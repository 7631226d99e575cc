use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

use crate::{
    Clients, Leaf,
    material::{TlsError, chain, key, roots},
};

/// Makes ring the process's one crypto provider. Call it first in `main`; later calls change
/// nothing.
pub fn install_crypto_provider() {
    // An error means that a provider is installed already: the same one, as there is no other.
    let _already_installed = fairlead_crypto::provider().install_default();
}

/// A server that asks for a client certificate but takes every client: who it is, `clients` says,
/// and what it may do is not decided here.
///
/// # Errors
/// When a PEM text is malformed or the key does not belong to the certificate.
pub fn server_config(leaf: &Leaf, clients: Arc<Clients>) -> Result<ServerConfig, TlsError> {
    let mut config = fairlead_crypto::server()
        .with_client_cert_verifier(clients)
        .with_single_cert(chain(&leaf.certificate_pem)?, key(&leaf.key_pem)?)
        .map_err(TlsError::Config)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// A client that trusts `authority_pem` alone and shows `leaf` if it has one.
///
/// # Errors
/// When a PEM text is malformed or the key does not belong to the certificate.
pub fn client_config(leaf: Option<&Leaf>, authority_pem: &str) -> Result<ClientConfig, TlsError> {
    let builder = fairlead_crypto::client().with_root_certificates(roots(authority_pem)?);
    match leaf {
        Some(leaf) => builder
            .with_client_auth_cert(chain(&leaf.certificate_pem)?, key(&leaf.key_pem)?)
            .map_err(TlsError::Config),
        None => Ok(builder.with_no_client_auth()),
    }
}
