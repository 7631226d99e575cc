//! The ends of the certificates that Ingresses and Gateways serve, for Prometheus.

use fairlead_metrics::{Page, Type};
use fairlead_views::{doctor::Subject, vitals::Certificate};

const SERIES_MAX: usize = 500;
const NAME: &str = "fairlead_served_certificate_expiration_timestamp_seconds";

/// The Secrets whose certificates end first, each with that second.
#[derive(Debug, Default)]
pub(crate) struct Expiries(Vec<(i64, Subject)>);

impl Expiries {
    pub(crate) fn of(served: &[(Subject, Certificate)]) -> Self {
        let mut all = Vec::from_iter(served.iter().map(|(secret, it)| (it.end_s, secret)));
        all.sort_unstable();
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
    fn only_the_certificates_that_end_first_are_shown() {
        let served = (0..=500).rev().map(|end_s: i64| {
            let certificate = Certificate {
                name: String::new(),
                begin_s: 0,
                end_s,
            };
            (
                Subject::new("Secret", "shop", &format!("s{end_s}")),
                certificate,
            )
        });
        let mut page = Page::default();
        Expiries::of(&Vec::from_iter(served)).write_metrics(&mut page);
        let text = page.finish();
        assert_eq!(text.matches("{namespace=").count(), SERIES_MAX);
        assert!(text.contains("{namespace=\"shop\",secret=\"s499\"} 499\n"));
        assert!(!text.contains("s500"));
    }
}
