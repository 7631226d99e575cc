//! A batch of samples of one metric, as a collector of `prometheus-client`.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{
        DescriptorEncoder, EncodeLabel, EncodeLabelSet, LabelSetEncoder, MetricEncoder, NoLabelSet,
        prometheus_text,
    },
    metrics::MetricType,
    registry::Registry,
};

const COUNTER_SUFFIX: &str = "_total";
/// The encoder begins each batch with `# HELP` and `# TYPE`, which a page may have only once for a metric.
pub(crate) const HEADER_LINES: usize = 2;
/// The encoder's spelling of the scheduler's smallest bound, and the published one. To Prometheus 2 they are two series.
const RESPELLED: (&str, &str) = (r#"{le="5e-05"}"#, r#"{le="0.00005"}"#);

/// A label's name and value. The value may be any text.
pub type Label<'a> = (&'static str, &'a str);

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// It only grows. Its name must end in `_total`.
    Counter,
    /// It goes up and down. It may have any name.
    Gauge,
    /// A [`Histogram`](crate::Histogram).
    Histogram,
    /// For a counter whose established name lacks `_total`, such as `node_vmstat_pgmajfault`.
    Untyped,
}

/// All samples share four buffers, so neither a sample nor a label allocates.
#[derive(Debug)]
pub(crate) struct Samples {
    name: &'static str,
    kind: Type,
    help: &'static str,
    samples: Vec<Sample>,
    /// Each label's name, and the length of its value in `values`.
    labels: Vec<(&'static str, usize)>,
    values: String,
    /// Upper bounds, with counts that are not cumulative.
    buckets: Vec<(f64, u64)>,
    /// Whether an earlier batch or section has the metric's header.
    pub(crate) is_continuation: bool,
}

/// A value or a histogram's sum, and where the sample ends in each buffer.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    value: f64,
    labels_end: usize,
    values_end: usize,
    buckets_end: usize,
}

/// The labels of one sample.
struct Labels<'a> {
    labels: &'a [(&'static str, usize)],
    values: &'a str,
}

/// Appends to a text, except for the first lines.
struct Output<'a> {
    text: &'a mut String,
    skipped_lines: usize,
}

impl Samples {
    pub(crate) fn new(name: &'static str, kind: Type, help: &'static str) -> Self {
        debug_assert!(
            kind != Type::Counter || name.ends_with(COUNTER_SUFFIX),
            "the counter {name} must end in {COUNTER_SUFFIX}, or be Type::Untyped"
        );
        Self {
            name,
            kind,
            help,
            samples: Vec::new(),
            labels: Vec::new(),
            values: String::new(),
            buckets: Vec::new(),
            is_continuation: false,
        }
    }

    pub(crate) fn push(&mut self, labels: &[Label<'_>], more: &[Label<'_>], value: f64) {
        for &(name, text) in labels.iter().chain(more) {
            self.labels.push((name, text.len()));
            self.values.push_str(text);
        }
        self.samples.push(Sample {
            value,
            labels_end: self.labels.len(),
            values_end: self.values.len(),
            buckets_end: self.buckets.len(),
        });
    }

    pub(crate) fn push_histogram(
        &mut self,
        labels: &[Label<'_>],
        buckets: impl Iterator<Item = (f64, u64)>,
        sum: f64,
    ) {
        self.buckets.extend(buckets);
        self.push(labels, &[], sum);
    }

    pub(crate) fn count(&self) -> usize {
        self.samples.len()
    }

    /// An empty batch for further samples of this metric.
    pub(crate) fn continuation(&self) -> Self {
        Self {
            is_continuation: true,
            samples: Vec::with_capacity(self.samples.len()),
            labels: Vec::with_capacity(self.labels.capacity()),
            values: String::with_capacity(self.values.capacity()),
            ..Self::new(self.name, self.kind, self.help)
        }
    }

    pub(crate) fn append_to(self, text: &mut String) {
        if self.is_continuation && self.samples.is_empty() {
            return;
        }
        let skipped_lines = if self.is_continuation {
            HEADER_LINES
        } else {
            0
        };
        let (kind, start) = (self.kind, text.len());
        // The encoder reads only registries, and a registry must own its contents.
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut output = Output {
            text,
            skipped_lines,
        };
        prometheus_text::encode(&mut output, &registry).expect("a String takes any text");
        let (encoded, published) = RESPELLED;
        if kind == Type::Histogram && text[start..].contains(encoded) {
            let respelled = text[start..].replace(encoded, published);
            text.replace_range(start.., &respelled);
        }
    }
}

impl fmt::Write for Output<'_> {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        while self.skipped_lines > 0 {
            let Some((_, rest)) = text.split_once('\n') else {
                return Ok(());
            };
            text = rest;
            self.skipped_lines -= 1;
        }
        self.text.push_str(text);
        Ok(())
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // The encoder appends the suffix to every counter's name.
        let (name, kind) = match (self.kind, self.name.strip_suffix(COUNTER_SUFFIX)) {
            (Type::Counter, Some(stem)) => (stem, MetricType::Counter),
            (Type::Counter | Type::Untyped, _) => (self.name, MetricType::Unknown),
            (Type::Gauge, _) => (self.name, MetricType::Gauge),
            (Type::Histogram, _) => (self.name, MetricType::Histogram),
        };
        let mut family = encoder.encode_descriptor(name, self.help, None, kind)?;
        let mut last = Sample::default();
        for sample in &self.samples {
            let labels = Labels {
                labels: &self.labels[last.labels_end..sample.labels_end],
                values: &self.values[last.values_end..sample.values_end],
            };
            let buckets = &self.buckets[last.buckets_end..sample.buckets_end];
            let mut series = family.encode_family(&labels)?;
            if self.kind == Type::Histogram {
                let count = buckets.iter().map(|(_, count)| count).sum();
                series.encode_histogram::<NoLabelSet>(sample.value, count, buckets, None)?;
            } else {
                encode_number(&mut series, sample.value)?;
            }
            last = *sample;
        }
        Ok(())
    }
}

/// In this format, the line of a counter differs from a gauge's only by the name.
fn encode_number(series: &mut MetricEncoder<'_>, value: f64) -> fmt::Result {
    let whole = value as i64;
    if whole as f64 == value {
        series.encode_gauge(&whole)
    } else {
        series.encode_gauge(&value)
    }
}

impl EncodeLabelSet for Labels<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        let mut rest = self.values;
        for &(name, length) in self.labels {
            let (value, after) = rest.split_at(length);
            EncodeLabel::encode(&(name, value), encoder.encode_label())?;
            rest = after;
        }
        Ok(())
    }
}
