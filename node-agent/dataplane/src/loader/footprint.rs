//! Calculates the memory that empty maps take.
//!
//! The kernel's own figure, `memlock` in a map's fdinfo, is a rough guess before Linux 6.4. Later
//! kernels count each entry, so their figure would change a node's allocatable memory all the time.

use aya::Ebpf;
use aya::maps::{MapInfo, MapType};

use super::error::{Error, of};
use super::open_maps::data_of;

/// `struct bucket` in kernel/bpf/hashtab.c.
const BUCKET_BYTES: u64 = 16;
/// `struct htab_elem`, without its key and value.
const HASH_ENTRY_BYTES: u64 = 48;

/// The bytes that all maps of `ebpf` take on a machine with `cpus` possible CPUs.
pub(super) fn of_object(ebpf: &Ebpf, cpus: usize) -> Result<u64, Error> {
    let maps = ebpf.maps().filter_map(|(_, map)| data_of(map));
    let bytes = maps.map(|map| {
        Ok(of_map(
            &map.info().map_err(of("of the object"))?,
            cpus as u64,
        ))
    });
    bytes.sum()
}

fn of_map(map: &MapInfo, cpus: u64) -> u64 {
    let padded = |bytes: u32| u64::from(bytes).next_multiple_of(8);
    let (key, value) = (padded(map.key_size()), padded(map.value_size()));
    let entries = u64::from(map.max_entries());
    let buckets = entries.next_power_of_two() * BUCKET_BYTES;
    match map.map_type() {
        Ok(MapType::Array) => entries * value,
        // Each element is a pointer to the CPUs' values.
        Ok(MapType::PerCpuArray) => entries * (8 + cpus * value),
        Ok(MapType::LruHash) => buckets + entries * (HASH_ENTRY_BYTES + key + value),
        // The object's other hashes allocate each entry when it is inserted, as do tries.
        Ok(MapType::Hash | MapType::PerCpuHash) => buckets,
        Ok(MapType::RingBuf) => entries,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::{AsFd, AsRawFd};

    use aya::maps::MapData;
    use aya::util::{KernelVersion, nr_cpus};
    use fairlead_plan::capacity::Capacities;

    use super::*;
    use crate::loader::open_object;
    use crate::object;

    const MIB: u64 = 1 << 20;

    fn memlock(map: &MapData) -> u64 {
        let path = format!("/proc/self/fdinfo/{}", map.fd().as_fd().as_raw_fd());
        let info = fs::read_to_string(path).unwrap();
        let bytes = info.lines().find_map(|line| line.strip_prefix("memlock:"));
        bytes.unwrap().trim().parse().unwrap()
    }

    #[test]
    fn empty_maps_take_80_mib_with_2_cpus_and_400_with_128() {
        if testbed::skip_without_programs(object::embedded().is_ok()) {
            return;
        }
        let here = nr_cpus().unwrap().get() as usize;
        let is_memlock_exact = KernelVersion::current().unwrap() >= KernelVersion::new(6, 4, 0);
        for (cpus, limit) in [(2, 80 * MIB), (128, 400 * MIB)] {
            let capacities = Capacities::of_machine(cpus, 1 << 40);
            let ebpf = open_object(object::embedded().unwrap(), None, capacities).unwrap();
            let calculated = of_object(&ebpf, cpus).unwrap();
            println!("{cpus} CPUs: {calculated} bytes");
            assert!(calculated <= limit);
            if !is_memlock_exact {
                continue;
            }
            let maps = ebpf.maps().filter_map(|(_, map)| data_of(map));
            let real: u64 = maps.map(memlock).sum();
            println!("the same capacities with {here} CPUs: {real} bytes by the kernel's count");
            assert!(real <= limit || here > cpus);
            let error = real.abs_diff(of_object(&ebpf, here).unwrap());
            assert!(error < real / 50, "the calculation is {error} bytes off");
        }
    }
}
