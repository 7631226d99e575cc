//! Checks the pages that programs' messages, comments and manifests name.
//!
//! Name a page by its path from the repository's root. Name one of its headings as `PAGE#anchor`, or as
//! `"Heading" in PAGE`.

use crate::markdown::{anchors, slug};
use crate::{files, read, root};

const EXTENSIONS: [&str; 13] = [
    "jq", "json", "mjs", "nft", "proto", "rs", "service", "sh", "svelte", "toml", "ts", "txt",
    "yaml",
];

/// The tests under these paths invent pages.
const EXEMPT: [&str; 2] = ["xtask/src/manual", "xtask/tests/tidy"];

/// A page from the repository's root, and the anchor of one of its headings.
type Mention<'a> = (&'a str, Option<String>);

#[test]
fn every_page_and_heading_that_the_code_names_exists() {
    let mut broken = Vec::new();
    for file in files(root(), &EXTENSIONS) {
        let name = file.strip_prefix(root()).unwrap();
        if EXEMPT.iter().any(|folder| name.starts_with(folder)) {
            continue;
        }
        for (page, anchor) in mentions(&read(&file)) {
            let (name, path) = (name.display(), root().join(page));
            if !path.exists() {
                broken.push(format!("{name}: {page}"));
            } else if let Some(anchor) = anchor.filter(|one| !anchors(&read(&path)).contains(one)) {
                broken.push(format!("{name}: {page}#{anchor}"));
            }
        }
    }
    assert!(broken.is_empty(), "these do not exist: {broken:#?}");
}

#[test]
fn only_our_pages_are_mentions() {
    let at = |page, anchor: &str| vec![(page, Some(anchor.to_owned()))];
    for (text, expected) in [
        ("(docs/a.md).", vec![("docs/a.md", None)]),
        (
            "include_str!(\"../../docs/a.md\")",
            vec![("docs/a.md", None)],
        ),
        ("See a.md.", vec![("a.md", None)]),
        ("[topic: a.md#b-c]", at("a.md", "b-c")),
        (
            r#"see \"A host's name\" in a.md"#,
            at("a.md", "a-hosts-name"),
        ),
        ("The section \"B\" of `docs/a.md`", at("docs/a.md", "b")),
        ("see https://example.com/docs/a.md", vec![]),
        ("[a](a.md#b)", vec![]),
        (
            "OCI's config.md, docs/start/NAME.md, docs/{name}.md",
            vec![],
        ),
    ] {
        assert_eq!(mentions(text), expected, "{text}");
    }
}

/// A name counts if it is below `docs/`, or if the text sends its reader there. Other names may be other projects' files.
fn mentions(text: &str) -> Vec<Mention<'_>> {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "-_./:".contains(letter);
    let mut found = Vec::new();
    for (at, extension) in text.match_indices(".md") {
        let (head, after) = text.split_at(at + extension.len());
        let (before, name) = head.split_at(head.trim_end_matches(is_of_name).len());
        let page = name.trim_start_matches(['.', '/']);
        let anchor = written_anchor(after).or_else(|| quoted_heading(before).map(slug));
        let is_pointed_to = ["see ", "See ", "[topic: "]
            .iter()
            .any(|words| before.ends_with(words));
        let is_ours = page.starts_with("docs/") || is_pointed_to || anchor.is_some();
        // A link in the text of a generated page is checked on that page.
        let is_link = before.ends_with("](") || page.contains("://");
        if is_ours && !is_link && !page.contains("NAME") {
            found.push((page, anchor));
        }
    }
    found
}

/// The anchor at the start of the text after a page's name.
fn written_anchor(after: &str) -> Option<String> {
    let letters = after.strip_prefix('#')?.chars();
    let is_of_anchor = |letter: &char| letter.is_alphanumeric() || matches!(letter, '-' | '_');
    Some(letters.take_while(is_of_anchor).collect())
}

/// The heading in quotes at the end of the text before a page's name.
fn quoted_heading(before: &str) -> Option<&str> {
    let before = before.trim_end_matches('`');
    let quoted = before
        .strip_suffix("\" in ")
        .or_else(|| before.strip_suffix("\" of "))?;
    Some(quoted.rsplit_once('"')?.1)
}
