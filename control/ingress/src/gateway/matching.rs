//! The matches of HTTP and gRPC rules, and of host names.

use fairlead_api::{
    gateway::{self, FieldMatch, GrpcMethod, Method, PathMatch},
    host_grant,
    ingress::{self, check_pattern},
};
use fairlead_proto_proxy::{Field, Match, r#match::Path};

/// An error begins with the name of the match's field.
pub(super) fn compile(given: &gateway::Match) -> Result<Match, String> {
    let mut compiled = Match {
        path: given
            .path
            .as_ref()
            .map(path)
            .transpose()
            .map_err(|why| format!("path: {why}"))?,
        headers: fields(&given.headers, str::eq_ignore_ascii_case)
            .map_err(|why| format!("headers: {why}"))?,
        query: fields(&given.query_params, |a, b| a == b)
            .map_err(|why| format!("queryParams: {why}"))?,
        ..Match::default()
    };
    match &given.method {
        Some(Method::Http(method)) => compiled.method = method.clone(),
        Some(Method::Grpc(method)) => {
            compiled.path = Some(grpc_path(method).map_err(|why| format!("method: {why}"))?)
        }
        None => {}
    }
    Ok(compiled)
}

/// A match for all requests that `given` may mean, even if it is invalid. It ranks about as `given` would.
pub(super) fn widened(given: &gateway::Match) -> Match {
    let present = |all: &[FieldMatch]| {
        Vec::from_iter(all.iter().map(|field| Field {
            name: field.name.clone(),
            value: "(?s).*".to_owned(),
            is_pattern: true,
        }))
    };
    let mut widened = Match {
        headers: fields(&given.headers, str::eq_ignore_ascii_case)
            .unwrap_or_else(|_| present(&given.headers)),
        query: fields(&given.query_params, |a, b| a == b)
            .unwrap_or_else(|_| present(&given.query_params)),
        ..Match::default()
    };
    let mut wanted = given
        .path
        .as_ref()
        .map(|own| path(own).map_err(|_| own.value.clone().unwrap_or_default()));
    match &given.method {
        Some(Method::Http(method)) => widened.method.clone_from(method),
        Some(Method::Grpc(own)) => {
            let text = |_| format!("/(?:{})/(?:{})", own.service, own.method);
            wanted = Some(grpc_path(own).map_err(text));
        }
        None => {}
    }
    match wanted {
        Some(Ok(valid)) => widened.path = Some(valid),
        Some(Err(text)) => {
            widened.pattern_length = u32::try_from(text.len()).unwrap_or(u32::MAX);
            // An alternative may begin in any way.
            let rest = text.trim_start_matches('^');
            if rest.starts_with('/') && !rest.contains('|') {
                let start = ingress::Path::plain_start(rest);
                widened.path = Some(Path::TextPrefix(start.text().to_owned()));
            }
        }
        None => {}
    }
    widened
}

/// Whether some host has both names. A wildcard stands for one or more labels.
pub(super) fn intersect(first: &str, second: &str) -> bool {
    let covers = |wide: &str, name: &str| {
        wide.strip_prefix('*')
            .is_some_and(|end| name.ends_with(end))
    };
    first == second || covers(first, second) || covers(second, first)
}

/// The hosts that two [intersecting](intersect) names have in common. An empty name stands for any host.
pub(super) fn narrower<'a>(first: &'a str, second: &'a str) -> &'a str {
    let is_wider = first.is_empty() || host_grant::is_below(second, first);
    if is_wider { second } else { first }
}

fn path(given: &PathMatch) -> Result<Path, String> {
    let value = given.value.as_deref().unwrap_or("/");
    match given.r#type.as_deref() {
        None | Some("PathPrefix") => Ok(Path::Prefix(value.to_owned())),
        kind if is_pattern(kind, value)? => Ok(Path::Pattern(value.to_owned())),
        Some(_) => Ok(Path::Exact(value.to_owned())),
    }
}

/// A call's path is `/SERVICE/METHOD`.
fn grpc_path(given: &GrpcMethod) -> Result<Path, String> {
    let kind = given.r#type.as_deref();
    if is_pattern(kind, &given.service)? && is_pattern(kind, &given.method)? {
        let [service, method] =
            [&given.service, &given.method].map(|pattern| match pattern.as_str() {
                "" => "[^/]+",
                // An anchor would not match in the middle of the path.
                pattern => pattern.trim_start_matches('^').trim_end_matches('$'),
            });
        let pattern = format!("/(?:{service})/(?:{method})");
        check_pattern(&pattern, &pattern)?;
        return Ok(Path::Pattern(pattern));
    }
    Ok(
        match (given.service.trim_start_matches('.'), given.method.as_str()) {
            (service, "") => Path::Prefix(format!("/{service}")),
            // The schema allows only identifiers, which need no escapes.
            ("", method) => Path::Pattern(format!("/.+/{method}")),
            (service, method) => Path::Exact(format!("/{service}/{method}")),
        },
    )
}

/// Of several entries for one name only the first counts.
fn fields(given: &[FieldMatch], is_same: fn(&str, &str) -> bool) -> Result<Vec<Field>, String> {
    let mut fields: Vec<Field> = Vec::new();
    for field in given {
        if !fields
            .iter()
            .any(|earlier| is_same(&earlier.name, &field.name))
        {
            fields.push(Field {
                name: field.name.clone(),
                value: field.value.clone(),
                is_pattern: is_pattern(field.r#type.as_deref(), &field.value)?,
            });
        }
    }
    Ok(fields)
}

/// Tells the types Exact and RegularExpression apart, and checks a regular expression.
fn is_pattern(kind: Option<&str>, value: &str) -> Result<bool, String> {
    match kind {
        None | Some("Exact") => Ok(false),
        Some("RegularExpression") => check_pattern(value, value).map(|()| true),
        Some(other) => Err(format!("the type {other} is not supported")),
    }
}
