use std::time::Duration;

use fairlead_api::{duration, status::Status};

/// A request's query parameters, decoded, in their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    /// All names and values. Anybody can send 32,000 parameters, so they share one allocation.
    text: String,
    /// Where each parameter's name and its value end in `text`.
    ends: Vec<(u32, u32)>,
}

impl Query {
    pub(crate) fn parse(query: Option<&str>) -> Self {
        let query = query.unwrap_or_default();
        let (mut text, mut ends) = (String::with_capacity(query.len()), Vec::new());
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            text.push_str(&name);
            let name_end = text.len() as u32;
            text.push_str(&value);
            ends.push((name_end, text.len() as u32));
        }
        Self { text, ends }
    }

    /// The first value of a parameter; an empty one counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.iter()
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value)
            .filter(|value| !value.is_empty())
    }

    /// Every value of a parameter, including empty ones.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.iter()
            .filter_map(move |(key, value)| (key == name).then_some(value))
    }

    /// Whether a parameter is present at all, even empty (as `?watch`).
    pub(crate) fn has(&self, name: &str) -> bool {
        self.iter().any(|(key, _)| key == name)
    }

    /// A boolean: absent is `None`; present without a value is true.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Status> {
        match self.get(name) {
            None => Ok(self.has(name).then_some(true)),
            Some("true" | "True" | "1" | "t" | "T" | "TRUE") => Ok(Some(true)),
            Some("false" | "False" | "0" | "f" | "F" | "FALSE") => Ok(Some(false)),
            Some(other) => Err(Status::bad_request(format!(
                "invalid value {other:?} of parameter {name}: must be true or false"
            ))),
        }
    }

    /// A number that must not be negative.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Status> {
        self.get(name)
            .map(|text| {
                text.parse().map_err(|_| {
                    Status::bad_request(format!(
                        "invalid value {text:?} of parameter {name}: must be a non-negative number"
                    ))
                })
            })
            .transpose()
    }

    /// The parameter `timeout`, in Go's form. `None` unless it is positive.
    pub(crate) fn timeout(&self) -> Result<Option<Duration>, Status> {
        let Some(text) = self.get("timeout") else {
            return Ok(None);
        };
        let nanos = duration::parse_go_nanos(text).ok_or_else(|| {
            Status::bad_request(format!(
                "invalid timeout specified in the request URL - time: invalid duration {text:?}; give one such as 30s"
            ))
        })?;
        Ok((nanos > 0).then(|| Duration::from_nanos(nanos.unsigned_abs())))
    }

    /// All parameters, as they came.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut start = 0;
        self.ends.iter().map(move |&(name_end, end)| {
            let (name_end, end) = (name_end as usize, end as usize);
            let parameter = (&self.text[start..name_end], &self.text[name_end..end]);
            start = end;
            parameter
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_and_plus_are_decoded() {
        let query = Query::parse(Some("labelSelector=app%3Dweb%2Ctier+in+%28a%29&watch"));
        assert_eq!(query.get("labelSelector"), Some("app=web,tier in (a)"));
        assert_eq!(query.flag("watch").unwrap(), Some(true));
        assert_eq!(query.flag("absent").unwrap(), None);
    }

    #[test]
    fn query_of_many_parameters_takes_little_memory() {
        let sent = "a&".repeat(32_000) + "=%C3%A4&b=c";
        let query = Query::parse(Some(&sent));
        let last = Vec::from_iter(query.iter().skip(31_999));
        assert_eq!(last, [("a", ""), ("", "ä"), ("b", "c")]);
        assert!(query.text.capacity() + size_of_val(query.ends.as_slice()) < 6 * sent.len());
    }

    #[test]
    fn number_that_is_none_is_a_bad_request() {
        let status = Query::parse(Some("limit=-1")).number("limit").unwrap_err();
        assert_eq!(status.code, 400);
    }
}
