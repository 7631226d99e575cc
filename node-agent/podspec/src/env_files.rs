//! The files that `fileKeyRef` takes variables from: lines of `NAME='value'`, as a shell would read them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::FileKeySelector;

use crate::{Budget, ReferenceError};

const BLANKS: [char; 2] = [' ', '\t'];

/// The content of the files that exist, by volume and path.
pub type EnvFiles = BTreeMap<(String, String), String>;

/// The selected value; `None` if it is optional and absent. The search is charged to `read`.
pub(crate) fn value(
    files: &EnvFiles,
    selector: &FileKeySelector,
    read: &mut Budget,
) -> Result<Option<String>, ReferenceError> {
    let (volume, path) = (selector.volume_name.clone(), selector.path.clone());
    let text = files.get(&(volume.clone(), path.clone()));
    read.charge(text.map_or(0, String::len))?;
    let why = match text.map(|text| find(text, &selector.key)) {
        Some(Ok(Some(value))) => return Ok(Some(value.to_owned())),
        Some(Ok(None)) | None if selector.optional == Some(true) => return Ok(None),
        Some(Ok(None)) => format!("key {:?} not found", selector.key),
        Some(Err(why)) => why,
        None => "it does not exist".to_owned(),
    };
    Err(ReferenceError::File { volume, path, why })
}

/// The first value of `key`. The lines after it are not checked.
fn find<'a>(text: &'a str, key: &str) -> Result<Option<&'a str>, String> {
    let mut rest = text;
    while !rest.is_empty() {
        rest = rest.trim_start_matches(BLANKS);
        let (line, after) = split_line(rest);
        if line.is_empty() || line.starts_with('#') {
            rest = after;
            continue;
        }
        let before = &text[..text.len() - rest.len()];
        let malformed = |why: &str| format!("line {}: {why}", before.matches('\n').count() + 1);
        let name = line.split_once('=').map(|(name, _)| name);
        let name = name.filter(|name| !name.is_empty() && !name.ends_with(BLANKS));
        let name =
            name.ok_or_else(|| malformed("write NAME='value', without blanks around '='"))?;
        let assigned = &rest[name.len() + 1..];
        let (value, after) = match assigned.strip_prefix('\'') {
            Some(quoted) => quoted
                .split_once('\'')
                .ok_or_else(|| malformed("unclosed single quote"))?,
            None if assigned.starts_with(BLANKS) => ("", assigned),
            None => return Err(malformed("the value must be enclosed in single quotes")),
        };
        let (trailer, after) = split_line(after);
        let comment = trailer.trim_start_matches(BLANKS);
        let is_comment = comment.starts_with('#') && comment != trailer;
        if !comment.is_empty() && !is_comment {
            return Err(malformed("unexpected content after the value"));
        }
        if name == key {
            return Ok(Some(value));
        }
        rest = after;
    }
    Ok(None)
}

fn split_line(text: &str) -> (&str, &str) {
    let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
    (line.strip_suffix('\r').unwrap_or(line), rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_and_taken_literally() {
        for (text, expected) in [
            ("# c\n\n  A='1'\nK='$A \\n' # c\nbroken", Ok(Some("$A \\n"))),
            ("A='\nK='\r\nK='a\nb'", Ok(Some("a\nb"))),
            ("K= # c", Ok(Some(""))),
            ("KK='1'\n  ", Ok(None)),
            ("A='1'\nK=1", Err("line 2: the value must be enclosed")),
            ("K ='1'", Err("line 1: write NAME")),
            ("K= '1'", Err("line 1: unexpected content")),
            ("K='1'#c", Err("line 1: unexpected content")),
            ("K='1\n", Err("line 1: unclosed")),
        ] {
            match (find(text, "K"), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{text}"),
                (Err(found), Err(start)) => assert!(found.starts_with(start), "{text}: {found}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
