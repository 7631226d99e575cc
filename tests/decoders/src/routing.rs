//! The inputs that decide about a request: an Ingress's annotations, a path, and a password.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fairlead_api::ingress::{
    Options, Path,
    route::{self, Route},
};
use fairlead_routing::{Location, Login, Users};
use http::{HeaderMap, HeaderValue, Uri, header::AUTHORIZATION};
use serde_json::{Map, Value, json};

use crate::{Outcome, Refusal, first_word};

/// The input is an Ingress's path, and then a line `NAME VALUE` for each annotation, without ingress-nginx's prefix.
/// If it begins with `match `, the rest is the match of an IngressRoute instead.
///
/// # Errors
/// An annotation, the path or the match is not honoured.
pub fn annotations(input: &[u8]) -> Outcome {
    let text = str::from_utf8(input).map_err(Refusal::new)?;
    if let Some(rule) = text.strip_prefix("match ") {
        return route_match(rule);
    }
    let mut lines = text.split('\n');
    let path = json!({"path": lines.next(), "pathType": "ImplementationSpecific", "backend": {}});
    let annotations = lines.filter_map(|line| {
        let (name, value) = line.split_once(' ')?;
        Some((
            format!("nginx.ingress.kubernetes.io/{name}"),
            Value::from(value),
        ))
    });
    let annotations: Map<String, Value> = annotations.collect();
    let ingress = serde_json::from_value(json!({"metadata": {"annotations": annotations}}));
    let (options, findings) = Options::read("shop", &ingress.unwrap());
    assert!(findings.is_sorted_by_key(|finding| !finding.stops));
    assert_eq!(options.guard_missing_in(&options), None);
    Path::of(&serde_json::from_value(path).unwrap(), &options).map_err(Refusal::new)?;
    (findings.first()).map_or(Ok(()), |finding| Err(Refusal::new(&finding.message)))
}

fn route_match(rule: &str) -> Outcome {
    let object = json!({"metadata": {"name": "a"}, "spec": {"routes": [{"match": rule}]}});
    let ingress = route::ingresses(route::GROUPS[0], &object, false).remove(0);
    let read = Route::of(&ingress).unwrap();
    let [served, claimed] =
        [ingress, route::claimant(&object)].map(|one| one.spec.unwrap().rules.unwrap());
    assert!(served.iter().all(|one| claimed.contains(one)));
    read.problem
        .map_or(Ok(()), |(_, why)| Err(Refusal::new(why)))
}

/// The input is a request's host, a space, and its target.
///
/// # Errors
/// The proxy refuses the request.
pub fn location(input: &[u8]) -> Outcome {
    let spell = |host: &[u8], target: &[u8]| {
        let host = HeaderValue::from_bytes(host).map_err(Refusal::new)?;
        let uri = Uri::try_from(target).map_err(Refusal::new)?;
        let location = Location::of(&host, &uri).map_err(|why| Refusal(format!("{why:?}")))?;
        let (method, headers) = (http::Method::GET, HeaderMap::new());
        let request = location.request(&method, &headers);
        Ok::<_, Refusal>((request.host.to_owned(), request.path.to_owned()))
    };
    let (host, target) = first_word(input);
    let (host, path) = spell(host, target)?;
    assert!(!host.contains(['/', '@', '?', '#', '\\']), "{host}");
    assert!(path.starts_with('/') && !path.contains("//"), "{path}");
    assert!(!path.split('/').any(|part| part == "." || part == ".."));
    let again = spell(host.as_bytes(), path.as_bytes()).unwrap();
    assert_eq!(again, (host, path));
    Ok(())
}

/// The input is `NAME:PASSWORD`, a space, and a file of htpasswd.
///
/// # Errors
/// The client is refused.
pub fn passwords(input: &[u8]) -> Outcome {
    let (credentials, file) = first_word(input);
    let file = str::from_utf8(file).map_err(Refusal::new)?;
    let users = Users::of_file(file);
    let log_in = |credentials: &[u8]| {
        let value = format!("Basic {}", STANDARD.encode(credentials));
        let headers =
            HeaderMap::from_iter([(AUTHORIZATION, value.parse::<HeaderValue>().unwrap())]);
        match users.login(&headers) {
            Login::Refused => false,
            Login::Known => true,
            // Other crates compute these hashes, for up to a second.
            Login::Unchecked(_) if ["$2", "$5$", "$6$"].iter().any(|slow| file.contains(slow)) => {
                false
            }
            Login::Unchecked(check) => check.run(),
        }
    };
    if !log_in(credentials) {
        return Err(Refusal::new("the password is wrong"));
    }
    assert!(log_in(credentials));
    assert!(!log_in(&[credentials, &b"x"[..]].concat()));
    Ok(())
}
