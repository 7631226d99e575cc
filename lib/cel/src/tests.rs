//! Expressions and their outcomes, through the public interface.

mod language;
mod libraries;
mod limits;
mod typed;

use serde_json::{Value as Json, json};

use crate::{Budget, Declarations, Program, Variables};

fn object() -> Json {
    json!({
        "metadata": {"name": "web", "labels": {"app": "web", "a/b": "c"}},
        "spec": {"replicas": 3, "ratio": 0.5, "paused": null, "ports": [{"port": 80}, {"port": 443}]},
    })
}

/// The value of `source` with [`object`] bound, or the text of its error.
fn run(source: &str) -> Result<Json, String> {
    let program = Program::compile(source, &["object"]).map_err(|error| error.to_string())?;
    let object = object();
    let variables = Variables::new().bind("object", &object);
    let value = program.evaluate(&variables, &mut Budget::for_request());
    value.map_err(|error| error.to_string())
}

/// Each line is an expression that must be true, or `expression ⇒ part of its error`.
#[track_caller]
fn check_with(run: impl Fn(&str) -> Result<Json, String>, table: &str) {
    let lines = table.lines().map(str::trim).filter(|line| !line.is_empty());
    let wrong = lines.filter_map(|line| {
        let (source, error) = line.split_once(" ⇒ ").unwrap_or((line, ""));
        match run(source) {
            Ok(Json::Bool(true)) if error.is_empty() => None,
            Err(found) if !error.is_empty() && found.contains(error) => None,
            found => Some(format!("{line}\n    {found:?}")),
        }
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[track_caller]
fn check(table: &str) {
    check_with(run, table);
}

#[test]
fn bind_names_a_value_only_where_it_is_allowed() {
    let source = "[1, 2].all(n, cel.bind(twice, n * 2, twice > n))";
    check(&format!("{source} ⇒ undeclared reference"));
    let program = Program::compile_with(source, &Declarations::default().bindings()).unwrap();
    let value = program.evaluate(&Variables::new(), &mut Budget::for_request());
    assert_eq!(value.unwrap(), json!(true));
}
