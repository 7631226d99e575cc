//! Encoded samples that are kept for later pages.

use std::{iter, ops::Range, ptr};

use crate::Page;

/// The encoded samples of some objects. It can be [merged](Page::merge) into many pages.
#[derive(Debug)]
pub struct Section {
    objects: usize,
    text: Box<str>,
    /// For each metric in turn, where each object's lines begin in the text. The text's end follows.
    bounds: Box<[usize]>,
}

/// The bounds of a section that is being written. They count lines, because samples are encoded later.
pub(crate) struct Outline {
    objects: usize,
    metrics: usize,
    lines: usize,
    bounds: Vec<usize>,
}

impl Section {
    /// The samples that `write` adds to a page. It must [begin](crate::Family::begin_object) each object's samples.
    ///
    /// # Panics
    /// If `objects` is 0, or a sample is a histogram.
    pub fn new(objects: usize, write: impl FnOnce(&mut Page)) -> Self {
        assert!(objects > 0, "a section needs an object");
        let outline = Outline {
            objects,
            metrics: 0,
            lines: 0,
            bounds: Vec::new(),
        };
        let (text, mut outline) = Page::outlined(outline, write);
        // The last object ends where another metric would begin.
        outline.begin_metric();
        let ends = text.match_indices('\n').map(|(offset, _)| offset + 1);
        let starts = Vec::from_iter(iter::once(0).chain(ends));
        assert_eq!(starts.len(), outline.lines + 1, "a sample must be one line");
        Self {
            objects,
            // A copy, because an allocator may shrink a block in place and keep the rest.
            text: text.as_str().into(),
            bounds: outline.bounds.iter().map(|&line| starts[line]).collect(),
        }
    }

    /// Copies objects, each given by its section and its number there. All sections must have the same metrics.
    ///
    /// # Panics
    /// If `objects` is empty.
    pub fn gather(objects: &[(&Self, usize)]) -> Self {
        let runs = objects.chunk_by(|one, next| ptr::eq(one.0, next.0) && one.1 + 1 == next.1);
        let runs = Vec::from_iter(runs.map(|run| (run[0].0, run[0].1..run[0].1 + run.len())));
        let metrics = objects[0].0.metrics();
        let mut bounds = Vec::with_capacity(metrics * objects.len() + 1);
        let (mut pieces, mut length) = (Vec::new(), 0);
        for metric in 0..metrics {
            for (section, run) in &runs {
                let (starts, piece) = section.piece(metric, run.clone());
                bounds.extend(starts.iter().map(|start| start - starts[0] + length));
                length += piece.len();
                pieces.push(piece);
            }
        }
        bounds.push(length);
        Self {
            objects: objects.len(),
            text: pieces.concat().into(),
            bounds: bounds.into(),
        }
    }

    /// How many objects it has.
    pub fn objects(&self) -> usize {
        self.objects
    }

    pub(crate) fn lines_of(&self, metric: usize) -> &str {
        self.piece(metric, 0..self.objects).1
    }

    fn metrics(&self) -> usize {
        (self.bounds.len() - 1) / self.objects
    }

    /// Where some objects begin in a metric, and their lines.
    fn piece(&self, metric: usize, objects: Range<usize>) -> (&[usize], &str) {
        let bounds = &self.bounds[metric * self.objects..];
        let lines = &self.text[bounds[objects.start]..bounds[objects.end]];
        (&bounds[objects], lines)
    }
}

impl Outline {
    pub(crate) fn begin_metric(&mut self) {
        self.metrics += 1;
        self.begin_object(0);
    }

    /// Skipped objects get no lines.
    pub(crate) fn begin_object(&mut self, number: usize) {
        let count = (self.metrics - 1) * self.objects + number + 1;
        debug_assert!(number < self.objects && count >= self.bounds.len());
        self.bounds.resize(count, self.lines);
    }

    pub(crate) fn add_line(&mut self) {
        self.lines += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Type;

    /// An object has no, one or two lines in a metric.
    fn write(page: &mut Page, objects: &[u32]) {
        for (name, divisor) in [("all", 1), ("none", 1_000), ("few", 100), ("even", 2)] {
            let mut family = page.family(name, Type::Gauge, "Numbers.");
            let numbered = objects.iter().enumerate();
            for (number, object) in numbered.filter(|(_, object)| *object % divisor == 0) {
                family.begin_object(number);
                for line in 0..object % 3 {
                    family.sample(&[("n", &format!("é\n# HELP {object} {line}"))], line);
                }
            }
        }
    }

    fn section(objects: Range<u32>) -> Section {
        Section::new(objects.len(), |page| write(page, &Vec::from_iter(objects)))
    }

    fn assert_shows(sections: &[&Section], objects: &[u32]) {
        let [mut merged, mut whole] = [(); 2].map(|()| {
            let mut page = Page::default();
            page.family("before", Type::Gauge, "B.").sample(&[], 1);
            page
        });
        merged.merge(|page| write(page, &[]), sections);
        write(&mut whole, objects);
        assert_eq!(merged.finish(), whole.finish());
    }

    #[test]
    fn merged_sections_read_like_one_page() {
        let sections = [1..3, 3..4, 4..700].map(section);
        assert_shows(&sections.each_ref(), &Vec::from_iter(1..700));
        assert_shows(&[], &[]);
    }

    #[test]
    fn gathered_objects_keep_their_own_lines() {
        let [a, b] = &[1..6, 98..701].map(section);
        let some = Section::gather(&[(a, 0), (a, 1), (b, 2), (b, 602), (a, 2), (a, 4)]);
        assert_shows(&[&some], &[1, 2, 100, 700, 3, 5]);
        let fewer = Section::gather(&[(&some, 5), (&some, 1), (&some, 2)]);
        assert_shows(&[&fewer], &[5, 2, 100]);
    }
}
