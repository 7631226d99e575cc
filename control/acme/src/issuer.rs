//! The exchanges with the issuer.

use std::time::{Duration, Instant};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use fairlead_api::acme::{self, Challenge};
use fairlead_outbound::{Outbound, Target, Trust};
use fairlead_writer::Writer;
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error,
    ExternalAccountKey, Identifier, Key, NewAccount, NewOrder, OrderStatus, RetryPolicy,
};
use jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::{
    account,
    challenges::{self, ChallengeResponse},
    failure::Failure,
    plan::{Order, Proof},
    retry_after::RetryAfter,
    secret,
    transport::Transport,
};

const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(120));
const CHECK_SETTINGS: &str = "no account at the issuer; check directory, caBundle, email and externalAccount in spec.acme of the ProxySettings";
/// An issuer's responses for a key that it does not know.
const UNKNOWN_KEY: [&str; 2] = [
    "urn:ietf:params:acme:error:accountDoesNotExist",
    "urn:ietf:params:acme:error:externalAccountRequired",
];

pub(crate) struct Issuer<'a> {
    pub(crate) settings: &'a acme::Issuer,
    pub(crate) outbound: &'a Outbound,
    pub(crate) retry_after: RetryAfter,
}

/// An order that the issuer has accepted.
pub(crate) struct Placed<'a> {
    order: instant_acme::Order,
    proofs: &'a [Proof],
    retry_after: RetryAfter,
}

/// Asks when certificates should be renewed (RFC 9773).
pub(crate) struct Adviser(Account);

impl Issuer<'_> {
    /// If the settings have an external account and the issuer does not know `key`, this creates a bound account, and
    /// returns its key. instant-acme binds only a key that it has made itself.
    pub(crate) async fn bind(
        &self,
        key: &[u8],
        writer: &Writer,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let Some(external) = &self.settings.external_account else {
            return Ok(None);
        };
        let refused = |error: Error| Failure::from(error).after(CHECK_SETTINGS);
        let ((builder, directory), pair) = (self.builder()?, key_pair(key)?);
        match builder.from_key(pair, directory).await {
            Ok(_) => return Ok(None),
            Err(Error::Api(problem))
                if UNKNOWN_KEY.contains(&problem.r#type.as_deref().unwrap_or_default()) => {}
            Err(other) => return Err(refused(other)),
        }
        let hmac_key = decode_key(&secret::entry(writer, &external.secret)?)?;
        let binding = ExternalAccountKey::new(external.key_id.clone(), &hmac_key);
        let contact = self.contact();
        let contact = contact.as_deref();
        let wanted = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let (builder, directory) = self.builder()?;
        let created = builder.create(&wanted, directory, Some(&binding)).await;
        let (_, credentials) = created.map_err(refused)?;
        Ok(Some(credentials.private_key().secret_pkcs8_der().to_vec()))
    }

    /// Creates the account of `key` if the issuer does not know it, and thereby accepts the issuer's terms.
    pub(crate) async fn place<'o>(
        &self,
        key: &[u8],
        order: &'o Order,
    ) -> Result<Placed<'o>, Failure> {
        let account = self.log_in(key).await;
        let account = account.map_err(|failure| failure.after(CHECK_SETTINGS))?;
        let hosts = order.proofs.iter().map(|proof| proof.host.clone());
        let identifiers = Vec::from_iter(hosts.map(Identifier::Dns));
        let mut placed = None;
        // This fails if the issuer lacks RFC 9773, or does not know the certificate as one of this account.
        if let Some(id) = order.replaces.clone() {
            let renewal = NewOrder::new(&identifiers).replaces(id);
            placed = match account.new_order(&renewal).await {
                Err(error) if self.retry_after.time() != 0 => return Err(error.into()),
                outcome => outcome.ok(),
            };
        }
        let placed = match placed {
            Some(placed) => placed,
            None => account.new_order(&NewOrder::new(&identifiers)).await?,
        };
        Ok(Placed {
            order: placed,
            proofs: &order.proofs,
            retry_after: self.retry_after.clone(),
        })
    }

    pub(crate) async fn adviser(&self) -> Result<Adviser, Failure> {
        // These requests are not signed, so any key will do.
        let key = PrivatePkcs8KeyDer::from(account::new_key());
        let (builder, directory) = self.builder()?;
        let account = builder.from_parts(String::new(), key, directory).await?;
        Ok(Adviser(account))
    }

    pub(crate) fn transport(&self, trust: Trust) -> Transport {
        Transport {
            outbound: self.outbound.clone(),
            trust,
            retry_after: self.retry_after.clone(),
        }
    }

    fn contact(&self) -> Option<String> {
        let email = self.settings.email.as_deref();
        email.map(|email| format!("mailto:{email}"))
    }

    async fn log_in(&self, key: &[u8]) -> Result<Account, Failure> {
        let (builder, directory) = self.builder()?;
        let pair = key_pair(key)?;
        let (account, _) = if self.settings.external_account.is_some() {
            builder.from_key(pair, directory).await?
        } else {
            builder.create_from_key(pair, directory).await?
        };
        let contact = self.contact();
        let contact = contact.as_deref();
        account.update_contacts(contact.as_slice()).await?;
        Ok(account)
    }

    fn builder(&self) -> Result<(AccountBuilder, String), Failure> {
        let trust = match &self.settings.ca_bundle {
            Some(pem) if !pem.0.is_empty() => Trust::Bundle(pem.0.clone().into()),
            Some(_) | None => Trust::System,
        };
        let directory = self.settings.directory();
        // instant-acme panics on a malformed URL.
        Target::from_url(directory, Trust::System).map_err(|why| Failure::new(why.to_string()))?;
        let builder = Account::builder_with_http(Box::new(self.transport(trust)));
        Ok((builder, directory.to_owned()))
    }
}

