//! Decides whether a line continues the record before it.

use fairlead_proto_follower::{self as follower, Pipeline};
use regex_automata::{meta::Regex, util::syntax};

/// Bounds the memory of a pattern, and the time to compile it.
const AUTOMATON_BYTES_MAX: usize = 1 << 20;
const TRACEBACK: &[u8] = b"Traceback (most recent call last):";
const PYTHON_LINKS: [&[u8]; 2] = [
    b"During handling of the above exception",
    b"The above exception was the direct cause",
];
const GO_STARTS: [&[u8]; 2] = [b"panic: ", b"fatal error: "];
const GO_LINES: [&[u8]; 5] = [
    b"[signal ",
    b"created by ",
    b"runtime stack:",
    b"exit status ",
    b"...",
];

#[derive(Default)]
pub(crate) enum Joining {
    #[default]
    StackTraces,
    None,
    Pattern(Regex),
}

/// The kind of line that a record ends with so far.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Plain,
    PythonFrames,
    PythonException,
    /// A sentence has announced another traceback.
    PythonLink,
    Go,
}

impl Joining {
    /// The error is for the pipeline's status.
    pub(crate) fn of(pipeline: &Pipeline) -> Result<Self, String> {
        match follower::Joining::try_from(pipeline.joining) {
            Ok(follower::Joining::StackTraces) => Ok(Self::StackTraces),
            Ok(follower::Joining::None) => Ok(Self::None),
            Ok(follower::Joining::Pattern) => Regex::builder()
                .configure(Regex::config().nfa_size_limit(Some(AUTOMATON_BYTES_MAX)))
                .syntax(syntax::Config::new().utf8(false))
                .build(&pipeline.continuation)
                .map(Self::Pattern)
                .map_err(|error| format!("the continuation pattern is unusable: {error}")),
            Err(_) => Err("this node does not know the way to join lines; upgrade it".into()),
        }
    }

    /// The state after a record's first line, unless nothing can continue it.
    pub(super) fn begin(&self, text: &[u8]) -> Option<State> {
        match self {
            Self::None => None,
            Self::Pattern(_) => Some(State::Plain),
            Self::StackTraces => match text {
                [b'{', .., b'}'] => None,
                _ if text.starts_with(TRACEBACK) => Some(State::PythonFrames),
                _ if starts_with_any(text, &GO_STARTS) || is_goroutine(text) => Some(State::Go),
                _ => Some(State::Plain),
            },
        }
    }

    /// The state after this line, if it continues the record.
    pub(super) fn follow(&self, state: State, text: &[u8]) -> Option<State> {
        match self {
            Self::None => None,
            Self::Pattern(pattern) => pattern.is_match(text).then_some(state),
            Self::StackTraces => follow_trace(state, text),
        }
    }
}

fn follow_trace(state: State, text: &[u8]) -> Option<State> {
    if matches!(text.first(), Some(b' ' | b'\t')) {
        return Some(state);
    }
    match state {
        State::Plain if text.starts_with(b"Caused by: ") => Some(state),
        // Go's HTTP server prints a line of its own before the trace.
        State::Plain => is_goroutine(text).then_some(State::Go),
        State::PythonFrames => Some(State::PythonException),
        _ if text.is_empty() => Some(state),
        State::PythonException => starts_with_any(text, &PYTHON_LINKS).then_some(State::PythonLink),
        State::PythonLink => text.starts_with(TRACEBACK).then_some(State::PythonFrames),
        State::Go => (is_goroutine(text) || is_call(text) || starts_with_any(text, &GO_LINES))
            .then_some(state),
    }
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

fn starts_with_any(text: &[u8], prefixes: &[&[u8]]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}
