//! The first pass over a `keepalived.conf`: comments, `include`, `@ID`, `$NAME`, `~SEQ` and `~LST`,
//! as keepalived.conf(5) describes them.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    path::{self, Path, PathBuf},
    rc::Rc,
};

use anyhow::{Context, ensure};

use super::{
    statement::{Location, Note},
    text,
};

/// The most nested includes, loops and replacements. A cycle ends here.
const DEPTH_MAX: usize = 100;
/// The most lines and replacements in all.
const STEPS_MAX: usize = 2_000_000;
const INCLUDES: [&str; 6] = [
    "include", "includer", "includem", "includew", "includeb", "includea",
];

/// The values of a loop's variables in one round.
type Round = Vec<(String, String)>;

struct Preprocessor<'a> {
    config_id: &'a str,
    variables: HashMap<String, String>,
    steps: usize,
    lines: Vec<(Location, String)>,
    notes: &'a mut BTreeSet<Note>,
}

/// The lines that keepalived would parse, each with the location that produced it.
///
/// # Errors
/// The expansion does not end, or a loop is malformed.
pub(super) fn expand(
    path: &Path,
    text: &str,
    config_id: &str,
    notes: &mut BTreeSet<Note>,
) -> anyhow::Result<Vec<(Location, String)>> {
    let predefined = [("_INSTANCE", config_id), ("_HASH", "#"), ("_BANG", "!")];
    let variables = predefined.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut preprocessor = Preprocessor {
        config_id,
        variables: variables.into(),
        steps: 0,
        lines: Vec::new(),
        notes,
    };
    preprocessor.file(path, text, 0)?;
    Ok(preprocessor.lines)
}

impl Preprocessor<'_> {
    fn file(&mut self, path: &Path, text: &str, depth: usize) -> anyhow::Result<()> {
        let file: Rc<str> = path.display().to_string().into();
        let folder = path.parent().unwrap_or(Path::new(""));
        let absolute = path::absolute(folder.join(".")).unwrap_or_default();
        let absolute: PathBuf = absolute.components().collect();
        let outer = (self.variables).insert("_PWD".to_owned(), absolute.display().to_string());
        let mut lines = text.lines().map(without_comment).enumerate();
        while let Some((index, mut line)) = lines.next() {
            while line.ends_with('\\') {
                line.pop();
                line.push('\n');
                line.extend(lines.next().map(|(_, next)| next));
            }
            let location = Location {
                order: self.steps,
                file: Rc::clone(&file),
                line: index + 1,
            };
            self.line(&line, &location, folder, depth)?;
        }
        (self.variables).extend(outer.map(|outer| ("_PWD".to_owned(), outer)));
        Ok(())
    }

    fn line(
        &mut self,
        line: &str,
        location: &Location,
        folder: &Path,
        depth: usize,
    ) -> anyhow::Result<()> {
        self.steps += 1;
        ensure!(
            depth < DEPTH_MAX && self.steps < STEPS_MAX,
            "{location}: the expansion does not end; look for a file or a variable that uses itself"
        );
        let (line, depth) = (line.trim(), depth + 1);
        let (first, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        if let Some(condition) = first.strip_prefix('@').filter(|id| !id.contains('$')) {
            let (id, config_id) = (condition.trim_start_matches('^'), self.config_id);
            if (id == config_id) != condition.starts_with('^') {
                return self.line(rest, location, folder, depth);
            }
            self.lose(location, first, &format!("--config-id is {config_id}"));
        } else if let Some((name, value)) = definition(line) {
            (self.variables).insert(name.to_owned(), value.trim().to_owned());
        } else if line.starts_with('~')
            && let Some((head, body)) = line.split_once(')')
            && self.replace_first(head).is_none()
        {
            let rounds =
                rounds(head).with_context(|| format!("{location}: {head}) is malformed"))?;
            for round in rounds {
                self.variables.extend(round);
                self.line(body, location, folder, depth)?;
            }
        } else if let Some(replaced) = self.replace_first(line) {
            // A block's later lines may use variables that its earlier lines define.
            for line in replaced.lines() {
                self.line(line, location, folder, depth)?;
            }
        } else if INCLUDES.contains(&first) {
            self.include(rest.trim().trim_matches('"'), location, folder, depth)?;
        } else if !line.is_empty() {
            self.lines.push((location.clone(), line.to_owned()));
        }
        Ok(())
    }

    fn include(
        &mut self,
        pattern: &str,
        location: &Location,
        folder: &Path,
        depth: usize,
    ) -> anyhow::Result<()> {
        let patterns = alternatives(pattern);
        let paths = patterns.iter().flat_map(|one| matches(folder, one));
        let paths: Vec<_> = paths.collect();
        if paths.is_empty() {
            self.lose(location, "include", &format!("no file matches {pattern}"));
        }
        for path in paths {
            match text::read(&path) {
                Ok(text) => self.file(&path, &text, depth)?,
                Err(error) => self.lose(location, "include", &format!("{error:#}")),
            }
        }
        Ok(())
    }

    /// Replaces the first `${NAME}`, or `$NAME` before a space, that is defined.
    fn replace_first(&self, line: &str) -> Option<String> {
        line.match_indices('$').find_map(|(at, _)| {
            let rest = &line[at + 1..];
            let (name, after) = match rest.strip_prefix('{') {
                Some(rest) => rest.split_once('}')?,
                None => rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len())),
            };
            let value = self.variables.get(name)?;
            Some(format!("{}{value}{after}", &line[..at]))
        })
    }

    fn lose(&mut self, location: &Location, label: &str, reason: &str) {
        self.notes.insert(Note {
            location: location.clone(),
            text: format!("{}: left out: {reason}", label.escape_debug()),
        });
    }
}

