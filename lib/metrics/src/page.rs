//! The text exposition format, version 0.0.4.

use std::fmt::Display;

use crate::Histogram;

/// The media type of a [`Page`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The answer to one scrape.
#[derive(Debug, Default)]
pub struct Page(String);

/// The type of a metric.
#[derive(Clone, Copy, Debug)]
pub enum Type {
    /// It only grows.
    Counter,
    /// It goes up and down.
    Gauge,
    /// A [`Histogram`].
    Histogram,
}

/// Takes the samples of one metric, which the format wants together.
#[derive(Debug)]
pub struct Family<'a> {
    page: &'a mut Page,
    name: &'static str,
}

impl Page {
    /// Begins a metric. `help` is one line without backslashes.
    pub fn family(&mut self, name: &'static str, kind: Type, help: &str) -> Family<'_> {
        let kind = match kind {
            Type::Counter => "counter",
            Type::Gauge => "gauge",
            Type::Histogram => "histogram",
        };
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        Family { page: self, name }
    }

    /// The text.
    pub fn finish(self) -> String {
        self.0
    }
}

impl Family<'_> {
    /// Adds a sample. `labels` is empty or comes from [`labels`].
    pub fn sample(&mut self, labels: &str, value: impl Display) {
        self.line("", labels, &value);
    }

    /// Adds the buckets, the sum and the count of a histogram.
    pub fn histogram(&mut self, labels: &str, histogram: &Histogram) {
        self.buckets(
            labels,
            histogram.bounds_s,
            histogram.counts(),
            histogram.sum_s(),
        );
    }

    /// Adds a histogram that was counted elsewhere. `counts` has one number for each bound and one for the rest, and is
    /// not cumulative.
    pub fn buckets(
        &mut self,
        labels: &str,
        bounds_s: &[f64],
        counts: impl Iterator<Item = u64>,
        sum_s: f64,
    ) {
        let separator = if labels.is_empty() { "" } else { "," };
        let mut total = 0;
        for (index, count) in counts.enumerate() {
            total += count;
            let bound = bounds_s
                .get(index)
                .map_or("+Inf".to_owned(), |bound| bound.to_string());
            self.line(
                "_bucket",
                &format!("{labels}{separator}le=\"{bound}\""),
                &total,
            );
        }
        self.line("_sum", labels, &sum_s);
        self.line("_count", labels, &total);
    }

    fn line(&mut self, suffix: &str, labels: &str, value: &dyn Display) {
        let name = self.name;
        self.page.0 += &match labels {
            "" => format!("{name}{suffix} {value}\n"),
            labels => format!("{name}{suffix}{{{labels}}} {value}\n"),
        };
    }
}

/// `a="1",b="2"`, with the values escaped.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let length = pairs
        .iter()
        .map(|(name, value)| name.len() + value.len() + 4);
    let mut text = String::with_capacity(length.sum());
    for (name, value) in pairs {
        if !text.is_empty() {
            text.push(',');
        }
        text.push_str(name);
        text.push_str("=\"");
        for character in value.chars() {
            match character {
                '\n' => text.push_str("\\n"),
                '\\' | '"' => text.extend(['\\', character]),
                _ => text.push(character),
            }
        }
        text.push('"');
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn buckets_are_cumulative_and_labels_escaped() {
        let histogram = Histogram::new(&[0.5, 1.0]);
        for ms in [500, 750, 2000] {
            histogram.observe(Duration::from_millis(ms));
        }
        let mut page = Page::default();
        page.family("g", Type::Gauge, "G.").sample("", 7);
        let labels = labels(&[("a", "\"\n")]);
        page.family("h", Type::Histogram, "H.")
            .histogram(&labels, &histogram);
        let expected = r#"# HELP g G.
# TYPE g gauge
g 7
# HELP h H.
# TYPE h histogram
h_bucket{a="\"\n",le="0.5"} 1
h_bucket{a="\"\n",le="1"} 2
h_bucket{a="\"\n",le="+Inf"} 3
h_sum{a="\"\n"} 3.25
h_count{a="\"\n"} 3
"#;
        assert_eq!(page.finish(), expected);
    }
}
