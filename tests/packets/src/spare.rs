//! Loaded programs that one test leaves for the next in the same process.
//!
//! The verifier takes a second for the programs, and most tests take a millisecond. So a test gets the programs of an
//! earlier one, over maps that hold again what they held when they were new.

#![allow(unsafe_code, reason = "aya has no untyped access to maps")]

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Mutex;
use std::{fs, io, ptr};

use aya::maps::{IterableMap, Map, MapData, PerCpuArray};
use aya::{Ebpf, Pod};
use fairlead_dataplane::loader::Programs;
use fairlead_dataplane::maps::Tables;
use nix::libc;

// Commands of linux/bpf.h.
const MAP_DELETE_ELEM: libc::c_long = 3;
const MAP_GET_NEXT_KEY: libc::c_long = 4;
const MAP_LOOKUP_BATCH: libc::c_long = 24;
const MAP_UPDATE_BATCH: libc::c_long = 26;
/// The flag of linux/bpf.h for an array that can be mapped into memory.
const F_MMAPABLE: u32 = 1 << 10;

static SPARES: Mutex<Vec<Spare>> = Mutex::new(Vec::new());

/// Programs and their maps.
pub(crate) struct Spare {
    pub(crate) programs: Programs,
    pub(crate) tables: Tables,
    pub(crate) contents: Contents,
}

impl Spare {
    /// Takes an earlier test's programs, or else those that `open` returns.
    pub(crate) fn take(open: impl FnOnce() -> Ebpf) -> Self {
        let spare = SPARES.lock().expect("nobody panics with it").pop();
        if let Some(mut spare) = spare {
            spare.contents.restore();
            return spare;
        }
        let ebpf = open();
        let mut contents = Contents(Vec::from_iter(ebpf.maps().filter_map(Content::of)));
        let (programs, tables) = Programs::of(ebpf).expect("the object has the maps");
        for map in &mut contents.0 {
            map.batch(MAP_LOOKUP_BATCH);
        }
        Self {
            programs,
            tables,
            contents,
        }
    }

    pub(crate) fn leave(self) {
        SPARES.lock().expect("nobody panics with it").push(self);
    }
}

/// Whether this thread may share programs. They know the network namespace in which they were loaded.
pub(crate) fn is_in_common_namespace() -> bool {
    let namespace = |of| fs::read_link(format!("/proc/{of}/ns/net")).expect("read the namespace");
    namespace("thread-self") == namespace("self")
}

/// What the maps held when they were new.
pub(crate) struct Contents(Vec<Content>);

impl Contents {
    fn restore(&mut self) {
        for map in &mut self.0 {
            match map.keys.is_empty() {
                true => map.remove_all(),
                false if map.is_mappable => map.copy_back(),
                false => map.batch(MAP_UPDATE_BATCH),
            }
        }
    }
}

struct Content {
    map: OwnedFd,
    key_bytes: usize,
    /// All indexes of an array. Other maps begin empty.
    keys: Vec<u32>,
    values: Vec<u8>,
    /// Whether `mmap` shows the array as `values` holds it. The kernel pads each element to 8 bytes.
    is_mappable: bool,
}

impl Content {
    /// `None` for a map that no test changes.
    fn of((name, map): (&str, &Map)) -> Option<Self> {
        let cpus = aya::util::nr_cpus().expect("count the CPUs").get() as usize;
        let size = |map: &MapData| map.info().expect("describe a map").value_size() as usize;
        let (map, element_bytes) = match map {
            Map::Array(_) if name.starts_with(".rodata") => return None,
            Map::ProgramArray(_) | Map::RingBuf(_) => return None,
            Map::Array(map) => (map, size(map)),
            Map::PerCpuArray(map) => (map, size(map).next_multiple_of(8) * cpus),
            Map::HashMap(map)
            | Map::LruHashMap(map)
            | Map::PerCpuHashMap(map)
            | Map::LpmTrie(map) => (map, 0),
            _ => panic!("{name} is of a new type, which this module must learn to restore"),
        };
        let info = map.info().expect("describe a map");
        let elements = if element_bytes == 0 {
            0
        } else {
            info.max_entries()
        };
        Some(Self {
            map: map.fd().as_fd().try_clone_to_owned().expect("duplicate"),
            key_bytes: info.key_size() as usize,
            keys: (0..elements).collect(),
            values: vec![0; elements as usize * element_bytes],
            is_mappable: info.map_flags() & F_MMAPABLE != 0 && element_bytes.is_multiple_of(8),
        })
    }

