//! Variables that only name a text for other directives of their snippet.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BYTES_MAX,
    directive::{Directive, quoted},
};
use crate::ingress::variables::{self, Use, append, name_in};

/// nginx, its modules or the template of ingress-nginx read the variables that begin with these.
const RESERVED_STARTS: &str = "allowlist_ arg_ auth_cookie auth_keepalive_ auth_path auth_response_headers authheader \
    balancer_ block_ cookie_ force_ geoip grpc_ http_ limit_ modsecurity opentelemetry_ pass_ proxy_ realip_ remote_ \
    request_ sent_ server_ service_ ssl_ upstream_";
/// The same for whole names, besides those that the proxy knows.
const RESERVED: &str = "cache_key connection_upgrade cors forwarded_for_proxy_protocol full_x_forwarded_for \
    literal_dollar location_path loggable preserve_trailing_slash redirect_to target \
    tmp_cache_key use_port_in_redirects";

/// Bounds the number of uses, each of which may search the text before it.
const USE_BYTES_MIN: usize = 64;

/// The variables of one kind of directive.
#[derive(Default)]
pub(super) struct Definitions {
    /// By their names in lower case, because nginx ignores the case.
    texts: BTreeMap<String, String>,
    unread: BTreeSet<String>,
    /// Of all texts that were put in. A variable can double with each directive.
    inserted_bytes: usize,
}

impl Definitions {
    /// Takes each `set` out of `directives`, and puts the last values into the others.
    pub(super) fn resolve_sets(directives: &mut Vec<Directive>) -> Result<Self, String> {
        let about = |why: String| format!("the directive \"set\": {why}");
        let may_end =
            |one: &Directive| matches!(one.words[0].as_str(), "if" | "return" | "rewrite");
        let mut later = directives.iter().skip_while(|one| !may_end(one));
        if later.any(|one| one.words[0] == "set") {
            let why = "must stand before each `if`, `return` and `rewrite`";
            return Err(about(why.to_owned()));
        }
        let mut all = Self::default();
        for directive in directives.extract_if(.., |one| one.words[0] == "set") {
            let ([_, variable, value], None) = (&directive.words[..], &directive.block) else {
                return Err(about("must have a variable and a value".to_owned()));
            };
            let name = own_name(variable).map_err(about)?;
            let text = all.expand(value).map_err(about)?;
            all.define(name, variables::respell(&text, Use::Header).map_err(about)?);
        }
        all.put_into(directives).map_err(about)?;
        all.check_read().map_err(about)?;
        Ok(all)
    }

    pub(super) fn define(&mut self, name: String, text: String) {
        self.unread.insert(name.clone());
        self.texts.insert(name, text);
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.texts.contains_key(&name.to_ascii_lowercase())
    }

    /// Replaces its variables in `value`, and leaves the others.
    pub(super) fn expand(&mut self, value: &str) -> Result<String, String> {
        let mut parts = value.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let name = name_in(part).to_ascii_lowercase();
            let Some(text) = self.texts.get(&name) else {
                expanded.extend(["$", part]);
                continue;
            };
            self.inserted_bytes += text.len().max(USE_BYTES_MIN);
            if self.inserted_bytes > BYTES_MAX {
                return Err(format!(
                    "its variables may add {} KiB in all",
                    BYTES_MAX >> 10
                ));
            }
            let braces = if part.starts_with('{') { 2 } else { 0 };
            append(&mut expanded, text);
            append(&mut expanded, &part[name.len() + braces..]);
            self.unread.remove(&name);
        }
        Ok(expanded)
    }

    /// A variable that its snippet does not read is meant for a global setting, such as the groups that a login admits.
    pub(super) fn check_read(&self) -> Result<(), String> {
        match self.unread.first() {
            Some(name) => Err(format!(
                "no directive that can read ${name:.40} here does so; if no global setting needs it, remove it"
            )),
            None => Ok(()),
        }
    }

    fn put_into(&mut self, directives: &mut [Directive]) -> Result<(), String> {
        for Directive { words, block } in directives {
            self.put_into(block.as_deref_mut().unwrap_or_default())?;
            let (skipped, count) = match words[0].as_str() {
                "add_header" | "proxy_set_header" | "grpc_set_header" | "return" => (2, 1),
                "more_set_headers" | "more_set_input_headers" => (1, words.len()),
                _ => continue,
            };
            for word in words.iter_mut().skip(skipped).take(count) {
                // A header's name can have no variable.
                let start = if skipped == 1 {
                    word.find(':').unwrap_or(word.len())
                } else {
                    0
                };
                let value = self.expand(&word[start..])?;
                word.replace_range(start.., &value);
            }
        }
        Ok(())
    }
}

/// The name of a variable that means nothing to nginx or to ingress-nginx, in lower case.
pub(super) fn own_name(variable: &str) -> Result<String, String> {
    let name = variable
        .strip_prefix('$')
        .unwrap_or_default()
        .to_ascii_lowercase();
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') || name_in(&name) != name {
        return Err(format!("{} must be a variable", quoted(variable)));
    }
    if RESERVED_STARTS
        .split(' ')
        .any(|start| name.starts_with(start))
        || RESERVED.split(' ').any(|one| one == name)
        || variables::respell(&format!("${name}"), Use::Header).is_ok()
    {
        return Err(format!(
            "${name:.40} may change how ingress-nginx works, and the proxy cannot follow that; remove or rename it"
        ));
    }
    Ok(name)
}
