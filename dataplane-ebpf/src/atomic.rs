//! Atomic updates of map words that several CPUs share.
//!
//! `core` has no atomic read-modify-write for BPF, so this module emits the instructions (Linux
//! 5.12) itself. They imply no memory ordering. The fallback to `core` exists for clippy, which
//! compiles for the host and does not know BPF registers.

#[cfg(target_arch = "bpf")]
use core::arch::asm;
#[cfg(not(target_arch = "bpf"))]
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

/// Adds to a word and returns its previous value.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn fetch_add(word: *mut u32, added: u32) -> u32 {
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: the caller guarantees a valid pointer.
    return unsafe { AtomicU32::from_ptr(word).fetch_add(added, Ordering::Relaxed) };
    #[cfg(target_arch = "bpf")]
    fetch_add_bpf(word, added)
}

#[cfg(target_arch = "bpf")]
#[inline(always)]
fn fetch_add_bpf(word: *mut u32, mut value: u32) -> u32 {
    // SAFETY: the caller of `fetch_add` guarantees a valid pointer.
    unsafe {
        asm!(
            "{value} = atomic_fetch_add((u32 *)({word} + 0), {value})",
            value = inout(wreg) value,
            word = in(reg) word,
            options(nostack),
        );
    }
    value
}

/// Writes a word without a lock. The compiler moves no other access across it.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn store(word: *mut u64, value: u64) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        #[cfg(not(target_arch = "bpf"))]
        AtomicU64::from_ptr(word).store(value, Ordering::Relaxed);
        #[cfg(target_arch = "bpf")]
        asm!(
            "*(u64 *)({word} + 0) = {value}",
            word = in(reg) word,
            value = in(reg) value,
            options(nostack),
        );
    }
}

/// Replaces a word and returns its previous value.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn swap(word: *mut u64, value: u64) -> u64 {
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: the caller guarantees a valid pointer.
    return unsafe { AtomicU64::from_ptr(word).swap(value, Ordering::Relaxed) };
    #[cfg(target_arch = "bpf")]
    swap_bpf(word, value)
}

#[cfg(target_arch = "bpf")]
#[inline(always)]
fn swap_bpf(word: *mut u64, mut value: u64) -> u64 {
    // SAFETY: the caller of `swap` guarantees a valid pointer.
    unsafe {
        asm!(
            "{value} = xchg_64({word} + 0, {value})",
            value = inout(reg) value,
            word = in(reg) word,
            options(nostack),
        );
    }
    value
}

/// Replaces a word by `new` if it still is `old`. Returns whether it was.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn replace(word: *mut u64, old: u64, new: u64) -> bool {
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: the caller guarantees a valid pointer.
    return unsafe { AtomicU64::from_ptr(word) }
        .compare_exchange(old, new, Ordering::Relaxed, Ordering::Relaxed)
        .is_ok();
    #[cfg(target_arch = "bpf")]
    replace_bpf(word, old, new)
}

#[cfg(target_arch = "bpf")]
#[inline(always)]
fn replace_bpf(word: *mut u64, old: u64, new: u64) -> bool {
    let found: u64;
    // SAFETY: the caller of `replace` guarantees a valid pointer.
    unsafe {
        asm!(
            "r0 = cmpxchg_64({word} + 0, r0, {new})",
            inout("r0") old => found,
            word = in(reg) word,
            new = in(reg) new,
            options(nostack),
        );
    }
    found == old
}

/// Clears `bits` in a word.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn clear(word: *mut u64, bits: u64) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        #[cfg(not(target_arch = "bpf"))]
        AtomicU64::from_ptr(word).fetch_and(!bits, Ordering::Relaxed);
        #[cfg(target_arch = "bpf")]
        asm!(
            "lock *(u64 *)({word} + 0) &= {kept}",
            word = in(reg) word,
            kept = in(reg) !bits,
            options(nostack),
        );
    }
}

/// Sets `bits` in a word.
///
/// # Safety
/// `word` points into a live map element and is aligned to its size.
#[inline(always)]
pub unsafe fn set(word: *mut u64, bits: u64) {
    // SAFETY: the caller guarantees a valid pointer.
    unsafe {
        #[cfg(not(target_arch = "bpf"))]
        AtomicU64::from_ptr(word).fetch_or(bits, Ordering::Relaxed);
        #[cfg(target_arch = "bpf")]
        asm!(
            "lock *(u64 *)({word} + 0) |= {bits}",
            word = in(reg) word,
            bits = in(reg) bits,
            options(nostack),
        );
    }
}
