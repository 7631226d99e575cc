//! Checks the links between the Markdown files.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::{read, root};

#[test]
fn every_relative_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    for page in pages(root()) {
        for link in relative_links(&read(&page)) {
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name(file),
            };
            let has_anchor = || anchors(&read(&target)).iter().any(|one| one == anchor);
            if !target.exists() || !(anchor.is_empty() || has_anchor()) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "fix these links: {broken:#?}");
}

#[test]
fn every_page_is_in_the_index() {
    let docs = root().join("docs");
    let index = docs.join("README.md");
    let links = relative_links(&read(&index));
    let is_listed = |page: &PathBuf| links.iter().any(|link| docs.join(link) == *page);
    let mut missing = pages(&docs);
    missing.retain(|page| *page != index && !is_listed(page));
    assert!(missing.is_empty(), "add to docs/README.md: {missing:#?}");
}

#[test]
fn links_in_code_and_to_other_sites_are_not_checked() {
    let text = "[a](a.md#b) `[c](c.md)` [d](https://example.com)\n\n| e |\n|---|\n| [f](#g) |";
    assert_eq!(relative_links(text), ["a.md#b", "#g"]);
}

#[test]
fn anchors_drop_punctuation_and_number_repetitions() {
    let text = "# `node`: a pod's path\n## Limits\n```\n# code\n```\n### Limits";
    assert_eq!(anchors(text), ["node-a-pods-path", "limits", "limits-1"]);
}

fn relative_links(text: &str) -> Vec<String> {
    let target = |event: Event<'_>| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    };
    let links = Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(target);
    links.filter(|link| !link.contains("://")).collect()
}

/// The anchors of all headings, as GitHub derives them.
fn anchors(text: &str) -> Vec<String> {
    let (mut titles, mut anchors) = (Vec::new(), Vec::new());
    let mut title = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(part) | Event::Code(part) => title += &part,
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = title.to_lowercase().replace(' ', "-");
                slug.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
                anchors.push(match titles.iter().filter(|one| **one == slug).count() {
                    0 => slug.clone(),
                    repetitions => format!("{slug}-{repetitions}"),
                });
                titles.push(slug);
            }
            _ => {}
        }
    }
    anchors
}

/// The Markdown files below `folder`, without build output and hidden folders.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if name.ends_with(".md") {
            files.push(path);
        } else if path.is_dir()
            && name != "target"
            && name != "node_modules"
            && !name.starts_with('.')
        {
            files.extend(pages(&path));
        }
    }
    files
}
