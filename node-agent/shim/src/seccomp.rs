//! From a seccomp profile of the OCI runtime specification to the program that the kernel runs at each system
//! call (seccomp(2)): classic BPF over a `seccomp_data`.
//!
//! Neither of the usual crates can replace this compiler:
//!
//! - A filter of `seccompiler` 0.5 has one action for all of its rules, but a profile has one for each rule. The default
//!   profile already needs two: it allows most calls, and answers `clone3` with ENOSYS. Such a filter also kills every
//!   program of another architecture, and the crate does not know i386, whose programs run on x86-64 nodes.
//! - `libseccomp` 0.4 binds the C library. The agent would need it on every node, and the build for each architecture.
//!   The machine's version of it would then decide which calls a profile can name.
//!
//! Neither has a rule for a range of numbers, by which calls that are newer than the profile get ENOSYS.

use libcontainer::oci_spec::runtime::{
    LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompOperator, LinuxSyscall,
};
use serde::{Deserialize, Serialize};

/// Offsets in `seccomp_data` (linux/seccomp.h); an argument has 64 bits, the lower ones first.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;
/// linux/audit.h.
const ARCH_X86_64: u32 = 0xc000_003e;
const ARCH_I386: u32 = 0x4000_0003;
const ARCH_AARCH64: u32 = 0xc000_00b7;
/// Numbers of the x32 ABI begin here; no program of today's distributions uses it.
const X32: u32 = 0x4000_0000;
const NO_SUCH_CALL: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
/// A conditional jump reaches no further.
const JUMP_MAX: usize = 255;

/// An instruction: `sock_filter` (linux/filter.h).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instruction {
    pub(crate) code: u16,
    pub(crate) on_true: u8,
    pub(crate) on_false: u8,
    pub(crate) value: u32,
}

const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP: u16 = 0x05;
const IF_EQUAL: u16 = 0x15;
const IF_GREATER: u16 = 0x25;
const IF_NOT_LESS: u16 = 0x35;
const RETURN: u16 = 0x06;

/// An architecture whose programs run here: its name in `seccomp_data`, and its system calls' numbers.
type Architecture = (u32, fn(&str) -> Option<u32>);

fn architectures() -> &'static [Architecture] {
    if cfg!(target_arch = "aarch64") {
        &[(ARCH_AARCH64, fairlead_privileges::arm64_number)]
    } else {
        &[
            (ARCH_X86_64, |name| {
                name.parse::<syscalls::x86_64::Sysno>()
                    .ok()
                    .map(|one| one as u32)
            }),
            (ARCH_I386, |name| {
                name.parse::<syscalls::x86::Sysno>()
                    .ok()
                    .map(|one| one as u32)
            }),
        ]
    }
}

fn plain(code: u16, value: u32) -> Instruction {
    Instruction {
        code,
        on_true: 0,
        on_false: 0,
        value,
    }
}

/// Compiles a profile.
///
/// # Errors
/// What it asks for that nodes do not offer.
pub fn compile(profile: &LinuxSeccomp) -> Result<Vec<Instruction>, String> {
    let otherwise = verdict(profile.default_action(), profile.default_errno_ret())?;
    let mut program = vec![plain(LOAD, ARCHITECTURE)];
    for (architecture, number) in architectures() {
        let section = section(profile, *number, otherwise)?;
        program.push(Instruction {
            code: IF_EQUAL,
            on_true: 1,
            on_false: 0,
            value: *architecture,
        });
        program.push(plain(JUMP, section.len() as u32));
        program.extend(section);
    }
    // What remains is a 32-bit program on arm64, whose calls have other numbers.
    program.push(plain(RETURN, libc::SECCOMP_RET_KILL_PROCESS));
    Ok(program)
}

