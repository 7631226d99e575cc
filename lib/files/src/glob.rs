//! Patterns of names.

/// Whether `text` matches `pattern`, in which `*` stands for any characters and `?` for one.
///
/// Only the last star is ever tried again, because users write the patterns.
pub fn glob(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text) = (pattern.chars(), text.chars());
    let mut after_star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            after_star = Some((pattern.clone(), text.clone()));
            continue;
        }
        match (wanted, text.next()) {
            (None, None) => return true,
            (Some(wanted), Some(found)) if wanted == '?' || wanted == found => continue,
            _ => {}
        }
        let Some((rest, skipped)) = &mut after_star else {
            return false;
        };
        if skipped.next().is_none() {
            return false;
        }
        (pattern, text) = (rest.clone(), skipped.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_takes_any_characters_and_question_mark_one() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("*", "", true),
            ("?", "", false),
            ("?.log", "é.log", true),
            ("*.log", "a.log.log", true),
            ("*.log", "a.log.1", false),
            ("a*b*?", "abab", true),
            ("a*a", "a", false),
        ] {
            assert_eq!(glob(pattern, text), expected, "{pattern} {text}");
        }
        assert!(!glob(&("*a".repeat(100) + "b"), &"a".repeat(250)));
    }
}
