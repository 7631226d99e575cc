//! Loads, checks and compiles a file's lists of sources and its guards.

use std::{
    collections::HashSet,
    fs,
    path::{Path, PathBuf},
};

use fairlead_api::floods::{LISTS_MAX, Prefix, RATE_MAX};
use fairlead_proto_node as proto;
use serde_saphyr::{Location, Spanned};

use crate::file::{File, Invalid, floods::Floods};

/// Reads the lists of the file at `path`, and checks its guards. Returns the texts of the lists' own files.
pub(crate) fn load(path: &Path, file: &mut File) -> Result<String, Invalid> {
    let (mut names, mut texts) = (HashSet::new(), String::new());
    for (index, list) in file.prefix_lists.iter_mut().enumerate() {
        let refuse = |key: &str, location, problem| {
            invalid(
                path,
                format!("prefix_lists[{index}].{key}"),
                location,
                problem,
            )
        };
        if !names.insert(list.name.value.clone()) {
            let problem = format!("another list is called \"{}\" too", list.name.value);
            return Err(refuse("name", list.name.referenced, problem));
        }
        for (index, given) in list.prefixes.iter().enumerate() {
            let prefix = Prefix::new(given.value.ip(), given.value.prefix());
            let key = format!("prefixes[{index}]");
            list.all
                .push(prefix.map_err(|rule| refuse(&key, given.referenced, rule))?);
        }
        if let Some(given) = &list.file {
            let own = path.with_file_name(&given.value);
            let refuse = |problem| refuse("file", given.referenced, problem);
            let text = fs::read_to_string(&own)
                .map_err(|error| refuse(format!("cannot read {}: {error}", own.display())))?;
            let prefixes =
                Prefix::parse_lines(text.trim_start_matches('\u{feff}')).map_err(|bad| {
                    refuse(format!("{}:{}: {}", own.display(), bad.number, bad.problem))
                })?;
            list.all.extend(prefixes);
            texts.extend([text.as_str(), "\0"]);
        }
    }
    let services = file.services.iter().enumerate();
    let guards =
        services.map(|(index, service)| (format!("services[{index}].floods"), &service.floods));
    for (at, floods) in guards.chain([("floods".to_owned(), &file.floods)]) {
        if let Some(floods) = floods {
            check(floods, &names).map_err(|(key, location, problem)| {
                invalid(path, format!("{at}.{key}"), location, problem)
            })?;
        }
    }
    Ok(texts)
}

/// The paths of the lists' own files.
pub(crate) fn paths(path: &Path, file: &File) -> Vec<PathBuf> {
    let given = file
        .prefix_lists
        .iter()
        .filter_map(|list| list.file.as_ref());
    given
        .map(|given| path.with_file_name(&given.value))
        .collect()
}

/// Fails with the key, its location and its problem.
fn check(floods: &Floods, lists: &HashSet<String>) -> Result<(), (&'static str, Location, String)> {
    for (key, names) in [
        ("block", &floods.block),
        ("allow", &floods.allow),
        ("exempt", &floods.exempt),
    ] {
        if let Some(name) = names.get(LISTS_MAX) {
            return Err((
                key,
                name.referenced,
                format!("names more than {LISTS_MAX} lists"),
            ));
        }
        if let Some(name) = names.iter().find(|name| !lists.contains(&name.value)) {
            let problem = format!(
                "no list is called \"{}\"; add it to prefix_lists",
                name.value
            );
            return Err((key, name.referenced, problem));
        }
    }
    for (key, rate) in [
        ("connections_per_second", &floods.connections_per_second),
        ("packets_per_second", &floods.packets_per_second),
    ] {
        if let Some(rate) = rate
            .as_ref()
            .filter(|rate| !(1..=RATE_MAX).contains(&rate.value))
        {
            return Err((
                key,
                rate.referenced,
                format!("must be from 1 to {RATE_MAX}"),
            ));
        }
    }
    Ok(())
}

fn invalid(path: &Path, field: String, location: Location, problem: String) -> Invalid {
    Invalid {
        path: path.to_owned(),
        line: location.line(),
        column: location.column(),
        field,
        problem,
    }
}

/// The message for a `floods` section.
pub(crate) fn guard(floods: &Floods) -> proto::Guard {
    let names = |names: &[Spanned<String>]| names.iter().map(|name| name.value.clone()).collect();
    let number = |rate: &Option<Spanned<u32>>| rate.as_ref().map_or(0, |rate| rate.value);
    proto::Guard {
        block_lists: names(&floods.block),
        allow_lists: names(&floods.allow),
        exempt_lists: names(&floods.exempt),
        connections_per_second: number(&floods.connections_per_second),
        packets_per_second: number(&floods.packets_per_second),
        // Real servers cannot take a SYN cookie.
        ..proto::Guard::default()
    }
}

/// The messages for the [loaded](load) lists.
pub(crate) fn lists(file: &File) -> Vec<proto::PrefixList> {
    let lists = file.prefix_lists.iter().map(|list| proto::PrefixList {
        part: list.name.value.clone(),
        list: list.name.value.clone(),
        prefixes: Prefix::pack(list.all.iter().copied()).into(),
    });
    lists.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_in_lists_and_guards_are_refused_by_their_field() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("bad.txt"), "192.0.2.0/24\n<html>\n").unwrap();
        let path = folder.path().join("services.yaml");
        for (rest, expected) in [
            (
                "floods: {block: [spam]}",
                "floods.block: no list is called \"spam\"",
            ),
            (
                "floods: {packets_per_second: 0}",
                "floods.packets_per_second: must be from 1",
            ),
            (
                "prefix_lists: [{name: a}, {name: a}]",
                "prefix_lists[1].name: another list",
            ),
            (
                "prefix_lists: [{name: a, prefixes: [192.0.2.1/24]}]",
                "prefix_lists[0].prefixes[0]: must not have bits",
            ),
            (
                "prefix_lists: [{name: a, file: none.txt}]",
                "prefix_lists[0].file: cannot read",
            ),
            (
                "prefix_lists: [{name: a, file: bad.txt}]",
                "bad.txt:2: \"<html>\" must be an address",
            ),
        ] {
            let text = format!("node: {{address: 192.0.2.11, uplinks: [eth0]}}\n{rest}\n");
            let mut file = File::parse(&path, &text).unwrap();
            let invalid = load(&path, &mut file).unwrap_err();
            assert_eq!(invalid.line, 2);
            assert!(invalid.to_string().contains(expected), "{invalid}");
        }
    }
}
