//! TLS 1.3 as far as the keys of a connection. rustls makes the handshake, and the client and the relay handle
//! the later records.

use anyhow::{Context, Result, bail, ensure};
use rustls::{
    Connection, ConnectionTrafficSecrets,
    crypto::cipher::{AeadKey, Iv, Tls13AeadAlgorithm},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// A record's type, version and length (RFC 8446 §5.1).
pub(crate) const HEADER_BYTES: usize = 5;

/// The bytes from a socket.
pub(crate) struct Records {
    bytes: Vec<u8>,
    taken: usize,
}

/// The result of a handshake.
pub(crate) struct Keys {
    pub(crate) cipher: &'static dyn Tls13AeadAlgorithm,
    pub(crate) sending: Key,
    pub(crate) receiving: Key,
}

/// The AES-128-GCM key of one direction.
pub(crate) struct Key {
    pub(crate) key: AeadKey,
    pub(crate) iv: Iv,
    /// The number of the next record.
    pub(crate) number: u64,
}

impl Records {
    /// It reads up to `buffer_bytes` at a time.
    pub(crate) fn new(buffer_bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(buffer_bytes),
            taken: 0,
        }
    }

    /// The configuration of `connection` must allow the extraction of secrets.
    pub(crate) async fn shake_hands(
        &mut self,
        socket: &mut TcpStream,
        mut connection: Connection,
    ) -> Result<Keys> {
        let mut output = Vec::new();
        loop {
            // rustls gets whole records, so it holds no byte of a later one.
            while connection.is_handshaking()
                && let Some(record) = self.take()
            {
                let mut rest = &*record;
                while !rest.is_empty() {
                    connection.read_tls(&mut rest)?;
                }
                connection.process_new_packets()?;
            }
            while connection.wants_write() {
                connection.write_tls(&mut output)?;
            }
            socket.write_all(&output).await?;
            output.clear();
            if !connection.is_handshaking() {
                return Keys::of(connection);
            }
            self.read(socket).await?;
        }
    }

    /// The next record, if it is whole.
    pub(crate) fn take(&mut self) -> Option<&mut [u8]> {
        let rest = &mut self.bytes[self.taken..];
        let &[.., high, low] = rest.first_chunk::<HEADER_BYTES>()?;
        let length = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
        let record = rest.get_mut(..length)?;
        self.taken += length;
        Some(record)
    }

    /// The connection's end is an error.
    pub(crate) async fn read(&mut self, socket: &mut TcpStream) -> Result<()> {
        self.bytes.drain(..std::mem::take(&mut self.taken));
        let count = socket.read_buf(&mut self.bytes).await?;
        ensure!(count > 0, "the connection was closed");
        Ok(())
    }
}

impl Keys {
    fn of(connection: Connection) -> Result<Self> {
        let suite = connection.negotiated_cipher_suite();
        let suite = (suite.and_then(|suite| suite.tls13())).context("the version is not 1.3")?;
        let secrets = connection.dangerous_extract_secrets()?;
        let key = |(number, secrets)| match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => Ok(Key { key, iv, number }),
            _ => bail!("the cipher is not AES-128-GCM"),
        };
        Ok(Self {
            cipher: suite.aead_alg,
            sending: key(secrets.tx)?,
            receiving: key(secrets.rx)?,
        })
    }
}
