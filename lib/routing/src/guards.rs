//! The checks before a request is passed on.

use std::net::IpAddr;

use fairlead_proto_proxy::{self as proto, Origin};
use prost::Message as _;

use crate::{
    Client, ForwardAuthentication, Networks, RateLimit, Request, Users, filters,
    unusable::{self, Unusable},
};

/// A route's guards. [`Self::screen`] comes first, and then the fields in their order.
pub struct Guards {
    /// How often a client may ask.
    pub rate_limit: Option<RateLimit>,
    /// The largest body of a request.
    pub body_bytes_max: Option<u64>,
    /// Who may log in by basic authentication.
    pub users: Option<Users>,
    /// The server that is asked about each request.
    pub forward: Option<ForwardAuthentication>,
    /// Whether the pod gets the password of one of `users`.
    pub passes_credentials: bool,
    /// Whether the client gets every response of `forward` that is not 2xx.
    pub relays_refusals: bool,
    https_port: Option<u16>,
    allowed: Networks,
    denied: Networks,
    /// Those of the guards that depend on who asks, encoded for comparison.
    pub(crate) restriction: Option<Box<[u8]>>,
}

/// Why a request does not pass [`Guards::screen`].
#[derive(Debug, Eq, PartialEq)]
pub enum Stop {
    /// It must go to this URL instead.
    NeedsHttps(String),
    /// The client's address is not admitted.
    Forbidden,
}

impl Guards {
    /// Adds the users that cannot log in to `faults`.
    pub(crate) fn new(
        spec: &proto::Guards,
        origin: &Origin,
        faults: &mut Vec<Unusable>,
    ) -> Result<Self, Unusable> {
        let restriction = proto::Guards {
            https_port: 0,
            rate_limit: None,
            body_bytes_max: 0,
            ..spec.clone()
        };
        let restriction = restriction.encode_to_vec();
        let rate_limit = spec.rate_limit.as_ref().map(|l| RateLimit::new(l, origin));
        let users = spec.basic.as_ref().map(|basic| Users::new(basic, faults));
        let forward = spec.forward.as_ref().map(ForwardAuthentication::new);
        Ok(Self {
            rate_limit: rate_limit.transpose()?,
            body_bytes_max: (spec.body_bytes_max > 0).then_some(spec.body_bytes_max),
            users: users.transpose()?,
            forward: forward.transpose()?,
            passes_credentials: spec.passes_credentials,
            relays_refusals: spec.relays_refusals,
            https_port: unusable::port(spec.https_port)?,
            allowed: Networks::new(&spec.allowed_networks)?,
            denied: Networks::new(&spec.denied_networks)?,
            restriction: (!restriction.is_empty()).then(|| restriction.into()),
        })
    }

    /// Checks the client's scheme and address.
    ///
    /// # Errors
    /// One of them is not admitted.
    pub fn screen(&self, client: &Client, request: &Request<'_>) -> Result<(), Stop> {
        if let Some(port) = self.https_port.filter(|_| !client.is_https) {
            let url = filters::url(true, request.host, port, &request.target());
            return Err(Stop::NeedsHttps(url));
        }
        if !self.admits(client.address) {
            return Err(Stop::Forbidden);
        }
        Ok(())
    }

    pub(crate) fn admits(&self, address: IpAddr) -> bool {
        !self.denied.contains(address)
            && (self.allowed.is_empty() || self.allowed.contains(address))
    }
}
