//! Checks the built site: each link and anchor resolves, and no page loads anything from another host.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{names_in, resolve};

/// Each fault, as `PAGE: ADDRESS: what is wrong`.
///
/// # Errors
/// The site cannot be read.
pub(super) fn faults(site: &Path) -> Result<Vec<String>> {
    let mut pages = BTreeMap::new();
    read_pages(site, Path::new(""), &mut pages)?;
    let has_anchor = |page: &Path, anchor| {
        let html = pages.get(page).map_or("", String::as_str);
        html.contains(&format!(" id=\"{anchor}\""))
    };
    let mut faults = Vec::new();
    for (page, html) in &pages {
        for (tag, address) in addresses(html) {
            let anchor = address.split_once('#').map_or("", |(_, anchor)| anchor);
            let is_remote = address.contains(':') || address.starts_with("//");
            let fault = match resolve(page, address).filter(|file| site.join(file).exists()) {
                _ if is_remote && tag == "a" => continue,
                _ if is_remote => "is loaded from another host",
                None => "is not in the site",
                Some(file) if anchor.is_empty() || has_anchor(&file, anchor) => continue,
                Some(_) => "has no such anchor",
            };
            faults.push(format!("{}: {address}: {fault}", page.display()));
        }
    }
    Ok(faults)
}

fn read_pages(site: &Path, folder: &Path, pages: &mut BTreeMap<PathBuf, String>) -> Result<()> {
    for name in names_in(&site.join(folder))? {
        let path = folder.join(name);
        let file = site.join(&path);
        if file.is_dir() {
            read_pages(site, &path, pages)?;
        } else if path.extension().is_some_and(|ending| ending == "html") {
            let html = fs::read_to_string(&file);
            pages.insert(path, html.with_context(|| file.display().to_string())?);
        }
    }
    Ok(())
}

/// The name and the `href` or `src` of each tag that has one. mdBook quotes all attributes, and escapes `<` in text.
fn addresses(html: &str) -> impl Iterator<Item = (&str, &str)> {
    html.split('<').filter_map(|rest| {
        let tag = rest.split_once('>')?.0;
        let value = tag.split_once(" href=\"");
        let value = value.or_else(|| tag.split_once(" src=\""))?.1;
        Some((tag.split_whitespace().next()?, value.split_once('"')?.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::write;

    #[test]
    fn missing_files_and_anchors_and_remote_parts_are_faults() {
        let site = tempfile::tempdir().unwrap();
        write(&site.path().join("b.html"), r#"<h1 id="b">"#).unwrap();
        let html = r##"<h1 id="a"><a href="#a"><a href="../b.html#b"><a href="https://example.com/#c">
            <code>&lt;a href="text.html"&gt;</code>
            <a href="../b.html#a"><a href="b.html"><a href="../../b.html"><img alt="" src="//example.com/d.png">"##;
        write(&site.path().join("docs/a.html"), html).unwrap();
        assert_eq!(
            faults(site.path()).unwrap(),
            [
                "docs/a.html: ../b.html#a: has no such anchor",
                "docs/a.html: b.html: is not in the site",
                "docs/a.html: ../../b.html: is not in the site",
                "docs/a.html: //example.com/d.png: is loaded from another host",
            ]
        );
    }
}
