//! Opens connections to the VIP, and notes the certificates that it shows.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

pub(crate) struct Dialer {
    pub(crate) host: String,
    vip: IpAddr,
    config: ClientConfig,
    seen: RefCell<BTreeSet<Vec<u8>>>,
}

impl Dialer {
    /// `trusted` are files with one certificate each, in PEM.
    pub(crate) fn new(host: &str, vip: IpAddr, trusted: &[PathBuf]) -> Result<Self> {
        fairlead_pki::install_crypto_provider();
        let mut roots = RootCertStore::empty();
        for file in trusted {
            roots.add(CertificateDer::from_pem_file(file)?)?;
        }
        let builder = fairlead_crypto::client().with_root_certificates(roots);
        let mut config = builder.with_no_client_auth();
        // A resumed session would hide a new certificate.
        config.resumption = Resumption::disabled();
        Ok(Self {
            host: host.to_owned(),
            vip,
            config,
            seen: RefCell::default(),
        })
    }

    pub(crate) fn certificates_seen(&self) -> usize {
        self.seen.borrow().len()
    }

    pub(crate) async fn plain(&self) -> Result<TcpStream> {
        self.connect(80).await
    }

    /// `protocol` is the only one that ALPN offers.
    pub(crate) async fn tls(&self, protocol: &str) -> Result<TlsStream<TcpStream>> {
        let mut config = self.config.clone();
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let name = ServerName::try_from(self.host.clone())?;
        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, self.connect(443).await?).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let leaf = chain.first().context("the server showed no certificate")?;
        self.seen.borrow_mut().insert(leaf.to_vec());
        Ok(stream)
    }

    async fn connect(&self, port: u16) -> Result<TcpStream> {
        let stream = TcpStream::connect((self.vip, port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}
