//! The response to one scrape, in the text format 0.0.4.

use std::{fmt, mem};

use crate::{
    Histogram, Number, Section,
    samples::{HEADER_LINES, Label, Samples, Type},
    section::Outline,
};

/// Samples are encoded in batches, so that their buffers stay in the processor's cache.
const BATCH_SAMPLES: usize = 256;
/// A streamed page passes its text on when it has this much.
const PART_BYTES: usize = 64 * 1024;

type Sink = Box<dyn FnMut(Option<String>) + Send>;

/// The response to one scrape. Pages without a common metric can be joined as texts.
#[derive(Default)]
pub struct Page {
    text: String,
    /// The newest metric's samples that are not in the text yet.
    open: Option<Samples>,
    sink: Option<Sink>,
    /// Only a page that becomes a [`Section`] has it. Such a page has no headers.
    outline: Option<Outline>,
}

/// Takes the samples of one metric, which the format wants together. No two may have the same labels.
#[derive(Debug)]
pub struct Family<'a>(&'a mut Page);

impl Page {
    /// Lets `write` fill a page that is never whole in memory. `sink` gets its parts, and then `None`.
    pub fn stream(
        sink: impl FnMut(Option<String>) + Send + 'static,
        write: impl FnOnce(&mut Self),
    ) {
        let mut page = Self {
            sink: Some(Box::new(sink)),
            ..Self::default()
        };
        write(&mut page);
        let mut sink = page.sink.take().expect("only this function takes it");
        let rest = page.finish();
        if !rest.is_empty() {
            sink(Some(rest));
        }
        sink(None);
    }

    /// Begins a metric. `name` is the whole name, with its unit and `_total`.
    pub fn family(&mut self, name: &'static str, kind: Type, help: &'static str) -> Family<'_> {
        let mut samples = Samples::new(name, kind, help);
        if let Some(outline) = &mut self.outline {
            outline.begin_metric();
            samples.is_continuation = true;
        }
        self.replace_open(Some(samples));
        Family(self)
    }

    /// Adds the metrics that `write` begins, each with its samples from all `sections`. `write` must add no sample.
    ///
    /// # Panics
    /// If a section has fewer metrics. All must have those of `write`, in the same order.
    pub fn merge(&mut self, write: impl FnOnce(&mut Self), sections: &[&Section]) {
        self.replace_open(None);
        let mut headers = Self::default();
        write(&mut headers);
        let headers = headers.finish();
        let lines = Vec::from_iter(headers.split_inclusive('\n'));
        for (metric, header) in lines.chunks(HEADER_LINES).enumerate() {
            self.text.push_str(&header.concat());
            for section in sections {
                self.text.push_str(section.lines_of(metric));
                self.pass_on();
            }
        }
    }

    pub(crate) fn outlined(outline: Outline, write: impl FnOnce(&mut Self)) -> (String, Outline) {
        let mut page = Self {
            outline: Some(outline),
            ..Self::default()
        };
        write(&mut page);
        let outline = page.outline.take().expect("only this function takes it");
        (page.finish(), outline)
    }

    /// The text.
    pub fn finish(mut self) -> String {
        self.replace_open(None);
        self.text
    }

    /// The open metric's samples, with space for another.
    fn batch(&mut self) -> &mut Samples {
        if let Some(full) = self.open.as_ref().filter(|it| it.count() >= BATCH_SAMPLES) {
            let next = full.continuation();
            self.replace_open(Some(next));
        }
        self.open.as_mut().expect("a family has opened it")
    }

    fn replace_open(&mut self, next: Option<Samples>) {
        if let Some(samples) = mem::replace(&mut self.open, next) {
            samples.append_to(&mut self.text);
        }
        self.pass_on();
    }

    fn pass_on(&mut self) {
        if let Some(sink) = &mut self.sink
            && self.text.len() >= PART_BYTES
        {
            let next = String::with_capacity(2 * PART_BYTES);
            sink(Some(mem::replace(&mut self.text, next)));
        }
    }
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Page").finish_non_exhaustive()
    }
}

