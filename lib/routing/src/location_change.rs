//! Corrects the redirects of a pod that does not know its public URL.

use http::{HeaderMap, HeaderValue, header};

/// Replaces the beginning of a URL, as nginx's `proxy_redirect` does.
pub struct LocationChange {
    pub(crate) from: String,
    pub(crate) to: String,
}

impl LocationChange {
    /// Changes a response's `Location` and `Refresh`.
    pub fn apply(&self, headers: &mut HeaderMap) {
        if let Some(value) = headers.get_mut(header::LOCATION) {
            self.replace(value, 0);
        }
        if let Some(value) = headers.get_mut(header::REFRESH) {
            let mut words = value.as_bytes().windows(4);
            if let Some(at) = words.position(|word| word.eq_ignore_ascii_case(b"url=")) {
                self.replace(value, at + 4);
            }
        }
    }

    fn replace(&self, value: &mut HeaderValue, url_at: usize) {
        let (before, url) = value.as_bytes().split_at(url_at);
        if let Some(rest) = url.strip_prefix(self.from.as_bytes())
            && let Ok(new) = HeaderValue::from_bytes(&[before, self.to.as_bytes(), rest].concat())
        {
            *value = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_beginning_of_a_url_is_replaced() {
        let (from, to) = ("http://web/".to_owned(), "https://a/b/".to_owned());
        let change = LocationChange { from, to };
        for (name, given, expected) in [
            ("location", "http://web/c?d", "https://a/b/c?d"),
            ("location", "/c?d=http://web/", "/c?d=http://web/"),
            ("refresh", "5; URL=http://web/c", "5; URL=https://a/b/c"),
            ("refresh", "5", "5"),
            ("link", "http://web/c", "http://web/c"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(given));
            change.apply(&mut headers);
            assert_eq!(headers[name], expected);
        }
    }
}