impl Placed<'_> {
    /// The responses for those hosts that the account has not proved yet.
    pub(crate) async fn responses(&mut self) -> Result<Vec<ChallengeResponse>, Failure> {
        let (mut authorizations, mut responses) = (self.order.authorizations(), Vec::new());
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let proof = proof_of(self.proofs, &authorization.identifier().to_string())?;
                let challenge = authorization.challenge(type_of(proof));
                let challenge = challenge.ok_or_else(|| not_offered(proof))?;
                responses.push(challenges::respond(proof, &challenge)?);
            }
        }
        Ok(responses)
    }

    /// Lets the issuer fetch the responses, and waits for its verdict.
    pub(crate) async fn validate(&mut self) -> Result<(), Failure> {
        let mut authorizations = self.order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let proof = proof_of(self.proofs, &authorization.identifier().to_string())?;
                let challenge = authorization.challenge(type_of(proof));
                let mut challenge = challenge.ok_or_else(|| not_offered(proof))?;
                // Some issuers validate at once, and answer with the verdict.
                match challenge.set_ready().await {
                    Ok(()) => {}
                    Err(Error::Api(problem)) => return Err(unproved(proof, (&problem).into())),
                    Err(other) => return Err(other.into()),
                }
            }
        }
        let failure = match self.order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => Failure::new("the issuer has refused the order"),
            Err(error) => self.interrupted(error),
        };
        Err(self.first_unproved().await.unwrap_or(failure))
    }

    /// Returns the chain and its new key, in PEM.
    pub(crate) async fn finalize(mut self) -> Result<(String, String), Failure> {
        let key = fairlead_crypto::generate_key()?;
        let request = {
            let hosts = Vec::from_iter(self.proofs.iter().map(|proof| proof.host.clone()));
            let mut parameters = CertificateParams::new(hosts)?;
            parameters.distinguished_name = DistinguishedName::new();
            parameters.serialize_request(&key)?
        };
        self.order.finalize_csr(request.der()).await?;
        let chain = self.order.poll_certificate(&POLLING).await;
        let chain = chain.map_err(|error| self.interrupted(error))?;
        Ok((chain, key.serialize_pem()))
    }

    /// Polling also ends if the issuer's `Retry-After` lies past its deadline.
    fn interrupted(&self, error: Error) -> Failure {
        if let Error::Timeout(Some(time)) = &error {
            let seconds = time.saturating_duration_since(Instant::now()).as_secs();
            let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
            self.retry_after
                .pause(seconds, Timestamp::now().as_second());
        }
        error.into()
    }

    async fn first_unproved(&mut self) -> Option<Failure> {
        let mut authorizations = self.order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.ok()?;
            let state = authorization.refresh().await.ok()?;
            if let Some(problem) = state.challenges.iter().find_map(|one| one.error.as_ref()) {
                let proof = proof_of(self.proofs, &state.identifier().to_string()).ok()?;
                return Some(unproved(proof, problem.into()));
            }
        }
        None
    }
}

impl Adviser {
    /// The period in which to renew, in seconds since 1970, and the time until the next question.
    pub(crate) async fn window(
        &self,
        id: &CertificateIdentifier<'_>,
    ) -> Result<((i64, i64), Duration), Failure> {
        let (information, pause) = self.0.renewal_info(id).await?;
        let (start, end) = (
            information.suggested_window.start,
            information.suggested_window.end,
        );
        Ok(((start.unix_timestamp(), end.unix_timestamp()), pause))
    }
}

fn key_pair(pkcs8: &[u8]) -> Result<(Key, PrivateKeyDer<'static>), Failure> {
    let der = PrivatePkcs8KeyDer::from(pkcs8.to_vec());
    let key = Key::from_pkcs8_der(der.clone_key()).map_err(|_| {
        Failure::new("the key in the account's Secret in kube-system is damaged; delete it")
    })?;
    Ok((key, PrivateKeyDer::Pkcs8(der)))
}

/// Issuers show the key in both alphabets of base64, with or without padding.
fn decode_key(text: &str) -> Result<Vec<u8>, Failure> {
    let text = text
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| {
        Failure::new("the external account's key is not in base64; store it as the issuer shows it")
    })
}

fn proof_of<'a>(proofs: &'a [Proof], host: &str) -> Result<&'a Proof, Failure> {
    let found = proofs.iter().find(|proof| proof.host == host);
    found.ok_or_else(|| Failure::new(format!("the issuer asks about another host, {host:?}")))
}

fn type_of(proof: &Proof) -> ChallengeType {
    match proof.challenge {
        Challenge::Http01 => ChallengeType::Http01,
        Challenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
        Challenge::Dns01 => ChallengeType::Dns01,
    }
}

fn not_offered(proof: &Proof) -> Failure {
    let (name, host) = (proof.challenge.name(), &proof.host);
    Failure::new(format!(
        "the issuer does not offer {name} for {host}; choose another challenge"
    ))
}

fn unproved(proof: &Proof, failure: Failure) -> Failure {
    let (name, port, host) = (proof.challenge.name(), proof.challenge.port(), &proof.host);
    if proof.challenge == Challenge::Dns01 {
        return failure.after(&format!(
            "{name} failed for {host}; the issuer must get its answers from the servers that the leader has asked"
        ));
    }
    failure.after(&format!(
        "{name} failed; {host} must resolve to this object's address, and the issuer must reach port {port} there"
    ))
}
