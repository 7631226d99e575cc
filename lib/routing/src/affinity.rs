//! The cookie that keeps a client with one endpoint.

use fairlead_proto_proxy as proto;
use http::HeaderValue;

use crate::{
    Request, Target,
    unusable::{self, Unusable},
};

/// A cookie that names a target and one of its endpoints, both by hashes.
pub struct Affinity {
    name: String,
    attributes: String,
    /// Browsers drop a cookie with `SameSite=None` that is not `Secure`.
    is_always_secure: bool,
}

impl Affinity {
    pub(crate) fn new(spec: &proto::Affinity) -> Result<Self, Unusable> {
        // A cookie's name is a token, like a header's (RFC 6265 §4.1.1).
        unusable::header_name(&spec.cookie)
            .map_err(|_| Unusable::value("cookie name", &spec.cookie))?;
        let path = if spec.path.is_empty() {
            "/"
        } else {
            &spec.path
        };
        for (what, text) in [
            ("cookie path", path),
            ("cookie domain", spec.domain.as_str()),
        ] {
            if !text.bytes().all(|b| b.is_ascii_graphic() && b != b';') {
                return Err(Unusable::value(what, text));
            }
        }
        let mut attributes = format!("; Path={path}; HttpOnly");
        if !spec.domain.is_empty() {
            attributes.extend(["; Domain=", spec.domain.as_str()]);
        }
        if spec.max_age_seconds > 0 {
            attributes += &format!("; Max-Age={}", spec.max_age_seconds);
        }
        match spec.same_site.as_str() {
            "" => {}
            value @ ("Strict" | "Lax" | "None") => attributes.extend(["; SameSite=", value]),
            other => return Err(Unusable::value("SameSite attribute", other)),
        }
        Ok(Self {
            name: spec.cookie.clone(),
            attributes,
            is_always_secure: spec.same_site == "None",
        })
    }

    /// The target and the endpoint's token that the request's cookie names, if that target still has a weight.
    pub fn read<'a>(
        &self,
        targets: &'a [Target],
        request: &Request<'_>,
    ) -> Option<(&'a Target, u64)> {
        let value = str::from_utf8(request.cookie(&self.name)?).ok()?;
        let (upstream, token) = value.split_once('.')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        let upstream = number(upstream)?;
        let target = targets.iter().find(|t| t.mark() == upstream)?;
        Some((target, number(token)?))
    }

    /// The `Set-Cookie` header for the endpoint of `target` that has `token`.
    pub fn cookie(&self, target: &Target, token: u64, is_https: bool) -> HeaderValue {
        let Self {
            name, attributes, ..
        } = self;
        let is_secure = is_https || self.is_always_secure;
        let secure = if is_secure { "; Secure" } else { "" };
        let text = format!("{name}={:x}.{token:x}{attributes}{secure}", target.mark());
        text.try_into().expect("`new` checked all its parts")
    }
}
