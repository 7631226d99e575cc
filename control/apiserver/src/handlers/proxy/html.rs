//! Replaces the URLs in the attributes of an HTML page, and keeps every other byte.

/// The attributes that hold one URL.
const URL_ATTRIBUTES: [&str; 14] = [
    "action",
    "background",
    "cite",
    "classid",
    "codebase",
    "data",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "profile",
    "src",
];
/// The elements whose content is text, even if it looks like tags.
const RAW_TEXT: [&str; 4] = ["script", "style", "textarea", "title"];

/// The page with every URL for which `replace` has another.
pub fn rewrite(page: &[u8], replace: impl Fn(&str) -> Option<String>) -> Vec<u8> {
    let mut scanner = Scanner { page, at: 0 };
    let (mut rewritten, mut copied) = (Vec::with_capacity(page.len()), 0);
    while scanner.skip_past(b"<") {
        if scanner.rest().starts_with(b"!--") {
            scanner.skip_past(b"-->");
            continue;
        }
        if !scanner.rest().first().is_some_and(u8::is_ascii_alphabetic) {
            continue;
        }
        let element = scanner.take_while(is_name);
        while let Some((name, start, value)) = scanner.attribute() {
            if is_one_of(name, &URL_ATTRIBUTES)
                && let Some(url) = str::from_utf8(value).ok().and_then(&replace)
            {
                rewritten.extend_from_slice(&page[copied..start]);
                rewritten.extend_from_slice(url.as_bytes());
                copied = start + value.len();
            }
        }
        if is_one_of(element, &RAW_TEXT) {
            scanner.skip_past(&[b"</", element].concat());
        }
    }
    rewritten.extend_from_slice(&page[copied..]);
    rewritten
}

struct Scanner<'a> {
    page: &'a [u8],
    at: usize,
}

impl<'a> Scanner<'a> {
    /// The tag's next attribute: its name, and its value with the value's offset.
    fn attribute(&mut self) -> Option<(&'a [u8], usize, &'a [u8])> {
        self.take_while(|byte| byte.is_ascii_whitespace() || matches!(byte, b'/' | b'='));
        let name = Some(self.take_while(is_name)).filter(|name| !name.is_empty())?;
        self.take_while(|byte| byte.is_ascii_whitespace());
        if !self.skip(b'=') {
            return Some((name, self.at, &[]));
        }
        self.take_while(|byte| byte.is_ascii_whitespace());
        let quote = b"\"'".iter().copied().find(|quote| self.skip(*quote));
        let start = self.at;
        let value = self.take_while(|byte| match quote {
            Some(quote) => byte != quote,
            None => !byte.is_ascii_whitespace() && byte != b'>',
        });
        if let Some(quote) = quote {
            self.skip(quote);
        }
        Some((name, start, value))
    }

    fn rest(&self) -> &'a [u8] {
        &self.page[self.at..]
    }

    fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = self.rest();
        let length = rest.iter().take_while(|byte| belongs(**byte)).count();
        self.at += length;
        &rest[..length]
    }

    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Goes behind the next `mark`, or to the end.
    fn skip_past(&mut self, mark: &[u8]) -> bool {
        let mut windows = self.rest().windows(mark.len());
        let found = windows.position(|window| window.eq_ignore_ascii_case(mark));
        self.at = found.map_or(self.page.len(), |offset| self.at + offset + mark.len());
        found.is_some()
    }
}

fn is_name(byte: u8) -> bool {
    !byte.is_ascii_whitespace() && !matches!(byte, b'/' | b'>' | b'=')
}

fn is_one_of(name: &[u8], names: &[&str]) -> bool {
    names
        .iter()
        .any(|one| one.as_bytes().eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(page: &str) -> String {
        let replace = |url: &str| url.starts_with('/').then(|| format!("/P{url}"));
        String::from_utf8(rewrite(page.as_bytes(), replace)).unwrap()
    }

    /// `/P` marks the URLs that must be replaced.
    const PAGES: [&str; 6] = [
        r#"<a href="/P/a">/b</a>"#,
        "<IMG alt='a > b' hidden SRC = '/P/a'/><form action=/P/b>",
        r#"<a title="/a" href="b">"#,
        r#"<!-- <a href="/a"> --> 1 < 2 <a href="/P/b">"#,
        r#"<script src="/P/a">"<a href='/b'>"</SCRIPT><a href="/P/c">"#,
        r#"<a href="/P/unfinished"#,
    ];

    #[test]
    fn only_urls_in_attributes_change() {
        for expected in PAGES {
            assert_eq!(rewritten(&expected.replace("/P", "")), expected);
        }
    }

    #[test]
    fn page_that_ends_anywhere_loses_no_byte() {
        let page = PAGES.concat().replace("/P", "");
        for end in 0..page.len() {
            assert_eq!(rewritten(&page[..end]).replace("/P", ""), page[..end]);
        }
    }
}
