use std::{fmt, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SigningKey,
    SubjectPublicKeyInfo,
};
use time::OffsetDateTime;

use crate::{Error, SigningRequest};

/// How long an authority is valid.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// How long a leaf is valid.
const LEAF_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// How far a certificate's start lies in the past, for hosts whose clocks differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// A certificate authority with its private key.
pub struct Authority {
    leaf_lifetime: Duration,
    certificate_pem: String,
    /// What follows each leaf.
    chain_pem: String,
    key_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate with its private key, both PEM; the certificate is followed by its authority's,
/// so that a newcomer can check the authority against the hash in its join token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leaf {
    /// The chain, leaf first.
    pub certificate_pem: String,
    /// PKCS#8.
    pub key_pem: String,
}

/// Whom a certificate names.
#[derive(Clone, Debug, Default)]
pub struct Subject<'a> {
    /// CN: the user, as the API server sees it.
    pub common_name: &'a str,
    /// O: the user's group.
    pub organization: Option<&'a str>,
    /// DNS names and IP addresses the certificate may serve.
    pub names: &'a [String],
}

/// What a certificate is for (RFC 5280 §4.2.1.12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// To serve TLS.
    Server,
    /// To authenticate to a server.
    Client,
    /// Both: members of the control plane dial each other.
    Peer,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// Makes a new authority.
    ///
    /// # Errors
    /// When the key or the certificate cannot be made.
    pub fn generate(common_name: &str) -> Result<Self, Error> {
        let make = |source| Error::Make {
            subject: common_name.to_owned(),
            source,
        };
        let key = fairlead_crypto::generate_key().map_err(make)?;
        let certificate = authority_params(common_name).self_signed(&key);
        Self::load(&certificate.map_err(make)?.pem(), &key.serialize_pem())
    }

    /// Makes a new authority, and a second certificate for it that this one has signed (RFC 4210 §4.4, "new with
    /// old"). With that certificate in its chain, a leaf of the new authority is valid for clients of this one.
    ///
    /// # Errors
    /// When the key or a certificate cannot be made.
    pub fn successor(&self, common_name: &str) -> Result<(Self, String), Error> {
        let successor = Self::generate(common_name)?;
        let mut params = authority_params(common_name);
        params.use_authority_key_identifier_extension = true;
        let certified = params.signed_by(successor.issuer.key(), &self.issuer);
        let certified = certified.map_err(|source| Error::Make {
            subject: common_name.to_owned(),
            source,
        })?;
        Ok((successor, certified.pem()))
    }

    /// Reads an authority back from PEM.
    ///
    /// # Errors
    /// When the certificate or the key is not valid PEM of its kind.
    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self, Error> {
        let key = KeyPair::from_pem(key_pem).map_err(|source| Error::Read {
            what: "private key",
            source,
        })?;
        let issuer =
            Issuer::from_ca_cert_pem(certificate_pem, key).map_err(|source| Error::Read {
                what: "certificate authority",
                source,
            })?;
        Ok(Self {
            leaf_lifetime: LEAF_LIFETIME,
            certificate_pem: certificate_pem.to_owned(),
            chain_pem: certificate_pem.to_owned(),
            key_pem: key_pem.to_owned(),
            issuer,
        })
    }

    /// The same authority, whose leaves are valid for as long as this from when they are made; a year
    /// otherwise.
    #[must_use]
    pub fn with_leaf_lifetime(self, leaf_lifetime: Duration) -> Self {
        Self {
            leaf_lifetime,
            ..self
        }
    }

    /// The same authority, whose leaves are followed by these certificates instead of its own.
    #[must_use]
    pub fn with_chain(self, chain_pem: String) -> Self {
        Self { chain_pem, ..self }
    }

    /// The authority's certificate, PEM.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The authority's private key, PEM.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Makes a key and a certificate for it.
    ///
    /// # Errors
    /// When the key or the certificate cannot be made.
    pub fn issue(&self, subject: &Subject<'_>, usage: Usage) -> Result<Leaf, Error> {
        let make = |source| Error::Make {
            subject: subject.common_name.to_owned(),
            source,
        };
        let key = fairlead_crypto::generate_key().map_err(make)?;
        let mut params = CertificateParams::new(subject.names).map_err(make)?;
        self.fill_leaf(&mut params, subject, usage);
        let certificate = params.signed_by(&key, &self.issuer).map_err(make)?;
        Ok(Leaf {
            certificate_pem: certificate.pem() + &self.chain_pem,
            key_pem: key.serialize_pem(),
        })
    }

    /// Signs a request's key for `subject`. Only the key is taken from the request: who the holder
    /// is, is the signer's to say.
    ///
    /// # Errors
    /// When the request is malformed or its signature is wrong.
    pub fn sign(
        &self,
        request_pem: &str,
        subject: &Subject<'_>,
        usage: Usage,
    ) -> Result<String, Error> {
        let make = |source| Error::Make {
            subject: subject.common_name.to_owned(),
            source,
        };
        let mut request =
            CertificateSigningRequestParams::from_pem(request_pem).map_err(|source| {
                Error::Read {
                    what: "certificate request",
                    source,
                }
            })?;
        request.params = CertificateParams::new(subject.names).map_err(make)?;
        self.fill_leaf(&mut request.params, subject, usage);
        let certificate = request.signed_by(&self.issuer).map_err(make)?;
        Ok(certificate.pem() + &self.chain_pem)
    }

    /// Signs a client certificate with the request's own subject, and returns it alone. The caller has approved
    /// that subject. The certificate lives no longer than other leaves.
    ///
    /// # Errors
    /// When the request's type of key is not supported.
    pub fn sign_client(
        &self,
        request: &SigningRequest,
        lifetime: Duration,
        may_encipher_keys: bool,
    ) -> Result<String, Error> {
        let make = |source| Error::Make {
            subject: "the request".to_owned(),
            source,
        };
        let mut params = CertificateParams::default();
        self.fill_leaf(&mut params, &Subject::default(), Usage::Client);
        set_validity(&mut params, lifetime.min(self.leaf_lifetime));
        params.is_ca = IsCa::ExplicitNoCa;
        params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
        if may_encipher_keys {
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }
        let key = SubjectPublicKeyInfo::from_der(&request.public_key).map_err(make)?;
        let draft = params.signed_by(&key, &self.issuer).map_err(make)?;
        let der = self
            .with_subject(draft.der(), &request.subject)
            .map_err(make)?;
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        Ok(pem::encode_config(
            &pem::Pem::new("CERTIFICATE", der),
            config,
        ))
    }

    /// Replaces a certificate's subject and signs it again. rcgen cannot write a name with several groups.
    fn with_subject(&self, certificate: &[u8], subject: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        /// The subject follows version, serial number, algorithm, issuer and validity (RFC 5280 §4.1).
        const SUBJECT: usize = 5;
        let split = |der: &[u8]| {
            yasna::parse_der(der, |reader| {
                reader.collect_sequence_of(|item| item.read_der())
            })
            .map_err(|_| rcgen::Error::CouldNotParseCertificate)
        };
        let join = |items: &[Vec<u8>]| {
            yasna::construct_der(|writer| {
                writer.write_sequence(|sequence| {
                    items
                        .iter()
                        .for_each(|item| sequence.next().write_der(item));
                });
            })
        };
        // The signed part, the algorithm, and the signature.
        let mut parts = split(certificate)?;
        let mut fields = split(&parts[0])?;
        fields[SUBJECT] = subject.to_vec();
        parts[0] = join(&fields);
        let signature = self.issuer.key().sign(&parts[0])?;
        parts[2] = yasna::construct_der(|writer| {
            writer.write_bitvec_bytes(&signature, 8 * signature.len());
        });
        Ok(join(&parts))
    }

    fn fill_leaf(&self, params: &mut CertificateParams, subject: &Subject<'_>, usage: Usage) {
        params.distinguished_name = distinguished_name(subject.common_name, subject.organization);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // RFC 5280 §4.2.1.1 demands it, and Python from 3.13 on does.
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = match usage {
            Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Usage::Peer => {
                vec![
                    ExtendedKeyUsagePurpose::ServerAuth,
                    ExtendedKeyUsagePurpose::ClientAuth,
                ]
            }
        };
        set_validity(params, self.leaf_lifetime);
    }
}

