//! TLS to a target: which servers to trust, and which certificate to show.

use std::{
    io,
    sync::{Arc, LazyLock},
    time::SystemTime,
};

use bytes::Bytes;
use fairlead_http::tls::{AnyServer, system_roots};
use fairlead_pki::{Leaf, Validity};
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use tokio_rustls::TlsConnector;

use crate::socket::Socket;

static SYSTEM: LazyLock<Arc<Authorities>> =
    LazyLock::new(|| Arc::new(Authorities::new(system_roots().to_vec())));

/// How a connection is secured.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tls {
    /// The DNS name or IP address that the server's certificate must have.
    pub server_name: String,
    /// Who must have signed it.
    pub trust: Trust,
    /// Whether to show [`Config::aggregator`](crate::Config::aggregator). The server then believes
    /// the request's `X-Remote-` headers, so no header of a client may reach it unchecked.
    pub as_aggregator: bool,
}

/// Which servers are trusted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Trust {
    /// Those signed by one of the machine's authorities.
    System,
    /// Those signed by, or showing, one of these PEM certificates.
    Bundle(Bytes),
    /// Every server. The connection is encrypted, but not authenticated.
    Anyone,
}

impl Tls {
    /// TLS without a client certificate.
    pub fn new(server_name: String, trust: Trust) -> Self {
        Self {
            server_name,
            trust,
            as_aggregator: false,
        }
    }

    /// Performs the handshake on `socket`.
    pub(crate) async fn secure(
        &self,
        socket: Box<dyn Socket>,
        aggregator: Option<&Leaf>,
    ) -> io::Result<Box<dyn Socket>> {
        let config = self.config(aggregator.filter(|_| self.as_aggregator))?;
        let name = ServerName::try_from(self.server_name.clone()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Box::new(connector.connect(name, socket).await?))
    }

    fn config(&self, own: Option<&Leaf>) -> io::Result<ClientConfig> {
        let provider = crypto::ring::default_provider();
        let of = |authorities| Verifier {
            authorities,
            algorithms: provider.signature_verification_algorithms,
        };
        let verifier: Arc<dyn ServerCertVerifier> = match &self.trust {
            Trust::System => Arc::new(of(Arc::clone(&SYSTEM))),
            Trust::Bundle(pem) => {
                let authorities = Authorities::new(certificates(pem));
                if authorities.roots.is_empty() {
                    return Err(io::Error::other("caBundle holds no PEM certificate"));
                }
                Arc::new(of(Arc::new(authorities)))
            }
            Trust::Anyone => Arc::new(AnyServer),
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match own {
            None => builder.with_no_client_auth(),
            Some(leaf) => {
                let key = PrivateKeyDer::from_pem_slice(leaf.key_pem.as_bytes());
                let chain = certificates(leaf.certificate_pem.as_bytes());
                builder
                    .with_client_auth_cert(chain, key.map_err(io::Error::other)?)
                    .map_err(io::Error::other)?
            }
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

#[derive(Debug)]
struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Authorities {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self {
            certificates,
            roots,
        }
    }
}

fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem)
        .map_while(Result::ok)
        .collect()
}

/// Verifies as Go does. Unlike rustls' own verifier, it accepts a server that shows a certificate of
/// the bundle itself, such as the self-signed authority that `openssl req -x509` makes.
#[derive(Debug)]
struct Verifier {
    authorities: Arc<Authorities>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let authorities = &self.authorities;
        let parsed = ParsedCertificate::try_from(own)?;
        let is_current = |valid: Validity| (valid.begin..=valid.end).contains(&SystemTime::now());
        let mut listed = authorities.certificates.iter();
        let is_listed = listed.any(|listed| listed.as_ref() == own.as_ref());
        if !(is_listed && Validity::of_der(own).is_some_and(is_current)) {
            let (roots, algorithms) = (&authorities.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
