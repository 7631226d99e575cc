//! The commands and flags of a program.

use clap::{Arg, Command};

use crate::{alternatives, check_section, sentence, split_default, table};

/// Checks the section that has the program's name.
///
/// # Panics
/// The section is stale, or a command or a flag has no description.
pub fn check_flags(program: Command) {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let name = program.get_name();
    let mut text = format!("\n{}\n{}", about(&program), flags(&program, true));
    for command in visible_subcommands(&program) {
        text += &format!("\n### {name} {}\n", command.get_name());
        describe(
            command,
            &format!("{name} {}", command.get_name()),
            &mut text,
        );
    }
    check_section(name, &text);
}

/// Appends `command`, which a user calls as `call`, and its subcommands.
fn describe(command: &Command, call: &str, text: &mut String) {
    let usage = match command.has_subcommands() && command.get_positionals().next().is_none() {
        true => String::new(),
        false => {
            let operands = command.get_positionals();
            let operands: String = operands.map(|operand| format!(" {operand}")).collect();
            format!("`{call}{operands}`: ")
        }
    };
    *text += &format!("\n{usage}{}\n{}", about(command), flags(command, false));
    for verb in visible_subcommands(command) {
        describe(verb, &format!("{call} {}", verb.get_name()), text);
    }
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|verb| !verb.is_hide_set())
}

fn about(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    let about = about.unwrap_or_else(|| panic!("describe the command {command}"));
    sentence(&about.to_string())
}

fn flags(command: &Command, with_global: bool) -> String {
    let rows: Vec<_> = command
        .get_arguments()
        .filter(|flag| !flag.is_hide_set() && (with_global || !flag.is_global_set()))
        .filter(|flag| !matches!(flag.get_id().as_str(), "help" | "version"))
        .map(row)
        .collect();
    table(["argument", "default", "meaning"], &rows)
}

fn row(flag: &Arg) -> [String; 3] {
    let help = flag.get_long_help().or(flag.get_help());
    let help = help
        .unwrap_or_else(|| panic!("describe {flag}"))
        .to_string();
    let (mut meaning, described_default) = split_default(&help);
    let choices = flag.get_possible_values();
    if !choices.is_empty() {
        let names = choices.iter().map(|choice| choice.get_name().to_owned());
        meaning += &format!(" One of {}.", alternatives(names));
    }
    let default = match (described_default, flag.get_default_values()) {
        (Some(default), _) => default.to_owned(),
        _ if flag.is_required_set() => "required".to_owned(),
        (_, [default, ..]) if flag.get_action().takes_values() => {
            format!("`{}`", default.display())
        }
        _ => String::new(),
    };
    let name = match flag.get_short() {
        Some(short) => format!("`-{short}`, `{flag}`"),
        None => format!("`{flag}`"),
    };
    [name, default, meaning]
}
