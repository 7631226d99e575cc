//! The exchanges with the issuer.

use std::time::Duration;

use fairlead_api::acme::{self, Challenge};
use fairlead_outbound::{Outbound, Target, Trust};
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error,
    Identifier, Key, NewOrder, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::{
    account,
    challenges::{self, Answer},
    failure::Failure,
    plan::{Order, Proof},
    transport::Transport,
};

const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(120));
const CHECK_SETTINGS: &str = "no account at the issuer; check directory, caBundle and email in spec.acme of the ProxySettings";

pub(crate) struct Issuer<'a> {
    pub(crate) settings: &'a acme::Issuer,
    pub(crate) outbound: &'a Outbound,
}

/// An order that the issuer has accepted.
pub(crate) struct Placed<'a> {
    order: instant_acme::Order,
    proofs: &'a [Proof],
}

/// Asks when certificates should be renewed (RFC 9773).
pub(crate) struct Adviser(Account);

impl Issuer<'_> {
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
            placed = account.new_order(&renewal).await.ok();
        }
        let placed = match placed {
            Some(placed) => placed,
            None => account.new_order(&NewOrder::new(&identifiers)).await?,
        };
        Ok(Placed {
            order: placed,
            proofs: &order.proofs,
        })
    }

    pub(crate) async fn adviser(&self) -> Result<Adviser, Failure> {
        // These requests are not signed, so any key will do.
        let key = PrivatePkcs8KeyDer::from(account::new_key());
        let (builder, directory) = self.builder()?;
        let account = builder.from_parts(String::new(), key, directory).await?;
        Ok(Adviser(account))
    }

    async fn log_in(&self, key: &[u8]) -> Result<Account, Failure> {
        let der = PrivatePkcs8KeyDer::from(key.to_vec());
        let key = Key::from_pkcs8_der(der.clone_key()).map_err(|_| {
            Failure::new("the key in the account's Secret in kube-system is damaged; delete it")
        })?;
        let (builder, directory) = self.builder()?;
        let created = builder.create_from_key((key, PrivateKeyDer::Pkcs8(der)), directory);
        let (account, _) = created.await?;
        let email = self.settings.email.as_deref();
        let contact = email.map(|email| format!("mailto:{email}"));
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
        let outbound = self.outbound.clone();
        let builder = Account::builder_with_http(Box::new(Transport { outbound, trust }));
        Ok((builder, directory.to_owned()))
    }
}

impl Placed<'_> {
    /// The answers for those hosts that the account has not proved yet.
    pub(crate) async fn answers(&mut self) -> Result<Vec<Answer>, Failure> {
        let (mut authorizations, mut answers) = (self.order.authorizations(), Vec::new());
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let proof = proof_of(self.proofs, &authorization.identifier().to_string())?;
                let challenge = authorization.challenge(type_of(proof));
                let challenge = challenge.ok_or_else(|| not_offered(proof))?;
                answers.push(challenges::answer(proof, &challenge)?);
            }
        }
        Ok(answers)
    }

    /// Lets the issuer fetch the answers, and waits for its verdict.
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
            Err(error) => error.into(),
        };
        Err(self.first_unproved().await.unwrap_or(failure))
    }

    /// Returns the chain and its new key, in PEM.
    pub(crate) async fn finalize(mut self) -> Result<(String, String), Failure> {
        let key = KeyPair::generate()?;
        let request = {
            let hosts = Vec::from_iter(self.proofs.iter().map(|proof| proof.host.clone()));
            let mut parameters = CertificateParams::new(hosts)?;
            parameters.distinguished_name = DistinguishedName::new();
            parameters.serialize_request(&key)?
        };
        self.order.finalize_csr(request.der()).await?;
        let chain = self.order.poll_certificate(&POLLING).await?;
        Ok((chain, key.serialize_pem()))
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

fn proof_of<'a>(proofs: &'a [Proof], host: &str) -> Result<&'a Proof, Failure> {
    let found = proofs.iter().find(|proof| proof.host == host);
    found.ok_or_else(|| Failure::new(format!("the issuer asks about another host, {host:?}")))
}

fn type_of(proof: &Proof) -> ChallengeType {
    match proof.challenge {
        Challenge::Http01 => ChallengeType::Http01,
        Challenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
    }
}

fn not_offered(proof: &Proof) -> Failure {
    let (name, host) = (proof.challenge.name(), &proof.host);
    Failure::new(format!(
        "the issuer does not offer {name} for {host}; choose the other challenge"
    ))
}

fn unproved(proof: &Proof, failure: Failure) -> Failure {
    let (name, port, host) = (proof.challenge.name(), proof.challenge.port(), &proof.host);
    failure.after(&format!(
        "{name} failed; {host} must resolve to this object's address, and the issuer must reach port {port} there"
    ))
}
