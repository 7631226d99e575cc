//! A line of the input with its block. It remembers whether the translation used it, so that no
//! line can get lost without a note.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fmt,
    rc::Rc,
    str::FromStr,
};

use super::reasons;

const LEFT_OUT: &str = "left out";

/// A line of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    /// The position among the lines of all files.
    pub(super) order: usize,
    pub(super) file: Rc<str>,
    /// Counted from 1.
    pub(super) line: usize,
}

/// Says why a line was left out, or how its meaning changed.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Note {
    pub(super) location: Location,
    pub(super) text: String,
}

#[derive(Debug, Default)]
pub(super) struct Statement {
    pub(super) location: Location,
    /// Names the statement in notes. It has no values, because those may be passwords.
    pub(super) label: String,
    pub(super) words: Vec<String>,
    pub(super) children: Vec<Statement>,
    is_used: Cell<bool>,
    is_lost: Cell<bool>,
    notes: RefCell<BTreeSet<String>>,
}

/// A time in seconds with an optional fraction, as milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Timer(pub(super) u32);

impl Statement {
    pub(super) fn new(location: Location, words: Vec<String>) -> Self {
        Self {
            location,
            label: words.first().cloned().unwrap_or_default(),
            words,
            ..Self::default()
        }
    }

    /// The word at `index`, or an empty one. The keyword has index 0.
    pub(super) fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// The words after the keyword.
    pub(super) fn arguments(&self) -> &[String] {
        self.words.get(1..).unwrap_or_default()
    }

    /// Counts this statement as carried over. Its children need their own calls.
    pub(super) fn used(&self) -> &Self {
        self.is_used.set(true);
        self
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.get()
    }

    /// The children with one of `keywords`, which `|` separates. They do not count as used.
    pub(super) fn named(&self, keywords: &str) -> Vec<&Self> {
        let is_named = |child: &&Self| keywords.split('|').any(|one| one == child.word(0));
        self.children.iter().filter(is_named).collect()
    }

    /// Uses all children with one of `keywords`.
    pub(super) fn all(&self, keywords: &str) -> Vec<&Self> {
        self.named(keywords).into_iter().map(Self::used).collect()
    }

    /// Uses the last child with one of `keywords`.
    pub(super) fn last(&self, keywords: &str) -> Option<&Self> {
        last_of(self.named(keywords))
    }

    /// Uses the last such line of the root's `global_defs`.
    pub(super) fn global(&self, keyword: &str) -> Option<&Self> {
        let blocks = self.all("global_defs").into_iter();
        last_of(blocks.flat_map(|block| block.named(keyword)).collect())
    }

    /// Uses the last child with one of `keywords`, and reads its value.
    pub(super) fn setting<T: FromStr>(&self, keywords: &str) -> Option<(&Self, T)> {
        self.last(keywords)?.value()
    }

    /// Reads the only argument. If that fails, the statement is lost.
    pub(super) fn value<T: FromStr>(&self) -> Option<(&Self, T)> {
        let Some(value) = self.words.get(1).and_then(|word| word.parse().ok()) else {
            self.lose("its value is missing, malformed or out of range");
            return None;
        };
        if self.words.len() > 2 {
            self.change("only its first value counts");
        }
        Some((self, value))
    }

    /// Notes that this statement and its block are not carried over.
    pub(super) fn lose(&self, reason: &str) {
        self.is_lost.set(true);
        self.lose_part(reason);
    }

    /// Notes that something from this statement is not carried over.
    pub(super) fn lose_part(&self, reason: &str) {
        let note = format!("{LEFT_OUT}: {reason}");
        self.notes.borrow_mut().insert(note);
    }

    /// Notes that this statement is carried over with another meaning.
    pub(super) fn change(&self, difference: &str) {
        let note = format!("changed: {difference}");
        self.notes.borrow_mut().insert(note);
    }

    fn has_loss(&self) -> bool {
        let notes = self.notes.borrow();
        notes.iter().any(|note| note.starts_with(LEFT_OUT))
    }

    /// Collects the notes of all statements in this block, and adds one for each unused statement.
    pub(super) fn report(&self, notes: &mut BTreeSet<Note>) {
        for child in &self.children {
            if !child.is_used() && !child.is_lost.get() {
                child.lose(reasons::of(child.word(0)));
            }
            let is_rule = child.label.starts_with('-');
            let is_whole = child.is_lost.get() && !child.children.is_empty() && !is_rule;
            let block = if is_whole { " { ... }" } else { "" };
            notes.extend(child.notes.borrow().iter().map(|note| Note {
                location: child.location.clone(),
                text: format!("{}{block}: {note}", child.label.escape_debug()),
            }));
            if is_rule && child.has_loss() {
                // In ipvsadm's format, a service's servers are in no block that a reader could see.
                let servers = child
                    .children
                    .iter()
                    .filter(|one| one.location != child.location);
                notes.extend(servers.map(|server| Note {
                    location: server.location.clone(),
                    text: format!("{}: {LEFT_OUT}: see {}", server.label, child.location),
                }));
            }
            if !child.is_lost.get() {
                child.report(notes);
            }
        }
    }
}

fn last_of(mut statements: Vec<&Statement>) -> Option<&Statement> {
    let last = statements.pop()?;
    for earlier in statements {
        earlier.lose("a later line replaces it");
    }
    Some(last.used())
}

impl FromStr for Timer {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let seconds: f64 = text.parse().map_err(drop)?;
        let is_in_range = (0.0..=86_400.0).contains(&seconds);
        is_in_range
            .then(|| Self((seconds * 1000.0).round() as u32))
            .ok_or(())
    }
}

impl fmt::Display for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 % 1000 {
            0 => write!(f, "{}s", self.0 / 1000),
            _ => write!(f, "{}ms", self.0),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.text)
    }
}