impl Family<'_> {
    /// In a [`Section`], gives the next samples to the object with this number. The numbers must rise.
    pub fn begin_object(&mut self, number: usize) {
        if let Some(outline) = &mut self.0.outline {
            outline.begin_object(number);
        }
    }

    /// Adds a sample.
    pub fn sample(&mut self, labels: &[Label<'_>], value: impl Number) {
        self.sample_with(labels, &[], value);
    }

    /// Adds a sample that has the labels of both lists.
    pub fn sample_with(&mut self, labels: &[Label<'_>], more: &[Label<'_>], value: impl Number) {
        self.0.batch().push(labels, more, value.to_f64());
        if let Some(outline) = &mut self.0.outline {
            outline.add_line();
        }
    }

    /// Adds the buckets, the sum and the count of a histogram.
    pub fn histogram(&mut self, labels: &[Label<'_>], histogram: &Histogram) {
        let (bounds_s, sum_s) = (histogram.bounds_s, histogram.sum_s());
        self.buckets(labels, bounds_s, histogram.counts(), sum_s);
    }

    /// Adds a histogram that was counted elsewhere. `counts` has one number for each bound and one for the rest, and is
    /// not cumulative.
    pub fn buckets(
        &mut self,
        labels: &[Label<'_>],
        bounds_s: &[f64],
        counts: impl Iterator<Item = u64>,
        sum_s: f64,
    ) {
        let bounds = bounds_s.iter().copied().chain([f64::INFINITY]);
        self.0
            .batch()
            .push_histogram(labels, bounds.zip(counts), sum_s);
    }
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
        let mut family = page.family("h", Type::Histogram, "H.");
        family.histogram(&[("a", "\"\n\\")], &histogram);
        family.buckets(&[], &[0.000_05], [4, 1].into_iter(), 0.5);
        let expected = r#"# HELP h H.
# TYPE h histogram
h_bucket{a="\"\n\\",le="0.5"} 1
h_bucket{a="\"\n\\",le="1"} 2
h_bucket{a="\"\n\\",le="+Inf"} 3
h_sum{a="\"\n\\"} 3.25
h_count{a="\"\n\\"} 3
h_bucket{le="0.00005"} 4
h_bucket{le="+Inf"} 5
h_sum 0.5
h_count 5
"#;
        assert_eq!(page.finish(), expected);
    }

    /// Kubernetes' parser takes a sample for untyped unless its `TYPE` line has the whole name.
    #[test]
    fn names_and_types_are_written_as_given() {
        for (name, kind, word) in [
            ("a_total", Type::Counter, "counter"),
            ("a_total", Type::Gauge, "gauge"),
            ("a_info", Type::Gauge, "gauge"),
            ("a_OutSegs", Type::Untyped, "untyped"),
        ] {
            let mut page = Page::default();
            page.family(name, kind, "A.").sample(&[], 7);
            let expected = format!("# HELP {name} A.\n# TYPE {name} {word}\n{name} 7\n");
            assert_eq!(page.finish(), expected);
        }
    }

    #[test]
    fn whole_numbers_have_no_fraction() {
        for (value, text) in [
            (3.0, "3"),
            (-3.0, "-3"),
            (0.25, "0.25"),
            (1_790_000_000.0, "1790000000"),
            (f64::INFINITY, "+Inf"),
            (f64::NAN, "NaN"),
        ] {
            let mut page = Page::default();
            let mut family = page.family("g", Type::Gauge, "G.");
            family.sample_with(&[("a", "")], &[("b", "é")], value);
            let line = format!("g{{a=\"\",b=\"é\"}} {text}");
            assert_eq!(page.finish().lines().last(), Some(&*line));
        }
    }

    #[test]
    fn long_metric_has_one_header_and_comes_in_small_parts() {
        let (sender, parts) = std::sync::mpsc::channel();
        let sink = move |part| sender.send(part).unwrap();
        let mut expected = "# HELP a A.\n# TYPE a gauge\n".to_owned();
        Page::stream(sink, |page| {
            let mut family = page.family("a", Type::Gauge, "A.");
            for number in 0..20_000 {
                family.sample(&[("n", number.to_string().as_str())], number);
                expected += &format!("a{{n=\"{number}\"}} {number}\n");
            }
        });
        let mut parts = Vec::from_iter(parts);
        assert_eq!(parts.pop(), Some(None));
        let parts = Vec::from_iter(parts.into_iter().map(Option::unwrap));
        assert!(parts.iter().all(|part| part.len() < 2 * PART_BYTES));
        assert!(parts.concat() == expected);
    }
}