/// What is asked of one architecture's numbers, to its end.
fn section(
    profile: &LinuxSeccomp,
    number: fn(&str) -> Option<u32>,
    otherwise: u32,
) -> Result<Vec<Instruction>, String> {
    let mut section = vec![plain(LOAD, NUMBER)];
    section.push(Instruction {
        code: IF_NOT_LESS,
        on_true: 0,
        on_false: 1,
        value: X32,
    });
    // No rule names these numbers, so they would pass a profile that only lists what it refuses.
    let of_x32 = match otherwise {
        libc::SECCOMP_RET_ALLOW | libc::SECCOMP_RET_LOG => NO_SUCH_CALL,
        refusal => refusal,
    };
    section.push(plain(RETURN, of_x32));
    let named = profile.syscalls().iter().flatten();
    let named = named.flat_map(|rule| rule.names().iter().filter_map(|name| number(name)));
    if let (LinuxSeccompAction::ScmpActErrno, Some(newest)) =
        (profile.default_action(), named.max())
    {
        // What is newer than the profile is as if the kernel did not have it: programs then use what it replaces.
        section.push(Instruction {
            code: IF_GREATER,
            on_true: 0,
            on_false: 1,
            value: newest,
        });
        section.push(plain(RETURN, NO_SUCH_CALL));
    }
    for rule in profile.syscalls().iter().flatten() {
        let verdict = verdict(rule.action(), rule.errno_ret())?;
        // One that this architecture does not have cannot be called.
        let numbers: Vec<u32> = rule
            .names()
            .iter()
            .filter_map(|name| number(name))
            .collect();
        let alternatives = alternatives(rule);
        if alternatives.is_empty() {
            for numbers in numbers.chunks(JUMP_MAX) {
                let count = numbers.len();
                section.extend(
                    numbers
                        .iter()
                        .enumerate()
                        .map(|(position, number)| Instruction {
                            code: IF_EQUAL,
                            on_true: (count - position) as u8,
                            on_false: 0,
                            value: *number,
                        }),
                );
                section.extend([plain(JUMP, 1), plain(RETURN, verdict)]);
            }
        }
        for arguments in alternatives {
            let mut body = Vec::new();
            for argument in arguments {
                body.extend(condition(argument));
            }
            for number in &numbers {
                section.push(Instruction {
                    code: IF_EQUAL,
                    on_true: 1,
                    on_false: 0,
                    value: *number,
                });
                // Past the conditions, their verdict, and what puts the number back.
                section.push(plain(JUMP, body.len() as u32 + 2));
                resolve(&body, &mut section);
                section.push(plain(RETURN, verdict));
                section.push(plain(LOAD, NUMBER));
            }
        }
    }
    section.push(plain(RETURN, otherwise));
    Ok(section)
}

/// The conditions of a rule: all of one list must hold, and any list will do. As with other runtimes, a rule
/// that names an argument twice holds if any of its conditions does.
fn alternatives(rule: &LinuxSyscall) -> Vec<Vec<LinuxSeccompArg>> {
    let arguments = rule.args().clone().unwrap_or_default();
    let mut indexes: Vec<usize> = arguments.iter().map(LinuxSeccompArg::index).collect();
    indexes.sort_unstable();
    let is_repeated = indexes.windows(2).any(|pair| pair[0] == pair[1]);
    if arguments.is_empty() {
        Vec::new()
    } else if is_repeated {
        arguments.into_iter().map(|one| vec![one]).collect()
    } else {
        vec![arguments]
    }
}

/// Where a comparison leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// To the next step.
    Next,
    /// The condition holds: past the rest of it.
    Holds,
    /// It does not, and so the rule does not.
    Fails,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Plain(Instruction),
    Compare {
        code: u16,
        value: u32,
        on_true: Target,
        on_false: Target,
        /// How many steps of this condition follow.
        left: usize,
    },
}

