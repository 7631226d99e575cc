//! A connection's bytes, with or without TLS 1.3.
//!
//! rustls' own reader copies each byte three times, which would make a download as costly for the client as for a proxy.

use std::{
    io::Write as _,
    net::{self, Ipv4Addr},
    sync::Arc,
};

use anyhow::{Result, ensure};
use rustls::{
    ClientConfig, ClientConnection, ContentType,
    ProtocolVersion::TLSv1_2,
    crypto::cipher::{
        InboundOpaqueMessage, MessageDecrypter, MessageEncrypter, OutboundPlainMessage,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{Door, Habit, Trickle, trickle};
use crate::{
    records::{HEADER_BYTES, Keys, Records},
    tls::HOST,
};

pub(super) struct Stream {
    socket: TcpStream,
    tls: Option<Tls>,
    trickle: Option<Arc<Trickle>>,
}

struct Tls {
    records: Records,
    /// Each with the number of its next record.
    encrypter: (u64, Box<dyn MessageEncrypter>),
    decrypter: (u64, Box<dyn MessageDecrypter>),
}

impl Stream {
    /// Connects, and sends `first`. TLS reads up to `buffer_bytes` at a time.
    pub(super) async fn open(door: &Door, buffer_bytes: usize, first: &[u8]) -> Result<Self> {
        let trickle = door.trickle.clone();
        let mut socket = match trickle {
            // On the loopback, a connection is established within the call. tokio would spend a turn on learning that.
            None => net::TcpStream::connect((Ipv4Addr::LOCALHOST, door.port))?,
            Some(_) => trickle::connect(door.port).await?,
        };
        if door.tls.is_none() {
            socket.write_all(first)?;
        }
        socket.set_nonblocking(true)?;
        let mut socket = TcpStream::from_std(socket)?;
        let Some(config) = &door.tls else {
            return Ok(Self {
                socket,
                tls: None,
                trickle,
            });
        };
        // Only with TLS does a write follow another without a response in between.
        socket.set_nodelay(true)?;
        let tls = Some(Tls::connect(&mut socket, config, buffer_bytes).await?);
        let mut stream = Self {
            socket,
            tls,
            trickle,
        };
        stream.send(first).await?;
        Ok(stream)
    }

    /// `bytes` must fit into one record.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        if let Some(trickle) = &self.trickle
            && let Habit::Sends { piece_bytes } = trickle.habit
        {
            for piece in bytes.chunks(piece_bytes) {
                trickle.await_step().await;
                self.socket.write_all(piece).await?;
                trickle.count(piece.len());
            }
            return Ok(());
        }
        match &mut self.tls {
            Some(tls) if !bytes.is_empty() => self.socket.write_all(&tls.seal(bytes)?).await?,
            Some(_) | None => self.socket.write_all(bytes).await?,
        }
        Ok(())
    }

    /// Adds to `input`, and returns how many bytes. The connection's end is an error.
    pub(super) async fn read(&mut self, input: &mut Vec<u8>) -> Result<usize> {
        let trickle = (self.trickle.as_deref()).filter(|trickle| trickle.habit == Habit::Reads);
        let Some(tls) = &mut self.tls else {
            await_step(trickle).await;
            let count = self.socket.read_buf(input).await?;
            ensure!(count > 0, "the connection was closed");
            trickle.inspect(|trickle| trickle.count(count));
            return Ok(count);
        };
        let before = input.len();
        loop {
            let is_open = tls.open_into(input)?;
            if input.len() > before {
                trickle.inspect(|trickle| trickle.count(input.len() - before));
                return Ok(input.len() - before);
            }
            ensure!(is_open, "the connection was closed with an alert");
            await_step(trickle).await;
            tls.records.read(&mut self.socket).await?;
        }
    }
}

async fn await_step(trickle: Option<&Trickle>) {
    if let Some(trickle) = trickle {
        trickle.await_step().await;
    }
}

impl Tls {
    async fn connect(
        socket: &mut TcpStream,
        config: &Arc<ClientConfig>,
        buffer_bytes: usize,
    ) -> Result<Self> {
        let connection = ClientConnection::new(Arc::clone(config), HOST.try_into()?)?;
        let mut records = Records::new(buffer_bytes);
        let Keys {
            cipher,
            sending,
            receiving,
        } = records.shake_hands(socket, connection.into()).await?;
        Ok(Self {
            records,
            encrypter: (sending.number, cipher.encrypter(sending.key, sending.iv)),
            decrypter: (
                receiving.number,
                cipher.decrypter(receiving.key, receiving.iv),
            ),
        })
    }

    fn seal(&mut self, bytes: &[u8]) -> Result<Vec<u8>> {
        let (number, encrypter) = &mut self.encrypter;
        let plain = OutboundPlainMessage {
            typ: ContentType::ApplicationData,
            version: TLSv1_2,
            payload: bytes.into(),
        };
        let record = encrypter.encrypt(plain, *number)?;
        *number += 1;
        Ok(record.encode())
    }

    /// Decrypts and checks all whole records. Returns `false` at an alert.
    fn open_into(&mut self, input: &mut Vec<u8>) -> Result<bool> {
        let (number, decrypter) = &mut self.decrypter;
        while let Some(record) = self.records.take() {
            let payload = &mut record[HEADER_BYTES..];
            let sealed = InboundOpaqueMessage::new(ContentType::ApplicationData, TLSv1_2, payload);
            let plain = decrypter.decrypt(sealed, *number)?;
            *number += 1;
            match plain.typ {
                ContentType::ApplicationData => input.extend_from_slice(plain.payload),
                ContentType::Alert => return Ok(false),
                _session_ticket => {}
            }
        }
        Ok(true)
    }
}
