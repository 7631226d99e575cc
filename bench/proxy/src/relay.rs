//! The floor of a download with TLS: the least that a proxy must do, if the kernel does not encrypt for it.
//!
//! The relay knows no HTTP. It takes each of a client's records for a request of the large response, without decrypting it.
//! It reads the response straight into its records' buffers, encrypts them there, and sends them.

use std::{
    cell::RefCell,
    io::{ErrorKind, IoSliceMut},
    net::{self, Ipv4Addr},
    sync::Arc,
    thread,
};

use anyhow::{Result, anyhow, ensure};
use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::{
    ContentType, ServerConfig, ServerConnection,
    crypto::cipher::{self, Iv},
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    runtime,
};

use crate::{
    backend::{self, LARGE_PATH},
    client::{Door, Request},
    proxies::Bench,
    records::{HEADER_BYTES, Key, Records},
    tls::HOST,
};

const PAYLOAD_BYTES: usize = 16 << 10;
/// The payload's type, and the tag (RFC 8446 §5.2).
const TRAILER_BYTES: usize = 17;
const RECORD_BYTES: usize = HEADER_BYTES + PAYLOAD_BYTES + TRAILER_BYTES;
/// For one read and one write. They make four full segments on the loopback. Half or twice as many are no faster.
const RECORDS: usize = 15;

thread_local! {
    /// Connections share their buffers, which then stay in the CPU's cache.
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

struct Sealer {
    key: LessSafeKey,
    iv: Iv,
    number: u64,
}

/// Serves on the proxies' CPU, until this program ends.
pub(crate) async fn start(bench: &Bench) -> Result<Door> {
    let listener = net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let door = Door {
        port: listener.local_addr()?.port(),
        tls: Some(bench.certificate.client("http/1.1")?),
        trickle: None,
    };
    let config = bench.certificate.server()?;
    let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
    // If this fails, the clients' requests fail.
    let run = move || runtime.block_on(accept(listener, config));
    bench
        .cpus
        .for_measured(async { thread::spawn(run) })
        .await?;
    Ok(door)
}

async fn accept(listener: net::TcpListener, config: Arc<ServerConfig>) -> Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        tokio::spawn(serve(listener.accept().await?.0, Arc::clone(&config)));
    }
}

async fn serve(mut client: TcpStream, config: Arc<ServerConfig>) -> Result<()> {
    client.set_nodelay(true)?;
    let mut records = Records::new(4096);
    let connection = ServerConnection::new(config)?.into();
    let mut sealer = Sealer::new(records.shake_hands(&mut client, connection).await?.sending)?;
    let mut backend = TcpStream::connect((Ipv4Addr::LOCALHOST, backend::PORT)).await?;
    let request = Request::new(HOST, LARGE_PATH, false);
    loop {
        while records.take().is_none() {
            records.read(&mut client).await?;
        }
        backend.write_all(&request.http1).await?;
        let mut left = backend::LARGE.len();
        while left > 0 {
            left -= pass(&backend, &mut sealer, &mut client).await?;
        }
    }
}

/// Returns how many of the backend's bytes it has sent on.
async fn pass(backend: &TcpStream, sealer: &mut Sealer, client: &mut TcpStream) -> Result<usize> {
    backend.readable().await?;
    let spare = SPARE.with_borrow_mut(Vec::pop);
    let mut buffer = spare.unwrap_or_else(|| vec![0; RECORDS * RECORD_BYTES]);
    let mut slices: Vec<_> = (buffer.chunks_mut(RECORD_BYTES))
        .map(|record| IoSliceMut::new(&mut record[HEADER_BYTES..][..PAYLOAD_BYTES]))
        .collect();
    let count = match backend.try_read_vectored(&mut slices) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        read => {
            ensure!(!matches!(read, Ok(0)), "the backend closed the connection");
            read?
        }
    };
    let length = count + count.div_ceil(PAYLOAD_BYTES) * (HEADER_BYTES + TRAILER_BYTES);
    for record in buffer[..length].chunks_mut(RECORD_BYTES) {
        sealer.seal(record)?;
    }
    client.write_all(&buffer[..length]).await?;
    SPARE.with_borrow_mut(|spare| spare.push(buffer));
    Ok(count)
}

impl Sealer {
    fn new(Key { key, iv, number }: Key) -> Result<Self> {
        let key = UnboundKey::new(&AES_128_GCM, key.as_ref());
        let key = LessSafeKey::new(key.map_err(|_| anyhow!("the key has a wrong length"))?);
        Ok(Self { key, iv, number })
    }

    /// `record` has its payload, and space for the rest.
    fn seal(&mut self, record: &mut [u8]) -> Result<()> {
        let (header, rest) = record.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&cipher::make_tls13_aad(rest.len()));
        let payload_bytes = rest.len() - TRAILER_BYTES;
        rest[payload_bytes] = ContentType::ApplicationData.into();
        let (inner, tag_space) = rest.split_at_mut(payload_bytes + 1);
        let nonce = Nonce::assume_unique_for_key(cipher::Nonce::new(&self.iv, self.number).0);
        self.number += 1;
        let tag = (self.key).seal_in_place_separate_tag(nonce, Aad::from(header), inner);
        tag_space.copy_from_slice(tag.map_err(|_| anyhow!("the record is too long"))?.as_ref());
        Ok(())
    }
}
