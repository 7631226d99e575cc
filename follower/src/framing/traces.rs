//! Recognises the lines of stack traces, and the logger's line before them.
//!
//! Some lines look like any other, such as `Error: no stock`. They are in doubt, and belong to the record only if a
//! later line proves it, as a frame does.

use crate::level::Level;

/// So many lines in a row may be in doubt. They are read again if the doubt stays.
const DOUBTS_MAX: u8 = 20;
const TRACEBACK: &[u8] = b"Traceback (most recent call last):";
const PYTHON_STACK: &[u8] = b"Stack (most recent call last):";
const PYTHON_LINKS: [&[u8]; 2] = [
    b"During handling of the above exception",
    b"The above exception was the direct cause",
];
/// Java and .NET begin so with an exception that nobody has caught.
const UNCAUGHT: [&[u8]; 2] = [b"Exception in thread ", b"Unhandled exception. "];
const GO_STARTS: [&[u8]; 2] = [b"panic: ", b"fatal error: "];
const GO_LINES: [&[u8]; 5] = [
    b"[signal ",
    b"created by ",
    b"runtime stack:",
    b"exit status ",
    b"...",
];

/// The end of a record so far.
#[derive(Clone, Copy, Default)]
pub(super) struct State {
    kind: Kind,
    /// The number of its last lines that are in doubt.
    doubts: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Kind {
    /// Any line, which may be a logger's.
    #[default]
    Plain,
    /// Such a line, and indented ones.
    Indented,
    /// An exception's name and message, which may have several lines.
    Message,
    /// Frames of Java, Node.js or .NET. No further exception begins here without a word such as `Caused by`.
    Frames,
    /// Node.js reports a crash with a file's name, a line of it, a line of carets, and the exception.
    NodeFile,
    NodeSource,
    NodeCarets,
    PythonFrames,
    PythonException,
    /// A sentence has announced another traceback.
    PythonLink,
    Go,
}

impl State {
    /// After a record's first line, unless nothing can continue it.
    pub(super) fn begin(text: &[u8]) -> Option<Self> {
        Self::sure(match text {
            [b'{', .., b'}'] => return None,
            [] => Kind::Frames,
            [b'0'..=b'9' | b'[', ..] => Kind::Plain,
            _ if text.starts_with(TRACEBACK) => Kind::PythonFrames,
            _ if starts_with_any(text, &GO_STARTS) || is_goroutine(text) => Kind::Go,
            _ if starts_with_any(text, &UNCAUGHT) || exception(text).is_some() => Kind::Message,
            _ if is_file_and_line(text) => Kind::NodeFile,
            _ => Kind::Plain,
        })
    }

    /// Whether all lines so far belong to the record.
    pub(super) fn is_sure(self) -> bool {
        self.doubts == 0
    }

    /// After this line, if it may continue the record that began with `first`.
    pub(super) fn follow(self, first: &[u8], text: &[u8]) -> Option<Self> {
        match (self.kind, text) {
            (_, [b' ' | b'\t', ..]) => self.follow_indented(text),
            // The usual case: the next line of a logger.
            (Kind::Plain, [b'0'..=b'9' | b'[' | b'{', ..]) => None,
            (Kind::PythonFrames, _) => self.alike(Kind::PythonException),
            (Kind::PythonException | Kind::PythonLink | Kind::Go, []) => self.alike(self.kind),
            (Kind::Go, _) => {
                let is_own =
                    is_goroutine(text) || is_call(text) || starts_with_any(text, &GO_LINES);
                is_own.then_some(self)
            }
            (Kind::NodeSource, [b'^', ..]) => Self::sure(Kind::NodeCarets),
            (Kind::NodeFile, _) => self.doubtful(Kind::NodeSource),
            // Spring Boot leaves a line empty before an exception, and Python and Node.js between their parts.
            (_, []) => self.doubtful(self.kind),
            _ => self.follow_words(first, text),
        }
    }

    fn follow_indented(self, text: &[u8]) -> Option<Self> {
        let inner = text.trim_ascii_start();
        match self.kind {
            // An uncaught exception has come up to the program's top. It has nothing to do with the line before.
            Kind::PythonFrames if !self.is_sure() && is_python_top(inner) => None,
            Kind::PythonFrames | Kind::Go => Self::sure(self.kind),
            Kind::PythonException | Kind::PythonLink => self.alike(self.kind),
            _ if starts_with_any(inner, &[b"at ", b"... "]) => Self::sure(Kind::Frames),
            _ if inner.starts_with(b"---> ") => Self::sure(Kind::Message),
            Kind::NodeSource if inner.starts_with(b"^") => Self::sure(Kind::NodeCarets),
            Kind::NodeFile => self.alike(Kind::NodeSource),
            Kind::Plain => self.alike(Kind::Indented),
            kind => self.alike(kind),
        }
    }

