//! The settings and annotations for certificates that are ordered by ACME (RFC 8555).

pub mod dns;

use k8s_openapi::ByteString;
use serde::{Deserialize, Serialize};

use self::dns::Zone;

/// On an Ingress, a Gateway or a ListenerSet: `true`, `false`, or the name of a [`Challenge`].
pub const ANNOTATION: &str = "net.fairlead.io/acme";
/// On an ordered Secret: the URL of its issuer.
pub const DIRECTORY: &str = "net.fairlead.io/acme-directory";
/// On an ordered Secret: the hash of `tls.crt`. With any other content, the Secret is somebody else's.
pub const DIGEST: &str = "net.fairlead.io/acme-sha256";

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Half of the certificates that Let's Encrypt issues for one registered domain in a week.
const NAMESPACE_LIMIT: usize = 25;

/// `spec.acme` of the ProxySettings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeIssuer", rename_all = "camelCase")]
pub struct Issuer {
    /// The https URL of the issuer's ACME directory. By ordering a certificate, Fairlead accepts the issuer's terms. If
    /// you change the URL, all certificates are ordered again. Defaults to the directory of Let's Encrypt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The e-mail address at which the issuer may contact you. Defaults to none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// The PEM certificates of the authorities that the directory's server is checked against. A value without a
    /// certificate is refused. Defaults to those that the machines of the control plane use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<ByteString>,
    /// The challenge to try first: `http-01` or `tls-alpn-01`. Defaults to `http-01`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub challenge: Option<String>,
    /// Selects the objects for which a certificate is ordered if their TLS Secret is missing. `Annotated` selects the
    /// objects with the annotation `net.fairlead.io/acme`. `All` selects all objects, except those with cert-manager's
    /// annotations. `None` stops all orders and renewals. Defaults to `Annotated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Sets two limits for each namespace: the number of orders in 3 hours, and the number of different certificates in
    /// 7 days. The value is at most 500. Defaults to 25.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_limit: Option<i32>,
    /// Your existing account at the issuer, for issuers that require External Account Binding. New ACME accounts are
    /// bound to this account. Defaults to none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_account: Option<ExternalAccount>,
    /// The names of cert-manager's Issuers and ClusterIssuers, and of Traefik's resolvers, that Fairlead replaces.
    /// Fairlead orders certificates for the objects that name a listed issuer or resolver, and renews the Secrets that
    /// a listed issuer has written. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cert_manager_issuers: Vec<String>,
    /// The DNS zones in which the challenge `dns-01` is answered. If one of these zones can prove control of a host,
    /// only `dns-01` is used for that host. The object that asks for the certificate can override this by naming a
    /// challenge. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_zones: Vec<Zone>,
    /// The resolvers that find the zones' name servers and the CNAMEs of delegated domains, each as an address with an
    /// optional port. They must give the answers that the issuer gets. Defaults to those that the machines of the
    /// control plane use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_resolvers: Vec<String>,
}

/// An external account binding (RFC 8555 §7.3.4).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeExternalAccount")]
pub struct ExternalAccount {
    /// Required. The identifier of the key.
    #[serde(rename = "keyID")]
    pub key_id: String,
    /// Required. The entry of a Secret that holds the HMAC key, in base64url as the issuer shows it.
    pub secret: SecretEntry,
}

/// Names one entry of a Secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeSecretEntry")]
pub struct SecretEntry {
    /// Required. The Secret's namespace.
    pub namespace: String,
    /// Required. The Secret's name.
    pub name: String,
    /// Required. The entry's key.
    pub key: String,
}

/// A way to prove that this cluster controls a host.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Challenge {
    /// RFC 8555 §8.3.
    Http01,
    /// RFC 8737.
    TlsAlpn01,
    /// RFC 8555 §8.4.
    Dns01,
}

/// The objects that get certificates.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// Those with the [`ANNOTATION`].
    Annotated,
    /// Also those without it.
    All,
    /// Not even those with it.
    None,
}

impl Issuer {
    /// The URL, or its default.
    pub fn directory(&self) -> &str {
        self.directory.as_deref().unwrap_or(LETS_ENCRYPT)
    }

    /// The challenge to try first, or its default.
    pub fn challenge(&self) -> Challenge {
        let named = self.challenge.as_deref().and_then(Challenge::named);
        named.unwrap_or(Challenge::Http01)
    }

    /// The scope, or its default.
    pub fn scope(&self) -> Scope {
        match self.scope.as_deref() {
            Some("All") => Scope::All,
            Some("None") => Scope::None,
            Some(_) | None => Scope::Annotated,
        }
    }

    /// The limit, or its default.
    pub fn namespace_limit(&self) -> usize {
        let given = self.namespace_limit.and_then(|limit| limit.try_into().ok());
        given.unwrap_or(NAMESPACE_LIMIT)
    }
}

impl Challenge {
    /// All that proxies can answer.
    pub const ALL: [Self; 2] = [Self::Http01, Self::TlsAlpn01];

    /// The one with this name.
    pub fn named(name: &str) -> Option<Self> {
        let mut known = Self::ALL.into_iter().chain([Self::Dns01]);
        known.find(|one| one.name() == name)
    }

    /// Its name in the RFC.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http01 => "http-01",
            Self::TlsAlpn01 => "tls-alpn-01",
            Self::Dns01 => "dns-01",
        }
    }

    /// The port that the issuer connects to.
    pub fn port(self) -> u16 {
        match self {
            Self::Http01 => 80,
            Self::TlsAlpn01 => 443,
            Self::Dns01 => 53,
        }
    }
}
