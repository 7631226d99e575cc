//! What `/proc` says about one process. Each function fails if the process has ended.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

/// `/proc` counts in hundredths of a second.
const TICK: Duration = Duration::from_millis(10);

/// The memory of a process. A page that n processes map counts as 1/n of its size.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    pub(crate) anonymous_bytes: u64,
    /// Without the eBPF maps that it has mapped.
    pub(crate) file_bytes: u64,
    /// The kernel's memory for each eBPF map and program that it has open, by a name that is the same in all processes.
    pub(crate) ebpf_bytes: BTreeMap<String, u64>,
}

/// Its program, and the subcommand unless that is `run`: `kubelet`, `fairlead-agent dns`.
pub(crate) fn name(pid: i32) -> Result<String> {
    let program = fs::read_link(format!("/proc/{pid}/exe"))?;
    let Some(program) = program.file_name() else {
        // A shim's program is a mount of its own, whose path is `/`.
        return Ok(read(pid, "comm")?.trim().to_owned());
    };
    Ok(with_subcommand(
        &program.to_string_lossy(),
        &read(pid, "cmdline")?,
    ))
}

/// The CPU time of all its threads, in user space and in the kernel, and that of the children that it has reaped.
pub(crate) fn cpu_time(pid: i32) -> Result<Duration> {
    let own = Duration::from(clock_getcpuclockid(Pid::from_raw(pid))?.now()?);
    let ticks = children_ticks(&read(pid, "stat")?).context("understand /proc/PID/stat")?;
    Ok(own + TICK * ticks)
}

pub(crate) fn memory(pid: i32) -> Result<Memory> {
    let mut ebpf_bytes = BTreeMap::new();
    for descriptor in fs::read_dir(format!("/proc/{pid}/fdinfo"))? {
        // It may have been closed meanwhile.
        let info = fs::read_to_string(descriptor?.path()).unwrap_or_default();
        ebpf_bytes.extend(ebpf_object(&info));
    }
    let sums = read(pid, "smaps_rollup")?;
    let bytes = |name| field(&sums, name).map(|kibibytes| kibibytes << 10);
    let anonymous_bytes = bytes("Pss_Anon:").context("the process has no memory")?;
    let mut file_bytes = bytes("Pss:").unwrap_or(0).saturating_sub(anonymous_bytes);
    if !ebpf_bytes.is_empty() {
        file_bytes = file_bytes.saturating_sub(mapped_ebpf_bytes(&read(pid, "smaps")?));
    }
    Ok(Memory {
        anonymous_bytes,
        file_bytes,
        ebpf_bytes,
    })
}

fn read(pid: i32, file: &str) -> Result<String> {
    let path = format!("/proc/{pid}/{file}");
    fs::read_to_string(&path).with_context(|| format!("read {path}"))
}

fn with_subcommand(program: &str, command_line: &str) -> String {
    let first = command_line.split('\0').nth(1).unwrap_or_default();
    let is_word = first.starts_with(char::is_alphabetic) && !first.contains(['/', '.']);
    if is_word && first != "run" {
        format!("{program} {first}")
    } else {
        program.to_owned()
    }
}

/// The fields 16 and 17 of `proc_pid_stat(5)`.
fn children_ticks(stat: &str) -> Option<u32> {
    let fields = stat.rsplit_once(") ")?.1.split(' ');
    let ticks = fields.skip(13).take(2);
    ticks.map(|one| one.parse::<u32>().ok()).sum()
}

/// The name and size of the map or program that a descriptor's `fdinfo` describes.
fn ebpf_object(info: &str) -> Option<(String, u64)> {
    let name = |kind| Some(format!("{kind}{}", field(info, kind)?));
    let name = name("map_id:").or_else(|| name("prog_id:"))?;
    Some((name, field(info, "memlock:")?))
}

fn mapped_ebpf_bytes(smaps: &str) -> u64 {
    let mappings = smaps.split("anon_inode:bpf-map\n").skip(1);
    mappings.filter_map(|rest| field(rest, "Pss:")).sum::<u64>() << 10
}

/// The number in the first line that begins with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn only_a_subcommand_joins_the_programs_name() {
        for (command_line, expected) in [
            ("a\0dns\0/run\0", "program dns"),
            ("a\0run\0--data-dir\0", "program"),
            ("a\0--config\0b\0", "program"),
            ("a\0scripts/start.sh\0", "program"),
            ("a\0", "program"),
        ] {
            assert_eq!(with_subcommand("program", command_line), expected);
        }
    }

    #[test]
    fn reaped_children_count_in_both_modes() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 2 3 4 500 600 7 8 20 0 1 0 4242";
        assert_eq!(children_ticks(stat), Some(15));
    }

    #[test]
    fn maps_and_programs_count_but_links_do_not() {
        for (info, expected) in [
            ("memlock:\t4096\nmap_id:\t7\n", Some(("map_id:7", 4096))),
            ("memlock:\t8192\nprog_id:\t7\n", Some(("prog_id:7", 8192))),
            ("link_id:\t3\nprog_id:\t7\n", None),
            ("pos:\t0\n", None),
        ] {
            let expected = expected.map(|(name, bytes)| (name.to_owned(), bytes));
            assert_eq!(ebpf_object(info), expected);
        }
    }

    #[test]
    fn mapped_maps_are_told_from_files() {
        let smaps = "1-2 r-xp /agent\nPss: 100 kB\n\
                     2-3 rw-s anon_inode:bpf-map\nRss: 9 kB\nPss: 8 kB\nPss_Dirty: 8 kB\n\
                     3-4 rw-s anon_inode:bpf-map\nPss: 4 kB\n\
                     4-5 rw-p [stack]\nPss: 20 kB\n";
        assert_eq!(mapped_ebpf_bytes(smaps), 12 << 10);
    }

    #[test]
    fn written_memory_is_anonymous_and_costs_cpu_time() {
        const BYTES: usize = 64 << 20;
        let pid = Pid::this().as_raw();
        let before = cpu_time(pid).unwrap();
        let block = black_box(vec![1_u8; BYTES]);
        let found = memory(pid).unwrap();
        drop(block);
        assert!(found.anonymous_bytes >= BYTES as u64, "{found:?}");
        assert!((1..BYTES as u64).contains(&found.file_bytes), "{found:?}");
        assert!(cpu_time(pid).unwrap() > before);
    }
}
