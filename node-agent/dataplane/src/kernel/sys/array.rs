//! Reads and writes array maps, in batches.

use std::io;
use std::mem;
use std::os::fd::{AsRawFd, BorrowedFd};

use aya::Pod;

use super::{Batch, MAP_LOOKUP_BATCH, bpf_mut};

const MAP_UPDATE_BATCH: libc::c_long = 26;

/// Writes `values` to the elements of an array from `first` on.
pub(crate) fn write_array<V: Pod>(map: BorrowedFd<'_>, first: u32, values: &[V]) -> io::Result<()> {
    /// Elements per system call. The limit keeps the kernel from holding the CPU for long.
    const BATCH: usize = 1 << 14;
    // The values need no padding: batches round them up to eight bytes only for per-CPU maps.
    let mut first = first;
    for chunk in values.chunks(BATCH) {
        let keys: Vec<u32> = (first..).take(chunk.len()).collect();
        let mut attributes = Batch {
            in_batch: 0,
            out_batch: 0,
            keys: keys.as_ptr() as u64,
            values: chunk.as_ptr() as u64,
            count: chunk.len() as u32,
            map: map.as_raw_fd() as u32,
            element_flags: 0,
            flags: 0,
        };
        // SAFETY: the layout is `bpf_attr.batch`; keys and values have `count` elements each, of
        // the map's own sizes (`V` is the type the map was opened with), and outlive the call.
        unsafe { bpf_mut(MAP_UPDATE_BATCH, &mut attributes) }?;
        first += chunk.len() as u32;
    }
    Ok(())
}

/// Reads `count` elements of an array from `first` on; fewer if the array ends before.
pub(crate) fn read_array<V: Pod>(
    map: BorrowedFd<'_>,
    first: u32,
    count: usize,
) -> io::Result<Vec<V>> {
    read_elements(map, first, count, 1)
}

/// Elements of a per-CPU array.
pub(crate) struct PerCpu<V> {
    values: Vec<V>,
    cpus: usize,
}

impl<V> PerCpu<V> {
    /// Each CPU's value of the element at `index`. Empty if `index` is out of range.
    pub(crate) fn of(&self, index: usize) -> &[V] {
        let first = index * self.cpus;
        self.values.get(first..first + self.cpus).unwrap_or(&[])
    }
}

/// Reads `count` elements of a per-CPU array from `first` on.
pub(crate) fn read_per_cpu<V: Pod>(
    map: BorrowedFd<'_>,
    first: u32,
    count: usize,
) -> io::Result<PerCpu<V>> {
    const {
        assert!(
            mem::size_of::<V>().is_multiple_of(8),
            "the kernel rounds each CPU's value up to eight bytes"
        );
    }
    let cpus = aya::util::nr_cpus().map_err(|(_, error)| error)?.get() as usize;
    let values = read_elements(map, first, count, cpus)?;
    Ok(PerCpu { values, cpus })
}

/// Reads `count` elements, each of `width` values, of an array from `first` on.
fn read_elements<V: Pod>(
    map: BorrowedFd<'_>,
    first: u32,
    count: usize,
    width: usize,
) -> io::Result<Vec<V>> {
    let mut keys = vec![0_u32; count];
    let mut values: Vec<V> = Vec::with_capacity(count * width);
    // The kernel starts after the given key, or at index 0 without one.
    let before = first.wrapping_sub(1);
    let mut next = 0_u32;
    let mut attributes = Batch {
        in_batch: if first == 0 {
            0
        } else {
            (&raw const before) as u64
        },
        out_batch: (&raw mut next) as u64,
        keys: keys.as_mut_ptr() as u64,
        values: values.as_mut_ptr() as u64,
        count: count as u32,
        map: map.as_raw_fd() as u32,
        element_flags: 0,
        flags: 0,
    };
    if count == 0 {
        return Ok(values);
    }
    // SAFETY: the layout is `bpf_attr.batch`; keys and values have space for `count` elements of the
    // map's own sizes and outlive the call, as do the two cursors.
    match unsafe { bpf_mut(MAP_LOOKUP_BATCH, &mut attributes) } {
        Ok(_) => {}
        // The map ended early; the elements read so far are valid.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // SAFETY: the kernel has written `count` values, each a valid `V` since `V: Pod`.
    unsafe { values.set_len(attributes.count as usize * width) };
    Ok(values)
}
