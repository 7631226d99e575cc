//! A connection to one broker.

use std::{io, time::Duration};

use bytes::BufMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    messages::{self, Api, Code, Metadata, Share},
    sasl::{Login, Scram},
    wire::{Reader, put_sized, put_string},
};
use crate::{
    dial::{self, Address, Dialer, Stream, within},
    output::batch::Batch,
};

const CLIENT_ID: &str = "fairlead-follower";
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// Enough for the metadata of 50,000 partitions.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const ADVICE: &str = "check the port, and whether the broker expects TLS or SASL";

/// After an error, the connection must be dropped.
pub(super) struct Broker {
    address: Address,
    stream: Box<dyn Stream>,
    /// The number of the last request.
    correlation: i32,
}

impl Broker {
    pub(super) async fn connect(
        dialer: &Dialer,
        address: &Address,
        login: Option<&Login>,
    ) -> Result<Self, String> {
        let mut broker = Self {
            address: address.clone(),
            stream: dialer.connect(address).await?,
            correlation: 0,
        };
        if let Some(login) = login {
            broker.log_in(login).await?;
        }
        Ok(broker)
    }

    /// Brokers close idle connections.
    pub(super) async fn has_ended(&mut self) -> bool {
        let end = dial::has_ended(&mut *self.stream, Duration::ZERO).await;
        end.is_some()
    }

    pub(super) async fn metadata(&mut self, topic: &str) -> Result<Metadata, String> {
        let write = |out: &mut Vec<u8>| messages::write_metadata(out, topic);
        self.call(messages::METADATA, write, messages::read_metadata)
            .await
    }

    /// Returns the code of each share.
    pub(super) async fn produce(
        &mut self,
        topic: &str,
        batch: &Batch,
        shares: &[Share],
    ) -> Result<Vec<Code>, String> {
        let write = |out: &mut Vec<u8>| messages::write_produce(out, topic, batch, shares);
        let read = |reader: &mut Reader<'_>| messages::read_produce(reader, shares);
        self.call(messages::PRODUCE, write, read).await
    }

    async fn log_in(&mut self, login: &Login) -> Result<(), String> {
        let write = |out: &mut Vec<u8>| put_string(out, login.mechanism());
        let read = |reader: &mut Reader<'_>| reader.i16().map(Code);
        let code = self.call(messages::SASL_HANDSHAKE, write, read).await?;
        self.check_login(code)?;
        let Some(scram) = Scram::begin(login)? else {
            return self.authenticate(&login.plain()).await.map(drop);
        };
        let challenge = self.authenticate(&scram.first()).await?;
        let address = self.address.clone();
        let failed = |why: &str| format!("the login at {address} failed: {why}");
        let (proof, expected) = scram.prove(&challenge).map_err(failed)?;
        match self.authenticate(&proof).await?.starts_with(&expected) {
            true => Ok(()),
            false => Err(failed("the broker does not know the password")),
        }
    }

    async fn authenticate(&mut self, message: &str) -> Result<String, String> {
        let write = |out: &mut Vec<u8>| put_sized(out, |out| out.put_slice(message.as_bytes()));
        let read = |reader: &mut Reader<'_>| {
            // The broker's words may repeat the credentials.
            let (code, _words) = (Code(reader.i16()?), reader.string()?);
            Some((code, String::from_utf8_lossy(reader.bytes()?).into_owned()))
        };
        let (code, parsed) = self.call(messages::SASL_AUTHENTICATE, write, read).await?;
        self.check_login(code).map(|()| parsed)
    }

    fn check_login(&self, code: Code) -> Result<(), String> {
        match code {
            Code::NONE => Ok(()),
            _ => Err(format!("the login at {} failed: {code}", self.address)),
        }
    }

    async fn call<T>(
        &mut self,
        Api(key, version): Api,
        write: impl FnOnce(&mut Vec<u8>),
        read: impl FnOnce(&mut Reader<'_>) -> Option<T>,
    ) -> Result<T, String> {
        self.correlation = self.correlation.wrapping_add(1);
        let mut request = Vec::new();
        put_sized(&mut request, |out| {
            out.put_i16(key);
            out.put_i16(version);
            out.put_i32(self.correlation);
            put_string(out, CLIENT_ID);
            write(out);
        });
        let response = within(REQUEST_MAX, self.exchange(&request)).await;
        let address = &self.address;
        let response = response.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => format!("{address} closed the connection; {ADVICE}"),
            _ => format!("the request to {address} failed: {error}"),
        })?;
        let mut reader = Reader(&response);
        let is_ours = reader.i32() == Some(self.correlation);
        let parsed = if is_ours { read(&mut reader) } else { None };
        parsed.ok_or_else(|| format!("the answer of {address} is malformed; {ADVICE}"))
    }

    async fn exchange(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        let size = self.stream.read_u32().await? as usize;
        if size > RESPONSE_BYTES_MAX {
            let message = format!("the answer is not Kafka's; {ADVICE}");
            return Err(io::Error::other(message));
        }
        let mut response = vec![0; size];
        self.stream.read_exact(&mut response).await?;
        Ok(response)
    }
}