/// A comparison of 64 bits by the two halves that the machine can hold.
fn condition(argument: LinuxSeccompArg) -> Vec<Step> {
    use Target::{Fails, Holds, Next};
    let offset = ARGUMENTS + 8 * argument.index() as u32;
    let halves = |value: u64| ((value >> 32) as u32, value as u32);
    let (high, low) = halves(argument.value());
    let load = |offset| Step::Plain(plain(LOAD, offset));
    let compare = |code, value, on_true, on_false| Step::Compare {
        code,
        value,
        on_true,
        on_false,
        left: 0,
    };
    let (upper, lower) = (load(offset + 4), load(offset));
    let ordered = |above: Target, code, on_true, on_false| {
        let below = if above == Holds { Fails } else { Holds };
        vec![
            upper,
            compare(IF_GREATER, high, above, Next),
            compare(IF_EQUAL, high, Next, below),
            lower,
            compare(code, low, on_true, on_false),
        ]
    };
    let mut steps = match argument.op() {
        LinuxSeccompOperator::ScmpCmpEq => vec![
            upper,
            compare(IF_EQUAL, high, Next, Fails),
            lower,
            compare(IF_EQUAL, low, Next, Fails),
        ],
        LinuxSeccompOperator::ScmpCmpNe => vec![
            upper,
            compare(IF_EQUAL, high, Next, Holds),
            lower,
            compare(IF_EQUAL, low, Fails, Next),
        ],
        LinuxSeccompOperator::ScmpCmpMaskedEq => {
            let (wanted_high, wanted_low) = halves(argument.value_two().unwrap_or(0));
            vec![
                upper,
                Step::Plain(plain(AND, high)),
                compare(IF_EQUAL, wanted_high, Next, Fails),
                lower,
                Step::Plain(plain(AND, low)),
                compare(IF_EQUAL, wanted_low, Next, Fails),
            ]
        }
        LinuxSeccompOperator::ScmpCmpGt => ordered(Holds, IF_GREATER, Next, Fails),
        LinuxSeccompOperator::ScmpCmpGe => ordered(Holds, IF_NOT_LESS, Next, Fails),
        LinuxSeccompOperator::ScmpCmpLt => ordered(Fails, IF_NOT_LESS, Fails, Next),
        LinuxSeccompOperator::ScmpCmpLe => ordered(Fails, IF_GREATER, Fails, Next),
    };
    let count = steps.len();
    for (position, step) in steps.iter_mut().enumerate() {
        if let Step::Compare { left, .. } = step {
            *left = count - position - 1;
        }
    }
    steps
}

/// Turns targets into distances: the verdict follows the steps, and after it what fails goes on.
fn resolve(steps: &[Step], program: &mut Vec<Instruction>) {
    for (position, step) in steps.iter().enumerate() {
        let to_fail = steps.len() - position;
        program.push(match *step {
            Step::Plain(instruction) => instruction,
            Step::Compare {
                code,
                value,
                on_true,
                on_false,
                left,
            } => {
                let distance = |target| match target {
                    Target::Next => 0,
                    Target::Holds => left as u8,
                    Target::Fails => to_fail as u8,
                };
                Instruction {
                    code,
                    on_true: distance(on_true),
                    on_false: distance(on_false),
                    value,
                }
            }
        });
    }
}

