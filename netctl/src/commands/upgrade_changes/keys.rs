//! Changes to the keys that TLS accepts.

use fairlead_api::k8s_openapi::{ByteString, api::core::v1::Secret};
use serde::Deserialize;
use x509_parser::{num_bigint::BigUint, pem::Pem, public_key::PublicKey};

use super::{Change, Concerned, Objects, V0_4_0};

const RSA_BITS_MIN: u64 = 2048;

pub(super) const CHANGES: &[Change] = &[Change {
    release: V0_4_0,
    name: "short-rsa-keys",
    effect: "These Secrets have a certificate whose RSA key has fewer than 2048 bits. Such a key will be refused, even if it lacks only one bit.",
    remedy: "Issue the certificate again, with a new key.",
    find: short_keys,
}];

fn short_keys(objects: &Objects) -> Vec<Concerned> {
    let mut found = Vec::new();
    for secret in objects.select::<Secret>("type=kubernetes.io/tls") {
        for file in ["tls.crt", "ca.crt"] {
            let ByteString(pem) =
                ByteString::deserialize(&secret["data"][file]).unwrap_or_default();
            let blocks = Pem::iter_from_buffer(&pem).map_while(Result::ok);
            let shortest = blocks.filter_map(|block| rsa_bits(&block)).min();
            if let Some(bits) = shortest.filter(|bits| *bits < RSA_BITS_MIN) {
                found.push(Concerned::of(secret).with(format!("{file} has {bits} bits")));
            }
        }
    }
    found
}

/// `None` unless the block is a certificate for an RSA key.
fn rsa_bits(block: &Pem) -> Option<u64> {
    let certificate = block.parse_x509().ok()?;
    let PublicKey::RSA(key) = certificate.public_key().parsed().ok()? else {
        return None;
    };
    // The parser's own `key_size` counts whole bytes.
    Some(BigUint::from_bytes_be(key.modulus).bits())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::upgrade_changes::testing::{check, object};

    #[test]
    fn key_that_lacks_one_bit_is_named() {
        let short = include_bytes!("keys/2047.crt").as_slice();
        let whole = include_bytes!("keys/2048.crt").as_slice();
        for (pem, is_named) in [
            (short.to_vec(), true),
            ([whole, short].concat(), true),
            (whole.to_vec(), false),
            (b"no certificate".to_vec(), false),
        ] {
            let fields = json!({"data": {"tls.crt": ByteString(pem)}});
            let expected = is_named.then_some("Secret shop/web: tls.crt has 2047 bits");
            let stored = [object("Secret", "shop/web", fields)];
            check(short_keys, &stored, expected.as_slice());
        }
    }
}
