//! X25519 (RFC 7748), which is the largest part of a handshake's time.
//!
//! graviola has s2n-bignum's formally verified code for it, which is faster than ring's. All other cryptography is ring's.
//! On a Xeon, one worker accepts about a quarter more new TLS connections a second with it.

use graviola::key_agreement::x25519::{PrivateKey, PublicKey};
use rustls::{
    Error, NamedGroup, PeerMisbehaved,
    crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup, ring},
};

#[derive(Debug)]
struct Group;

struct Exchange {
    private: PrivateKey,
    public: [u8; 32],
}

/// The fastest implementation that this CPU can run.
pub(super) fn group() -> &'static dyn SupportedKxGroup {
    match graviola::util::is_cpu_supported() {
        true => &Group,
        false => ring::kx_group::X25519,
    }
}

impl SupportedKxGroup for Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let private = PrivateKey::new_random().or(Err(Error::FailedToGetRandomBytes))?;
        let public = private.public_key().as_bytes();
        Ok(Box::new(Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let secret = PublicKey::try_from_slice(peer)
            .and_then(|peer| self.private.diffie_hellman(&peer))
            .or(Err(PeerMisbehaved::InvalidKeyShare))?;
        Ok(secret.0[..].into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_agrees_with_rings() {
        let ours = group().start().unwrap();
        let rings = ring::kx_group::X25519.start_and_complete(ours.pub_key());
        let rings = rings.unwrap();
        let secret = ours.complete(&rings.pub_key).unwrap();
        assert_eq!(secret.secret_bytes(), rings.secret.secret_bytes());
    }

    #[test]
    fn share_of_small_order_or_wrong_length_is_refused() {
        for share in [&[0; 32][..], &[9; 31], &[9; 33]] {
            assert!(group().start_and_complete(share).is_err(), "{share:?}");
        }
    }
}
