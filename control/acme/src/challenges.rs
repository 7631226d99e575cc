//! Hands the responses to challenges to the proxies, as Secrets that the [plan](fairlead_ingress) compiles.

use std::time::Duration;

use fairlead_api::{Generation, acme::Challenge, kinds};
use fairlead_ingress::{CHALLENGE_NAMESPACE, CHALLENGE_PREFIX};
use fairlead_objects::ObjectName;
use fairlead_outbound::Outbound;
use fairlead_writer::{Grace, WriteError, Writer};
use instant_acme::ChallengeHandle;
use rcgen::{CertificateParams, CustomExtension};

use crate::{failure::Failure, plan::Proof, secret};

const ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_secs(45);

pub(crate) enum ChallengeResponse {
    /// The entries of the challenge's Secret.
    Secret(Vec<(&'static str, Vec<u8>)>),
    /// The value of the TXT record that proves a host.
    Text { host: String, value: String },
}

pub(crate) fn respond(
    proof: &Proof,
    challenge: &ChallengeHandle<'_>,
) -> Result<ChallengeResponse, Failure> {
    let authorization = challenge.key_authorization();
    let own = match proof.challenge {
        Challenge::Dns01 => {
            let (host, value) = (proof.host.clone(), authorization.dns_value());
            return Ok(ChallengeResponse::Text { host, value });
        }
        Challenge::Http01 => [
            ("token", challenge.token.clone()),
            ("keyAuthorization", authorization.as_str().to_owned()),
        ],
        // RFC 8737 §3.
        Challenge::TlsAlpn01 => {
            let mut parameters = CertificateParams::new([proof.host.clone()])?;
            let extension = CustomExtension::new_acme_identifier(authorization.digest().as_ref());
            parameters.custom_extensions.push(extension);
            let key = fairlead_crypto::generate_key()?;
            let certificate = parameters.self_signed(&key)?;
            [
                ("tls.crt", certificate.pem()),
                ("tls.key", key.serialize_pem()),
            ]
        }
    };
    let location = [
        ("hostname", proof.host.clone()),
        ("listener", proof.listener.clone()),
    ];
    let entries = location.into_iter().chain(own);
    let entries = entries.map(|(key, text)| (key, text.into_bytes()));
    Ok(ChallengeResponse::Secret(entries.collect()))
}

/// Returns once every living node has acknowledged those `responses` that proxies give.
pub(crate) async fn publish(
    writer: &Writer,
    outbound: &Outbound,
    namespace: &str,
    responses: Vec<ChallengeResponse>,
) -> Result<(), Failure> {
    withdraw(writer, Some(namespace)).await?;
    let mut newest = None;
    for (index, response) in responses.into_iter().enumerate() {
        let ChallengeResponse::Secret(entries) = response else {
            continue;
        };
        let name = format!("{}{index}", prefix(Some(namespace)));
        let secret = secret::opaque(&ObjectName::new(CHALLENGE_NAMESPACE, name), entries);
        newest = Some(writer.create(secret).await?.revision);
    }
    let (Some(revision), Some(nodes)) = (newest, outbound.nodes()) else {
        return Ok(());
    };
    let applied = nodes.applied(Generation(revision.0), ACKNOWLEDGEMENT_WAIT);
    let advice = "not all proxies have the challenge; see `netctl status`";
    applied.await.map_err(|why| Failure::new(why).after(advice))
}

/// Removes the responses of one namespace, or of all.
pub(crate) async fn withdraw(writer: &Writer, namespace: Option<&str>) -> Result<(), WriteError> {
    let names = {
        let start = ObjectName::new(CHALLENGE_NAMESPACE, prefix(namespace)).key(&kinds::SECRET);
        let snapshot = writer.store().snapshot();
        let entries = snapshot.range(start.as_str(), None);
        Vec::from_iter(entries.filter_map(|entry| {
            let (_, name) = entry.key.as_str().rsplit_once('/')?;
            Some(ObjectName::new(CHALLENGE_NAMESPACE, name))
        }))
    };
    for name in names {
        writer
            .delete(&kinds::SECRET, &name, None, Grace::Immediate)
            .await?;
    }
    Ok(())
}

/// No namespace has a dot in its name.
fn prefix(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("{CHALLENGE_PREFIX}{namespace}."),
        None => CHALLENGE_PREFIX.to_owned(),
    }
}
