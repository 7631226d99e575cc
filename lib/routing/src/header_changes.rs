//! Changes to the header fields of a request or of a response.

use fairlead_proto_proxy as proto;
use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::{
    Client, Matched, Refusal, Request,
    peer::{is_like, remove_where},
    template,
    unusable::{self, Unusable},
};

/// For the derived values of one request, and again of its response. Templates can repeat a long header, and the proxy's
/// estimate of a request's memory does not know of those copies.
const DERIVED_BYTES_MAX: usize = 32 << 10;

/// Sets, then adds, then removes header fields.
#[derive(Default)]
pub struct HeaderChanges {
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
    remove: Vec<HeaderName>,
    templates: Vec<(HeaderName, String)>,
}

/// Header fields whose values follow from one request.
#[derive(Clone, Default)]
pub struct Derived(Vec<(HeaderName, HeaderValue)>);

impl HeaderChanges {
    pub(crate) fn new(spec: Option<&proto::HeaderChanges>) -> Result<Self, Unusable> {
        let Some(spec) = spec else {
            return Ok(Self::default());
        };
        let field = |field: &proto::Header| {
            let name = unusable::changeable_name(&field.name)?;
            Ok::<_, Unusable>((name, unusable::header_value(&field.value)?))
        };
        let template = |one: &proto::Header| field(one).map(|(name, _)| (name, one.value.clone()));
        let removed = spec.remove.iter().map(|name| unusable::header_name(name));
        Ok(Self {
            set: spec.set.iter().map(field).collect::<Result<_, _>>()?,
            add: spec.add.iter().map(field).collect::<Result<_, _>>()?,
            remove: removed.collect::<Result<_, _>>()?,
            templates: spec
                .templates
                .iter()
                .map(template)
                .collect::<Result<_, _>>()?,
        })
    }

    /// Those of a request, which must keep exactly one `Host`. `host` replaces that.
    pub(crate) fn of_request(
        spec: Option<&proto::HeaderChanges>,
        host: Option<&str>,
    ) -> Result<Self, Unusable> {
        let mut changes = Self::new(spec)?;
        if let Some(host) = host {
            changes
                .set
                .push((header::HOST, unusable::header_value(host)?));
        }
        let added = changes.add.iter().map(|one| &one.0);
        let derived = changes.templates.iter().map(|one| &one.0);
        if (added.chain(derived).chain(&changes.remove)).any(|name| name == header::HOST) {
            return Err(Unusable::Host);
        }
        Ok(changes)
    }

    /// Makes the changes that are the same for all requests.
    pub fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
        for name in &self.remove {
            headers.remove(name);
        }
    }

    /// The changes that follow those of [`apply`](Self::apply).
    ///
    /// # Errors
    /// The values are too long.
    pub fn derive(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<Derived, Refusal> {
        let (mut derived, mut bytes) = (Derived::default(), 0);
        for (name, text) in &self.templates {
            let value = template::expand(text, matched, client, request);
            bytes += value.len();
            if bytes > DERIVED_BYTES_MAX {
                return Err(Refusal::LongHeaders);
            }
            let value = HeaderValue::try_from(value).unwrap_or(HeaderValue::from_static(""));
            derived.push(name.clone(), value);
        }
        Ok(derived)
    }
}

impl Derived {
    pub(crate) fn push(&mut self, name: HeaderName, value: HeaderValue) {
        self.0.push((name, value));
    }

    /// Each replaces the fields of its name, also those with `_` for `-`. An empty value only removes them.
    pub fn apply(self, headers: &mut HeaderMap) {
        for (name, value) in self.0 {
            remove_where(headers, |other| is_like(other, name.as_str()));
            if !value.is_empty() {
                headers.insert(name, value);
            }
        }
    }
}
