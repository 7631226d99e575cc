//! Enrols new nodes and members, and renews the nodes' certificates. A join token is stored as a Secret, with only
//! the hash of its secret half.

mod single_use;

use std::{net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_access::JOIN_TOKEN_TYPE;
use fairlead_apiserver::{TOKEN_NAMESPACE, VersionGate, secret_name};
use fairlead_credentials::{Error, Trust, nodes};
use fairlead_objects::api_address;
use fairlead_pki::{JoinToken, Role, Subject, Summary, Usage};
use fairlead_proto_node::{JoinRequest, JoinResponse, RenewRequest, RenewResponse};
use fairlead_publisher::Enrollment;
use fairlead_store::{Key, NamedMember, Store};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tonic::Status;

use self::single_use::FirstUse;
use crate::{
    config::{Cluster, NODE_PORT, peer_ip},
    credentials::Credentials,
};

/// The data that a new member needs. It is sent only over TLS that the token's pin has verified.
#[derive(Serialize, Deserialize)]
pub(crate) struct MemberBundle {
    pub(crate) cluster: Cluster,
    /// A joining member of 0.3 demands these four, although `trust` has them too.
    ca_pem: String,
    ca_key: String,
    peer_ca_pem: String,
    peer_ca_key: String,
    /// The encoded [`Trust`].
    trust: String,
    /// A member to be added through.
    pub(crate) peer_endpoint: String,
    pub(crate) members: Vec<NamedMember>,
}

impl MemberBundle {
    pub(crate) fn trust(&self) -> anyhow::Result<Trust> {
        Ok(Trust::decode(
            self.trust.as_bytes(),
            "the cluster's answer",
        )?)
    }
}

/// A token's Secret, read back.
struct Record {
    secret_hash: String,
    role: Role,
    node: Option<String>,
    expires: jiff::Timestamp,
    /// The name of its Secret.
    name: String,
    is_single_use: bool,
    first_use: Option<FirstUse>,
}

impl Record {
    fn read(secret: &[u8]) -> Option<Self> {
        let secret: Value = serde_json::from_slice(secret).ok()?;
        if secret["type"] != JOIN_TOKEN_TYPE {
            return None;
        }
        let text = |field: &str| {
            let bytes = STANDARD.decode(secret["data"][field].as_str()?).ok()?;
            String::from_utf8(bytes).ok()
        };
        Some(Self {
            secret_hash: text("secret-hash")?,
            role: text("role")?.parse().ok()?,
            node: text("node"),
            expires: text("expires")?.parse().ok()?,
            name: secret["metadata"]["name"].as_str()?.to_owned(),
            is_single_use: text("single-use").is_some_and(|value| value == "true"),
            first_use: FirstUse::read(text),
        })
    }
}

/// Answers `Node.Join`.
pub(crate) struct Enroller {
    pub(crate) store: Store,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) cluster: Cluster,
    pub(crate) peer_endpoint: String,
    pub(crate) version_gate: Arc<VersionGate>,
}

impl Enroller {
    /// What a token grants, or why it grants nothing. Every kind of wrong token gets the same message, so a
    /// guesser cannot learn which half was right.
    async fn grant(&self, token: &str) -> Result<Record, Status> {
        let token: JoinToken = token
            .parse()
            .map_err(|error| Status::unauthenticated(format!("token: {error}")))?;
        let refused = || {
            Status::unauthenticated(
                "the join token is unknown or has expired: make a new one with \
                 `fairlead-control token create`",
            )
        };
        let snapshot = self
            .store
            .linearizable()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let key = Key::object(
            "",
            "secrets",
            Some(TOKEN_NAMESPACE),
            &secret_name(&token.id),
        );
        let retired_at = self.credentials.authorities().trust.retired_at;
        let record = snapshot
            .get(&key)
            .filter(|entry| entry.revision.0 > retired_at)
            .and_then(|entry| Record::read(&entry.value))
            .ok_or_else(refused)?;
        if !token.matches(&record.secret_hash) || record.expires < jiff::Timestamp::now() {
            return Err(refused());
        }
        Ok(record)
    }

    /// A certificate for the key of a request, as the node of this name.
    fn certify(&self, node: &str, csr_pem: &str) -> Result<String, Status> {
        let subject = Subject {
            common_name: &format!("system:node:{node}"),
            organization: Some("system:nodes"),
            names: &[],
        };
        self.credentials
            .authorities()
            .cluster
            .sign(csr_pem, &subject, Usage::Client)
            .map_err(|error| Status::invalid_argument(format!("csr_pem: {error}")))
    }

