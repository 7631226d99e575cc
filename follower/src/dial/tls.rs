//! TLS to a receiver.

use std::{io, sync::Arc};

use fairlead_http::tls::{AnyServer, system_roots};
use fairlead_pki::Trusted;
use fairlead_proto::log_output;
use rustls::{
    CertificateError, ClientConfig, InvalidMessage,
    client::danger::ServerCertVerifier,
    crypto::ring::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::Stream;

/// The servers to trust, and the certificate to show.
pub(crate) struct Tls {
    connector: TlsConnector,
    server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// # Errors
    /// A setting is unusable. The text quotes none of them.
    pub(crate) fn new(settings: &log_output::Tls) -> Result<Self, String> {
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier(settings)?);
        let config = if settings.certificate.is_empty() && settings.key.is_empty() {
            builder.with_no_client_auth()
        } else {
            let key = PrivateKeyDer::from_pem_slice(&settings.key)
                .map_err(|_| "the client's key is no private key in PEM")?;
            builder
                .with_client_auth_cert(certificates(&settings.certificate), key)
                .map_err(|error| format!("the client's certificate and key do not fit: {error}"))?
        };
        let name = Some(&settings.server_name).filter(|name| !name.is_empty());
        let name = name.map(|name| ServerName::try_from(name.clone()));
        Ok(Self {
            connector: Arc::new(config).into(),
            server_name: (name.transpose()).map_err(|_| "the server's name is no DNS name")?,
        })
    }

    pub(super) async fn secure(&self, tcp: TcpStream, host: &str) -> io::Result<Box<dyn Stream>> {
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.trim_end_matches('.').to_owned())
                .map_err(io::Error::other)?,
        };
        Ok(Box::new(self.connector.connect(name, tcp).await?))
    }
}

/// The remedy for a failed handshake, to follow the error's text. Empty if none is known.
pub(super) fn advice(error: &io::Error) -> &'static str {
    let cause = error.get_ref();
    match cause.and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "; name the receiver's authority in `tls.ca`"
        }
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "; the port does not begin with TLS: check the port and the scheme of `url`, or remove `tls`"
        }
        _ => "",
    }
}

fn verifier(settings: &log_output::Tls) -> Result<Arc<dyn ServerCertVerifier>, &'static str> {
    if settings.insecure_skip_verify {
        return Ok(Arc::new(AnyServer));
    }
    let (authorities, if_none) = match &settings.authorities[..] {
        [] => (
            system_roots().to_vec(),
            "the node has no certificate authorities; install ca-certificates",
        ),
        pem => (certificates(pem), "the authority is no certificate in PEM"),
    };
    let trusted = Trusted::new(authorities);
    match trusted.is_empty() {
        true => Err(if_none),
        false => Ok(Arc::new(trusted)),
    }
}

fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem)
        .map_while(Result::ok)
        .collect()
}
