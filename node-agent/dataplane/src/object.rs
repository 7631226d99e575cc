//! The eBPF objects that this binary carries.

/// The object, aligned as an ELF file has to be. Empty in a build with the feature `without-ebpf`.
static EMBEDDED: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/fairlead.o"));

/// The same for the program inside pods.
static ACCEPTOR: &[u8] = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/accept.o"));

/// The error from `build.rs`. Empty if the object was built or deliberately left out.
const PROBLEM: &str = env!("FAIRLEAD_EBPF_PROBLEM");

/// The binary carries no programs.
#[derive(Debug, thiserror::Error)]
#[error("built without eBPF programs: build it again without the feature `without-ebpf`")]
pub struct Missing;

/// The node's programs.
// Not inlined, so that a missing object fails this crate's build before its dependents compile.
#[inline(never)]
pub fn embedded() -> Result<&'static [u8], Missing> {
    require::<{ PROBLEM.is_empty() }>();
    if EMBEDDED.is_empty() {
        Err(Missing)
    } else {
        Ok(EMBEDDED)
    }
}

/// The program that opens connections from SYN cookies inside a pod.
pub(crate) fn acceptor() -> Result<&'static [u8], Missing> {
    embedded().map(|_| ACCEPTOR)
}

/// Fails the build with [`PROBLEM`]. The const block depends on a generic parameter, so only code
/// generation evaluates it and `cargo check` passes.
fn require<const IS_BUILT: bool>() {
    const {
        if !IS_BUILT {
            panic!("{}", PROBLEM);
        }
    }
}
