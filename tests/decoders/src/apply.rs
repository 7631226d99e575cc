//! Server-side apply.

use fairlead_api::{
    decode::{self, FieldValidation},
    ownership::Configuration,
};

use crate::{Outcome, Refusal, first_word, fixture::Stored};

/// `MANAGER PLURAL BODY`: the fields' owner has no conflict, force overcomes every conflict, and repeating an apply
/// changes nothing. The manager `owner` has applied the stored object.
pub fn apply(input: &[u8]) -> Outcome {
    let (manager, rest) = first_word(input);
    let manager = str::from_utf8(manager).map_err(Refusal::new)?;
    let (plural, body) = first_word(rest);
    let stored = Stored::of(plural);
    let (mut object, _) = decode::apply_patch(body, FieldValidation::Strict)?;
    if let Some(members) = object.as_object_mut() {
        for key in ["apiVersion", "kind"] {
            members
                .entry(key)
                .or_insert_with(|| stored.object[key].clone());
        }
    }
    let configuration = Configuration::new(stored.resource, object)?;
    let applied = match stored.apply(manager, &configuration, false) {
        Err(conflict) if conflict.code == 409 => {
            assert_ne!(manager, "owner", "{conflict}");
            stored.apply(manager, &configuration, true).expect("forced")
        }
        outcome => outcome?,
    };
    let applied = applied.as_ref().unwrap_or(stored);
    let again = applied.apply(manager, &configuration, false);
    // Validation is slow, so it runs only where it decides.
    let is_invalid = || !(stored.resource.validate)(&applied.object, None).is_empty();
    assert!(
        matches!(again, Ok(None)) || is_invalid(),
        "{applied:?} became {again:?}"
    );
    Ok(())
}
