//! Changes a zone by dynamic updates (RFC 2136) that are signed with TSIG (RFC 8945).

use std::{net::SocketAddr, time::Duration};

use aws_lc_rs::hmac;
use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_api::acme::dns::{Rfc2136, server_address};
use fairlead_dns_client::over_tcp;
use hickory_proto::{
    ProtoError,
    op::{Message, OpCode, Query, ResponseCode},
    rr::{
        self, DNSClass, Name, RData, RecordType,
        rdata::{
            TSIG, TXT,
            tsig::{TsigAlgorithm, TsigError, make_tsig_record, message_tbs},
        },
    },
};
use jiff::Timestamp;
use tokio::{net::TcpStream, time::timeout};

use super::{Change, Record, TTL_SECONDS, lookup::absolute};
use crate::failure::Failure;

const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// How far the clocks may differ (RFC 8945 §10).
const FUDGE_SECONDS: u16 = 300;

/// A zone's primary server.
pub(super) struct Primary {
    address: SocketAddr,
    key_name: Name,
    algorithm: TsigAlgorithm,
    key: hmac::Key,
}

impl Primary {
    /// `key` is in base64.
    pub(super) fn new(settings: &Rfc2136, key: &str) -> Result<Self, Failure> {
        let (algorithm, hash) = match settings.algorithm.as_deref() {
            Some("hmac-sha384") => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
            Some("hmac-sha512") => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
            Some(_) | None => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
        };
        let key = BASE64_STANDARD.decode(key).map_err(|_| {
            Failure::new("the TSIG key is not in base64; store it as tsig-keygen prints it")
        })?;
        let address = server_address(&settings.server);
        Ok(Self {
            address: address.ok_or_else(|| Failure::new("rfc2136.server is no address"))?,
            key_name: absolute(&settings.key_name)?,
            algorithm,
            key: hmac::Key::new(hash, &key),
        })
    }

    /// The response's signature is not checked: an addition counts only once the zone's servers show the record.
    pub(super) async fn change(&self, record: &Record, change: Change) -> Result<(), Failure> {
        let zone = Query::query(absolute(&record.zone)?, RecordType::SOA);
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.add_query(zone.clone());
        message.add_authority(instruction(record, change)?);
        let (id, server) = (message.metadata.id, self.address);
        let signed = self.sign(message);
        let signed = signed.map_err(|error| Failure::new(error.to_string()))?;
        let exchange =
            async { over_tcp(TcpStream::connect(server).await?, &signed, id, &zone).await };
        let why = match timeout(RESPONSE_WAIT, exchange).await {
            Ok(Ok(response)) if response.metadata.response_code == ResponseCode::NoError => {
                return Ok(());
            }
            Ok(Ok(response)) => refusal(&response),
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => "it does not answer".to_owned(),
        };
        Err(Failure::new(format!("the server {server}: {why}")))
    }

    fn sign(&self, mut message: Message) -> Result<Vec<u8>, ProtoError> {
        let unsigned = TSIG::new(
            self.algorithm.clone(),
            Timestamp::now().as_second().unsigned_abs(),
            FUDGE_SECONDS,
            Vec::new(),
            message.metadata.id,
            None,
            Vec::new(),
        );
        let mac = hmac::sign(
            &self.key,
            &message_tbs(&message, &unsigned, &self.key_name)?,
        );
        let signature = unsigned.set_mac(mac.as_ref().to_vec());
        let signature = make_tsig_record(self.key_name.clone(), signature);
        message.add_additional(signature.into_record_of_rdata());
        message.to_vec()
    }
}

/// Both forms leave the name's other records alone (RFC 2136 §2.5.1 and §2.5.4).
fn instruction(record: &Record, change: Change) -> Result<rr::Record, Failure> {
    let (class, ttl) = match change {
        Change::Add => (DNSClass::IN, TTL_SECONDS),
        Change::Remove => (DNSClass::NONE, 0),
    };
    let data = RData::TXT(
        TXT::try_from(record.value.clone()).expect("a challenge's digest has 43 characters"),
    );
    let mut instruction = rr::Record::from_rdata(absolute(&record.name)?, ttl, data);
    instruction.dns_class = class;
    Ok(instruction)
}

fn refusal(response: &Message) -> String {
    let mut additionals = response.additionals.iter();
    let error = additionals.find_map(|record| match &record.data {
        RData::TSIG(signature) => signature.error,
        _ => None,
    });
    let why = match (error, response.metadata.response_code) {
        (Some(TsigError::BadKey), _) => "it has no key with this name and algorithm",
        (Some(TsigError::BadSig), _) => "its key of this name differs from the Secret's",
        (Some(TsigError::BadTime), _) => "its clock differs from the leader's by over 5 minutes",
        (_, ResponseCode::Refused) => "it does not let the key change this TXT record",
        (_, ResponseCode::NotAuth | ResponseCode::NotZone) => "it has no zone of this name",
        (_, code) => return format!("it says \"{code}\""),
    };
    why.to_owned()
}