    /// For a line that is neither empty nor indented.
    fn follow_words(self, first: &[u8], text: &[u8]) -> Option<Self> {
        use Kind::{Frames, Indented, Message, NodeCarets, Plain, PythonException, PythonLink};
        let (kind, is_sure) = (self.kind, self.is_sure());
        if starts_with_any(text, &PYTHON_LINKS) && kind != Plain {
            return Self::sure(PythonLink);
        }
        if text.starts_with(TRACEBACK) {
            return match kind {
                PythonLink => Self::sure(Kind::PythonFrames),
                Plain | Indented | Message if is_sure && reports_trouble(first) => {
                    Self::sure(Kind::PythonFrames)
                }
                Plain | Indented if is_sure => self.doubtful(Kind::PythonFrames),
                _ => None,
            };
        }
        if is_sure && kind != PythonLink {
            if text.starts_with(b"Caused by: ") {
                return Self::sure(Message);
            }
            // Go's HTTP server prints a line of its own before the trace.
            if is_goroutine(text) {
                return Self::sure(Kind::Go);
            }
            // Node.js prints an error's properties in braces after its frames.
            let ends_properties = text == b"}" && kind != Plain;
            if ends_properties || starts_with_any(text, &[PYTHON_STACK, b"--- End of "]) {
                return Self::sure(Frames);
            }
        }
        let is_own = match (kind, exception(text)) {
            (Frames, None) if text.starts_with(b"Node.js v") => return Self::sure(Frames),
            (NodeCarets, Some(_)) => true,
            // Java and .NET give an uncaught exception other first words, so this one was logged.
            (Plain | Indented, Some(name)) => name.contains(&b'.') || reports_trouble(first),
            (Message, Some(name)) => is_sure && name.contains(&b'.'),
            (Message | PythonException, None) if !begins_record(text) => {
                return self.doubtful(kind);
            }
            _ => false,
        };
        self.doubtful(Message).filter(|_| is_own)
    }

    fn sure(kind: Kind) -> Option<Self> {
        Some(Self { kind, doubts: 0 })
    }

    fn doubtful(self, kind: Kind) -> Option<Self> {
        let doubts = self.doubts + 1;
        (doubts <= DOUBTS_MAX).then_some(Self { kind, doubts })
    }

    /// For a line that belongs to the one before it.
    fn alike(self, kind: Kind) -> Option<Self> {
        match self.is_sure() {
            true => Self::sure(kind),
            false => self.doubtful(kind),
        }
    }
}

/// The name in `java.io.IOException: closed`, `TypeError [ERR_X]: no` or `Npgsql.PostgresException (0x80004005): no`.
fn exception(text: &[u8]) -> Option<&[u8]> {
    let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'$');
    let (name, rest) = text.split_at(text.iter().take_while(|byte| is_of_name(byte)).count());
    if !matches!(
        rest,
        [] | [b':'] | [b':', b' ', ..] | [b' ', b'[' | b'(', ..]
    ) {
        return None;
    }
    let class = name.rsplit(|byte| *byte == b'.').next()?;
    let is_class = name.first()?.is_ascii_alphabetic() && class.first()?.is_ascii_uppercase();
    let is_telling = class.ends_with(b"Error") || class.ends_with(b"Exception");
    (is_class && (is_telling || class.len() < name.len())).then_some(name)
}

/// Whether a logger's line is of the sort that an exception follows.
fn reports_trouble(line: &[u8]) -> bool {
    let start = &line[..line.len().min(512)];
    let says = |word: &str| {
        let mut windows = start.windows(word.len());
        windows.any(|window| window.eq_ignore_ascii_case(word.as_bytes()))
    };
    match Level::of(line) {
        Some(level) => level >= Level::Warning,
        None => ["error", "exception", "fail", "warn"].into_iter().any(says),
    }
}

/// Whether a line looks more like a logger's next than like a part of an exception's message.
fn begins_record(text: &[u8]) -> bool {
    matches!(
        text,
        [b'0'..=b'9', ..] | [b'[', b'0'..=b'9', ..] | [b'{', .., b'}']
    ) || starts_with_any(text, &UNCAUGHT)
        || starts_with_any(text, &GO_STARTS)
        || Level::of(text).is_some()
}

/// `File "/app/main.py", line 9, in <module>`
fn is_python_top(frame: &[u8]) -> bool {
    frame.ends_with(b"in <module>") || frame.ends_with(b"in _run_module_as_main")
}

/// `/app/main.js:9`
fn is_file_and_line(text: &[u8]) -> bool {
    let digits = || text.iter().rev().take_while(|byte| byte.is_ascii_digit());
    starts_with_any(text, &[b"/", b"node:", b"file://"])
        && digits().next().is_some()
        && text[..text.len() - digits().count()].ends_with(b":")
}

/// `goroutine 1 [running]:`
fn is_goroutine(text: &[u8]) -> bool {
    text.starts_with(b"goroutine ") && text.ends_with(b"]:")
}

/// `main.(*Server).run(0xc000010000, {0x1, 0x2})`
fn is_call(text: &[u8]) -> bool {
    let first = text.iter().find(|byte| matches!(byte, b' ' | b'('));
    first == Some(&b'(') && text.ends_with(b")")
}

#[inline]
fn starts_with_any(text: &[u8], prefixes: &[&[u8]]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}
