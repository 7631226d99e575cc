//! Pending ACME challenges. Each is a Secret, so that all proxies answer it, also after a change of the leader.

use std::collections::HashMap;

use fairlead_objects::{Cache, ObjectName};
use fairlead_proto_proxy::{Certificate, Challenge, item::Value};

use crate::{
    changes::Changes,
    draft::{Draft, Held},
    part::Part,
    secret,
};

/// The namespace of the challenges' Secrets. Who can write there can have certificates issued for any host.
pub const CHALLENGE_NAMESPACE: &str = "kube-system";
/// The names of the challenges' Secrets begin with this. Such a Secret has the entry `hostname`, with `token` and
/// `keyAuthorization` for HTTP-01, or with `tls.crt` and `tls.key` for TLS-ALPN-01. The entry `listener` confines it to
/// one listener.
pub const CHALLENGE_PREFIX: &str = "fairlead-acme-challenge-";

#[derive(Default)]
pub(crate) struct Challenges(HashMap<ObjectName, Held>);

impl Challenges {
    pub(crate) fn update(&mut self, changes: Changes<'_>, draft: &mut Draft) {
        let is_challenge = |name: &ObjectName| {
            name.namespace == CHALLENGE_NAMESPACE && name.name.starts_with(CHALLENGE_PREFIX)
        };
        for name in changes.secrets().filter(is_challenge) {
            let (mut held, mut part) = (self.0.remove(&name).unwrap_or_default(), Part::default());
            let key = read(changes.now, &name)
                .map(|found| part.add(format!("challenge/{}", name.name), Value::Challenge(found)));
            draft.replace(&mut held, part);
            if key.is_some() {
                self.0.insert(name, held);
            }
        }
    }
}

fn read(cache: &Cache, name: &ObjectName) -> Option<Challenge> {
    let mut texts = secret::texts(cache, name).ok()?;
    let pair = texts.remove("tls.crt").zip(texts.remove("tls.key"));
    Some(Challenge {
        hostname: texts.remove("hostname")?,
        listener: texts.remove("listener").unwrap_or_default(),
        token: texts.remove("token").unwrap_or_default(),
        key_authorization: texts.remove("keyAuthorization").unwrap_or_default(),
        certificate: pair.map(|(chain_pem, key_pem)| Certificate {
            chain_pem,
            key_pem,
            origin: format!("Secret {name}"),
        }),
    })
}