    /// Gives the name to the holder of a certificate.
    async fn enrol(&self, name: &str, certificate_pem: &str, token: &Record) -> Result<(), Status> {
        let reserved = token.node.as_deref();
        if let Some(other) = reserved.filter(|reserved| *reserved != name) {
            let message = format!("node_name {name:?}: the token is only for the node {other}");
            return Err(Status::permission_denied(message));
        }
        // A name that is taken must not use up the token.
        if reserved.is_none() && nodes::check_registered(&self.store.snapshot(), name).is_ok() {
            let taken = Error::Taken(name.to_owned());
            return Err(Status::already_exists(taken.to_string()));
        }
        single_use::spend(&self.store, token, name).await?;
        let certificate = Summary::of_pem(certificate_pem);
        let certificate = certificate.ok_or_else(|| Status::internal("no certificate was made"))?;
        let enrolled = nodes::enrol(&self.store, name, &certificate, reserved.is_some()).await;
        enrolled.map_err(|error| match error {
            Error::Taken(_) => Status::already_exists(error.to_string()),
            other => Status::unavailable(other.to_string()),
        })
    }

    fn api_endpoint(&self) -> Option<String> {
        let address = *api_address::stored(&self.store.snapshot()).first()?;
        Some(SocketAddr::new(address, NODE_PORT).to_string())
    }

    fn control_endpoints(&self) -> Vec<String> {
        self.store
            .members()
            .iter()
            .filter_map(|member| Some(SocketAddr::new(peer_ip(member)?, NODE_PORT).to_string()))
            .collect()
    }
}

#[async_trait]
impl Enrollment for Enroller {
    async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        let token = self.grant(&request.token).await?;
        let (role, name) = (token.role, request.node_name);
        if let Some(problem) = fairlead_api::names::dns_1123_subdomain(&name) {
            return Err(Status::invalid_argument(format!(
                "node_name {name:?}: {problem}"
            )));
        }
        let authorities = self.credentials.authorities();
        let mut response = JoinResponse {
            ca_pem: authorities.trust.cluster.trusted_pem(),
            control_endpoints: self.control_endpoints(),
            api_endpoint: self.api_endpoint().unwrap_or_default(),
            ..JoinResponse::default()
        };
        match role {
            // Only a member asks without a certificate request.
            Role::Node if request.csr_pem.is_empty() => {
                return Err(Status::permission_denied(
                    "the token is for a node: make one with `fairlead join-command --member`, or `fairlead-control \
                     token create --role control`",
                ));
            }
            Role::Node => {
                response.certificate_pem = self.certify(&name, &request.csr_pem)?;
                self.enrol(&name, &response.certificate_pem, &token).await?;
            }
            // The response has the authorities' keys, which an agent must not get.
            Role::Control if !request.csr_pem.is_empty() => {
                return Err(Status::permission_denied(
                    "the token is for a member of the control plane: make one of the role node",
                ));
            }
            Role::Control => {
                single_use::spend(&self.store, &token, &name).await?;
                let bundle = MemberBundle {
                    cluster: self.cluster.clone(),
                    ca_pem: authorities.cluster.certificate_pem().to_owned(),
                    ca_key: authorities.cluster.key_pem().to_owned(),
                    peer_ca_pem: authorities.peers.certificate_pem().to_owned(),
                    peer_ca_key: authorities.peers.key_pem().to_owned(),
                    trust: authorities.trust.encode(),
                    peer_endpoint: self.peer_endpoint.clone(),
                    members: self.store.named_members(),
                };
                response.member_bundle_json = serde_json::to_vec(&bundle)
                    .map_err(|error| Status::internal(error.to_string()))?
                    .into();
            }
        }
        tracing::info!(name, role = role.as_str(), "a newcomer joined");
        Ok(response)
    }

    async fn renew(&self, node: &str, request: RenewRequest) -> Result<RenewResponse, Status> {
        let certificate_pem = self.certify(node, &request.csr_pem)?;
        tracing::info!(node, "certificate renewed");
        Ok(RenewResponse { certificate_pem })
    }

    fn check_release(&self, node: &str, node_json: &[u8]) -> Result<(), Status> {
        let checked = self
            .version_gate
            .check_agent(&self.store.snapshot(), node, node_json);
        checked.map_err(|refusal| {
            tracing::warn!(node, %refusal, "session refused");
            Status::invalid_argument(refusal.to_string())
        })
    }

    fn trust(&self) -> watch::Receiver<Arc<Trust>> {
        self.credentials.trust()
    }
}

#[cfg(test)]
mod tests {
    use fairlead_apiserver::{TokenUses, token_secret};
    use fairlead_pki::Authority;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_tokens_secret_reads_back_and_keeps_no_secret() {
        let authority = Authority::generate("test").unwrap();
        let token = JoinToken::generate(authority.certificate_pem()).unwrap();
        let secret = token_secret(
            &token,
            Role::Control,
            None,
            TokenUses::Many,
            "2030-01-01T00:00:00Z",
        )
        .to_string();
        assert!(!secret.contains(&STANDARD.encode(&token.secret)));
        let record = Record::read(secret.as_bytes()).unwrap();
        assert_eq!((record.role, record.is_single_use), (Role::Control, false));
        assert!(token.matches(&record.secret_hash));
        assert_eq!(record.expires.to_string(), "2030-01-01T00:00:00Z");
    }

    #[test]
    fn a_secret_of_another_type_is_no_token() {
        let secret = json!({"type": "Opaque", "data": {}}).to_string();
        assert!(Record::read(secret.as_bytes()).is_none());
    }
}
