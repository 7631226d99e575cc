//! Loads the program that opens connections from SYN cookies inside a pod.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use aya::{Btf, EbpfLoader};
use aya_obj::btf::BtfKind;
use fairlead_dataplane_common::cookie::{self, ASSIGN_PLACEHOLDER, PROGRAM};
use fairlead_dataplane_common::maps;

use super::error::{Error, files};
use super::programs::load_program;

/// The kernel's function that makes a connection request without a SYN.
const ASSIGN: &str = "bpf_sk_assign_tcp_reqsk";
/// `BPF_JMP | BPF_CALL` of linux/bpf.h.
const CALL: u8 = 0x85;
/// `BPF_PSEUDO_KFUNC_CALL`, as an instruction's source register.
const OF_KERNEL: u8 = 2 << 4;

/// Loads the program of `object` for cookies with this `key`. It counts in the node's map in `pins`.
pub(crate) fn load(object: &[u8], key: &[u64; 2], pins: &Path) -> Result<OwnedFd, Error> {
    let unusable = |error: aya::BtfError| Error::Load(Box::new(error.into()));
    let btf = Btf::from_sys_fs().map_err(unusable)?;
    let function = btf
        .id_by_type_name_kind(ASSIGN, BtfKind::Func)
        .map_err(unusable)?;
    let mut ebpf = EbpfLoader::new()
        .btf(&btf)
        .override_global(cookie::KEY, key, true)
        .map_pin_path(maps::COUNTERS, pins.join(maps::COUNTERS))
        .load(&link(object, function))
        .map_err(|error| Error::Load(Box::new(error)))?;
    let program = load_program(&mut ebpf, PROGRAM)?.fd();
    let program = program.map_err(|source| Error::Program {
        name: PROGRAM,
        source: Box::new(source),
    })?;
    let copy = program.as_fd().try_clone_to_owned();
    copy.map_err(files("duplicate the descriptor of", Path::new(PROGRAM)))
}

/// Replaces the calls of the placeholder by calls of the kernel's `function`. aya 0.14 cannot link such a function.
fn link(object: &[u8], function: u32) -> Vec<u8> {
    let call = |registers: u8, target: u32| {
        (u64::from(target) << 32 | u64::from(registers) << 8 | u64::from(CALL)).to_le_bytes()
    };
    let mut linked = object.to_vec();
    // Sections of code begin at multiples of an instruction's size.
    for instruction in linked.as_chunks_mut::<8>().0 {
        if *instruction == call(0, ASSIGN_PLACEHOLDER) {
            *instruction = call(OF_KERNEL, function);
        }
    }
    linked
}
