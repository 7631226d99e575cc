//! Charges a write for the memory that its body and its stored object take once they are decoded.

use std::pin::pin;

use fairlead_api::{decode::weight, patch::COPIED_WEIGHT_MAX, status::Status};
use http::Method;

use super::{INLINE_BYTES_MAX, aside};
use crate::{
    api::Api,
    body,
    budget::{Charge, Limits, Payer},
    request::Request,
};

/// In bytes, by [`weight`]. What is assured is enough to replace a tenant's largest object.
pub(crate) const LIMITS: Limits = Limits {
    of_one: 256 << 20,
    of_all: 1 << 30,
    assured: 32 << 20,
    describe: |bytes| format!("{} MiB of decoded objects in open writes", bytes >> 20),
};
/// The seats bound the lighter writes. A heavier one also takes too long for a thread of the runtime.
const LIGHT_BYTES_MAX: usize = 2 << 20;
/// Every stored object must remain writable.
const STORED_BYTES_MAX: usize = 100 << 20;

/// Returns the charge of a heavy write. Answers 413 for a body that is too heavy, and 429 if the sender has no capacity.
pub(super) async fn charge(
    api: &Api,
    request: &Request,
    stored: &[u8],
) -> Result<Option<Charge>, Status> {
    if matches!(request.method, Method::GET | Method::HEAD) {
        return Ok(None);
    }
    let Some(payer) = Payer::of(&request.user) else {
        return Ok(None);
    };
    let weighing = pin!(async { (of_body(request), weight::of_json(stored)) });
    let (body, stored) = if request.body.len() + stored.len() > INLINE_BYTES_MAX {
        aside(&request.user.name, weighing).await
    } else {
        weighing.await
    };
    if body > weight::BYTES_MAX {
        return Err(Status {
            message: format!(
                "Request entity too large: a body may have about {} values once it is decoded; split the object",
                weight::BYTES_MAX / weight::VALUE_BYTES
            ),
            ..Status::too_large(0)
        });
    }
    let bytes = body + stored.min(STORED_BYTES_MAX);
    (bytes > LIGHT_BYTES_MAX)
        .then(|| api.decoded.charge(payer, bytes))
        .transpose()
}

fn of_body(request: &Request) -> usize {
    let (media, bytes) = (body::media_type(request), &request.body[..]);
    if media.contains("protobuf") {
        weight::of_protobuf(bytes)
    } else if media.contains("yaml") {
        weight::of_yaml(bytes)
    } else if media.contains("json-patch") && str::from_utf8(bytes).is_ok_and(may_copy) {
        weight::of_json(bytes) + COPIED_WEIGHT_MAX
    } else {
        weight::of_json(bytes)
    }
}

/// Escapes can spell the operation's name too. Encoders write no letter that way.
fn may_copy(patch: &str) -> bool {
    patch.contains("\"copy\"") || patch.contains("\\u006") || patch.contains("\\u007")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_patch_that_can_name_the_operation_may_copy() {
        assert!(may_copy(r#"[{"op":"copy"}]"#));
        assert!(may_copy(r#"[{"op":"c\u006Fpy"}]"#));
        assert!(may_copy(r#"[{"op":"cop\u0079"}]"#));
        assert!(!may_copy(r#"[{"op":"add","value":"copy a \u0026 b"}]"#));
    }
}
