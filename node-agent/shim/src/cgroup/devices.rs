//! The eBPF program that decides which devices a container may use. Version 2 of cgroups has no other way.
//!
//! Its context is `struct bpf_cgroup_dev_ctx`: the access and the type in one word, the major, and the minor.

use serde_json::Value;

/// `BPF_DEVCG_DEV_*` and `BPF_DEVCG_ACC_*`.
const BLOCK: i32 = 1;
const CHARACTER: i32 = 2;
const ACCESSES: [(char, i32); 3] = [('m', 1), ('r', 2), ('w', 4)];
const EVERY_ACCESS: i32 = 7;

/// The character devices of every container: null, zero, full, random, urandom, tty, ptmx, tun and terminals.
const USUAL: [(i32, Option<i32>); 9] = [
    (1, Some(3)),
    (1, Some(5)),
    (1, Some(7)),
    (1, Some(8)),
    (1, Some(9)),
    (5, Some(0)),
    (5, Some(2)),
    (10, Some(200)),
    (136, None),
];

/// Opcodes, from the kernel's instruction-set.rst.
const LOAD_WORD: u8 = 0x61;
const MOVE: u8 = 0xb7;
const MOVE_REGISTER: u8 = 0xbf;
const AND: u8 = 0x57;
const SHIFT_RIGHT: u8 = 0x77;
const JUMP_IF_DIFFERENT: u8 = 0x55;
const JUMP_IF_ANY_BIT: u8 = 0x45;
const EXIT: u8 = 0x95;

/// The registers that hold the request.
const TYPE: u8 = 2;
const ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;

/// `struct bpf_insn`.
pub(crate) type Instruction = [u8; 8];

/// Allows some accesses to the devices whose type, major and minor match. `None` matches all.
struct Rule([Option<i32>; 3], i32);

/// The program for the `linux.resources.devices` of an OCI spec; `None` if they allow everything.
pub(crate) fn program(rules: &Value) -> Option<Vec<Instruction>> {
    let allowing = rules
        .as_array()
        .into_iter()
        .flatten()
        .filter(|rule| rule["allow"] == true);
    let mut rules: Vec<_> = allowing.map(rule).collect();
    if rules
        .iter()
        .any(|Rule(device, access)| *device == [None; 3] && *access == EVERY_ACCESS)
    {
        return None;
    }
    // A node may be made for any device, but not opened.
    rules.push(Rule([None; 3], ACCESSES[0].1));
    rules.extend(
        USUAL.map(|(major, minor)| Rule([Some(CHARACTER), Some(major), minor], EVERY_ACCESS)),
    );
    let mut code = vec![
        instruction(LOAD_WORD, TYPE, 1, 0, 0),
        instruction(MOVE_REGISTER, ACCESS, TYPE, 0, 0),
        instruction(AND, TYPE, 0, 0, 0xffff),
        instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16),
        instruction(LOAD_WORD, MAJOR, 1, 4, 0),
        instruction(LOAD_WORD, MINOR, 1, 8, 0),
    ];
    for Rule(device, access) in rules {
        let numbers = [TYPE, MAJOR, MINOR].into_iter().zip(device);
        let numbers =
            numbers.filter_map(|(register, wanted)| Some((JUMP_IF_DIFFERENT, register, wanted?)));
        let forbidden = EVERY_ACCESS & !access;
        let tests: Vec<_> = numbers
            .chain((forbidden != 0).then_some((JUMP_IF_ANY_BIT, ACCESS, forbidden)))
            .collect();
        for (index, (jump, register, value)) in tests.iter().enumerate() {
            let to_next_rule = (tests.len() - index + 1) as i16;
            code.push(instruction(*jump, *register, 0, to_next_rule, *value));
        }
        code.extend(verdict(1));
    }
    code.extend(verdict(0));
    Some(code)
}

fn rule(rule: &Value) -> Rule {
    let kind = match rule["type"].as_str() {
        Some("b") => Some(BLOCK),
        Some("c") => Some(CHARACTER),
        _ => None,
    };
    let [major, minor] =
        ["major", "minor"].map(|key| rule[key].as_i64().map(|number| number as i32));
    let letters = rule["access"].as_str().unwrap_or_default();
    let accesses = ACCESSES
        .iter()
        .filter(|(letter, _)| letters.contains(*letter));
    Rule([kind, major, minor], accesses.map(|(_, bit)| bit).sum())
}

fn verdict(is_allowed: i32) -> [Instruction; 2] {
    [
        instruction(MOVE, 0, 0, 0, is_allowed),
        instruction(EXIT, 0, 0, 0, 0),
    ]
}

fn instruction(opcode: u8, destination: u8, source: u8, offset: i16, value: i32) -> Instruction {
    let ([a, b], [c, d, e, f]) = (offset.to_le_bytes(), value.to_le_bytes());
    [opcode, source << 4 | destination, a, b, c, d, e, f]
}
