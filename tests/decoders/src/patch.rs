//! JSON patches, merge patches and strategic merge patches.

use fairlead_api::{
    decode::{self, FieldValidation},
    patch::{json_patch, merge, strategic_merge},
};
use serde_json::Value;

use crate::{Outcome, Refusal, first_word, fixture::Stored};

/// `json|merge|strategic PLURAL PATCH`: a JSON patch equals its operations one by one. The other two write what
/// they name and keep the rest, and a merge patch is idempotent.
pub fn patch(input: &[u8]) -> Outcome {
    let (kind, rest) = first_word(input);
    let (plural, body) = first_word(rest);
    let Stored {
        resource,
        object: base,
        ..
    } = Stored::of(plural);
    let patch: Value = serde_json::from_slice(body).map_err(Refusal::new)?;
    let patched = match kind {
        b"json" => {
            let patched = json_patch(base, &patch)?;
            if let Some([first, rest @ ..]) = patch.as_array().map(Vec::as_slice) {
                let begun = json_patch(base, &vec![first.clone()].into()).expect("applied before");
                assert_eq!(json_patch(&begun, &rest.into()).as_ref(), Ok(&patched));
            }
            patched
        }
        b"merge" => {
            let patched = merge(base, &patch)?;
            check_merged(base, &patch, &patched, false);
            assert_eq!(merge(&patched, &patch).as_ref(), Ok(&patched));
            patched
        }
        _ => {
            let patched = strategic_merge(resource, base, &patch)?.value;
            check_merged(base, &patch, &patched, true);
            patched
        }
    };
    decode::value(resource, patched, FieldValidation::Strict)?;
    Ok(())
}

/// RFC 7386. A strategic merge patch differs in its lists, and in objects that have directives.
fn check_merged(base: &Value, patch: &Value, patched: &Value, is_strategic: bool) {
    let Value::Object(changes) = patch else {
        assert!(
            patched == patch || (is_strategic && patch.is_array()),
            "{patch} gave {patched}"
        );
        return;
    };
    let members = patched.as_object().expect("an object");
    if is_strategic && changes.keys().any(|key| key.starts_with('$')) {
        assert!(!members.contains_key("$patch") && !members.contains_key("$retainKeys"));
        return;
    }
    let old = base.as_object().into_iter().flatten();
    for (key, _) in old.chain(members).chain(changes) {
        match changes.get(key) {
            None => assert_eq!(members.get(key), base.get(key), "{key}"),
            Some(Value::Null) => assert_eq!(members.get(key), None, "{key}"),
            Some(_) => {}
        }
    }
    for (key, change) in changes.iter().filter(|(_, change)| !change.is_null()) {
        check_merged(&base[key], change, &patched[key], is_strategic);
    }
}
