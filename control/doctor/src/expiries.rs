//! The ends of the certificates that Ingresses and Gateways serve, for Prometheus.

use fairlead_api::shares::sort_in_turns;
use fairlead_metrics::{Page, Type};
use fairlead_views::{doctor::Subject, vitals::Certificate};

const SERIES_MAX: usize = 500;
const NAME: &str = "fairlead_served_certificate_expiration_timestamp_seconds";

/// The Secrets whose certificates end first, each with that second. The namespaces take turns.
#[derive(Debug, Default)]
pub(crate) struct Expiries(Vec<(i64, Subject)>);

impl Expiries {
    pub(crate) fn of(served: &[(Subject, Certificate)]) -> Self {
        let mut all = Vec::from_iter(served.iter().map(|(secret, it)| (it.end_s, secret)));
        all.sort_unstable();
        sort_in_turns(&mut all, |&(_, secret)| (secret.namespace.as_str(), 1));
        let first = all.into_iter().take(SERIES_MAX);
        Self(first.map(|(end_s, it)| (end_s, it.clone())).collect())
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let help =
            "The end of a certificate of an Ingress or a Gateway. Only the leader has this metric.";
        let mut family = page.family(NAME, Type::Gauge, help);
        for (end_s, secret) in &self.0 {
            let labels = [
                ("namespace", secret.namespace.as_str()),
                ("secret", secret.name.as_str()),
            ];
            family.sample(&labels, *end_s);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_namespace_shows_the_certificates_that_end_first() {
        let served = (0..=501).rev().map(|end_s: i64| {
            let certificate = Certificate {
                name: String::new(),
                begin_s: 0,
                end_s,
            };
            let namespace = if end_s == 501 { "bank" } else { "shop" };
            (
                Subject::new("Secret", namespace, &format!("s{end_s}")),
                certificate,
            )
        });
        let mut page = Page::default();
        Expiries::of(&Vec::from_iter(served)).write_metrics(&mut page);
        let text = page.finish();
        assert_eq!(text.matches("{namespace=").count(), SERIES_MAX);
        assert!(text.contains("{namespace=\"shop\",secret=\"s498\"} 498\n"));
        assert!(text.contains("{namespace=\"bank\",secret=\"s501\"} 501\n"));
        assert!(!text.contains("s499"));
    }
}
