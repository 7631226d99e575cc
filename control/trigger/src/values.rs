//! The rules for a run's values. They reach a Job's environment and a registry's URLs, so they hold no character that
//! means something to a shell, to a URL, or to Kubernetes' `$(NAME)`.

use fairlead_api::trigger::Values;
use fairlead_oci::Digest;

/// The longest branch or tag.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// An error names the value, and does not quote it.
pub(crate) fn check(values: &Values) -> Result<(), String> {
    let Values {
        commit,
        branch,
        tag,
        digest,
    } = values;
    let is_hash =
        (7..=64).contains(&commit.len()) && commit.bytes().all(|it| it.is_ascii_hexdigit());
    if !commit.is_empty() && !is_hash {
        return Err("commit: must be 7 to 64 hexadecimal digits".to_owned());
    }
    for (field, name) in [("branch", branch), ("tag", tag)] {
        let is_allowed = |c: char| c.is_alphanumeric() || "._/+@-".contains(c);
        if name.len() > NAME_BYTES_MAX
            || name.starts_with('-')
            || name.contains("..")
            || !name.chars().all(is_allowed)
        {
            return Err(format!(
                "{field}: must be at most {NAME_BYTES_MAX} letters, digits and ._/+@-, without .. or a leading -"
            ));
        }
    }
    if !digest.is_empty() && digest.parse::<Digest>().is_err() {
        return Err("digest: must be sha256: and 64 hexadecimal digits in lower case".to_owned());
    }
    Ok(())
}

/// Whether a registry's tag can be that of an image to run. Harbor reports the digest as the tag of an untagged push.
/// Signatures and other referrers have tags that begin with their subject's digest (OCI distribution-spec, "Referrers
/// Tag Schema").
pub(crate) fn names_image(tag: &str) -> bool {
    !tag.is_empty() && !tag.starts_with("sha256:") && !tag.starts_with("sha256-")
}