/// `#` and `!` begin a comment even within a word, unless they are quoted or escaped.
fn without_comment(line: &str) -> String {
    let (mut kept, mut is_quoted) = (String::new(), false);
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '#' | '!' if !is_quoted => break,
            '\\' => match characters.next() {
                Some(next @ ('#' | '!')) if !is_quoted => kept.push(next),
                next => kept.extend(['\\'].into_iter().chain(next)),
            },
            _ => {
                is_quoted ^= character == '"';
                kept.push(character);
            }
        }
    }
    kept.trim().to_owned()
}

fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    (is_name && !name.is_empty()).then_some((name, value))
}

/// The rounds of a loop, from its text before the closing parenthesis.
fn rounds(head: &str) -> Option<Vec<Round>> {
    let (kind, arguments) = head.split_once('(')?;
    match kind.trim_end() {
        "~SEQ" => sequence(arguments, |number| number.to_string()),
        "~SEQx" => sequence(arguments, |number| format!("{number:x}")),
        "~LST" => {
            let tuples: Vec<Vec<&str>> = if arguments.contains('{') {
                let groups = arguments.split('}').filter_map(|one| one.split_once('{'));
                groups.map(|(_, one)| one.split(',').collect()).collect()
            } else {
                arguments.split(',').map(|one| vec![one]).collect()
            };
            let (names, rows) = tuples.split_first()?;
            let round = |row: &Vec<&str>| -> Round {
                let values = row.iter().copied().chain(std::iter::repeat(""));
                let pairs = names.iter().zip(values);
                pairs
                    .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
                    .collect()
            };
            Some(rows.iter().map(round).collect())
        }
        _ => None,
    }
}

fn sequence(arguments: &str, print: fn(i64) -> String) -> Option<Vec<Round>> {
    let (name, numbers) = arguments.split_once(',')?;
    let number = |text: &str| match text.trim().strip_prefix("0x") {
        Some(digits) => i32::from_str_radix(digits, 16).ok().map(i64::from),
        None => text.trim().parse::<i32>().ok().map(i64::from),
    };
    let numbers: Vec<i64> = numbers.split(',').map(number).collect::<Option<_>>()?;
    let direction = |from: i64, to: i64| if to < from { -1 } else { 1 };
    let (start, step, end) = match numbers[..] {
        [end] => (direction(0, end), direction(0, end), end),
        [start, end] => (start, direction(start, end), end),
        [start, step, end] => (start, step, end),
        _ => return None,
    };
    let last = (end - start).checked_div(step)?;
    let round = |index: i64| vec![(name.trim().to_owned(), print(start + index * step))];
    (last < STEPS_MAX as i64).then(|| (0..=last).map(round).collect())
}

/// Expands braces such as `{a,b}.conf`, the innermost first.
fn alternatives(pattern: &str) -> Vec<String> {
    let braces = pattern.split_once('}').and_then(|(head, after)| {
        let (before, choices) = head.rsplit_once('{')?;
        Some((before, choices, after))
    });
    let Some((before, choices, after)) = braces else {
        return vec![pattern.to_owned()];
    };
    let mut seen = BTreeSet::new();
    choices
        .split(',')
        .flat_map(|choice| alternatives(&format!("{before}{choice}{after}")))
        .filter(|one| seen.insert(one.clone()))
        .collect()
}

/// The files that `pattern` names from `folder`, sorted.
fn matches(folder: &Path, pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![folder.to_owned()];
    for part in Path::new(pattern) {
        let part = part.to_string_lossy();
        let step = |path: &PathBuf| -> Vec<PathBuf> {
            if !part.contains(['*', '?']) {
                return vec![path.join(&*part)];
            }
            let entries = fs::read_dir(path.join(".")).into_iter().flatten().flatten();
            entries
                .map(|entry| entry.file_name().to_string_lossy().into_owned())
                .filter(|name| part.starts_with('.') || !name.starts_with('.'))
                .filter(|name| fairlead_files::glob(&part, name))
                .map(|name| path.join(name))
                .collect()
        };
        paths = paths.iter().flat_map(step).collect();
    }
    paths.retain(|path| path.is_file());
    paths.sort();
    paths
}