fn verdict(action: LinuxSeccompAction, errno: Option<u32>) -> Result<u32, String> {
    let number = errno.unwrap_or(libc::EPERM as u32) & libc::SECCOMP_RET_DATA;
    Ok(match action {
        LinuxSeccompAction::ScmpActKill | LinuxSeccompAction::ScmpActKillThread => {
            libc::SECCOMP_RET_KILL_THREAD
        }
        LinuxSeccompAction::ScmpActKillProcess => libc::SECCOMP_RET_KILL_PROCESS,
        LinuxSeccompAction::ScmpActTrap => libc::SECCOMP_RET_TRAP,
        LinuxSeccompAction::ScmpActErrno => libc::SECCOMP_RET_ERRNO | number,
        LinuxSeccompAction::ScmpActTrace => libc::SECCOMP_RET_TRACE | number,
        LinuxSeccompAction::ScmpActAllow => libc::SECCOMP_RET_ALLOW,
        LinuxSeccompAction::ScmpActLog => libc::SECCOMP_RET_LOG,
        LinuxSeccompAction::ScmpActNotify => {
            return Err(
                "seccomp profile: SCMP_ACT_NOTIFY needs a listener, which nodes do not have".into(),
            );
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
    const DENY: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;

    /// What the kernel would find: the machine of classic BPF, as far as it is used here.
    fn run(program: &[Instruction], architecture: u32, number: u32, argument: u64) -> u32 {
        let (mut accumulator, mut position) = (0, 0);
        loop {
            let Instruction {
                code,
                on_true,
                on_false,
                value,
            } = program[position];
            position += 1;
            let jump = |holds: bool| usize::from(if holds { on_true } else { on_false });
            match code {
                LOAD => {
                    accumulator = match value {
                        NUMBER => number,
                        ARCHITECTURE => architecture,
                        ARGUMENTS => argument as u32,
                        20 => (argument >> 32) as u32,
                        other => panic!("nothing is at {other}"),
                    }
                }
                AND => accumulator &= value,
                JUMP => position += value as usize,
                IF_EQUAL => position += jump(accumulator == value),
                IF_GREATER => position += jump(accumulator > value),
                IF_NOT_LESS => position += jump(accumulator >= value),
                RETURN => return value,
                other => panic!("unknown instruction {other:#x}"),
            }
        }
    }

    fn compiled(rules: Value) -> Vec<Instruction> {
        let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": rules});
        compile(&serde_json::from_value(profile).unwrap()).unwrap()
    }

    fn number(name: &str) -> u32 {
        architectures()[0].1(name).unwrap()
    }

    #[test]
    fn every_comparison_sees_all_64_bits() {
        let big = 5 << 32;
        for (op, value, allowed, denied) in [
            ("EQ", big | 7, vec![big | 7], vec![7, big, big | 8]),
            ("NE", big | 7, vec![7, big, big | 8], vec![big | 7]),
            (
                "GT",
                big | 7,
                vec![big | 8, 6 << 32],
                vec![big | 7, big, 8, 0],
            ),
            (
                "GE",
                big | 7,
                vec![big | 7, big | 8, 6 << 32],
                vec![big, 8, 0],
            ),
            (
                "LT",
                big | 7,
                vec![0, 8, big],
                vec![big | 7, big | 8, 6 << 32],
            ),
            (
                "LE",
                big | 7,
                vec![0, 8, big, big | 7],
                vec![big | 8, 6 << 32],
            ),
        ] {
            let condition = json!({"index": 0, "value": value, "op": format!("SCMP_CMP_{op}")});
            let program = compiled(json!([
                {"names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": [condition]},
                {"names": ["read"], "action": "SCMP_ACT_ALLOW"},
            ]));
            let run = |name, argument| run(&program, architectures()[0].0, number(name), argument);
            for argument in allowed {
                assert_eq!(run("clone", argument), ALLOW, "{op} {argument:#x}");
            }
            for argument in denied {
                assert_eq!(run("clone", argument), DENY, "{op} {argument:#x}");
                assert_eq!(
                    run("read", argument),
                    ALLOW,
                    "what follows is still reached"
                );
            }
        }
    }

    #[test]
    fn masked_bits_and_several_rules_for_one_call() {
        let masked =
            json!({"index": 0, "value": 0xf0, "valueTwo": 0x10, "op": "SCMP_CMP_MASKED_EQ"});
        let equal = json!({"index": 0, "value": 3, "op": "SCMP_CMP_EQ"});
        let program = compiled(json!([
            {"names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": [masked]},
            {"names": ["clone"], "action": "SCMP_ACT_ALLOW", "args": [equal]},
            {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": 38},
        ]));
        let run = |name, argument| run(&program, architectures()[0].0, number(name), argument);
        assert_eq!(
            [0x1f, 3, 0x2f].map(|flags| run("clone", flags)),
            [ALLOW, ALLOW, DENY]
        );
        assert_eq!(run("clone3", 0), libc::SECCOMP_RET_ERRNO | 38);
    }

    #[test]
    fn refused_call_is_not_let_through_by_its_x32_number() {
        for default in ["SCMP_ACT_ALLOW", "SCMP_ACT_LOG"] {
            let rules = json!([{"names": ["unshare"], "action": "SCMP_ACT_ERRNO"}]);
            let profile = json!({"defaultAction": default, "syscalls": rules});
            let program = compile(&serde_json::from_value(profile).unwrap()).unwrap();
            let verdicts =
                [0, X32].map(|abi| run(&program, architectures()[0].0, abi | number("unshare"), 0));
            assert_eq!(verdicts, [DENY, NO_SUCH_CALL], "{default}");
        }
    }

    #[test]
    fn other_architectures_and_calls_of_the_future_are_not_let_through() {
        let program = compiled(json!([{"names": ["read", "statx"], "action": "SCMP_ACT_ALLOW"}]));
        let first = architectures()[0].0;
        assert_eq!(run(&program, first, number("statx"), 0), ALLOW);
        assert_eq!(run(&program, first, number("write"), 0), DENY);
        let unknown = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
        assert_eq!(run(&program, first, 4_000, 0), unknown);
        assert_eq!(run(&program, first, X32 | 1, 0), DENY);
        assert_eq!(run(&program, 0x15, 1, 0), libc::SECCOMP_RET_KILL_PROCESS);
        if cfg!(target_arch = "x86_64") {
            // read is 3 there.
            assert_eq!(run(&program, ARCH_I386, 3, 0), ALLOW);
            assert_eq!(run(&program, ARCH_I386, 0, 0), DENY);
        }
    }
}