    /// Reads or writes a whole array.
    fn batch(&mut self, command: libc::c_long) {
        if self.keys.is_empty() {
            return;
        }
        let mut cursor = 0_u32;
        let (keys, values) = (self.keys.as_mut_ptr(), self.values.as_mut_ptr());
        let count = [self.keys.len() as u32, self.map.as_raw_fd() as u32];
        let pointers = [0, (&raw mut cursor) as u64, keys as u64, values as u64];
        // SAFETY: the layout is `bpf_attr.batch`, and both buffers have space for all elements.
        unsafe { bpf(command, &mut Attributes(pointers, count)) }.expect("copy an array");
    }

    /// Writes a whole array through `mmap`. For the LUT's half a million elements, a batch takes 0.1 s.
    fn copy_back(&self) {
        let (bytes, map) = (self.values.len(), self.map.as_raw_fd());
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses the address, and only this function knows the mapping of `bytes` bytes.
        unsafe {
            let array = libc::mmap(ptr::null_mut(), bytes, access, libc::MAP_SHARED, map, 0);
            assert_ne!(array, libc::MAP_FAILED, "{}", io::Error::last_os_error());
            ptr::copy_nonoverlapping(self.values.as_ptr(), array.cast(), bytes);
            libc::munmap(array, bytes);
        }
    }

    fn remove_all(&self) {
        let map = [self.map.as_raw_fd() as u32, 0];
        let mut keys: Vec<Vec<u8>> = Vec::new();
        loop {
            let mut next = vec![0; self.key_bytes];
            let last = keys.last().map_or(0, |key| key.as_ptr() as u64);
            let mut attributes = Attributes(map, [last, next.as_mut_ptr() as u64]);
            // SAFETY: the layout is that of `bpf_attr` for elements, and both buffers have a key's size.
            match unsafe { bpf(MAP_GET_NEXT_KEY, &mut attributes) } {
                Ok(()) => keys.push(next),
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) => panic!("list a map's keys: {error}"),
            }
        }
        for key in keys {
            let mut attributes = Attributes(map, [key.as_ptr() as u64]);
            // SAFETY: as above.
            unsafe { bpf(MAP_DELETE_ELEM, &mut attributes) }.expect("remove an entry");
        }
    }
}

/// Reads all elements of `array` by one system call. Each has a value for each CPU.
pub(crate) fn read_all<V: Pod + Default>(array: &PerCpuArray<MapData, V>) -> Vec<V> {
    const { assert!(size_of::<V>().is_multiple_of(8), "the kernel pads others") };
    let cpus = aya::util::nr_cpus().expect("count the CPUs").get() as usize;
    let mut keys = vec![0_u32; array.len() as usize];
    let mut values = vec![V::default(); keys.len() * cpus];
    let mut cursor = 0_u32;
    let count = [array.len(), array.map().fd().as_fd().as_raw_fd() as u32];
    let pointers = [
        0,
        (&raw mut cursor) as u64,
        keys.as_mut_ptr() as u64,
        values.as_mut_ptr() as u64,
    ];
    // SAFETY: the layout is `bpf_attr.batch`, and both buffers have space for all elements.
    unsafe { bpf(MAP_LOOKUP_BATCH, &mut Attributes(pointers, count)) }.expect("read an array");
    values
}

/// The first fields of `bpf_attr`. The kernel takes the rest for 0.
#[repr(C)]
struct Attributes<A, B>(A, B);

/// # Safety
/// `attributes` must be valid for `command`.
unsafe fn bpf<T>(command: libc::c_long, attributes: &mut T) -> io::Result<()> {
    let attributes = ptr::from_mut(attributes);
    // SAFETY: the caller's.
    match unsafe { libc::syscall(libc::SYS_bpf, command, attributes, size_of::<T>()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
