//! What both sides of a comparison share.

use fairlead_pki::{Authority, Leaf, Subject, Usage, client_config, install_crypto_provider};
use rustls::ClientConfig;

use crate::{
    case::{Case, Request},
    pods::Pods,
};

pub(crate) struct World {
    /// `nginx` or `traefik`, which is also the name of the class and of its profile.
    pub(crate) peer: &'static str,
    pub(crate) cases: Vec<Case>,
    pub(crate) pods: Pods,
    pub(crate) authority: Authority,
    /// For the cases' hosts, and for the Service `secure`.
    pub(crate) server: Leaf,
    pub(crate) client: Leaf,
    /// Of an authority that nobody trusts.
    stranger: Leaf,
}

impl World {
    pub(crate) fn new(peer: &'static str) -> Self {
        install_crypto_provider();
        let subject = Subject {
            common_name: "ali",
            organization: Some("shop"),
            names: &["*.shop.test".to_owned(), "secure.shop.svc".to_owned()],
        };
        let [authority, other] = ["shop", "other"].map(|name| Authority::generate(name).unwrap());
        let server = authority.issue(&subject, Usage::Server).unwrap();
        Self {
            peer,
            cases: crate::cases(peer),
            pods: Pods::start(&authority, &server),
            client: authority.issue(&subject, Usage::Client).unwrap(),
            stranger: other.issue(&subject, Usage::Client).unwrap(),
            authority,
            server,
        }
    }

    pub(crate) fn client_tls(&self, request: &Request) -> ClientConfig {
        let own = request.has("certificate").then_some(&self.client);
        let foreign = request.has("foreign-certificate").then_some(&self.stranger);
        client_config(own.or(foreign), self.authority.certificate_pem()).unwrap()
    }
}