/// Makes a key and a request for a certificate over it; returns (request, key), both PEM.
///
/// # Errors
/// When the key or the request cannot be made.
pub fn certificate_request(common_name: &str) -> Result<(String, String), Error> {
    let make = |source| Error::Make {
        subject: common_name.to_owned(),
        source,
    };
    let key = fairlead_crypto::generate_key().map_err(make)?;
    let request = request_for(&key, common_name).map_err(make)?;
    Ok((request, key.serialize_pem()))
}

/// Makes a request for another certificate over a key, PEM both: what the certificate replaces is
/// one file, and the key goes with either.
///
/// # Errors
/// When the key is malformed or the request cannot be made.
pub fn renewal_request(key_pem: &str, common_name: &str) -> Result<String, Error> {
    let key = KeyPair::from_pem(key_pem).map_err(|source| Error::Read {
        what: "private key",
        source,
    })?;
    request_for(&key, common_name).map_err(|source| Error::Make {
        subject: common_name.to_owned(),
        source,
    })
}

fn request_for(key: &KeyPair, common_name: &str) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = distinguished_name(common_name, None);
    params.serialize_request(key)?.pem()
}

fn authority_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(common_name, None);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, AUTHORITY_LIFETIME);
    params
}

fn distinguished_name(common_name: &str, organization: Option<&str>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if let Some(organization) = organization {
        name.push(DnType::OrganizationName, organization);
    }
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, lifetime: Duration) {
    let now = OffsetDateTime::now_utc();
    params.not_before = now - CLOCK_SKEW_MAX;
    params.not_after = now + lifetime;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authorities_leaves_and_requests_have_keys_of_p256() {
        let authority = Authority::generate("test").unwrap();
        let subject = Subject {
            common_name: "a",
            organization: None,
            names: &[],
        };
        let leaf = authority.issue(&subject, Usage::Server).unwrap();
        let (_, requested) = certificate_request("b").unwrap();
        for pem in [&authority.key_pem, &leaf.key_pem, &requested] {
            let key = KeyPair::from_pem(pem).unwrap();
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }
}
