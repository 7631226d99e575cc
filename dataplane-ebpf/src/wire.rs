//! The types that may overlay packet bytes, and unaligned access to their 32-bit words.

use core::arch::asm;
use core::mem;

/// A type that may be read and written at any even address of a packet.
///
/// # Safety
/// The type's alignment is 1 or 2, and every bit pattern is a valid value.
pub unsafe trait OnWire: Copy {}

/// Reads the word at byte `OFFSET` of a header, without swapping bytes.
///
/// The supported CPUs load an unaligned word in one instruction, and the verifier allows it
/// (`CONFIG_HAVE_EFFICIENT_UNALIGNED_ACCESS`). The compiler knows only of alignment 2. It would
/// load two halves and keep both on the stack until the word is needed.
///
/// # Safety
/// `header` points into a packet, in bounds.
#[inline(always)]
pub unsafe fn word<const OFFSET: usize, T: OnWire>(header: *const T) -> u32 {
    const { assert!(OFFSET + mem::size_of::<u32>() <= mem::size_of::<T>()) };
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: the caller guarantees the header's bounds, and the word lies within the header.
    return unsafe { header.byte_add(OFFSET).cast::<u32>().read_unaligned() };
    #[cfg(target_arch = "bpf")]
    {
        let word: u32;
        // SAFETY: as above.
        unsafe {
            asm!(
                "{word} = *(u32 *)({header} + {offset})",
                word = out(wreg) word,
                header = in(reg) header,
                offset = const OFFSET,
                options(pure, readonly, nostack),
            );
        }
        word
    }
}

/// Writes the word at byte `OFFSET` of a header, without swapping bytes. See [`word`].
///
/// # Safety
/// `header` points into a packet, in bounds.
#[inline(always)]
pub unsafe fn set_word<const OFFSET: usize, T: OnWire>(header: *mut T, word: u32) {
    const { assert!(OFFSET + mem::size_of::<u32>() <= mem::size_of::<T>()) };
    // SAFETY: the caller guarantees the header's bounds, and the word lies within the header.
    unsafe { store::<OFFSET>(header.cast(), word) };
}

/// [`set_word`] for a caller that guarantees the word's bounds too.
#[inline(always)]
unsafe fn store<const OFFSET: usize>(header: *mut u8, word: u32) {
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: the caller guarantees the bounds.
    unsafe {
        header.byte_add(OFFSET).cast::<u32>().write_unaligned(word);
    }
    #[cfg(target_arch = "bpf")]
    // SAFETY: as above.
    unsafe {
        asm!(
            "*(u32 *)({header} + {offset}) = {word}",
            word = in(wreg) word,
            header = in(reg) header,
            offset = const OFFSET,
            options(nostack),
        );
    }
}

/// Writes a whole header in words, which takes half the stores that the compiler would make. See [`word`].
///
/// # Safety
/// `pointer` points into a packet, in bounds.
#[inline(always)]
pub unsafe fn write<T: OnWire>(pointer: *mut T, header: T) {
    const { assert!(size_of::<T>().is_multiple_of(2) && size_of::<T>() <= 72) };
    let from = &raw const header;
    macro_rules! words_at {
        ($($offset:literal)*) => {$(
            if $offset + size_of::<u32>() <= size_of::<T>() {
                store::<$offset>(pointer.cast(), from.byte_add($offset).cast::<u32>().read_unaligned());
            } else if $offset < size_of::<T>() {
                *pointer.byte_add($offset).cast::<u16>() = from.byte_add($offset).cast::<u16>().read_unaligned();
            }
        )*};
    }
    // SAFETY: the caller guarantees the bounds, and each access lies within the header.
    unsafe {
        words_at!(0 4 8 12 16 20 24 28 32 36 40 44 48 52 56 60 64 68);
    }
}

/// `value`, of which the compiler then knows nothing. It must compute the value here, and cannot keep a result that
/// other code has derived from it. Either may save a slot on the stack.
#[inline(always)]
pub fn opaque(mut value: u64) -> u64 {
    // It must emit an instruction, because two source lines at one offset make the line information invalid.
    // SAFETY: the instruction changes nothing.
    unsafe { asm!("{0} = {0}", inout(reg) value, options(nomem, nostack)) };
    value
}

/// [`opaque`] for 32 bits.
#[inline(always)]
pub fn opaque32(value: u32) -> u32 {
    // Clippy checks the programs for the host, which has no such registers.
    #[cfg(target_arch = "bpf")]
    let value = {
        let result: u32;
        // SAFETY: the instruction changes nothing.
        unsafe { asm!("{0} = {0}", inout(wreg) value => result, options(nomem, nostack)) };
        result
    };
    value
}
