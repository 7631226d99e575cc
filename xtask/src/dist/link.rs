//! Links the packaged member so that the code of its start lies together.
//!
//! A start runs a fifth of the code. The kernel maps a program in pieces of 64 KiB or more, so three quarters of it
//! would be resident. Functions' names differ between builds, so each build links twice and runs the member in between.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testbed::{Deadline, Progress, Workspace};

use super::PROFILE;
use crate::{cargo, setup};

/// In the target folder: why the last link kept the usual order. rustc hides a linker's output.
const COMPLAINT: &str = "unordered-member.txt";
/// A loopback address that no real member has.
const ADDRESS: &str = "127.70.76.1";
const START_S: u64 = 120;
/// Lets the periodic tasks run once.
const IDLE: Duration = Duration::from_secs(20);

/// Builds `packages`, the member among them, as they are shipped.
///
/// # Errors
/// One does not build.
pub(crate) fn build(packages: &[&str], workspace: &Workspace, progress: &Progress) -> Result<()> {
    setup::ensure_valgrind(workspace, progress)?;
    progress.step("build: compile the programs, optimised as a whole: that takes many minutes");
    let packages = packages.join(" --package ");
    let arguments = format!("build --profile {PROFILE} --package {packages}");
    let mut build = cargo::command(workspace, &arguments);
    // Only gcc can wrap its linker.
    if cargo::probe("cc", &["--version"]).is_some_and(|it| !it.contains("clang")) {
        // This path still holds if cargo has replaced the program's file.
        let own = env::args().next().and_then(|it| fs::canonicalize(it).ok());
        let own = own.context("find xtask's own file")?;
        let wrapper = format!("{},link-member", own.display());
        build.env("FAIRLEAD_LINK_WRAPPER", wrapper);
    }
    cargo::run_to_end(&mut build, &format!("cargo {arguments}"))?;
    if let Ok(why) = fs::read_to_string(workspace.target().join(COMPLAINT)) {
        progress.step(format!(
            "warning: the member works, but takes 25 MB more memory: {why}\n\
             Mend that, touch control/build.rs, and build again."
        ));
    }
    Ok(())
}

/// Runs the `linker`'s command. If the member cannot be ordered, a long build still gets its program.
///
/// # Errors
/// The plain command fails.
pub(crate) fn run(linker: &[String], workspace: &Workspace) -> Result<()> {
    let complaint = workspace.target().join(COMPLAINT);
    let _there_was_none = fs::remove_file(&complaint);
    link_ordered(linker, run_idle_member).or_else(|error| {
        fs::write(&complaint, format!("{error:#}")).context(COMPLAINT)?;
        link(linker.iter(), &[])
    })
}

/// `exercise` runs a program under [`callgrind`], in the program's folder.
fn link_ordered(linker: &[String], exercise: fn(&Path) -> Result<()>) -> Result<()> {
    let folder = tempfile::tempdir().context("make a temporary folder")?;
    let [draft, calls, script] = ["draft", "calls", "start.ld"].map(|it| folder.path().join(it));
    let with_symbols = linker.iter().filter(|it| *it != "--strip-all");
    link(with_symbols, &["-o".as_ref(), &draft])?;
    exercise(&draft)?;
    let calls = fs::read_to_string(calls).context("read callgrind's record")?;
    fs::write(&script, script_for(&calls)).context("write the linker's script")?;
    link(linker.iter(), &["-T".as_ref(), &script])
}

fn link<'a>(mut linker: impl Iterator<Item = &'a String>, more: &[&Path]) -> Result<()> {
    let mut command = Command::new(linker.next().context("name a linker")?);
    cargo::run_to_end(command.args(linker).args(more), "the linker")
}

/// Records the functions that `program` runs, in the file `calls` beside it.
fn callgrind(program: &Path) -> Command {
    let mut command = Command::new("valgrind");
    let flags =
        "-q --tool=callgrind --demangle=no --compress-strings=no --callgrind-out-file=calls";
    command.args(flags.split(' ')).arg(program);
    command.current_dir(program.with_file_name(""));
    command
}

/// Starts a new cluster's only member, and sends it one request.
fn run_idle_member(member: &Path) -> Result<()> {
    let [data, log] = ["data", "log"].map(|name| member.with_file_name(name));
    let with = |mut command: Command, words: &str| {
        command.args(words.split(' ')).arg("--data-dir").arg(&data);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    let init = format!("init --name a --advertise {ADDRESS}");
    cargo::run_to_end(&mut with(Command::new(member), &init), "a member's init")?;
    let mut running = with(callgrind(member), "run")
        .stderr(fs::File::create(&log)?)
        .spawn()
        .context("run valgrind")?;
    let mut request = with(Command::new(member), "token create");
    let answered = Deadline::seconds(START_S).until("the member's answer", || {
        request.status().is_ok_and(|status| status.success())
    });
    thread::sleep(IDLE);
    kill(Pid::from_raw(running.id().cast_signed()), Signal::SIGTERM)?;
    running.wait()?;
    let log = fs::read_to_string(log)?;
    ensure!(answered.is_ok(), "its trial run has failed:\n{log}");
    Ok(())
}

fn script_for(calls: &str) -> String {
    // callgrind also has names such as `(below main)`, and `name'2` for a recursion.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_$.".contains(&byte);
    let names = calls.lines().filter_map(|line| line.strip_prefix("fn="));
    let names = BTreeSet::from_iter(names.filter(|name| name.bytes().all(is_plain)));
    let sections = names
        .iter()
        .map(|it| format!(".text.{it} .text.unlikely.{it}\n"));
    let sections = String::from_iter(sections);
    // `.text` itself holds the assembly and the C runtime.
    format!(
        "SECTIONS {{ .text.start : {{ *(.text .text.startup*\n{sections}) }} }} INSERT BEFORE .text;\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_that_ran_move_and_the_program_works() {
        let folder = tempfile::tempdir().unwrap();
        let [source, program] = ["a.c", "a"].map(|it| folder.path().join(it).display().to_string());
        let code = "int early() { return 0; } int late() { return 1; }
            int main(int count, char **words) { return count > 1 ? late() : early(); }";
        fs::write(&source, code).unwrap();
        let linker = ["cc", "-ffunction-sections", &source, "-o", &program].map(str::to_owned);
        link_ordered(&linker, |it| cargo::run_to_end(&mut callgrind(it), "it")).unwrap();

        let symbols = cargo::probe("objdump", &["--syms", &program]).unwrap();
        let has_moved = |name| {
            let line = symbols.lines().find(|line| line.ends_with(name));
            line.unwrap().contains(".text.start")
        };
        assert_eq!([" early", " late"].map(has_moved), [true, false]);
        assert!(Command::new(program).status().unwrap().success());
    }
}
