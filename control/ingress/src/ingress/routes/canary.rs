//! Gives a canary its share of a route: by a header, then by a cookie, then by weight.

use fairlead_api::ingress::{self, Key, Options};
use fairlead_proto_proxy::{Field, Filters, Route, Target};

use crate::ingress::template::number;

/// ingress-nginx takes a smaller total for this one too.
const WEIGHT_TOTAL: u32 = 100;

/// Divides `route`, which has one match and one target, by weight. Returns the variants for the header and the cookie,
/// with their names. Each has one more condition than `route`, and so comes first; their positions order them.
pub(super) fn split(
    route: &mut Route,
    mut canary: Target,
    options: &Options,
) -> Vec<(&'static str, Route)> {
    let main = route.targets[0].clone();
    // Flagger and Argo Rollouts scale a canary to zero, and leave its Ingress.
    canary.filters = Some(Filters {
        spare_upstream: main.upstream.clone(),
        ..Filters::default()
    });
    let mut variants = Vec::new();
    let mut vary = |id: &'static str, key: Key, value: &str, is_pattern: bool, target: &Target| {
        let Some(name) = options.text(key) else {
            return;
        };
        let mut variant = route.clone();
        let fields = match key {
            Key::CanaryCookie => &mut variant.matches[0].cookies,
            _ => &mut variant.matches[0].headers,
        };
        fields.push(Field {
            name: name.to_owned(),
            value: value.to_owned(),
            is_pattern,
        });
        variant.targets = vec![target.clone()];
        variants.push((id, variant));
        route.position += 1;
    };
    let (header, cookie) = (Key::CanaryHeader, Key::CanaryCookie);
    if let Some(value) = options.text(Key::CanaryHeaderValue) {
        vary("header", header, value, false, &canary);
    } else if let Some(pattern) = options.text(Key::CanaryHeaderPattern) {
        vary("header", header, &ingress::anywhere(pattern), true, &canary);
    } else {
        vary("header", header, "always", false, &canary);
        vary("header-never", header, "never", false, &main);
    }
    vary("cookie", cookie, "always", false, &canary);
    vary("cookie-never", cookie, "never", false, &main);

    let total = number(options, Key::CanaryWeightTotal)
        .map_or(WEIGHT_TOTAL, |total| total.max(WEIGHT_TOTAL));
    let weight = number(options, Key::CanaryWeight).unwrap_or(0).min(total);
    route.targets[0].weight = total - weight;
    route.targets.push(Target { weight, ..canary });
    variants
}
