//! A cgroup's reads and writes of block devices.

use std::collections::BTreeMap;

use crate::Group;
use crate::kept_files::Reader;
use crate::kernel_file::number;

/// The reads and the writes of one device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transfers {
    pub(crate) operations: [u64; 2],
    pub(crate) bytes: [u64; 2],
}

/// By `MAJOR:MINOR`.
pub(crate) type ByDevice = BTreeMap<String, Transfers>;

impl Group {
    /// The devices that the group has used.
    pub(crate) fn transfers(&self, files: &mut Reader<'_>) -> ByDevice {
        let mut all = match self {
            Self::Unified(dir) => unified(&files.read(dir, "io.stat")),
            Self::Legacy { blkio, .. } => {
                let operations = files.read(blkio, "blkio.throttle.io_serviced_recursive");
                // The last line sums up all devices.
                if operations.lines().next_back() == Some("Total 0") {
                    return ByDevice::new();
                }
                let operations = operations.into_owned();
                let bytes = files.read(blkio, "blkio.throttle.io_service_bytes_recursive");
                legacy(&operations, &bytes)
            }
        };
        all.retain(|_, transfers| *transfers != Transfers::default());
        all
    }
}

/// A line is `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
fn unified(text: &str) -> ByDevice {
    let devices = text.lines().filter_map(|line| {
        let (device, rest) = line.split_once(' ')?;
        let value = |key: &str| {
            let found = rest.split(' ').find_map(|word| word.strip_prefix(key));
            found.map_or(0, number)
        };
        let transfers = Transfers {
            operations: ["rios=", "wios="].map(value),
            bytes: ["rbytes=", "wbytes="].map(value),
        };
        Some((device.to_owned(), transfers))
    });
    devices.collect()
}

fn legacy(operations: &str, bytes: &str) -> ByDevice {
    let mut all = ByDevice::new();
    for (device, direction, count) in operations.lines().filter_map(legacy_line) {
        all.entry(device.to_owned()).or_default().operations[direction] = count;
    }
    for (device, direction, count) in bytes.lines().filter_map(legacy_line) {
        all.entry(device.to_owned()).or_default().bytes[direction] = count;
    }
    all
}

/// A line is `8:0 Read 1`.
fn legacy_line(line: &str) -> Option<(&str, usize, u64)> {
    let (device, rest) = line.split_once(' ')?;
    let (direction, count) = rest.split_once(' ')?;
    let direction = ["Read", "Write"].iter().position(|it| *it == direction)?;
    Some((device, direction, number(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_transfers() {
        let found = [
            unified(
                "8:0 rbytes=10 wbytes=20 rios=1 wios=2\n8:16 rbytes=5 wbytes=0 rios=3 wios=0\n",
            ),
            legacy(
                "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\n8:16 Read 3\nTotal 6\n",
                "8:0 Read 10\n8:0 Write 20\n8:16 Read 5\n",
            ),
        ];
        let expected = [("8:0", [1, 2], [10, 20]), ("8:16", [3, 0], [5, 0])];
        let expected = ByDevice::from(expected.map(|(device, operations, bytes)| {
            (device.to_owned(), Transfers { operations, bytes })
        }));
        assert_eq!(found, [expected.clone(), expected]);
    }
}
